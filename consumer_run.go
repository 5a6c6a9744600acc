package mq

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"runtime/debug"
	"slices"
	"time"

	"github.com/raftmq/mq/internal/consume"
	"github.com/raftmq/mq/internal/fetch"
	"github.com/raftmq/mq/internal/mqerr"
	"github.com/raftmq/mq/internal/record"
)

// Handler processes the records of Consumer.Run, one at a time, or concurrently if
// ConsumerConfig.Concurrency is above 1. If it returns nil, the record is finished. After an error
// or a panic, the record is retried as ConsumerConfig.Retry says, and then sent to the
// DeadLetterTopic. Without these settings, Run stops, and the record is redelivered.
//
// ctx ends when the partition of the record moves to another member of the group, and
// SoftStopTimeout after Run's ctx has ended or Close was called. context.Cause returns the reason,
// such as ErrClosed. In a queue group, ctx ends with ErrLockLost when the lock of the record is lost.
//
// The record belongs to the handler. With Retry or a DeadLetterTopic, the handler must not change
// the bytes of key, value and headers.
type Handler interface {
	Handle(ctx context.Context, r *Record) error
}

// HandlerFunc is a function that is a Handler.
type HandlerFunc func(ctx context.Context, r *Record) error

// Handle calls f.
func (f HandlerFunc) Handle(ctx context.Context, r *Record) error { return f(ctx, r) }

// PanicError is the error of a handler that panicked. It wraps ErrHandlerPanicked, and Value if
// that is an error.
type PanicError struct {
	Value any
	Stack []byte // stack trace of the panic
}

// Error implements error.
func (e *PanicError) Error() string {
	return fmt.Sprintf("%v: %v\n\n%s", ErrHandlerPanicked, e.Value, e.Stack)
}

// Unwrap implements errors.Is.
func (e *PanicError) Unwrap() []error {
	if err, ok := e.Value.(error); ok {
		return []error{ErrHandlerPanicked, err}
	}
	return []error{ErrHandlerPanicked}
}

// PartitionError reports a partition that can't be read any further. It wraps the reason:
//
//   - ErrOffsetOutOfRange, if the reset policy is ResetNone
//   - ErrCorruptBatch, ErrRecordTooLarge, ErrUnsupportedCompression, ErrUnsupportedVersion or
//     ErrInvalidRecord, for a batch that can't be decoded
//   - ErrUnknownTopicOrPartition, if the topic has no such partition
//   - other final errors of a broker
type PartitionError struct {
	TopicPartition
	Offset int64 // first offset that can't be read; -1 if unknown
	Next   int64 // offset behind the unreadable batch; Seek there to skip it; -1 if unknown
	Err    error
}

// Error implements error.
func (e *PartitionError) Error() string {
	if e.Offset < 0 {
		return fmt.Sprintf("%v: %v", e.TopicPartition, e.Err)
	}
	return fmt.Sprintf("%v at offset %d: %v", e.TopicPartition, e.Offset, e.Err)
}

// Unwrap gives the cause.
func (e *PartitionError) Unwrap() error { return e.Err }

// Run calls h for each record until ctx ends. Then it starts no further handler, waits for the
// running ones, commits, and returns nil. The ctx of running handlers ends SoftStopTimeout later.
// An error that a handler returns after the end of ctx does not count; its record is redelivered.
//
// Run also stops, in the same way, and returns the reason: when a handler fails (see
// ConsumerConfig.Retry), with a *PanicError when a handler panics, for an error from reading (see
// Consumer), and with ErrClosed when the consumer is closed. It always reports a failed commit and
// a panic. Unfinished records are redelivered by the next Run, Messages or Poll. With a Concurrency
// above 1, some finished records behind them are redelivered, too.
//
// In a queue group, errors and panics of the handler do not stop Run. The brokers retry the record.
func (c *Consumer) Run(ctx context.Context, h Handler) error {
	if err := c.beginRead(); err != nil {
		return fmt.Errorf("run: %w", err)
	}
	defer c.engine.EndRead()
	reads, cancel := c.engine.ReadContext(ctx)
	defer cancel()
	calls, done := c.engine.HandlerContext(ctx)
	defer done()
	all := c.handleAll
	if c.queue != nil {
		all = c.runQueue
	} else if c.cfg.Concurrency > 1 || c.cfg.Retry.MaxAttempts != 1 || c.dead != nil {
		all = c.work
	}
	err := all(reads, calls, h)
	if err == nil && ctx.Err() == nil {
		err = fmt.Errorf("run: %w", ErrClosed)
	}
	if commitErr := c.engine.LastCommit(ctx); commitErr != nil {
		err = errors.Join(err, fmt.Errorf("run: last commit: %w", commitErr))
	}
	return err
}

// handleAll handles records one by one until ctx ends or a handler fails. calls is the ctx of the
// handlers.
func (c *Consumer) handleAll(ctx, calls context.Context, h Handler) error {
	var own ownership
	defer own.release()
	for {
		run, err := c.next(ctx, 1)
		if err != nil {
			if c.stopping(ctx) {
				return nil
			}
			return err
		}
		err = c.handle(own.of(calls, run.lease.P), h, run)
		switch {
		case err == nil:
		case run.lease.P.Context().Err() != nil:
			c.log.Debug("a handler failed after its partition was taken away", "err", err)
		case c.interrupted(ctx, &run.records[0], err):
			return nil
		default:
			return err
		}
	}
}

// handle calls the handler for one record. Afterwards the record is finished, or will be
// redelivered.
func (c *Consumer) handle(ctx context.Context, h Handler, run run) (err error) {
	c.offer(run, func(r *Record, _ error) bool {
		if err = callHandler(ctx, h, r); err != nil {
			err = handlerError(r, err)
		}
		return err == nil
	})
	return err
}

// callHandler calls the handler. If it panics, callHandler returns a PanicError.
func callHandler(ctx context.Context, h Handler, r *Record) (err error) {
	returned := false
	defer func() {
		if returned {
			return // recover would grow the stack of a new goroutine, which takes a microsecond
		}
		if v := recover(); v != nil {
			err = &PanicError{Value: v, Stack: debug.Stack()}
		}
	}()
	err = h.Handle(ctx, r)
	returned = true
	return err
}

func handlerError(r *Record, err error) error {
	return fmt.Errorf("handler failed at %v: %w", positionOf(r), err)
}

// Messages returns an iterator over records. A record is finished when the loop asks for the next
// one. If the loop ends by break, return or a panic, the last record is not finished and will be
// redelivered, unless Commit was called for it. The iterator ends when ctx ends or the consumer is
// closed. It also ends after an error, which it yields with a nil record; see Consumer.
func (c *Consumer) Messages(ctx context.Context) iter.Seq2[*Record, error] {
	return func(yield func(*Record, error) bool) {
		if err := c.beginRead(); err != nil {
			yield(nil, fmt.Errorf("messages: %w", err))
			return
		}
		defer c.engine.EndRead()
		bound, cancel := c.engine.ReadContext(ctx)
		defer cancel()
		if c.queue != nil {
			c.rangeQueue(bound, yield)
			return
		}
		for {
			run, err := c.next(bound, 1)
			if err != nil {
				if !c.stopping(ctx) {
					yield(nil, err)
				}
				return
			}
			if !c.offer(run, yield) {
				return
			}
		}
	}
}

// offer yields one record. Afterwards the record is finished, or will be redelivered.
func (c *Consumer) offer(run run, yield func(*Record, error) bool) (more bool) {
	defer func() {
		if more {
			c.engine.Set.Finish(run.lease)
		} else {
			c.engine.Set.Return(run.lease)
		}
	}()
	return yield(&run.records[0], nil)
}

// Poll waits for at least one record and returns up to limit records. The records of a partition
// are in order. They are finished at the next call of Poll, Run or Messages, or when Commit is
// called for them; Close does not finish them. If a partition has to move to another member, you
// have RebalanceTimeout to finish its records. Errors: the error of ctx, ErrClosed, or an error
// from reading; see Consumer.
//
// In a queue group, each returned record counts as a delivery, and Close releases it. The records have
// different keys, unless Unordered is set.
func (c *Consumer) Poll(ctx context.Context, limit int) ([]*Record, error) {
	if limit <= 0 {
		return nil, fmt.Errorf("poll: %w: limit %d is not positive", ErrInvalidRequest, limit)
	}
	if err := c.beginRead(); err != nil {
		return nil, fmt.Errorf("poll: %w", err)
	}
	defer c.engine.EndRead()
	bound, cancel := c.engine.ReadContext(ctx)
	defer cancel()
	if c.queue != nil {
		ds, err := c.queue.Poll(bound, limit)
		if err != nil {
			return nil, fmt.Errorf("poll: %w", c.engine.EndedError(ctx, queueError(err)))
		}
		return c.recordsOf(ds), nil
	}
	got, err := c.next(bound, limit)
	if err != nil {
		return nil, fmt.Errorf("poll: %w", c.engine.EndedError(ctx, err))
	}
	records := make([]*Record, 0, len(got.records))
	for ok := true; ok; {
		for i := range got.records {
			records = append(records, &got.records[i])
		}
		c.reader.polled = append(c.reader.polled, got.lease)
		if len(records) == limit {
			break
		}
		got, ok, _ = c.reader.next(limit - len(records)) // the next Poll returns the error
	}
	return records, nil
}

// beginRead starts a Run, Messages or Poll, which ends with engine.EndRead. It finishes the records
// of the last Poll.
func (c *Consumer) beginRead() error {
	if err := c.engine.BeginRead(); err != nil {
		return err
	}
	c.reader.finishPolled()
	return nil
}

// nextNow returns up to limit records of one partition without waiting. ok is false if there are
// none.
func (c *Consumer) nextNow(limit int) (r run, ok bool, err error) {
	r, ok, err = c.reader.next(limit)
	if !ok && err == nil {
		err = c.engine.MemberError()
	}
	return r, ok, err
}

// next waits for records, and returns up to limit records of one partition. ctx ends a little later
// than the consumer closes, so next checks both.
func (c *Consumer) next(ctx context.Context, limit int) (run, error) {
	for {
		if c.engine.Closing() {
			return run{}, ErrClosed
		}
		if ctx.Err() != nil {
			return run{}, mqerr.Ended(ctx)
		}
		r, ok, err := c.nextNow(limit)
		if ok || err != nil {
			return r, err
		}
		c.engine.Idle()
		select {
		case <-c.engine.Set.News():
		case <-ctx.Done():
		}
	}
}

// stopping reports whether ctx has ended or the consumer is closing.
func (c *Consumer) stopping(ctx context.Context) bool {
	return ctx.Err() != nil || c.engine.Closing()
}

// interrupted reports whether a handler failed after its Run had to stop. Run does not return such
// an error, whatever it is: many libraries have their own errors for a cancelled call. The record
// is redelivered. A panic always counts as a failure.
func (c *Consumer) interrupted(ctx context.Context, r *Record, err error) bool {
	var p *PanicError
	if !c.stopping(ctx) || errors.As(err, &p) {
		return false
	}
	c.log.Info("a handler was interrupted, its record will be redelivered", "topic", r.Topic, "partition", r.Partition, "offset", r.Offset, "err", err)
	return true
}

// ownership caches a ctx that also ends when the consumer loses the partition: successive records
// are often of the same partition.
type ownership struct {
	part *fetch.Partition
	ctx  context.Context
	end  func()
}

func (o *ownership) of(ctx context.Context, p *fetch.Partition) context.Context {
	if o.part != p {
		o.release()
		o.part = p
		o.ctx, o.end = consume.Bind(ctx, p.Context())
	}
	return o.ctx
}

func (o *ownership) release() {
	if o.end != nil {
		o.end()
	}
}

// run is a number of successive records of one partition, and their lease.
type run struct {
	records []Record
	lease   fetch.Lease
}

// reader decodes batches and returns their records. Not safe for concurrent use.
type reader struct {
	set    *fetch.Set
	group  string        // skips the records that were redriven for other groups
	ahead  int           // see fetch.Set.Deliver
	polled []fetch.Lease // of the last Poll

	chunk   fetch.Chunk // the current batch
	records []Record    // its decoded records that were not returned yet
	more    bool        // the batch has more records, which are not decoded yet
	failed  error       // why the rest of the batch can't be decoded
	headers []Header    // free memory for headers
}

// maxDecoded limits how many records are decoded at once: a small compressed batch may contain
// millions of tiny records, and each needs about 200 bytes here.
const maxDecoded = 1 << 16

// next returns up to limit records. ok is false if there are none now.
func (r *reader) next(limit int) (got run, ok bool, err error) {
	for {
		if len(r.records) > 0 {
			if got, ok := r.handOut(limit); ok {
				return got, true, nil
			}
			continue
		}
		switch {
		case r.more:
			r.decode(r.chunk.From)
			continue
		case r.failed != nil:
			r.set.Fail(&r.chunk, r.failed)
			r.failed = nil
		}
		chunk, failure, ok := r.set.Take()
		if failure != nil {
			return run{}, false, &PartitionError{TopicPartition(failure.Key), failure.Offset, failure.Next, failure.Err}
		}
		if !ok {
			return run{}, false, nil
		}
		r.chunk = chunk
		r.decode(chunk.From)
		if len(r.records) == 0 && r.failed == nil {
			r.set.Skip(&r.chunk)
		}
	}
}

// handOut returns records of the current batch. If the partition was sought or revoked, it drops
// the batch and returns false.
func (r *reader) handOut(limit int) (run, bool) {
	n := min(limit, len(r.records))
	next := r.records[n-1].Offset + 1
	r.chunk.From = next
	if n == len(r.records) && !r.more && r.failed == nil {
		next = r.chunk.Next
	}
	lease, ok := r.set.Deliver(&r.chunk, r.records[0].Offset, next, r.ahead)
	if !ok {
		r.records, r.more, r.failed = nil, false, nil
		return run{}, false
	}
	got := run{r.records[:n:n], lease}
	if r.records = r.records[n:]; len(r.records) == 0 {
		r.records = nil // so that the garbage collector can free them
	}
	return got, true
}

// decode decodes the current batch from an offset on. The records get new memory, because they will
// belong to the caller.
func (r *reader) decode(from int64) {
	key, data := r.chunk.P.Key(), r.chunk.Data
	r.records, r.more, r.failed = nil, false, nil
	for rec, err := range record.Records(data, record.ReadOptions{SkipCRC: true}) {
		switch {
		case err != nil:
			r.failed = err
			return
		case rec.Offset < from, len(rec.Headers) > 0 && rec.SkippedBy(r.group):
			continue
		case len(r.records) == maxDecoded:
			r.more = true
			return
		case r.records == nil:
			r.records = make([]Record, 0, roomFor(data))
		}
		r.records = append(r.records, Record{Topic: key.Topic, Partition: key.Partition, Offset: rec.Offset, LeaderEpoch: r.chunk.Epoch})
		r.fill(&r.records[len(r.records)-1], &rec)
	}
}

// fill sets the contents of a record: all stored fields except its position.
func (r *reader) fill(to *Record, from *record.Record) {
	to.Key, to.Value, to.Timestamp = from.Key, from.Value, time.UnixMilli(from.Timestamp)
	if len(from.Headers) == 0 {
		return
	}
	to.Headers = r.convert(from.Headers)
	at := from.DeliverAt()
	if at > 0 {
		to.DeliverAt = time.UnixMilli(at)
	}
	// If a handler copied the group of a redrive to another topic, the groups there would skip the record.
	to.Headers = slices.DeleteFunc(to.Headers, func(h Header) bool {
		return at > 0 && h.Key == record.HeaderDeliverAt || r.group != "" && h.Key == record.HeaderRedriveGroup
	})
	if len(to.Headers) == 0 {
		to.Headers = nil
	}
}

// roomFor returns the number of records to allocate for a batch. The header of a small batch may
// contain a wrong, huge number.
func roomFor(batch []byte) int {
	info, err := record.Parse(batch)
	if err != nil {
		return 0
	}
	return min(int(info.Count), maxDecoded, max(len(batch), 1024))
}

// convert copies headers. Many records share one allocation.
func (r *reader) convert(hs []record.Header) []Header {
	if cap(r.headers)-len(r.headers) < len(hs) {
		r.headers = make([]Header, 0, max(len(hs), 256))
	}
	start := len(r.headers)
	for _, h := range hs {
		r.headers = append(r.headers, Header(h))
	}
	return r.headers[start:len(r.headers):len(r.headers)]
}

// finishPolled marks the records of the last Poll as finished.
func (r *reader) finishPolled() {
	for _, l := range r.polled {
		r.set.Finish(l)
	}
	r.polled = r.polled[:0]
}
