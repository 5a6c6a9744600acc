package share

import (
	"context"
	"errors"
	"runtime"
	"time"

	"github.com/raftmq/mq/internal/api"
	"github.com/raftmq/mq/internal/fetch"
	"github.com/raftmq/mq/internal/mqerr"
	"github.com/raftmq/mq/internal/request"
	"github.com/raftmq/mq/internal/route"
)

// partition is a partition of the member. Member.mu guards the fields that change.
type partition struct {
	key   fetch.Key
	queue api.Queue
	start api.QueueStart

	held       map[int64]*Delivery
	acks       []*Delivery // with an outcome that the leader has not confirmed
	starts     []*Delivery // prefetched records that have begun since the last call
	noPrefetch bool        // the last call for records could prefetch none
	available  int         // the leader's estimate
	paused     bool

	leader  route.Leader // that has answered last
	calling bool
	await   *await // that includes it, or nil
	renewAt time.Time

	// unsure is set at first, and after a failure. The next call names all held records and acquires none.
	// So a leader that hangs does not take slots from other partitions again.
	unsure       bool
	lostResponse bool // the leader may have locked records that the member has not received
	failures     int
	slow         int // calls for records that have timed out since the last fast call
	retryAt      time.Time
	err          error // of the last call, if it is final
}

const (
	// inboxTime is how long records stay in the inbox if their Poll has ended before they arrived.
	inboxTime = 100 * time.Millisecond
	// maxProbes limits the probes in flight. The slots and the held records limit all other calls, so
	// they never wait for partitions that hang.
	maxProbes = 64
)

// needsProbe reports whether the next call only finds out if the leader answers.
func (p *partition) needsProbe() bool { return p.unsure && len(p.held) == 0 && !p.lostResponse }

// scheduleLoop starts calls until the member or its endpoint closes.
func (m *Member) scheduleLoop() {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-m.work:
		case <-timer.C:
		case <-m.cfg.Router.Done():
			m.end(mqerr.ErrClosed)
		case <-m.ctx.Done():
		}
		if m.ctx.Err() != nil {
			return
		}
		runtime.Gosched() // handlers that are about to return then share the call
		m.mu.Lock()
		timer.Reset(m.scheduleLocked(time.Now()))
		m.mu.Unlock()
	}
}

func (m *Member) mayAcquireLocked() bool {
	return m.mu.err == nil && m.mu.bytes < m.cfg.MaxBufferedBytes
}

// freeLocked returns how many records the member may ask for.
func (m *Member) freeLocked() int {
	promised := m.mu.requested + len(m.mu.inbox) + m.mu.prefetch.requested + len(m.mu.prefetch.ahead)
	if !m.mayAcquireLocked() || m.mu.polling && promised > 0 {
		return 0
	}
	return max(m.mu.slots-m.mu.running-promised, 0)
}

// scheduleLocked starts the calls that are due, and returns the time until the next call is.
func (m *Member) scheduleLocked(now time.Time) time.Duration {
	wait := time.Hour
	passed := func(t time.Time) bool {
		if now.Before(t) {
			wait = min(wait, t.Sub(now))
		}
		return !now.Before(t)
	}
	if m.mu.slots == 0 && len(m.mu.inbox) > 0 && passed(m.mu.inbox[0].arrived.Add(inboxTime)) {
		m.returnInboxLocked()
	}
	if m.mu.slots == 0 || m.mu.polling {
		m.returnAheadLocked()
	}
	// Younger records stay. Otherwise only the partition that refills an empty prefetch would reach the handlers.
	for f := &m.mu.prefetch; len(f.ahead) > 0 && passed(f.ahead[0].arrived.Add(aheadTime)); {
		m.ackLocked(f.ahead[0], api.Ack{Type: api.AckReturn})
		f.ahead[0], f.ahead = nil, f.ahead[1:]
	}
	room := m.roomAheadLocked(now)
	hungry, first, n := m.freeLocked()+room > 0, m.mu.turn, len(m.mu.partitions)
	for i := range n {
		p := m.mu.partitions[(first+i)%n]
		if p.calling || p.needsProbe() || !passed(p.retryAt) {
			continue
		}
		want, ahead := 0, 0
		if !p.unsure && !p.paused { // each outcome may free a key
			most := min(p.available+len(p.acks), api.MaxAcquire, api.MaxLocks-len(p.held))
			want = min(m.freeLocked(), most)
			ahead = min(room, most-want)
			room -= ahead
		}
		if renew := p.unsure || len(p.held) > 0 && passed(p.renewAt); renew || want+ahead+len(p.acks)+len(p.starts) > 0 {
			m.acquireLocked(p, want, ahead, renew, now)
		}
		if want+ahead > 0 {
			m.mu.turn = (first + i + 1) % n
		}
	}
	for i := 0; i < n && m.mu.probes < maxProbes; i++ {
		if p := m.mu.partitions[m.mu.probeTurn%n]; p.needsProbe() && !p.calling && passed(p.retryAt) {
			m.acquireLocked(p, 0, 0, true, now)
		}
		m.mu.probeTurn = (m.mu.probeTurn + 1) % n
	}
	if hungry {
		m.awaitLocked()
	}
	return wait
}

// failedLocked delays the next call for a partition.
func (m *Member) failedLocked(p *partition, err error) {
	p.failures++
	p.unsure, p.retryAt = true, time.Now().Add(min(request.Backoff.Delay(p.failures), m.cfg.Policy.LockTimeout/6))
	if p.err = nil; !mayRetry(err) {
		p.err = err
	}
}

// timeout limits a call. A leader that hangs must not use up the time of the locks at the next leader. A
// leader that is only slow needs extensions.
func (m *Member) timeout(extensions int) time.Duration {
	return min(m.cfg.Timeout, m.cfg.Policy.LockTimeout/2*time.Duration(1+min(extensions, 20)))
}

// atLeader calls fn with the leader of a partition.
func (m *Member) atLeader(ctx context.Context, p *partition, fn func(api.Broker) error) (route.Leader, error) {
	leader, err := m.cfg.Router.Leader(ctx, p.key.Topic, p.key.Partition)
	if err != nil {
		return leader, err
	}
	if err = fn(leader.Broker); err != nil && m.ctx.Err() == nil {
		m.cfg.Router.Failed(leader, err)
	}
	return leader, err
}

// await is a call that waits for records at a broker.
type await struct {
	api.AwaitRecordsRequest
	leader     route.Leader
	partitions []*partition
	cancel     context.CancelFunc
}

// awaitLocked makes sure that each partition without records is part of an await.
func (m *Member) awaitLocked() {
	empty := func(p *partition) bool { return p.available == 0 && !p.calling && !p.unsure && !p.paused }
	noSuspect := m.mu.suspects > 0
	for _, p := range m.mu.partitions {
		old := m.mu.awaits[p.leader.ID]
		if !empty(p) || old != nil && p.await == old && old.NoSuspect == noSuspect {
			continue
		}
		if old != nil {
			old.cancel()
		}
		a := &await{leader: p.leader}
		a.AwaitRecordsRequest = api.AwaitRecordsRequest{Group: m.cfg.GroupID, QueueID: p.queue.QueueID, NoSuspect: noSuspect, MaxWait: m.cfg.MaxWait}
		for _, other := range m.mu.partitions {
			if empty(other) && other.leader.ID == p.leader.ID {
				other.await, a.partitions, a.Partitions = a, append(a.partitions, other), append(a.Partitions, other.queue.TopicPartition)
			}
		}
		ctx, cancel := context.WithTimeout(m.ctx, a.MaxWait+m.timeout(0))
		a.cancel, m.mu.awaits[p.leader.ID] = cancel, a
		m.loops.Go(func() { // ends with ctx
			defer cancel()
			resp, err := a.leader.Broker.AwaitRecords(ctx, &a.AwaitRecordsRequest)
			if err != nil && !errors.Is(ctx.Err(), context.Canceled) {
				m.cfg.Router.Failed(a.leader, err)
			}
			m.update(func() { m.finishAwaitLocked(a, resp, err) })
		})
	}
}

func (m *Member) finishAwaitLocked(a *await, resp *api.AwaitRecordsResponse, err error) {
	current := m.mu.awaits[a.leader.ID] == a
	if current {
		delete(m.mu.awaits, a.leader.ID)
	}
	if err == nil {
		for _, found := range resp.Partitions {
			if p := m.mu.byKey[fetch.Key{Topic: found.Topic, Partition: found.Partition}]; p != nil {
				p.available = max(found.Available, 1)
			}
		}
	} else if current {
		for _, p := range a.partitions {
			if p.await == a {
				m.failedLocked(p, mqerr.ErrLeaderNotAvailable) // the next call finds the reason
			}
		}
	}
}
