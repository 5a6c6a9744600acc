// Package consume is what mq.Consumer is made of: it finds the partitions to read,
// fetches their records ahead, commits what is finished, and is a member of a group.
// The root package takes the records from a fetch.Set, decodes them, calls handlers, and
// tells the Set which records are finished.
//
//	brokers ─► fetchLoop ─► Set ─► reader, handlers (package mq)
//	                         │ ▲            │
//	                         │ └─ finished ─┘
//	                         └─► commitLoop ─► coordinator of the group
//
// An Engine has these goroutines:
//
//	metadataLoop   tells the Set which partitions there are, and their leaders   metadata.go
//	fetchLoop      fetches from one broker                                       fetch.go
//	commitLoop     commits finished offsets                                      commit.go
//	committedLoop  looks up where the group stopped                              offsets.go
//	renewLoop      keeps the offsets of fixed partitions from expiring           offsets.go
//	heartbeatLoop  sends heartbeats, and applies the assignment                  heartbeat.go
//	rebalanceLoop  calls the hooks, and gives partitions up                      rebalance.go
//
// The last two are those of a member, see member.go. The order in which everything ends is
// in close.go.
package consume

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/raftmq/mq/internal/api"
	"github.com/raftmq/mq/internal/fetch"
	"github.com/raftmq/mq/internal/mqerr"
	"github.com/raftmq/mq/internal/request"
	"github.com/raftmq/mq/internal/route"
	"github.com/raftmq/mq/internal/share"
)

// Config says what an Engine reads. The fields that mq.ConsumerConfig has too mean the
// same, and have their defaults.
type Config struct {
	Router *route.Router
	Logger *slog.Logger
	Fetch  fetch.Config // Fetch.Assigned: the coordinator of the group assigns the partitions

	// Queue is the member of a queue group, or nil. It replaces all loops of the Engine, which only
	// starts and closes it.
	Queue *share.Member

	Topics       []string
	TopicPattern string
	Partitions   []int32

	GroupID, InstanceID, ClientID    string
	SessionTimeout, RebalanceTimeout time.Duration // 0: the broker decides
	Assignor                         string
	OnAssigned, OnRevoked, OnLost    Hook // may be nil

	ReadNearest bool
	Rack        string

	PollInterval       time.Duration
	AutoCommitInterval time.Duration // negative: only Commit stores offsets
	SoftStopTimeout    time.Duration
	Timeout            time.Duration
	CloseTimeout       time.Duration

	// InHandler reports whether a handler is among the callers. To wait for that
	// handler would never end.
	InHandler func() bool
	// OnClose is called once, when the last commit was made and the group was left.
	OnClose func()
}

// Hook is called when the partitions of a member change.
type Hook func(ctx context.Context, partitions []fetch.Key)

// commits reports whether finished records are committed automatically.
func (c *Config) commits() bool { return c.GroupID != "" && c.AutoCommitInterval > 0 }

// Engine reads partitions for one consumer. Safe for concurrent use.
type Engine struct {
	// Set has the records that were fetched. The reader takes them from it.
	Set *fetch.Set

	cfg       Config
	log       *slog.Logger
	router    *route.Router
	followers *followers           // nil: everything is read from leaders
	group     *request.Coordinator // nil without a group
	member    *member              // nil unless Fetch.Assigned

	ctx         context.Context // of all loops; ends in Stop or with the endpoint
	end         context.CancelFunc
	reads       context.Context // of calls that read; ends first
	endReads    context.CancelFunc
	handlers    context.Context // ends last
	endHandlers context.CancelFunc
	loops       sync.WaitGroup

	staleMetadata chan struct{} // capacity 1: a partition waits for fresh metadata
	wantCommitted chan struct{} // capacity 1: a partition waits for its committed offset
	reassigned    chan struct{} // capacity 1: the assignment has changed
	idle          chan struct{} // capacity 1: all records that were handed out are finished, and there are no more

	initialPartitions map[uuid.UUID]int // how many each topic had at the start; written before heartbeatLoop starts

	committing chan struct{} // capacity 1, held by the one commit in flight
	reading    chan struct{} // capacity 1, held between BeginRead and EndRead

	unregister  func()        // the endpoint need not end the consumer
	closing     atomic.Bool   // Stop was called
	closed      chan struct{} // closed when the first Stop is done
	closeErr    error         // of the last commit; written before closed is closed
	fromHandler bool          // a handler made the first call of Stop; written before closed is closed
}

// New starts an Engine. It waits for nothing. ErrClosed if the endpoint is closed. The
// caller must call Stop.
func New(cfg Config) (*Engine, error) {
	e := &Engine{
		Set:       fetch.NewSet(cfg.Fetch),
		cfg:       cfg,
		log:       cfg.Logger,
		router:    cfg.Router,
		followers: newFollowers(cfg),

		staleMetadata: make(chan struct{}, 1),
		wantCommitted: make(chan struct{}, 1),
		reassigned:    make(chan struct{}, 1),
		idle:          make(chan struct{}, 1),

		initialPartitions: make(map[uuid.UUID]int),

		committing: make(chan struct{}, 1),
		reading:    make(chan struct{}, 1),
		closed:     make(chan struct{}),
	}
	e.ctx, e.end = closable(context.Background())
	e.reads, e.endReads = closable(e.ctx)
	e.handlers, e.endHandlers = closable(context.Background())
	if cfg.GroupID != "" {
		e.group = request.NewCoordinator(e.router, cfg.GroupID)
	}
	if cfg.Fetch.Assigned {
		e.member = newMember(e)
	}
	if err := e.register(); err != nil {
		e.end()
		return nil, err
	}
	e.start()
	return e, nil
}

// register has the endpoint end the consumer before the endpoint closes.
func (e *Engine) register() (err error) {
	registered := make(chan struct{})
	defer close(registered)
	e.unregister, err = e.router.OnDrain(route.DrainReaders, func() func(context.Context) {
		<-registered
		finish := e.Stop()
		return func(ctx context.Context) {
			ctx, cancel := context.WithTimeout(ctx, max(e.cfg.SoftStopTimeout, 0))
			defer cancel()
			_, _ = finish(ctx) // Close returns it again
		}
	})
	return err
}

// start starts the loops. All of them end with ctx.
func (e *Engine) start() {
	if e.cfg.Queue != nil {
		e.cfg.Queue.Start()
		return
	}
	if e.group != nil {
		e.loops.Go(e.committedLoop)
		if e.cfg.commits() {
			e.loops.Go(e.commitLoop)
		}
	}
	if e.group != nil && e.member == nil {
		e.loops.Go(e.renewLoop)
	}
	if e.member != nil {
		go e.member.rebalanceLoop() // also waits for the hook that it has called
	}
	e.loops.Go(e.metadataLoop) // starts a fetchLoop for each broker, and heartbeatLoop
}

// Bind returns a ctx that ends with ctx or with life, whichever is first.
func Bind(ctx, life context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	unbind := context.AfterFunc(life, func() { cancel(context.Cause(life)) })
	if life.Err() != nil {
		cancel(context.Cause(life)) // now, not when AfterFunc's goroutine comes to it
	}
	return ctx, func() { unbind(); cancel(nil) }
}

// closable returns a ctx whose cause is ErrClosed.
func closable(parent context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(parent)
	return ctx, func() { cancel(mqerr.ErrClosed) }
}

// EndedError returns the error of a call that was bound to ctx and the consumer, and
// failed with err: if one of them has ended, an error that holds ctx's and its cause, or
// ErrClosed.
func (e *Engine) EndedError(ctx context.Context, err error) error {
	switch ended := mqerr.Ended(ctx); {
	case ended != nil && errors.Is(err, ended):
		return err
	case ended != nil:
		return ended
	case e.ctx.Err() != nil:
		return mqerr.ErrClosed
	}
	return err
}

// MemberError returns why the consumer can't be a member of its group, nil if it can.
func (e *Engine) MemberError() error { return e.member.failure() }

// Assignment returns the partitions that the consumer reads, by topic and number.
func (e *Engine) Assignment() (keys []fetch.Key) {
	if e.cfg.Queue != nil {
		return e.cfg.Queue.Assignment()
	}
	for _, p := range e.Set.Progress() {
		keys = append(keys, fetch.Key{Topic: p.Topic, Partition: p.Partition})
	}
	return keys
}

// SetPaused stops or continues the delivery of partitions.
func (e *Engine) SetPaused(keys []fetch.Key, paused bool) {
	switch {
	case e.cfg.Queue != nil:
		e.cfg.Queue.SetPaused(keys, paused)
	case paused:
		e.Set.Pause(keys)
	default:
		e.Set.Resume(keys)
	}
}

// Idle says that all records that were handed out are finished, and that there are no more.
func (e *Engine) Idle() { notify(e.idle) }

// progress waits until partitions are assigned and, if located, until the offsets are
// known at which reading begins.
func (e *Engine) progress(ctx context.Context, located bool) ([]fetch.Progress, error) {
	for {
		if ctx.Err() != nil {
			return nil, mqerr.Ended(ctx)
		}
		changed := e.Set.Changed()
		if err := e.member.failure(); err != nil {
			return nil, err
		}
		ps := e.Set.Progress()
		unknown := slices.ContainsFunc(ps, func(p fetch.Progress) bool { return p.Finished < 0 })
		known := len(ps) > 0 || e.member != nil && e.member.hasAssignment()
		if known && !(located && unknown) {
			return ps, nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
}

func partitionsOf(ps []fetch.Progress) []api.TopicPartition {
	tps := make([]api.TopicPartition, len(ps))
	for i, p := range ps {
		tps[i] = p.TopicPartition
	}
	return tps
}

// notify puts a value into a channel of capacity 1 unless there is one.
func notify(ch chan<- struct{}) {
	select {
	case ch <- struct{}{}:
	default:
	}
}
