package consume

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sort"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/raftmq/mq/internal/api"
	"github.com/raftmq/mq/internal/fetch"
	"github.com/raftmq/mq/internal/mqerr"
)

// member is a consumer's membership in its group. One goroutine, heartbeatLoop, sends
// heartbeats and applies the responses; it never waits for hooks or handlers. Another one,
// rebalanceLoop, calls the hooks, one at a time, and gives partitions up. A partition goes
// through these phases:
//
//	assigning ─────────► owned ─────────────► revoking ────────► revoked ──► the coordinator
//	          OnAssigned       what was handed         commit,               is informed
//	                           out is finished         OnRevoked
//
// In any phase the partition may be lost, which ends the handlers at once: OnLost.
type member struct {
	e  *Engine
	id string

	work    chan struct{}  // capacity 1: rebalanceLoop has something to do
	sendNow chan struct{}  // capacity 1: the next heartbeat must not wait
	drains  sync.WaitGroup // goroutines that wait for a partition to be drained; end with the consumer
	done    chan struct{}  // closed when rebalanceLoop has ended

	waiting waitingLog // of heartbeatLoop

	holdHeartbeats sync.Mutex // locked for a moment before each heartbeat; tests hold it

	leaveOnce sync.Once
	leaveErr  error // what leaveGroup returns

	hookCtx    context.Context // of hooks, and of the commits before them; ends CloseTimeout after the consumer
	endHookCtx context.CancelFunc

	mu struct {
		sync.Mutex // lock order: before the Set's

		epoch      int32
		contacted  bool      // a heartbeat was sent
		joined     bool      // a heartbeat was answered
		answeredAt time.Time // when the last heartbeat was sent that was answered
		suspended  bool      // the session has expired, so no records are handed out
		interval   time.Duration
		assignment []api.TopicPartition // of the last response
		assigned   map[api.TopicPartition]bool
		partitions map[fetch.Key]*partition
		lost       []fetch.Key // OnLost is to be called for these

		unreported      bool   // something has changed since the last heartbeat
		cancelHeartbeat func() // ends the heartbeat in flight
		err             error  // why the consumer can't be a member
	}
}

// phase is the state of a partition of a member.
type phase uint8

const (
	assigning phase = iota // OnAssigned was not called yet
	owned
	revoking // no longer assigned
	revoked  // OnRevoked was called
)

// partition is a partition that the member has.
type partition struct {
	tp       api.TopicPartition
	part     *fetch.Partition
	phase    phase
	drained  bool      // revoking: what was handed out is finished, or had its RebalanceTimeout
	deadline time.Time // revoking: when the coordinator removes the member
}

// The timeouts that brokers use if the config has none.
const (
	defaultSessionTimeout   = 45 * time.Second
	defaultRebalanceTimeout = 5 * time.Minute
)

func newMember(e *Engine) *member {
	m := &member{
		e: e, id: e.router.MemberPrefix() + uuid.NewString(),
		work: make(chan struct{}, 1), sendNow: make(chan struct{}, 1), done: make(chan struct{}),
	}
	m.mu.partitions = make(map[fetch.Key]*partition)
	m.mu.answeredAt = time.Now()
	m.hookCtx, m.endHookCtx = context.WithCancel(context.Background())
	context.AfterFunc(e.ctx, func() { time.AfterFunc(e.cfg.CloseTimeout, m.endHookCtx) })
	return m
}

// HoldHeartbeats is for tests. Until release, the consumer sends no heartbeats to its group.
func (e *Engine) HoldHeartbeats() (release func()) {
	e.member.holdHeartbeats.Lock()
	return e.member.holdHeartbeats.Unlock
}

func (m *member) sessionTimeout() time.Duration {
	if m.e.cfg.SessionTimeout > 0 {
		return m.e.cfg.SessionTimeout
	}
	return defaultSessionTimeout
}

func (m *member) rebalanceTimeout() time.Duration {
	if m.e.cfg.RebalanceTimeout > 0 {
		return m.e.cfg.RebalanceTimeout
	}
	return defaultRebalanceTimeout
}

// failure returns why the consumer can't be a member, nil if it can.
func (m *member) failure() error {
	if m == nil {
		return nil
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.mu.err
}

// hasAssignment reports whether the coordinator has answered. The assignment may be empty.
func (m *member) hasAssignment() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.mu.joined
}

// inEpoch reports whether the member is still in an epoch.
func (m *member) inEpoch(epoch int32) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.mu.epoch == epoch
}

// sessionExpired reports whether no heartbeat was answered for SessionTimeout. Then the
// coordinator may have assigned the partitions to others.
func (m *member) sessionExpired() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.mu.epoch != api.JoinEpoch && time.Since(m.mu.answeredAt) >= m.sessionTimeout()
}

// applyResponse applies the response to the heartbeat that was sent at that time, and reports
// whether it changes anything.
func (m *member) applyResponse(sent time.Time, resp *api.GroupHeartbeatResponse) (changed bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	changed = !m.mu.joined || resp.MemberEpoch != m.mu.epoch || len(resp.Assignment) != len(m.mu.assigned) ||
		slices.ContainsFunc(resp.Assignment, func(tp api.TopicPartition) bool { return !m.mu.assigned[tp] })
	first := !m.mu.joined
	m.mu.answeredAt, m.mu.joined = sent, true
	if m.mu.suspended {
		m.mu.suspended = false
		m.e.Set.Suspend(false)
	}
	m.mu.epoch, m.mu.interval, m.mu.assignment = resp.MemberEpoch, resp.Interval, resp.Assignment
	m.mu.assigned = make(map[api.TopicPartition]bool, len(resp.Assignment))
	for _, tp := range resp.Assignment {
		m.mu.assigned[tp] = true
	}
	m.reconcileLocked(first)
	m.e.Set.Broadcast()
	return changed
}

// reconcileLocked starts to revoke partitions that are not assigned any more, and to read
// those that are assigned now. Those of the first response begin at Config.Fetch.Start. Later ones
// belonged to other members before, or are new.
func (m *member) reconcileLocked(first bool) {
	for key, p := range m.mu.partitions {
		if m.mu.assigned[p.tp] {
			continue
		}
		switch p.phase {
		case assigning: // no hook was called for it
			m.e.Set.Remove(p.part, errRevoked)
			delete(m.mu.partitions, key)
			m.reportLocked()
		case owned:
			m.revokeLocked(p)
		case revoking, revoked:
		}
	}
	for _, tp := range m.mu.assignment {
		key := fetch.Key{Topic: tp.Topic, Partition: tp.Partition}
		if !m.mu.assigned[tp] || m.mu.partitions[key] != nil {
			continue // lost since, or there. If the topic was created anew, the old partition is revoked first
		}
		var from fetch.Start
		created := int(tp.Partition) >= m.e.initialPartitions[tp.TopicID] // since the consumer started
		if first && !created {
			from = m.e.cfg.Fetch.Start
		}
		m.mu.partitions[key] = &partition{tp: tp, part: m.e.Set.Assign(tp, from, created)}
		m.reportLocked()
	}
	notify(m.work)
	notify(m.e.reassigned)
	notify(m.e.wantCommitted)
}

// revokeLocked starts to revoke a partition: no more records of it are handed out.
func (m *member) revokeLocked(p *partition) {
	p.phase, p.deadline = revoking, time.Now().Add(m.rebalanceTimeout())
	drained := m.e.Set.Drain(p.part.Key())
	timeout := time.NewTimer(m.rebalanceTimeout() - m.rebalanceTimeout()/10) // the rest is for the commit and the hook
	m.drains.Go(func() {
		defer timeout.Stop()
		select {
		case <-drained:
		case <-timeout.C:
			p.part.End(errRevoked)
		case <-p.part.Context().Done(): // lost
		case <-m.e.ctx.Done():
			return
		}
		m.mu.Lock()
		p.drained = true
		m.mu.Unlock()
		notify(m.work)
	})
}

// errRevoked is why the ctx of a handler ends that takes longer than RebalanceTimeout.
var errRevoked = fmt.Errorf("%w: the partition was given to another consumer", mqerr.ErrStaleMemberEpoch)

// reportLocked has a heartbeat sent now, because the partitions have changed.
func (m *member) reportLocked() {
	m.mu.unreported = true
	if m.mu.cancelHeartbeat != nil {
		m.mu.cancelHeartbeat()
	}
	notify(m.sendNow)
}

// lose drops partitions, or all that the member has if parts is nil, because other members
// may have them by now.
func (m *member) lose(cause error, parts ...*fetch.Partition) {
	lost := m.remove(cause, parts)
	if len(lost) > 0 {
		m.e.log.Warn("partitions are lost", "group", m.e.cfg.GroupID, "partitions", lost, "err", cause)
	}
	notify(m.work)
}

// remove drops partitions, or all if parts is nil, and returns those for which OnAssigned was called.
func (m *member) remove(cause error, parts []*fetch.Partition) (lost []fetch.Key) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for key, p := range m.mu.partitions {
		if parts != nil && !slices.Contains(parts, p.part) {
			continue
		}
		m.e.Set.Remove(p.part, fmt.Errorf("%v is lost: %w", key, cause))
		delete(m.mu.partitions, key)
		delete(m.mu.assigned, p.tp)
		if p.phase == owned || p.phase == revoking {
			lost = append(lost, key)
		}
	}
	if parts == nil {
		m.mu.epoch, m.mu.assignment, m.mu.assigned = api.JoinEpoch, nil, nil // the next heartbeat joins the group again
	} else {
		m.reportLocked()
	}
	m.mu.lost = append(m.mu.lost, sorted(lost)...)
	return lost
}

func sorted(keys []fetch.Key) []fetch.Key {
	sort.Slice(keys, func(i, j int) bool { return keys[i].Compare(keys[j]) < 0 })
	return keys
}

// commits lists the offsets to commit, of these partitions if any are named, and the epoch in
// which the member has the partitions.
func (m *member) commits(only []*fetch.Partition) (cs []fetch.Commit, epoch int32) {
	m.mu.Lock()
	defer m.mu.Unlock()
	cs = m.e.Set.Commits()
	if only != nil {
		cs = slices.DeleteFunc(cs, func(c fetch.Commit) bool { return !slices.Contains(only, c.Of()) })
	}
	return cs, m.mu.epoch
}

// mustRejoin reports whether err says that the group has removed the member. Then the member
// has lost its partitions, and joins again.
func mustRejoin(err error) bool {
	return errors.Is(err, mqerr.ErrFencedMemberEpoch) || errors.Is(err, mqerr.ErrUnknownMember) || errors.Is(err, mqerr.ErrStaleMemberEpoch)
}
