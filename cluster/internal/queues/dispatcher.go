package queues

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/raftmq/mq/cluster/internal/command"
	"github.com/raftmq/mq/cluster/internal/partition"
	"github.com/raftmq/mq/cluster/internal/queue"
	"github.com/raftmq/mq/cluster/internal/records"
	"github.com/raftmq/mq/internal/api"
	"github.com/raftmq/mq/internal/backoff"
	"github.com/raftmq/mq/internal/mqerr"
	"github.com/raftmq/mq/internal/notify"
)

const (
	maxCalls  = 1 << 14                // that wait for a step; further calls get ErrBusy
	tick      = time.Second            // longest time between steps; the wall clock may have been stepped
	idleAfter = 30 * time.Second       // without calls, after which a dispatcher ends
	stall     = 200 * time.Millisecond // a longer delay of the dispatcher extends the locks
)

// dispatcher runs a queue on the leader of its partition. One goroutine owns the queue. It has at most one
// proposal in flight, and handles all calls that arrive meanwhile in its next step.
//
// After any error it ends. The next call starts another dispatcher from the committed state.
type dispatcher struct {
	key
	svc     *Service
	tp      api.TopicPartition
	records *partition.StateMachine

	wake    notify.Signal // by calls, and by appends to the log
	users   atomic.Int32  // callers that have it
	used    atomic.Bool   // since the last step
	id      atomic.Uint64 // the committed QueueID; 0 before the first step
	calls   atomic.Int64  // number of the latest call
	opening chan struct{} // capacity 1, held by open
	waiters waiters
	sender  sender

	mu struct {
		sync.Mutex
		acquires, tasks []*call
		err             error // why the dispatcher has ended
	}

	// Used only by run:
	queue    *queue.Queue
	revision uint64
	task     *call         // that needs further steps
	began    int64         // the last step, by queue.Time.Monotonic
	planned  time.Duration // from then until the next step, at most
}

// call is a request of a member, or a task. A step begins with at most one task.
type call struct {
	acquire  *api.AcquireRequest
	response *api.AcquireResponse
	task     func() (complete bool, err error)

	number    int64
	abandoned atomic.Bool
	err       error
	done      chan error // capacity 1
}

func newDispatcher(s *Service, k key, p records.Partition) *dispatcher {
	d := &dispatcher{key: k, svc: s, tp: p.Records.Topic(), records: p.Records, wake: notify.NewSignal(), opening: make(chan struct{}, 1)}
	d.sender.d = d
	return d
}

func (d *dispatcher) release() {
	d.used.Store(true)
	d.users.Add(-1)
}

// do waits until a call is committed.
func (d *dispatcher) do(ctx context.Context, c *call) error {
	c.done = make(chan error, 1)
	if err := d.enqueue(c); err != nil {
		return err
	}
	d.wake.Notify()
	select {
	case err := <-c.done:
		return err
	case <-ctx.Done():
		c.abandoned.Store(true)
		return fmt.Errorf("%w: %w", mqerr.ErrTimeout, mqerr.Ended(ctx))
	}
}

func (d *dispatcher) enqueue(c *call) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	switch c.number = d.calls.Add(1); {
	case d.mu.err != nil:
		return d.mu.err
	case len(d.mu.acquires)+len(d.mu.tasks) >= maxCalls:
		return fmt.Errorf("%w: %d calls are waiting", mqerr.ErrBusy, maxCalls)
	case c.task != nil:
		d.mu.tasks = append(d.mu.tasks, c)
	default:
		d.mu.acquires = append(d.mu.acquires, c)
	}
	return nil
}

// dequeue takes the next call from mu.acquires or mu.tasks, up to the number last. It returns nil if there
// is none.
func (d *dispatcher) dequeue(calls *[]*call, last int64) (c *call) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for len(*calls) > 0 && (*calls)[0].number <= last {
		c, (*calls)[0], *calls = (*calls)[0], nil, (*calls)[1:]
		if !c.abandoned.Load() {
			return c
		}
	}
	return nil
}

func (d *dispatcher) hasCalls() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return len(d.mu.acquires)+len(d.mu.tasks) > 0
}

func (d *dispatcher) run() {
	ctx, cancel := context.WithCancel(d.svc.cfg.Life.Closing())
	d.records.Readers.Add(d.wake)
	err := d.loop(ctx)
	d.records.Readers.Remove(d.wake)
	if err != nil {
		d.svc.remove(d, false)
		d.fail(err)
	}
	cancel()
	d.sender.wait()
}

// fail answers all calls, now and later.
func (d *dispatcher) fail(err error) {
	d.mu.Lock()
	d.mu.err = err
	d.mu.Unlock()
	for _, calls := range []*[]*call{&d.mu.acquires, &d.mu.tasks} {
		for c := d.dequeue(calls, math.MaxInt64); c != nil; c = d.dequeue(calls, math.MaxInt64) {
			c.done <- err
		}
	}
	if d.task != nil {
		d.task.done <- err
	}
	d.waiters.close()
}

// loop makes steps. It returns nil if the dispatcher was idle, and has been removed.
func (d *dispatcher) loop(ctx context.Context) (err error) {
	d.revision = d.records.Queues()[d.group] // before the state: if that changes now, the first proposal is refused
	if d.queue, err = queue.Load(d.reader(), d.group, d.now()); err != nil {
		return readError(d.replica, err)
	}
	clock := d.svc.cfg.Clock
	timer := time.NewTimer(tick)
	defer timer.Stop()
	for lastUse := clock.Monotonic(); ; {
		changed, began := d.svc.cfg.Life.Next(), clock.Monotonic()
		wait, err := d.step(ctx)
		if err != nil {
			return err
		}
		d.sender.start(ctx)
		if d.used.Swap(false) {
			lastUse = began
		} else if d.queue.Idle() && (d.queue.ID() == 0 || began.Sub(lastUse) > idleAfter) && d.svc.remove(d, true) {
			return nil
		}
		took := clock.Monotonic().Sub(began)
		if d.hasCalls() || wait <= took || took > stall {
			d.planned = 0
			continue
		}
		d.planned = wait
		timer.Reset(wait - took)
		select {
		case <-d.wake:
		case <-timer.C:
		case <-changed:
		case <-ctx.Done():
		}
	}
}

func (d *dispatcher) reader() *queue.Reader {
	return queue.NewReader(d.records.Log, d.replica.ID().Shard, &d.svc.cache)
}

func (d *dispatcher) now() queue.Time {
	c := d.svc.cfg.Clock
	return queue.Time{Monotonic: c.MonotonicMillis(), Wall: c.Now().UnixMilli(), Stamp: c.Stamp(&d.replica.Age)}
}

// begin begins a step if this broker still leads.
func (d *dispatcher) begin(ctx context.Context) error {
	p, err := d.svc.cfg.Partitions.Leader(d.tp)
	switch {
	case err != nil:
		return err
	case ctx.Err() != nil:
		return errStopping
	case p.Replica != d.replica || p.Epoch != d.epoch:
		return fmt.Errorf("%s: %w: epoch %d has begun", p.Replica.Name(), mqerr.ErrLeaderNotAvailable, p.Epoch)
	}
	retention, _ := p.Topic.Config.Cleanup()
	log := d.records.Log.State()
	now := d.now()
	if pause := time.Duration(now.Monotonic-d.began) * time.Millisecond; d.began != 0 && pause > d.planned+stall {
		d.queue.Stalled(pause) // a commit was slow, or the process was suspended
	}
	d.began = now.Monotonic
	d.queue.Begin(log.Start, log.End, now, retention)
	return nil
}

// step handles calls and timers, commits, and answers. It returns when the next step is due.
func (d *dispatcher) step(ctx context.Context) (wait time.Duration, err error) {
	last := d.calls.Load() // later calls are newer than the time of the step, so their retries would be early
	if err := d.begin(ctx); err != nil {
		return 0, err
	}
	calls := d.runTask()
	var state availability
	for len(calls) < maxCalls && (len(calls) == 0 || !d.queue.Full()) {
		c := d.dequeue(&d.mu.acquires, last)
		if c == nil {
			break
		}
		calls = append(calls, c)
		if c.acquire.WantsRecords() {
			state.arrived++
		}
		c.response, c.err = d.acquire(c.acquire)
	}
	if state.id = d.queue.ID(); d.task == nil {
		state.records, state.suspects = d.queue.Available()
	}
	if err = d.commit(ctx); err == nil {
		d.id.Store(state.id)
		wait = d.queue.NextStep(d.waiters.publish(state, d.svc.cfg.Clock.Monotonic()))
	}
	for _, c := range calls {
		if c.response != nil {
			c.response.Available = state.count(c.acquire.NoSuspect)
		}
		c.done <- cmp.Or(err, c.err)
	}
	return wait, err
}

// runTask continues or begins a task, and returns it if it is complete.
func (d *dispatcher) runTask() []*call {
	if d.task == nil || d.task.abandoned.Load() {
		d.task = d.dequeue(&d.mu.tasks, math.MaxInt64)
	}
	c := d.task
	if c == nil {
		return nil
	}
	var complete bool
	if complete, c.err = c.task(); !complete {
		return nil
	}
	d.task = nil
	return []*call{c}
}

func (d *dispatcher) acquire(req *api.AcquireRequest) (*api.AcquireResponse, error) {
	if req.QueueID != d.queue.ID() {
		return nil, groupDeleted(d.group)
	}
	if d.task != nil {
		req.MaxRecords, req.Prefetch = 0, 0 // see queue.Alter
	}
	return d.queue.Acquire(req)
}

// Producers can use up the bytes that may be in flight. A refused change is proposed again, because a new
// dispatcher would have to load the queue.
const (
	busyAttempts = 500
	busyPause    = 2 * time.Millisecond
)

// commit ends a step, and waits until its change is applied.
func (d *dispatcher) commit(ctx context.Context) error {
	change, err := d.queue.End()
	if err != nil {
		return readError(d.replica, err)
	}
	if change == nil {
		return nil
	}
	change.Revision = d.revision
	body := change.Encode()
	for attempt := 1; ; attempt++ {
		res, err := d.replica.ProposeAndWait(ctx, command.ChangeQueue, body)
		if err == nil {
			d.revision = res.Value.(uint64)
		}
		if !errors.Is(err, mqerr.ErrBusy) || attempt == busyAttempts || backoff.Sleep(ctx, busyPause) != nil {
			return err
		}
	}
}
