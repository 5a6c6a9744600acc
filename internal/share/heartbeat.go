package share

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/raftmq/mq/internal/api"
	"github.com/raftmq/mq/internal/backoff"
	"github.com/raftmq/mq/internal/deadletter"
	"github.com/raftmq/mq/internal/fetch"
	"github.com/raftmq/mq/internal/mqerr"
	"github.com/raftmq/mq/internal/request"
)

// warnAfter is the number of successive failures after which the member warns: about half a minute.
const warnAfter = 20

// heartbeatLoop keeps the member in its group, until it closes or the group refuses it. Locks do not depend
// on the session, so the member continues to work while no coordinator answers.
func (m *Member) heartbeatLoop() {
	req := m.heartbeatRequest(api.JoinEpoch)
	for failures := 0; ; {
		sent := time.Now()
		resp, err := m.heartbeat(req)
		var pause time.Duration
		switch {
		case m.ctx.Err() != nil:
			return
		case err == nil:
			if resp.MemberEpoch == req.MemberEpoch {
				pause = req.MaxWait - time.Since(sent)
			}
			failures, req.MemberEpoch, req.MaxWait = 0, resp.MemberEpoch, resp.Interval
			m.update(func() { m.assignLocked(resp) })
		case mayRetry(err):
			if req.MaxWait = 0; !fetch.Transient(err) {
				req.MemberEpoch = api.JoinEpoch
			}
			if failures++; failures == warnAfter {
				m.log.Warn("no coordinator answers", "err", err)
			}
			pause = min(request.Backoff.Delay(failures), cmp.Or(req.SessionTimeout, time.Minute)/6)
		default:
			m.update(func() { m.mu.err = fmt.Errorf("group %q: %w", m.cfg.GroupID, err) })
			m.changed.Notify()
			return
		}
		m.changed.Notify()
		_ = backoff.Sleep(m.ctx, pause)
	}
}

// mayRetry reports whether a call can succeed later, possibly after the member has joined again.
func mayRetry(err error) bool { return fetch.Transient(err) || mqerr.Of(err).Class() == mqerr.Rejoin }

func (m *Member) heartbeatRequest(epoch int32) api.GroupHeartbeatRequest {
	return api.GroupHeartbeatRequest{Group: m.cfg.GroupID, MemberID: m.id, MemberEpoch: epoch, ClientID: m.cfg.ClientID, GroupSubscription: m.cfg.Subscription}
}

var errOldCoordinator = fmt.Errorf("%w: the coordinator runs a version of mq without queue groups", mqerr.ErrUnsupportedVersion)

func (m *Member) heartbeat(req api.GroupHeartbeatRequest) (*api.GroupHeartbeatResponse, error) {
	ctx, cancel := context.WithTimeout(m.ctx, req.MaxWait+m.cfg.Timeout)
	defer cancel()
	resp, err := m.coordinator.Heartbeat(ctx, &req)
	if err == nil && resp.QueueID == 0 {
		m.sendLeave(ctx) // it has taken the member for an ordinary consumer
		return nil, errOldCoordinator
	}
	return resp, err
}

// sendLeave sends the heartbeat that leaves the group. If no coordinator has ever answered, there is
// only one attempt.
func (m *Member) sendLeave(ctx context.Context) {
	m.mu.Lock()
	joined := m.mu.joined
	m.mu.Unlock()
	err := request.Retry(ctx, min(m.cfg.Timeout, time.Second), func(err error) bool { return joined && fetch.Transient(err) }, func(ctx context.Context) error {
		_, err := m.coordinator.Heartbeat(ctx, new(m.heartbeatRequest(api.LeaveEpoch)))
		return err
	})
	if err != nil {
		m.log.Debug("the consumer could not leave its group", "err", err)
	}
}

var errDeleted = errors.New("its topic or its group was deleted")

// assignLocked applies an assignment.
func (m *Member) assignLocked(resp *api.GroupHeartbeatResponse) {
	old := m.mu.byKey
	m.mu.partitions, m.mu.byKey = nil, make(map[fetch.Key]*partition)
	for _, tp := range resp.Assignment {
		if m.isDeadLetterTopic(tp.Topic) {
			continue
		}
		key, queue := fetch.Key{Topic: tp.Topic, Partition: tp.Partition}, api.Queue{TopicPartition: tp, Group: m.cfg.GroupID, QueueID: resp.QueueID}
		p := old[key]
		if p == nil || p.queue != queue {
			p = &partition{key: key, queue: queue, start: m.cfg.Start, held: make(map[int64]*Delivery), unsure: true}
			if m.mu.joined { // the partition is new
				p.start = api.QueueStart{Committed: true, Timestamp: api.EarliestTimestamp}
			}
		}
		m.mu.partitions, m.mu.byKey[key] = append(m.mu.partitions, p), p
	}
	for key, p := range old {
		if m.mu.byKey[key] != p {
			for _, d := range p.held {
				m.loseLocked(d, errDeleted)
			}
		}
	}
	for _, name := range m.cfg.Subscription.Topics {
		if !m.mu.joined && m.mu.byKey[fetch.Key{Topic: name}] == nil {
			m.log.Warn("topic does not exist yet, waiting for it", "topic", name)
		}
	}
	m.mu.joined = true
}

// isDeadLetterTopic reports whether the pattern of the member has matched a dead-letter topic of its group.
// Records of that topic would fail again without end. So would dead letters of dead letters, between two groups.
// The journals of redrives have no jobs either.
func (m *Member) isDeadLetterTopic(name string) bool {
	own := name == m.cfg.Policy.DeadLetterTopic || deadletter.IsDefaultTopic(name, m.cfg.GroupID)
	return (own || deadletter.IsNestedTopic(name) || strings.HasSuffix(name, deadletter.JournalSuffix)) && !slices.Contains(m.cfg.Subscription.Topics, name)
}
