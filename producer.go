package mq

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/raftmq/mq/internal/mqerr"
	"github.com/raftmq/mq/internal/produce"
	"github.com/raftmq/mq/internal/record"
	"github.com/raftmq/mq/internal/route"
	"github.com/raftmq/mq/internal/topic"
)

// Producer sends records. It collects them in one batch per partition, sends the batches to the
// leaders, and retries until the brokers acknowledge a batch or refuse it for good, or until the
// delivery timeout. The records of a partition are stored once, and in the order of the calls, even
// if answers are lost, leaders change or brokers restart. (AcksNone is the exception.)
//
// Do not change Key, Value and Headers of a record, and do not send it again, before its result is
// known. On success, the producer fills in Topic, Partition, Offset, LeaderEpoch and Timestamp.
//
// If a record fails, it is not stored, unless OutcomeUnknown is true for the error.
//
// If a topic does not exist, it is created if the brokers allow this. Otherwise its records fail
// with ErrUnknownTopicOrPartition after two seconds.
//
// Safe for concurrent use. Closing the Endpoint also closes the Producer.
type Producer struct {
	cfg    ProducerConfig
	engine *produce.Engine
	waits  sync.Pool // of *wait, those that no Send uses

	topicMark uint32 // of cfg.Topic

	forget  func()                // the endpoint need not end the producer
	drained atomic.Pointer[error] // what Close is to return after the endpoint has ended the producer
}

// NewProducer returns a producer. It contacts a broker when the first record is sent. Errors:
// ErrInvalidConfig; ErrClosed if the endpoint is closed.
func NewProducer(e Endpoint, cfg ProducerConfig) (*Producer, error) {
	cfg = cfg.withDefaults()
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	p := &Producer{cfg: cfg, engine: produce.New(cfg.engine(e.router())), topicMark: topicMark(cfg.Topic)}
	var err error
	p.forget, err = e.router().OnDrain(route.DrainWriters, func() func(context.Context) {
		return func(ctx context.Context) {
			ctx, cancel := p.closeTimeout(ctx)
			defer cancel()
			if err := p.engine.Shutdown(ctx); err != nil {
				p.drained.Store(&err)
			}
		}
	})
	if err != nil {
		return nil, errors.Join(err, p.engine.Close())
	}
	return p, nil
}

// Send sends a record and waits for the result. It does not wait for Linger. If ctx ends first, the
// error wraps that of ctx. A record that was not sent yet is then dropped. For a record that was
// sent, OutcomeUnknown is true, and the producer continues to store it.
func (p *Producer) Send(ctx context.Context, r *Record) error {
	w, _ := p.waits.Get().(*wait)
	if w == nil {
		w = &wait{done: make(chan error, 1)}
	}
	w.rec = r
	err := p.add(ctx, w, true)
	if err == nil {
		err = <-w.done
	}
	w.rec = nil
	p.waits.Put(w)
	return err
}

// SendBatch sends records and waits for all results. It does not wait for Linger. The records of a
// partition stay in their order. If any record fails, the error is a *BatchError.
func (p *Producer) SendBatch(ctx context.Context, rs ...*Record) error {
	if len(rs) == 0 {
		return nil
	}
	b := &batchWait{errs: make([]error, len(rs)), done: make(chan struct{})}
	b.left.Store(int64(len(rs)))
	parts := make([]batchPart, len(rs))
	for i, r := range rs {
		parts[i] = batchPart{batch: b, index: i, rec: r}
		if err := p.add(ctx, &parts[i], false); err != nil {
			b.settle(i, err)
		}
	}
	p.engine.Hurry()
	<-b.done
	if slices.ContainsFunc(b.errs, func(err error) bool { return err != nil }) {
		return &BatchError{Errs: b.errs}
	}
	return nil
}

// SendAsync sends a record and returns immediately. It blocks only while the buffer is full. The
// function done, which may be nil, is called exactly once with the result: in order within a
// partition, on the one callback goroutine of the producer.
//
// done must not block. It must not call Send, SendBatch, SendAsync, Flush, Shutdown or Close of
// this producer, nor close its endpoint; TrySend is allowed. A blocking callback delays later
// callbacks, and their records still occupy the buffer, but it does not delay Send and SendBatch.
// If the record is refused immediately, done is called before SendAsync returns. If ctx ends later,
// the record fails as in Send.
func (p *Producer) SendAsync(ctx context.Context, r *Record, done func(*Record, error)) {
	c := &call{rec: r, done: done}
	if err := p.add(ctx, c, false); err != nil && done != nil {
		done(r, err)
	}
}

// TrySend is SendAsync, but it returns ErrBufferFull instead of blocking. If it returns an error,
// done is not called.
func (p *Producer) TrySend(r *Record, done func(*Record, error)) error {
	rec, err := p.prepare(&call{rec: r, done: done})
	if err != nil {
		return err
	}
	return p.engine.TryAdd(r.Topic, rec)
}

// Flush sends all buffered records immediately and waits for their results. It returns the first
// error since the last Flush. If ctx ends first, the error wraps that of ctx, and contains the
// number of unacknowledged records and the problem, if there is one. OutcomeUnknown is then true,
// because the producer continues to send them.
func (p *Producer) Flush(ctx context.Context) error { return p.engine.Flush(ctx) }

// Shutdown refuses new records with ErrClosed, waits for the results of all others, and ends the
// producer. It returns the error of Flush. If ctx ends first, the producer continues, and you can
// call Shutdown or Close again.
func (p *Producer) Shutdown(ctx context.Context) error {
	err := p.engine.Shutdown(ctx)
	if ctx.Err() == nil {
		p.forget()
	}
	return err
}

// Close is Shutdown within CloseTimeout. Records that are not acknowledged by then fail: with
// ErrClosed if they were not sent, otherwise with an unknown outcome. Close waits for running
// callbacks. If a callback blocks for two seconds longer, Close returns ErrTimeout, and the
// remaining callbacks run when it returns. Close may be called more than once.
func (p *Producer) Close() error {
	ctx, cancel := p.closeTimeout(context.Background())
	defer cancel()
	err := p.engine.Shutdown(ctx)
	if before := p.drained.Load(); err == nil && before != nil {
		err = *before
	}
	return cmp.Or(err, p.abort())
}

// abort ends the producer now.
func (p *Producer) abort() error {
	p.forget()
	return p.engine.Close()
}

// closeTimeout bounds the time for records that are not settled.
func (p *Producer) closeTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	timeout := p.cfg.CloseTimeout
	if timeout < 0 {
		timeout = p.cfg.DeliveryTimeout // by then only callbacks are left
	}
	if timeout > 0 {
		return context.WithTimeout(ctx, timeout)
	}
	return ctx, func() {}
}

func (p *Producer) add(ctx context.Context, w promise, urgent bool) error {
	rec, err := p.prepare(w)
	if err != nil {
		return err
	}
	return p.engine.Add(ctx, w.sent().Topic, rec, urgent)
}

// prepare fills in what the user left to the producer, checks, and converts.
func (p *Producer) prepare(w promise) (produce.Record, error) {
	r := w.sent()
	if r == nil {
		return produce.Record{}, fmt.Errorf("%w: nil", mqerr.ErrInvalidRecord)
	}
	if r.Topic == "" || r.filledTopic != 0 && r.filledTopic == topicMark(r.Topic) {
		if p.cfg.Topic == "" {
			return produce.Record{}, fmt.Errorf("%w: %w", mqerr.ErrInvalidTopic, errNoTopic)
		}
		r.Topic, r.filledTopic = p.cfg.Topic, p.topicMark
	} else if r.Topic != p.cfg.Topic {
		if err := topic.CheckName(r.Topic); err != nil {
			return produce.Record{}, err
		}
	}
	if r.ID != "" {
		if p.cfg.Acks == AcksNone {
			return produce.Record{}, fmt.Errorf("%w: a record with an id can't be sent with AcksNone", mqerr.ErrInvalidRecord)
		}
		if err := record.CheckID(r.ID); err != nil {
			return produce.Record{}, err
		}
	}
	if r.Timestamp.IsZero() || r.filledTime != 0 && r.filledTime == timeMark(r.Timestamp.UnixMilli()) {
		r.Timestamp = time.Now()
		r.filledTime = timeMark(r.Timestamp.UnixMilli())
	}
	r.Timestamp = r.Timestamp.Truncate(time.Millisecond)
	rec := produce.Record{Key: r.Key, Value: r.Value, Timestamp: r.Timestamp.UnixMilli(), ID: r.ID, Promise: w}
	_, rec.Callback = w.(*call)
	if len(r.Headers) > 0 {
		rec.Headers = make([]record.Header, len(r.Headers))
		for i, h := range r.Headers {
			rec.Headers[i] = record.Header{Key: h.Key, Value: h.Value}
		}
	}
	if !r.DeliverAt.IsZero() {
		if r.DeliverAt.Year() > 9999 {
			return produce.Record{}, fmt.Errorf("%w: DeliverAt is in the year %d", mqerr.ErrInvalidRecord, r.DeliverAt.Year())
		}
		at := max(r.DeliverAt.Add(time.Millisecond-1).UnixMilli(), 1)
		rec.Headers = append(rec.Headers, record.Header{Key: record.HeaderDeliverAt, Value: strconv.AppendInt(nil, at, 10)})
	}
	return rec, nil
}

// BatchError is the error of SendBatch if some records were not stored.
type BatchError struct {
	// Errs has one entry per record, in their order. It is nil if the record was stored.
	Errs []error
}

// Error returns the number of failed records and the first error.
func (e *BatchError) Error() string {
	failed := e.Unwrap()
	var b strings.Builder
	fmt.Fprintf(&b, "mq: %d of %d records failed", len(failed), len(e.Errs))
	if len(failed) > 0 {
		fmt.Fprintf(&b, ", the first with: %v", failed[0])
	}
	return b.String()
}

// Unwrap returns the errors of the failed records.
func (e *BatchError) Unwrap() []error {
	return slices.DeleteFunc(slices.Clone(e.Errs), func(err error) bool { return err == nil })
}

// promise is a record and who waits for it.
type promise interface {
	produce.Promise
	sent() *Record
}

// fill writes where a record was stored.
func fill(r *Record, res produce.Result) {
	if res.Err != nil {
		return
	}
	r.Partition, r.Offset, r.LeaderEpoch = res.Partition, res.Offset, res.LeaderEpoch
	if res.AppendTime >= 0 {
		r.Timestamp, r.filledTime = time.UnixMilli(res.AppendTime), timeMark(res.AppendTime)
	}
}

// wait is a Send that waits. Settle is the last to touch one, so Send may use
// it again.
type wait struct {
	rec  *Record
	done chan error // capacity 1
}

func (w *wait) sent() *Record { return w.rec }

// Settle implements produce.Promise.
func (w *wait) Settle(res produce.Result) {
	fill(w.rec, res)
	w.done <- res.Err
}

// call is a SendAsync whose callback is due.
type call struct {
	rec  *Record
	done func(*Record, error)
}

func (c *call) sent() *Record { return c.rec }

// Settle implements produce.Promise.
func (c *call) Settle(res produce.Result) {
	fill(c.rec, res)
	if c.done != nil {
		c.done(c.rec, res.Err)
	}
}

// batchWait is a SendBatch that waits.
type batchWait struct {
	left atomic.Int64 // records that are not settled
	errs []error      // each written once, by who settles the record
	done chan struct{}
}

func (b *batchWait) settle(i int, err error) {
	b.errs[i] = err
	if b.left.Add(-1) == 0 {
		close(b.done)
	}
}

// batchPart is one record of a SendBatch.
type batchPart struct {
	batch *batchWait
	index int
	rec   *Record
}

func (b *batchPart) sent() *Record { return b.rec }

// Settle implements produce.Promise.
func (b *batchPart) Settle(res produce.Result) {
	fill(b.rec, res)
	b.batch.settle(b.index, res.Err)
}

// ProducerConfig configures a Producer. The zero value is valid if each record names its topic.
type ProducerConfig struct {
	// Topic is the topic of records that do not name one. Default "": such records are refused.
	Topic string `yaml:"topic"`

	// Partitioner chooses the partition of each record. Default nil: HashKeys. In YAML, "partition:
	// N" is FixedPartition(N). Kafka: partitioner.class.
	Partitioner Partitioner `yaml:"-"`

	// Acks decides when a record counts as stored. Default AcksAll. Kafka: acks.
	Acks Acks `yaml:"required_acks"`

	// Compression is the codec for batches. Default none. Kafka: compression.type.
	Compression Compression `yaml:"compression"`

	// Linger is how long an incomplete batch waits for more records. A longer time makes batches
	// larger, and adds latency to SendAsync. Send and SendBatch never wait for it. Default 5ms; a
	// negative value sends immediately. In YAML also flush_interval_ms. Kafka: linger.ms.
	Linger time.Duration `yaml:"linger"`

	// BatchSize limits the number of records in a batch. Default 10,000.
	BatchSize int `yaml:"batch_size"`

	// BatchBytes limits the size of a batch, before compression. Batches also stay below the
	// topic's max.message.bytes. A larger record is sent in a batch of its own. Default 256 KiB.
	// Kafka: batch.size.
	BatchBytes int `yaml:"batch_bytes"`

	// MaxRecordBytes limits the size of a record, before compression and including about 80 bytes
	// of overhead. Larger records fail with ErrRecordTooLarge. Default 1 MiB, which is also the
	// default of the topic's max.message.bytes. Kafka: max.request.size.
	MaxRecordBytes int `yaml:"max_record_bytes"`

	// MaxInFlight limits the number of unacknowledged batches per partition. Order is kept with any
	// value. Default 5, at most 32; with AcksNone it is 1. Kafka:
	// max.in.flight.requests.per.connection.
	MaxInFlight int `yaml:"max_in_flight"`

	// MaxBufferedRecords and MaxBufferedBytes limit the records without a result. At the limit,
	// Send and SendAsync wait, and TrySend fails. The size is that of the encoded records; each
	// record needs about 90 bytes more. Default 100,000 records and 64 MiB. Kafka: buffer.memory.
	MaxBufferedRecords int `yaml:"max_buffered_records"`
	MaxBufferedBytes   int `yaml:"max_buffered_bytes"`

	// Timeout limits one request to store a batch. Default 30s; brokers wait for at most 1m. Kafka:
	// request.timeout.ms.
	Timeout time.Duration `yaml:"timeout"`

	// DeliveryTimeout limits the time from Send to the acknowledgement, including all retries. It
	// counts from the oldest record of a batch. Default 2m; a negative value means no limit. Kafka:
	// delivery.timeout.ms.
	DeliveryTimeout time.Duration `yaml:"delivery_timeout"`

	// CloseTimeout is how long Close waits for unacknowledged records. Default 30s; a negative
	// value means no limit but DeliveryTimeout.
	CloseTimeout time.Duration `yaml:"close_timeout"`

	// Logger receives the log of the producer. Default nil, silent.
	Logger *slog.Logger `yaml:"-"`
}

// maxInFlight is how many batches of a producer a broker remembers per
// partition, at least.
const maxInFlight = 32

// withDefaults returns a copy in which every field has its value.
func (c ProducerConfig) withDefaults() ProducerConfig {
	if c.Partitioner == nil {
		c.Partitioner = HashKeys()
	}
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	c.Linger = durationOr(c.Linger, 5*time.Millisecond)
	c.BatchSize = cmp.Or(c.BatchSize, 10_000)
	c.BatchBytes = cmp.Or(c.BatchBytes, 256<<10)
	c.MaxRecordBytes = cmp.Or(c.MaxRecordBytes, 1<<20)
	c.MaxInFlight = cmp.Or(c.MaxInFlight, 5)
	c.MaxBufferedRecords = cmp.Or(c.MaxBufferedRecords, 100_000)
	c.MaxBufferedBytes = cmp.Or(c.MaxBufferedBytes, 64<<20)
	c.Timeout = durationOr(c.Timeout, 30*time.Second)
	c.DeliveryTimeout = durationOr(c.DeliveryTimeout, 2*time.Minute)
	c.CloseTimeout = durationOr(c.CloseTimeout, 30*time.Second)
	return c
}

func (c ProducerConfig) validate() error {
	var faults []error
	fault := func(bad bool, format string, args ...any) {
		if bad {
			faults = append(faults, fmt.Errorf(format, args...))
		}
	}
	if c.Topic != "" {
		if err := topic.CheckName(c.Topic); err != nil {
			faults = append(faults, fmt.Errorf("topic: %w", err))
		}
	}
	if f, ok := c.Partitioner.(fixed); ok {
		fault(f < 0, "partition: %d is negative", f)
	}
	_, err := c.Acks.MarshalText()
	fault(err != nil, "required_acks: %v is unknown", c.Acks)
	_, err = c.Compression.MarshalText()
	fault(err != nil, "compression: %v is unknown", c.Compression)
	fault(c.BatchSize < 0, "batch_size: %d is negative", c.BatchSize)
	fault(c.BatchBytes < 0, "batch_bytes: %d is negative", c.BatchBytes)
	fault(c.BatchBytes > topic.MaxBatchBytes, "batch_bytes: %d is above %d", c.BatchBytes, topic.MaxBatchBytes)
	fault(c.MaxRecordBytes < 0, "max_record_bytes: %d is negative", c.MaxRecordBytes)
	fault(c.MaxRecordBytes > topic.MaxBatchBytes, "max_record_bytes: %d is above %d", c.MaxRecordBytes, topic.MaxBatchBytes)
	fault(c.MaxInFlight < 0 || c.MaxInFlight > maxInFlight, "max_in_flight: %d is not in 1 to %d", c.MaxInFlight, maxInFlight)
	fault(c.MaxBufferedRecords < 0, "max_buffered_records: %d is negative", c.MaxBufferedRecords)
	fault(c.MaxBufferedBytes < 0, "max_buffered_bytes: %d is negative", c.MaxBufferedBytes)
	fault(c.Timeout < 0, "timeout: %v is negative", c.Timeout)
	for name, d := range map[string]time.Duration{"timeout": c.Timeout, "delivery_timeout": c.DeliveryTimeout, "close_timeout": c.CloseTimeout} {
		fault(unitless(d) != "", "%s: %s", name, unitless(d))
	}
	fault(c.DeliveryTimeout > 0 && c.Linger >= c.DeliveryTimeout, "linger: %v is not below delivery_timeout, %v", c.Linger, c.DeliveryTimeout)
	return invalidConfig("producer", faults)
}

// engine returns the part of a valid config that is the engine's.
func (c ProducerConfig) engine(r *route.Router) produce.Config {
	return produce.Config{
		Router: r,
		Partition: func(p produce.Promise, n int) int {
			rec := p.(promise).sent()
			index := c.Partitioner.Partition(rec, n)
			if index < 0 && rec.ID != "" {
				return produce.KeyPartition([]byte(rec.ID), n)
			}
			return index
		},
		Acks:            c.Acks.wire(),
		Codec:           record.Codec(c.Compression),
		BatchRecords:    c.BatchSize,
		BatchBytes:      c.BatchBytes,
		MaxRecordBytes:  c.MaxRecordBytes,
		Linger:          max(c.Linger, 0),
		MaxInFlight:     c.MaxInFlight,
		BufferRecords:   c.MaxBufferedRecords,
		BufferBytes:     c.MaxBufferedBytes,
		Timeout:         c.Timeout,
		DeliveryTimeout: max(c.DeliveryTimeout, 0),
		Logger:          c.Logger,
	}
}

var errNoTopic = errors.New("record without topic, and the producer has none")

// Partitioner chooses the partition of a record, from 0 to n-1. A negative result means that any
// partition will do: the producer then fills a batch for one partition before it uses the next, or
// uses the hash of Record.ID if the record has an ID. For a result of n or more, the record fails with
// ErrUnknownTopicOrPartition.
//
// Partition may be called concurrently and must not keep the record. To keep records with equal
// keys in order, the result must depend on the key only.
type Partitioner interface {
	Partition(r *Record, n int) int
}

// HashKeys is the default Partitioner. It uses the same hash of the key as Kafka's Java client. For
// records without a key, any partition will do. Kafka: KIP-480.
func HashKeys() Partitioner { return hashKeys{} }

// FixedPartition sends all records to one partition.
func FixedPartition(partition int32) Partitioner { return fixed(partition) }

// RoundRobin sends each record to the next partition, whatever its key is. So Record.ID does not detect
// duplicates with it.
func RoundRobin() Partitioner { return &roundRobin{} }

type hashKeys struct{}

func (hashKeys) Partition(r *Record, n int) int {
	if r.Key == nil {
		return -1
	}
	return produce.KeyPartition(r.Key, n)
}

type fixed int32

func (f fixed) Partition(*Record, int) int { return int(f) }

type roundRobin struct{ next atomic.Uint64 }

func (p *roundRobin) Partition(_ *Record, n int) int { return int((p.next.Add(1) - 1) % uint64(n)) }
