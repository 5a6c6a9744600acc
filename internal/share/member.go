// Package share is the client side of queue groups, which Kafka calls share groups (KIP-932). A Member
// acquires records from the leaders of partitions, renews their locks, and sends their outcomes.
//
// Brokers count a delivery when they hand out the record. So the reader of a Member has slots, and
// the Member asks only for records that fill them, unless Prefetch is set. The acknowledgement of a record
// and the request for the next record share a call.
//
//	heartbeatLoop ─► partitions ─► scheduleLoop ─┬─► acquire, one call per partition ─► inbox ─► reader
//	                                    ▲        └─► await, one call per broker                    │
//	                                    └───────────────────── outcomes, free slots ───────────────┘
package share

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/raftmq/mq/internal/api"
	"github.com/raftmq/mq/internal/fetch"
	"github.com/raftmq/mq/internal/mqerr"
	"github.com/raftmq/mq/internal/notify"
	"github.com/raftmq/mq/internal/request"
	"github.com/raftmq/mq/internal/route"
)

// Config configures a Member. Fields that mq.ConsumerConfig has too mean the same, and have their defaults.
type Config struct {
	Router *route.Router
	Logger *slog.Logger

	GroupID, ClientID string
	Subscription      api.GroupSubscription
	Policy            api.QueuePolicy
	Start             api.QueueStart // for the partitions of the first assignment
	AutoCommit        bool
	Prefetch          int

	MaxBytes, MaxBufferedBytes     int
	MaxWait, Timeout, CloseTimeout time.Duration
}

// Member is a member of a queue group. Safe for concurrent use, with one reader at a time.
type Member struct {
	cfg         Config
	log         *slog.Logger
	id          string
	coordinator *request.Coordinator

	ctx   context.Context // of all goroutines; ends in Close, or with the endpoint
	end   context.CancelCauseFunc
	loops sync.WaitGroup
	close func() error

	work    notify.Signal    // wakes scheduleLoop
	changed notify.Broadcast // after each response

	mu struct {
		sync.Mutex
		joined     bool
		err        error // why the consumer can't be a member
		partitions []*partition
		byKey      map[fetch.Key]*partition
		turn       int // index of the partition that gets free slots next
		awaits     map[int32]*await
		sequence   uint64
		probes     int // in flight: see partition.needsProbe
		probeTurn  int // index of the partition that is probed next

		slots     int  // records that the reader wants at a time
		polling   bool // the reader takes the first response, and then no more
		running   int  // slots with a handler
		requested int  // slots for calls in flight
		bytes     int  // of all held records
		suspects  int  // held, and without an outcome

		prefetch prefetch

		inbox  []*Delivery // that the reader has not taken yet
		polled []*Delivery // of the last Poll
		lost   error       // of a finished record whose lock was lost before Commit
	}
}

// New returns a member. Call Start, and finally Close.
func New(cfg Config) *Member {
	m := &Member{
		cfg: cfg, log: cfg.Logger.With("group", cfg.GroupID), id: cfg.Router.MemberPrefix() + uuid.NewString(),
		coordinator: request.NewCoordinator(cfg.Router, cfg.GroupID), work: notify.NewSignal(),
	}
	m.mu.awaits = make(map[int32]*await)
	m.ctx, m.end = context.WithCancelCause(context.Background())
	m.close = sync.OnceValue(m.leave)
	return m
}

// Start joins the group. It does not wait.
func (m *Member) Start() {
	m.loops.Go(m.heartbeatLoop)
	m.loops.Go(m.scheduleLoop)
}

// Close releases the records that have no outcome, sends all outcomes, and leaves the group, within
// CloseTimeout. The reader must have ended. Later calls return the result of the first call.
func (m *Member) Close() error { return m.close() }

func (m *Member) leave() error {
	ctx, cancel := context.WithTimeout(context.Background(), m.cfg.CloseTimeout)
	defer cancel()
	m.update(func() {
		m.returnInboxLocked()
		m.returnAheadLocked()
		for d := range m.heldLocked {
			m.ackLocked(d, api.Ack{Type: api.AckRelease, Reason: "the consumer was closed before the record was acknowledged"})
		}
	})
	err := m.Drain(ctx)
	m.end(mqerr.ErrClosed)
	m.loops.Wait()
	m.sendLeave(ctx)
	return err
}

// update calls change under the lock, and then has the calls sent that are due.
func (m *Member) update(change func()) {
	m.mu.Lock()
	change()
	m.mu.Unlock()
	m.work.Notify()
}

// wait calls done under the lock, now and after each response, until it returns true.
func (m *Member) wait(ctx context.Context, done func() bool) error {
	for {
		changed := m.changed.Next()
		m.mu.Lock()
		ok := done()
		m.mu.Unlock()
		if ok {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return mqerr.Ended(ctx)
		case <-m.ctx.Done():
			return mqerr.ErrClosed
		}
	}
}

// Assignment returns the partitions of the member, by topic and number.
func (m *Member) Assignment() []fetch.Key {
	m.mu.Lock()
	defer m.mu.Unlock()
	keys := make([]fetch.Key, len(m.mu.partitions))
	for i, p := range m.mu.partitions {
		keys[i] = p.key
	}
	return keys
}

// SetPaused stops or continues to acquire records of partitions.
func (m *Member) SetPaused(keys []fetch.Key, paused bool) {
	m.update(func() {
		for _, key := range keys {
			if p := m.mu.byKey[key]; p != nil {
				p.paused = paused
			}
		}
	})
}

// Lag returns the number of records of each partition that the group has not finished.
func (m *Member) Lag(ctx context.Context) (map[fetch.Key]int64, error) {
	var partitions []*partition
	var failure error
	err := m.wait(ctx, func() bool {
		partitions, failure = m.mu.partitions, m.failureLocked()
		return failure != nil || m.mu.joined && !slices.ContainsFunc(partitions, func(p *partition) bool { return p.leader.Broker == nil })
	})
	if err = errors.Join(err, failure, context.Cause(m.ctx)); err != nil {
		return nil, err
	}
	lag := make(map[fetch.Key]int64)
	for _, p := range partitions {
		err := request.Retry(ctx, m.cfg.Timeout, fetch.Transient, func(ctx context.Context) error {
			_, err := m.atLeader(ctx, p, func(b api.Broker) error {
				d, err := b.DescribeQueue(ctx, &api.DescribeQueueRequest{Queue: p.queue})
				if err == nil {
					lag[p.key] = d.Unfinished()
				}
				return err
			})
			return err
		})
		if err != nil {
			return nil, fmt.Errorf("%v: %w", p.key, err)
		}
	}
	return lag, nil
}
