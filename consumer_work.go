package mq

import (
	"context"
	"errors"

	"github.com/raftmq/mq/internal/backoff"
	"github.com/raftmq/mq/internal/consume"
	"github.com/raftmq/mq/internal/fetch"
)

// maxAhead limits how far workers read ahead in a partition, in records from the first unfinished
// one. A high Concurrency increases it.
const maxAhead = 1000

// errHandlerExited is the error of a handler that ended its goroutine.
var errHandlerExited = errors.New("the handler called runtime.Goexit")

// workers implements Run with Concurrency, Retry or a DeadLetterTopic. Only the goroutine of Run
// uses the fields. It reads records, and starts a goroutine for each call of the handler, back-off
// and dead letter. Each of these goroutines reports once and ends, and Run waits for all of them.
//
//	read ─► queue of the key ─► ready ─► handling ─────────► finished
//	                              ▲       │    │                 ▲
//	                              └─ backingOff └─► sendingLetter ┘
type workers struct {
	c     *Consumer
	h     Handler
	ctx   context.Context // of Run; when it ends, nothing more is started
	calls context.Context // of handlers

	backoffs    context.Context // of back-offs; ends with stop
	endBackoffs context.CancelFunc
	letters     context.Context // of dead letters; ends with calls, and when Run fails
	endLetters  context.CancelFunc

	queues     map[queueKey][]*task // in order; the first task of each queue is in progress
	ready      []*task              // may be handled now
	paused     []*task              // may be handled when their partition is resumed
	bytes      int                  // of records in queues
	running    int                  // calls of the handler
	goroutines int
	reports    chan *task
	stopped    bool // nothing more is started
	errs       []error
}

// queueKey identifies a queue. The records of a queue are handled one after the other.
type queueKey struct {
	p      *fetch.Partition
	key    string
	offset int64 // of a record without a key, which has its own queue; otherwise -1
}

// task is a record that is not finished.
type task struct {
	record   Record
	lease    fetch.Lease
	queue    queueKey
	attempts int
	stage    stage
	err      error // how the stage ended
}

// stage is what the goroutine of a task does.
type stage uint8

const (
	handling      stage = iota
	backingOff          // until the next attempt
	sendingLetter       // to the dead-letter topic
)

func (t *task) size() int { return len(t.record.Key) + len(t.record.Value) }

// work replaces handleAll if Concurrency, Retry or DeadLetterTopic is set.
func (c *Consumer) work(ctx, calls context.Context, h Handler) error {
	c.reader.ahead = max(maxAhead, 4*c.cfg.Concurrency)
	defer func() { c.reader.ahead = 0 }()
	w := &workers{c: c, h: h, ctx: ctx, calls: calls, queues: make(map[queueKey][]*task), reports: make(chan *task)}
	w.backoffs, w.endBackoffs = context.WithCancel(ctx)
	defer w.endBackoffs()
	w.letters, w.endLetters = context.WithCancel(calls)
	defer w.endLetters()
	w.run()
	for _, queue := range w.queues {
		for _, t := range queue {
			c.engine.Set.Return(t.lease)
		}
	}
	return errors.Join(w.errs...)
}

// run handles records until it is stopped and all goroutines have reported.
func (w *workers) run() {
	ended := w.ctx.Done()
	for {
		w.dispatch()
		if w.stopped && w.goroutines == 0 {
			return
		}
		if w.goroutines == 0 {
			w.c.engine.Idle()
		}
		select {
		case t := <-w.reports:
			w.report(t)
		case <-w.c.engine.Set.News():
			w.ready, w.paused = append(w.ready, w.paused...), nil
		case <-ended:
			ended = nil
			w.stop()
		}
	}
}

// dispatch starts handlers for the records that are ready, as far as Concurrency allows.
func (w *workers) dispatch() {
	for w.running < w.c.cfg.Concurrency && !w.stopped && !w.c.stopping(w.ctx) {
		t := w.next()
		if t == nil {
			return
		}
		w.running++
		t.attempts++
		w.start(t, handling, func(ctx context.Context) error {
			r := t.record // a copy, because the handler may change it before a retry
			return callHandler(ctx, w.h, &r)
		})
	}
}

// start calls do in a goroutine, which reports when do returns. The ctx of do also ends when the
// consumer loses the partition.
func (w *workers) start(t *task, s stage, do func(context.Context) error) {
	t.stage, t.err = s, errHandlerExited
	w.goroutines++
	ctx := w.calls
	switch s {
	case handling:
	case backingOff:
		ctx = w.backoffs
	case sendingLetter:
		ctx = w.letters
	}
	ctx, end := consume.Bind(ctx, t.queue.p.Context())
	go func() {
		defer func() {
			end()
			w.reports <- t
		}()
		t.err = do(ctx)
	}()
}

// next returns a record that may be handled now, or nil if there is none.
func (w *workers) next() *task {
	for {
		if len(w.ready) == 0 && !w.read() {
			return nil
		}
		for len(w.ready) > 0 {
			t := w.ready[0]
			w.ready = w.ready[1:]
			switch w.c.engine.Set.Begin(t.lease) {
			case fetch.LeaseValid:
				return t
			case fetch.LeasePaused:
				w.paused = append(w.paused, t)
			case fetch.LeaseInvalid:
				w.dequeue(t)
			}
		}
	}
}

// read adds the next record to its queue. It returns false if there is none, or if the queues are
// full.
func (w *workers) read() bool {
	if w.bytes >= w.c.cfg.MaxBufferedBytes {
		return false
	}
	got, ok, err := w.c.nextNow(1)
	if err != nil {
		w.fail(err)
	}
	if !ok {
		return false
	}
	t := &task{record: got.records[0], lease: got.lease}
	t.queue = queueKey{got.lease.P, string(t.record.Key), -1}
	switch {
	case w.c.cfg.Concurrency == 1:
		t.queue.key = "" // the whole partition is in order
	case t.record.Key == nil:
		t.queue.offset = t.record.Offset
	}
	w.bytes += t.size()
	if w.queues[t.queue] = append(w.queues[t.queue], t); len(w.queues[t.queue]) == 1 {
		w.ready = append(w.ready, t)
	}
	return true
}

// dequeue removes the first record of a queue. The next one may be handled then.
func (w *workers) dequeue(t *task) {
	w.bytes -= t.size()
	queue := w.queues[t.queue][1:]
	if len(queue) == 0 {
		delete(w.queues, t.queue)
		return
	}
	w.queues[t.queue] = queue
	w.ready = append(w.ready, queue[0])
}

// report handles the end of a stage.
func (w *workers) report(t *task) {
	w.goroutines--
	if t.stage == handling {
		w.running--
	}
	switch {
	case t.err == nil && t.stage == backingOff:
		w.ready = append(w.ready, t)
	case t.err == nil:
		w.c.engine.Set.Finish(t.lease)
		w.dequeue(t)
	case t.stage == handling:
		w.failed(t)
	case t.queue.p.Context().Err() != nil:
		w.dequeue(t) // it is redelivered to the consumer that has the partition now
	case t.stage == backingOff, w.letters.Err() != nil:
		// Run ends.
	case !w.c.interrupted(w.ctx, &t.record, t.err):
		w.fail(t.err)
	}
}

// failed handles an error of the handler.
func (w *workers) failed(t *task) {
	err, again := t.err, w.c.cfg.Retry.allows(t.attempts, t.err)
	switch {
	case t.queue.p.Context().Err() != nil:
		w.c.log.Debug("a handler failed after its partition was taken away", "err", err)
		w.dequeue(t)
	case w.c.interrupted(w.ctx, &t.record, err):
		// No retry and no dead letter: the handler may have failed because its ctx has ended.
	case w.stopped, w.c.stopping(w.ctx), !again && w.c.dead == nil:
		w.fail(handlerError(&t.record, err))
	case w.c.engine.Set.Begin(t.lease) == fetch.LeaseInvalid:
		w.dequeue(t) // the partition was sought or taken away
	case again:
		delay := retryDelay(err, backoff.Policy{Base: w.c.cfg.Retry.Backoff, Max: w.c.cfg.Retry.MaxBackoff}.Delay(t.attempts))
		w.c.log.Debug("handler failed", "topic", t.record.Topic, "partition", t.record.Partition, "offset", t.record.Offset,
			"attempts", t.attempts, "again_in", delay, "err", err)
		w.start(t, backingOff, func(ctx context.Context) error { return backoff.Sleep(ctx, delay) })
	default:
		w.start(t, sendingLetter, func(ctx context.Context) error { return w.c.dead.send(ctx, &t.record, t.attempts, err) })
	}
}

// fail stops because of an error. Calls in progress are not interrupted.
func (w *workers) fail(err error) {
	w.errs = append(w.errs, err)
	w.endLetters()
	w.stop()
}

// stop starts nothing more, and ends back-offs.
func (w *workers) stop() {
	w.stopped = true
	w.endBackoffs()
}
