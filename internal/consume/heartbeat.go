package consume

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/raftmq/mq/internal/api"
	"github.com/raftmq/mq/internal/fetch"
	"github.com/raftmq/mq/internal/request"
)

// heartbeatLoop sends heartbeats until the consumer ends, or the group refuses the member for
// good.
func (m *member) heartbeatLoop() {
	var down outage
	for failures := 0; ; {
		m.holdHeartbeats.Lock()
		m.holdHeartbeats.Unlock() //nolint:staticcheck // only tests hold it
		sent := time.Now()
		resp, superseded, err := m.heartbeat(failures > 0)
		var pause time.Duration
		switch {
		case m.e.ended():
			return
		case err == nil:
			failures, down = 0, outage{}
			changed := m.applyResponse(sent, resp)
			if !changed {
				pause = resp.Interval - time.Since(sent) // otherwise the next heartbeat waits at the broker
			}
			m.explainWaiting(changed)
		case superseded:
			continue
		case mustRejoin(err):
			m.lose(err)
			pause = request.Backoff.Delay(failures) // none after the first failure
			failures++
		case fetch.Transient(err):
			failures++
			pause = min(request.Backoff.Delay(failures), m.sessionTimeout()/6) // a new coordinator waits one session for the member
			m.suspendIfExpired(err)
			if down.report() {
				m.e.log.Warn("no coordinator answers", "group", m.e.cfg.GroupID, "for", ReportAfter, "err", err)
			}
		default:
			m.fail(err)
			return
		}
		if !m.wait(pause) {
			return
		}
	}
}

// wait waits for pause, or until the partitions have changed. False if the consumer has
// ended.
func (m *member) wait(pause time.Duration) bool {
	if pause > 0 {
		timer := time.NewTimer(pause)
		defer timer.Stop()
		select {
		case <-timer.C:
		case <-m.sendNow:
		case <-m.e.ctx.Done():
		case <-m.e.router.Done():
		}
	}
	return !m.e.ended()
}

// heartbeat sends a heartbeat and waits for the response. If the partitions change in the
// meantime, it fails, and superseded says that the next heartbeat must be sent now. The
// coordinator answers an urgent heartbeat at once, and others when there is a change.
func (m *member) heartbeat(urgent bool) (resp *api.GroupHeartbeatResponse, superseded bool, err error) {
	m.mu.Lock()
	req := m.requestLocked(m.mu.epoch)
	m.mu.unreported, m.mu.contacted = false, true
	select {
	case <-m.sendNow:
	default:
	}
	member := m.mu.epoch != api.JoinEpoch
	if member && !urgent {
		req.MaxWait = min(m.mu.interval, m.sessionTimeout()/3)
	}
	timeout := req.MaxWait + min(m.e.cfg.Timeout, m.sessionTimeout()/3)
	if left := m.sessionTimeout() - time.Since(m.mu.answeredAt); member && left > 0 {
		timeout = min(timeout, left)
	}
	ctx, cancel := context.WithTimeout(m.e.ctx, timeout)
	defer cancel()
	m.mu.cancelHeartbeat = cancel
	m.mu.Unlock()

	resp, err = m.e.group.Heartbeat(ctx, req)

	m.mu.Lock()
	defer m.mu.Unlock()
	m.mu.cancelHeartbeat = nil
	return resp, m.mu.unreported && errors.Is(ctx.Err(), context.Canceled), err
}

// requestLocked returns a heartbeat with the full state of the member.
func (m *member) requestLocked(epoch int32) *api.GroupHeartbeatRequest {
	cfg := &m.e.cfg
	req := &api.GroupHeartbeatRequest{
		Group: cfg.GroupID, MemberID: m.id, MemberEpoch: epoch, InstanceID: cfg.InstanceID, ClientID: cfg.ClientID,
		GroupSubscription: api.GroupSubscription{
			Topics: cfg.Topics, Pattern: cfg.TopicPattern, Assignor: cfg.Assignor,
			SessionTimeout: cfg.SessionTimeout, RebalanceTimeout: cfg.RebalanceTimeout,
		},
	}
	for _, p := range m.mu.partitions {
		req.Owned = append(req.Owned, p.tp)
	}
	return req
}

// suspendIfExpired hands out no more records if the session has expired: other members may
// have the partitions. The next response says whether they do. If there was no coordinator in
// the meantime, the member still has all of them.
func (m *member) suspendIfExpired(err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.mu.suspended || m.mu.epoch == api.JoinEpoch || time.Since(m.mu.answeredAt) < m.sessionTimeout() {
		return
	}
	m.mu.suspended = true
	m.e.Set.Suspend(true)
	m.e.log.Warn("the group does not answer: no more records are handed out until it does", "group", m.e.cfg.GroupID,
		"session", m.sessionTimeout(), "err", err)
}

// fail ends the membership for good. Reading fails from now on.
func (m *member) fail(err error) {
	m.lose(err)
	m.mu.Lock()
	m.mu.err = fmt.Errorf("group %q: %w", m.e.cfg.GroupID, err)
	m.mu.Unlock()
	m.e.Set.Broadcast()
}

// sendLeave sends the heartbeat that leaves the group. A static member says that it may
// come back. If no coordinator has ever answered, there is only one attempt.
func (m *member) sendLeave(ctx context.Context) {
	m.mu.Lock()
	contacted, retriable := m.mu.contacted && m.mu.err == nil, fetch.Transient
	if !m.mu.joined {
		retriable = func(error) bool { return false }
	}
	epoch := api.LeaveEpoch
	if m.e.cfg.InstanceID != "" {
		epoch = api.LeaveStaticEpoch
	}
	req := m.requestLocked(epoch)
	m.mu.Unlock()
	if !contacted {
		return
	}
	err := request.Retry(ctx, min(m.e.cfg.Timeout, time.Second), retriable, func(ctx context.Context) error {
		_, err := m.e.group.Heartbeat(ctx, req)
		return err
	})
	if err != nil && !mustRejoin(err) {
		m.e.log.Debug("the group was not told of the consumer's end", "group", m.e.cfg.GroupID, "err", err)
	}
}
