package produce

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/raftmq/mq/internal/api"
	"github.com/raftmq/mq/internal/mqerr"
	"github.com/raftmq/mq/internal/record"
	"github.com/raftmq/mq/internal/route"
)

// Config has no defaults: every field must be set.
type Config struct {
	Router *route.Router

	// Partition chooses among n partitions for the record of a promise; negative
	// leaves it to the engine. It is called without locks.
	Partition func(p Promise, n int) int

	Acks            int16
	Codec           record.Codec
	BatchRecords    int
	BatchBytes      int
	MaxRecordBytes  int
	Linger          time.Duration // 0 sends at once
	MaxInFlight     int           // batches of a partition
	BufferRecords   int
	BufferBytes     int
	Timeout         time.Duration // of one attempt
	DeliveryTimeout time.Duration // 0 for none
	Logger          *slog.Logger
}

const (
	// A broker that does not know a topic may be behind; so much later its word
	// is final.
	missingGrace = 2 * time.Second

	// An answer may come that much later than the time the broker has for it.
	answerGrace = 2 * time.Second

	// A request carries batches of several partitions up to this size.
	requestBytes = 1 << 20
)

// Engine sends records. Make one with New; stop it with Shutdown or Close.
type Engine struct {
	cfg    Config
	rules  rules
	buffer budget

	ctx    context.Context // the life of the goroutines
	cancel context.CancelFunc
	nudge  chan struct{}  // capacity 1: the loop has something to look at
	loop   sync.WaitGroup // the timer loop
	busy   sync.WaitGroup // senders

	waits, callbacks settler
	lastTopic        atomic.Pointer[topicState]
	builders         sync.Pool // of *record.Builder, empty; compression leaves them their memory

	idLock sync.Mutex // held while a producer id is asked for; before mu

	// Where mu is held, the locks of the Router, the budget, the callbacks and
	// of contexts may be taken.
	mu struct {
		sync.Mutex
		closing bool // nothing is accepted any more
		ended   bool // and what is left is being failed
		topics  map[string]*topicState
		active  map[*partition]struct{} // those with batches
		senders map[int32]*sender
		look    bool      // the loop is to look at the metadata
		wakeAt  time.Time // when the loop wakes by itself; zero while it works
		id      int64     // producer id, or NoProducerID
		epoch   int16     // with which each partition begins to use it
		current *generation
		earlier []*generation // with records that are not settled
		stall   stall
	}
}

// New starts an engine.
func New(cfg Config) *Engine {
	e := &Engine{
		cfg: cfg,
		rules: rules{
			idempotent: cfg.Acks != api.AcksNone,
			maxFlying:  cfg.MaxInFlight,
			maxRecords: cfg.BatchRecords,
			linger:     cfg.Linger,
			delivery:   cfg.DeliveryTimeout,
			attempt:    cfg.Timeout + answerGrace,
		},
		buffer: budget{maxRecords: cfg.BufferRecords, maxBytes: cfg.BufferBytes},
		nudge:  make(chan struct{}, 1),
	}
	if !e.rules.idempotent {
		e.rules.maxFlying = 1 // nothing else would keep the order
	}
	e.builders.New = func() any { return new(record.Builder) }
	e.ctx, e.cancel = context.WithCancel(context.Background())
	e.mu.topics = map[string]*topicState{}
	e.mu.active = map[*partition]struct{}{}
	e.mu.senders = map[int32]*sender{}
	e.mu.id = record.NoProducerID
	e.mu.current = newGeneration()
	e.waits.start(e, false)
	e.callbacks.start(e, true)
	e.loop.Go(e.run) // ends with ctx or the Router
	return e
}

// Add takes a record for a topic. It waits for room in the buffer until ctx
// ends. With urgent the record does not linger. When Add returns nil the
// record's Promise will be settled, else never: ErrRecordTooLarge, ErrClosed,
// ErrUnknownTopicOrPartition for a partition that does not exist, or ctx's
// error. A ctx that ends later drops the record if it was not sent, and settles
// it with an unknown outcome if it was.
func (e *Engine) Add(ctx context.Context, topic string, rec Record, urgent bool) error {
	size, err := e.size(&rec)
	if err != nil {
		return err
	}
	if ctx.Err() != nil {
		return dropped(ctx)
	}
	if err := e.buffer.acquire(ctx, size, e.Hurry); err != nil {
		if ctx.Err() != nil {
			return dropped(ctx)
		}
		return err
	}
	return e.put(ctx, topic, &rec, size, urgent)
}

// TryAdd is Add that fails with ErrBufferFull instead of waiting.
func (e *Engine) TryAdd(topic string, rec Record) error {
	size, err := e.size(&rec)
	if err != nil {
		return err
	}
	if err := e.buffer.tryAcquire(size); err != nil {
		return err
	}
	return e.put(context.Background(), topic, &rec, size, false)
}

// size returns what a record takes in a batch, at most.
func (e *Engine) size(rec *Record) (int, error) {
	size := rec.size()
	if alone := size - maxDeltas + record.HeaderSize; alone > e.cfg.MaxRecordBytes {
		return 0, fmt.Errorf("%w: %d bytes with overhead, the limit is %d", mqerr.ErrRecordTooLarge, alone, e.cfg.MaxRecordBytes)
	}
	return size, nil
}

// put gives a record that has room in the buffer to its partition.
func (e *Engine) put(ctx context.Context, name string, rec *Record, size int, urgent bool) (err error) {
	defer func() {
		if err != nil {
			e.buffer.release(1, size)
		}
	}()
	t := e.topic(name)
	en := entry{promise: rec.Promise, callback: rec.Callback, ctx: ctx, id: rec.ID, size: int32(size)}
	for n, done := int(t.guess.Load()), false; !done; {
		index := -1
		if n > 0 {
			if index, err = e.choose(name, rec.Promise, n); err != nil {
				return err
			}
		}
		if n, done, err = e.enter(t, index, n, rec, en, urgent); err != nil {
			return err
		}
	}
	return nil
}

// enter adds a record whose partition was chosen among n. If that is not how many there are, it
// returns the number instead.
func (e *Engine) enter(t *topicState, index, n int, rec *Record, en entry, urgent bool) (count int, done bool, err error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.mu.closing {
		return n, false, mqerr.ErrClosed
	}
	count = t.ready()
	if at := rec.deliverAt(); at > 0 && (t.count == 0 || t.deletesBefore(at)) {
		if t.recheck == 0 {
			t.recheck = e.cfg.Router.Want(t.name, false)
		}
		count = 0
	}
	switch count {
	case 0:
		e.appendLocked(t.parked, rec, en, urgent, nil)
	case n:
		e.appendLocked(e.placeLocked(t, index, int(en.size)), rec, en, urgent, nil)
	default:
		return count, false, nil
	}
	return count, true, nil
}

// choose asks for the partition of a record, without the lock.
func (e *Engine) choose(name string, p Promise, n int) (int, error) {
	index := e.cfg.Partition(p, n)
	if index >= n {
		e.cfg.Router.Want(name, false) // it may have grown
		return 0, fmt.Errorf("%w: %q has no partition %d (partitions: %d)", mqerr.ErrUnknownTopicOrPartition, name, index, n)
	}
	return index, nil
}

func (e *Engine) placeLocked(t *topicState, index, size int) *partition {
	if index < 0 {
		return t.stick(&e.rules, size)
	}
	return t.partitions[index]
}

// appendLocked adds a record to a partition, of the batch in which it was parked if it was. A
// record that joins a batch changes nothing else, unless it is urgent or the last one: most
// records cost neither a look at the clock nor one at the partition.
func (e *Engine) appendLocked(p *partition, rec *Record, en entry, urgent bool, parked *batch) {
	b := p.open(&e.rules, int(en.size))
	opened := b == nil || en.id != "" && len(b.entries) >= record.MaxIDs
	if opened {
		b = e.openLocked(p, int(en.size), parked)
	}
	p.add(&e.rules, b, rec, en)
	e.watchLocked(en.ctx, p, b)
	if urgent {
		b.due = time.Time{}
	}
	if opened || urgent || b.closed {
		e.advanceLocked(p, time.Now())
	}
}

// openLocked opens a batch for a record of this size.
func (e *Engine) openLocked(p *partition, size int, parked *batch) *batch {
	b := p.openNew(&e.rules, e.builders.Get().(*record.Builder), size, time.Now())
	b.gen = e.mu.current
	if parked != nil {
		b.due, b.closes, b.expires, b.gen = parked.due, parked.closes, parked.expires, parked.gen
	}
	b.gen.pending++
	// Who waits for room ends all lingering when it begins to wait; a batch that
	// is opened later must not linger either.
	if e.buffer.crowded() {
		b.due = time.Time{}
	}
	// Somebody has to ask for newer metadata where the leader is not known; the
	// loop goes on asking as long as records wait.
	if p.leader < 0 && len(p.queue) == 1 {
		e.mu.look = true
		e.wake()
	}
	return b
}

// watchLocked lets the end of a record's ctx settle the record.
func (e *Engine) watchLocked(ctx context.Context, p *partition, b *batch) {
	if b.unwatched(ctx) {
		b.watch(ctx, func() { e.ctxEnded(p, b) })
	}
}

// topic returns the state of a topic. Most records go to the topic of the last one, which
// needs no lock.
func (e *Engine) topic(name string) *topicState {
	if t := e.lastTopic.Load(); t != nil && t.name == name {
		return t
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	t := e.mu.topics[name]
	if t == nil {
		t = newTopicState(name, e.cfg.BatchBytes)
		e.mu.topics[name] = t
	}
	e.lastTopic.Store(t)
	return t
}

// advanceLocked does what became possible in a partition: it passes on results,
// lists the partition with its sender if there is something to send, and makes
// sure that the loop wakes in time.
func (e *Engine) advanceLocked(p *partition, now time.Time) {
	for _, b := range p.resolve() {
		if b.result.Err == nil {
			e.flowsLocked()
		}
		e.tellLocked(b)
	}
	if len(p.queue) == 0 {
		delete(e.mu.active, p)
		return
	}
	e.mu.active[p] = struct{}{}
	if p.leader >= 0 && !p.listed && !e.mu.ended && p.next(&e.rules, now) != nil {
		e.senderLocked(p.leader).list(p)
	}
	if at := p.wakeAt(&e.rules, now); !at.IsZero() && at.Before(e.mu.wakeAt) {
		e.mu.wakeAt = at
		e.wake()
	}
}

func (e *Engine) wake() {
	select {
	case e.nudge <- struct{}{}:
	default: // it was nudged already
	}
}

// tellLocked passes the outcome of a batch to its records.
func (e *Engine) tellLocked(b *batch) {
	b.stopWatching()
	if b.results == nil {
		e.settleLocked(b, b.entries, b.calls, b.result)
	} else {
		b.eachResult(func(en entry, r Result) { e.settleOneLocked(b, en, r) })
	}
	e.leaveLocked(b.gen)
	b.entries, b.duplicates = nil, nil
}

// ctxEnded settles the records of a batch whose ctx has ended.
func (e *Engine) ctxEnded(p *partition, b *batch) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.settleEndedLocked(p, b)
	e.advanceLocked(p, time.Now())
}

func (e *Engine) settleEndedLocked(p *partition, b *batch) {
	if b.done || b.building { // too late, or the sender looks when it is done
		return
	}
	ended := b.takeEnded()
	for i := range ended {
		err := dropped(ended[i].ctx)
		if b.attempts > 0 {
			err = fmt.Errorf("%w: %w", mqerr.ErrTimeout, mqerr.Ended(ended[i].ctx))
		}
		e.settleOneLocked(b, ended[i], Result{Partition: p.index, Err: err})
	}
	switch {
	case b.attempts > 0:
	case b.settled == len(b.entries):
		b.done = true // for another ctx that ended just now
		b.stopWatching()
		p.remove(b)
		e.leaveLocked(b.gen)
	case b.settled > len(b.entries)/2: // their room in the buffer is free again
		p.leaveOutSettled(b)
	}
}

func dropped(ctx context.Context) error {
	return fmt.Errorf("record dropped before it was sent: %w", mqerr.Ended(ctx))
}

// Hurry ends all lingering.
func (e *Engine) Hurry() {
	e.mu.Lock()
	defer e.mu.Unlock()
	now := time.Now()
	for p := range e.mu.active {
		p.hurry()
		e.advanceLocked(p, now)
	}
}

// Flush ends all lingering and waits until every record that was added before is
// settled. It returns the first error of these, and of those settled since the
// last Flush. If ctx ends first, the error is ctx's with what Trouble says, and of
// class U: the engine goes on with what it has.
func (e *Engine) Flush(ctx context.Context) error {
	first, err := e.drain(ctx)
	if err != nil {
		return err
	}
	return first
}

// drain is Flush with the records' error apart from ctx's.
func (e *Engine) drain(ctx context.Context) (first, ctxErr error) {
	e.mu.Lock()
	waitFor := append(slices.Clone(e.mu.earlier), e.mu.current)
	if e.mu.current.end() {
		e.mu.earlier = append(e.mu.earlier, e.mu.current)
	}
	e.mu.current = newGeneration()
	e.mu.Unlock()
	e.Hurry()

	for _, g := range waitFor {
		select {
		case <-g.done:
			first = cmp.Or(first, g.err)
		case <-ctx.Done():
			return first, e.unsettled(mqerr.Ended(ctx))
		}
	}
	return first, nil
}

// unsettled is the error of who waited for records until ctx ended.
func (e *Engine) unsettled(err error) error {
	records, why := e.unacknowledged()
	missing := "acknowledged"
	if records == 0 { // only callbacks are left
		records, _ = e.buffer.inUse()
		missing = "settled"
		if e.callbacks.calling() {
			why = errCallback
		}
	}
	if why != nil {
		err = fmt.Errorf("%w: %w", err, why)
	}
	if !mqerr.OutcomeUnknown(err) {
		err = fmt.Errorf("%w: %w", mqerr.ErrTimeout, err)
	}
	return fmt.Errorf("%d records not yet %s: %w", records, missing, err)
}

// Trouble returns what keeps one of the records from being acknowledged, nil when
// nothing is wrong.
func (e *Engine) Trouble() error {
	_, why := e.unacknowledged()
	return why
}

// unacknowledged counts the records without an outcome, and says what is wrong with one
// of them.
func (e *Engine) unacknowledged() (records int, why error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.unacknowledgedLocked(time.Now())
}

func (e *Engine) unacknowledgedLocked(now time.Time) (records int, why error) {
	for p := range e.mu.active {
		for _, b := range p.queue {
			if !b.done {
				records += len(b.entries) - b.settled
			}
		}
		if b := p.oldest(); b != nil && why == nil {
			if reason := p.why(&e.rules, b, now); reason != nil {
				why = p.outcome(b, reason)
			}
		}
	}
	return records, why
}

// Shutdown refuses further records, waits until all are settled, and ends the
// engine. Its error is that of Flush. If ctx ends first, the engine goes on
// with what it has, and Shutdown may be called again.
func (e *Engine) Shutdown(ctx context.Context) error {
	e.refuse()
	first, err := e.drain(ctx)
	if err != nil {
		return err
	}
	return errors.Join(first, e.Close())
}

// Close ends the engine now. Records that were not sent fail with ErrClosed,
// those without an answer with an unknown outcome. It may be called more than
// once. ErrTimeout: a callback blocks; the remaining callbacks run when it returns.
func (e *Engine) Close() error {
	e.refuse()
	e.cancel()
	e.loop.Wait()
	e.returnID()
	return errors.Join(e.waits.stop(), e.callbacks.stop())
}

// refuse accepts nothing any more.
func (e *Engine) refuse() {
	e.mu.Lock()
	e.mu.closing = true
	e.mu.Unlock()
	e.buffer.close()
}
