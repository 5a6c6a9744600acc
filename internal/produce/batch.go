package produce

import (
	"context"
	"math"
	"time"

	"github.com/google/uuid"

	"github.com/raftmq/mq/internal/record"
)

// Record is a record to be sent. The engine copies Key, Value and Headers.
type Record struct {
	Key, Value []byte
	Headers    []record.Header
	Timestamp  int64  // ms since 1970
	ID         string // "" for none
	Promise    Promise
	Callback   bool // Settle runs the program's code, which may block
}

// Promise is who waits for a record.
type Promise interface {
	// Settle is called once, in the order of the records of a partition, on one
	// goroutine for all records with Callback and another for all others. It must
	// not block. If a callback does, Send and Close still return.
	Settle(Result)
}

// Result is what became of a record.
type Result struct {
	Partition   int32
	LeaderEpoch int32
	Offset      int64 // -1 when the broker does not tell
	AppendTime  int64 // -1 unless the broker stamped the record
	Err         error // then nothing else is set but Partition, -1 if none was chosen
}

// maxDeltas is by how much a record may be larger than the first of a batch: the deltas of
// timestamp and offset may take 13 bytes more, and the length in front another.
const maxDeltas = 14

// size is what Append of record.Builder and the id add to a batch, at most.
func (r *Record) size() int {
	var b record.Builder
	return b.SizeOf(r.Key, r.Value, r.Headers, r.Timestamp) + maxDeltas + len(r.ID)
}

// deliverAt returns the value of record.HeaderDeliverAt, or 0.
func (r *Record) deliverAt() int64 {
	if len(r.Headers) == 0 {
		return 0
	}
	return (&record.Record{Headers: r.Headers}).DeliverAt()
}

// entry is who waits for a record of a batch. A nil promise means that it was settled
// before its batch, because its ctx ended.
type entry struct {
	promise  Promise
	ctx      context.Context
	id       string
	size     int32 // that the record takes in the buffer
	callback bool
}

func (en *entry) ctxEnded() bool { return en.promise != nil && en.ctx.Err() != nil }

// identity is what the broker knows a producer by.
type identity struct {
	id    int64
	epoch int16
}

var noIdentity = identity{id: record.NoProducerID, epoch: record.NoProducerEpoch}

// batch is records that travel together. Its state is the engine's, guarded by
// its lock; only while building is set the sender owns records and bytes.
type batch struct {
	records *record.Builder // encoded as they come; nil or empty once built
	bytes   []byte          // once built

	entries []entry // one for each record
	calls   int     // how many of them have a callback
	settled int     // how many of them are settled already
	gen     *generation
	limit   int       // no record is added that would make the batch larger, without compression
	due     time.Time // when it stops waiting for more records
	closes  time.Time // when it takes no more although it can't be sent, zero for never
	expires time.Time // delivery deadline, zero for none
	closed  bool      // takes no more records

	idBytes    int               // length of the ids of all entries
	duplicates []duplicate       // in their order
	results    map[string]Result // by id; nil until there are duplicates. The halves of a split share it
	outdated   int               // the last attempt that still had duplicates

	watched <-chan struct{} // Done of the newest ctx that is watched
	unwatch []func() bool   // stop watching

	restamp  bool     // bytes carry an identity of the past
	id       identity // valid while sent
	sequence int32    // of the first record; valid while sent
	sent     bool     // has an identity and a sequence
	building bool     // its sender is encoding it, outside the lock
	attempts int      // how often it was sent, under any identity
	flying   bool     // the newest attempt waits for its answer
	oldest   bool     // nothing unresolved stood before it when that attempt began
	answerBy time.Time
	sentTo   uuid.UUID // topic of the newest attempt
	unknown  bool      // some attempt got no answer: there may be a copy in the log
	doubtful uuid.UUID // topic of that log
	lastErr  error     // why the newest attempt failed

	done   bool   // the outcome is decided
	told   bool   // and passed on
	result Result // of the first record
	gap    bool   // its sequence can't be used up: nothing may follow under this identity
}

// add appends a record; the caller checked that it fits.
func (b *batch) add(r *Record, en entry) {
	b.records.Append(r.Key, r.Value, r.Headers, r.Timestamp)
	b.entries = append(b.entries, en)
	b.idBytes += len(en.id)
	if en.callback {
		b.calls++
	}
}

// takes reports whether a record of this size may join.
func (b *batch) takes(size, maxRecords int) bool {
	if b.idBytes > 0 {
		maxRecords = min(maxRecords, record.MaxIDs)
	}
	return !b.closed && len(b.entries) < maxRecords && b.records.Size()+b.idBytes+size <= b.limit
}

// unwatched reports whether ctx needs a watch: a run of records with the same
// ctx shares one.
func (b *batch) unwatched(ctx context.Context) bool {
	done := ctx.Done()
	return done != nil && done != b.watched
}

// watch calls ended, on a goroutine of its own, when ctx ends.
func (b *batch) watch(ctx context.Context, ended func()) {
	b.watched = ctx.Done()
	b.unwatch = append(b.unwatch, context.AfterFunc(ctx, ended))
}

func (b *batch) stopWatching() {
	for _, stop := range b.unwatch {
		stop()
	}
	b.unwatch, b.watched = nil, nil
}

// takeEnded returns the records whose ctx has ended and settles them here; they
// keep their places in the batch.
func (b *batch) takeEnded() (ended []entry) {
	for i := range b.entries {
		if en := &b.entries[i]; en.ctxEnded() {
			ended = append(ended, *en)
			en.promise = nil
		}
	}
	b.settled += len(ended)
	for i := range b.duplicates {
		if d := &b.duplicates[i]; d.ctxEnded() {
			ended = append(ended, d.entry)
			d.promise = nil
		}
	}
	return ended
}

// leaveOutSettled removes the records that were settled. Only before the batch is sent.
func (b *batch) leaveOutSettled() error {
	if b.settled == 0 {
		return nil
	}
	records, err := b.unpack()
	if err != nil {
		return err
	}
	n := 0
	for i, en := range b.entries {
		if en.promise != nil {
			records[n], b.entries[n] = records[i], en
			n++
		}
	}
	clear(b.entries[n:])
	b.pack(records[:n], b.entries[:n])
	return nil
}

// build encodes the batch, or gives the bytes another identity.
func (b *batch) build(codec record.Codec) (err error) {
	if b.bytes == nil {
		b.bytes, err = b.records.Seal(record.BuildOptions{
			Codec: codec, ProducerID: b.id.id, ProducerEpoch: b.id.epoch, BaseSequence: b.sequence,
		})
	} else if b.restamp { // then no broker reads the bytes of an earlier attempt
		record.SetProducer(b.bytes, b.id.id, b.id.epoch, b.sequence)
	}
	b.restamp = false
	return err
}

// unpack returns the records, which alias the bytes of the batch.
func (b *batch) unpack() (records []record.Record, err error) {
	if b.bytes == nil {
		if err := b.build(record.None); err != nil {
			return nil, err
		}
	}
	records = make([]record.Record, 0, len(b.entries))
	for r, err := range record.Records(b.bytes, record.ReadOptions{SkipCRC: true, MaxDecodedBytes: math.MaxInt}) {
		if err != nil {
			return nil, err
		}
		records = append(records, r)
	}
	return records, nil
}

// pack makes the batch one of these records.
func (b *batch) pack(records []record.Record, entries []entry) {
	b.records, b.bytes, b.entries, b.calls, b.settled, b.idBytes = new(record.Builder), nil, entries, 0, 0, 0
	for i, r := range records {
		b.records.Append(r.Key, r.Value, r.Headers, r.Timestamp)
		b.idBytes += len(entries[i].id)
		if entries[i].callback {
			b.calls++
		}
		if entries[i].promise == nil {
			b.settled++
		}
	}
}

// size is that of the bytes, or what it will be without compression.
func (b *batch) size() int {
	if b.bytes != nil {
		return len(b.bytes)
	}
	return b.records.Size()
}
