// Package partition is the state machine of a topic partition: a log of record batches, the
// producers that it remembers for idempotence, and the state of queue groups.
// Every replica applies the same commands to it.
//
// The package depends neither on raft nor on the broker.
package partition

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"sync/atomic"
	"time"

	"github.com/raftmq/mq/cluster/internal/age"
	"github.com/raftmq/mq/cluster/internal/command"
	"github.com/raftmq/mq/cluster/internal/feature"
	"github.com/raftmq/mq/cluster/internal/queue"
	"github.com/raftmq/mq/internal/api"
	"github.com/raftmq/mq/internal/mqerr"
	"github.com/raftmq/mq/internal/record"
	"github.com/raftmq/mq/storage"
)

// Config is what a state machine needs. All fields are required.
type Config struct {
	Store *storage.Store
	ID    storage.ReplicaID
	Topic api.TopicPartition

	Retention      func() time.Duration // of the topic; negative for no limit
	DedupWindow    func() time.Duration // of the topic
	ProducerExpiry time.Duration        // producers idle for longer are forgotten

	OnResize func(change int64) // the size of the log and its ids changed by so many bytes
}

// StateMachine assigns offsets, from 0 and without gaps. They are unrelated to the indexes of the
// raft log. Reads are safe for concurrent use.
type StateMachine struct {
	Log     *storage.Log // set by Open
	Readers Readers      // long polls that wait for new records
	Traffic Traffic

	cfg       Config
	producers producers

	digests        atomic.Pointer[digests]
	ids            atomic.Pointer[idWindow]
	queues         atomic.Pointer[queue.Revisions]
	size           atomic.Int64 // last size of the log that was reported to OnResize
	oldestProducer atomic.Int64 // time of the last batch of the most idle producer, ms
	knownProducers atomic.Int64 // number of remembered producers
}

// New returns a state machine. Open it next.
func New(cfg Config) *StateMachine { return &StateMachine{cfg: cfg} }

// Topic returns the topic and number of the partition.
func (p *StateMachine) Topic() api.TopicPartition { return p.cfg.Topic }

// Open loads the state, and returns the index of the last command in it.
func (p *StateMachine) Open() (uint64, error) {
	log, err := p.cfg.Store.OpenLog(p.cfg.ID)
	if err != nil {
		return 0, err
	}
	p.Log = log
	return log.Applied(), p.load()
}

// load reads the part of the state that is also in memory.
func (p *StateMachine) load() error {
	p.digests.Store(initialDigests(p.Log.State()))
	err := errors.Join(p.loadIDs(), p.loadQueues(), p.loadProducers())
	p.reportSize(p.Log.State().Bytes + p.ids.Load().bytes())
	return err
}

func (p *StateMachine) loadProducers() error {
	var entries []storage.ProducerEntry
	err := p.Log.Producers(func(e storage.ProducerEntry) error {
		entries = append(entries, e)
		return nil
	})
	p.producers.load(entries)
	p.publishProducers()
	return err
}

// publishProducers updates the results of OldestProducer and KnownProducers.
func (p *StateMachine) publishProducers() {
	p.oldestProducer.Store(p.producers.oldest())
	p.knownProducers.Store(int64(len(p.producers.byID)))
}

// reportSize reports the size of the log to OnResize.
func (p *StateMachine) reportSize(size int64) { p.cfg.OnResize(size - p.size.Swap(size)) }

// Close wakes the readers. It is called when the replica was removed, or could not be opened.
func (p *StateMachine) Close() {
	p.Readers.wake()
	p.reportSize(0)
}

// FindNewest does nothing: Newest is known after Open.
func (p *StateMachine) FindNewest() error { return nil }

// Newest returns the newest stamp in the log, age.NoStamp if there is none, and the end offset.
func (p *StateMachine) Newest() (stamp, end int64) {
	s := p.Log.State()
	if s.AppendTime == storage.NoTimestamp {
		return age.NoStamp, s.End
	}
	return s.AppendTime, s.End
}

// Ages returns the ages at which something in the log expires.
func (p *StateMachine) Ages() []time.Duration {
	ages := []time.Duration{ProducerGrace, p.cfg.ProducerExpiry}
	if keep := p.cfg.Retention(); keep >= 0 {
		ages = append(ages, keep)
	}
	if w := p.ids.Load(); w != nil && w.bytes() > 0 {
		ages = append(ages, p.cfg.DedupWindow())
	}
	return ages
}

// OldestProducer is the time of the last batch of the most idle producer, as a stamp of package
// age.
func (p *StateMachine) OldestProducer() int64 { return p.oldestProducer.Load() }

// KnownProducers is the number of remembered producers.
func (p *StateMachine) KnownProducers() int64 { return p.knownProducers.Load() }

// Sync makes all applied commands durable.
func (p *StateMachine) Sync() error { return p.Log.Sync() }

// Snapshot returns a snapshot of the current state.
func (p *StateMachine) Snapshot() (*storage.Snapshot, error) { return p.Log.Snapshot() }

// Restore replaces the state with a snapshot, and returns the index of the last command in it.
func (p *StateMachine) Restore(r io.Reader, stop <-chan struct{}) (uint64, error) {
	if err := p.Log.Restore(r, stop); err != nil {
		return 0, err
	}
	defer p.Readers.wake()
	return p.Log.State().Applied, p.load()
}

// Begin starts a batch of commands.
func (p *StateMachine) Begin() command.Tx {
	return &tx{p: p, batch: p.Log.NewBatch(), digests: *p.digests.Load(), ids: *p.ids.Load()}
}

// tx applies one batch of commands.
type tx struct {
	p        *StateMachine
	batch    *storage.LogBatch
	digests  digests
	ids      idWindow
	newIDs   map[string]storedID // in batch, where Lookup does not find them
	queues   queue.Revisions     // nil if they have not changed
	records  int
	appended int // bytes
}

func (t *tx) Epoch() int32 { return t.batch.State().Epoch }

func (t *tx) BeginEpoch(epoch int32, feature uint8) {
	t.batch.BeginEpoch(epoch)
	t.batch.SetFeature(uint32(feature))
}

func (t *tx) Apply(h command.Header, body []byte) command.Result {
	switch h.Kind { //nolint:exhaustive // the rest is refused
	case command.Append, command.AppendNew:
		return t.append(h, h.Kind == command.AppendNew, nil, body)
	case command.AppendIDs:
		return t.appendIDs(h, body)
	case command.ChangeQueue:
		return t.changeQueue(h, body)
	case command.Trim, command.ExpireIDs, command.ExpireProducers, command.ForgetProducers:
		if len(body) != 8 {
			return command.Refused(fmt.Errorf("%w: trim of %d bytes", feature.ErrNewer, len(body)))
		}
		number := int64(binary.BigEndian.Uint64(body))
		if h.Kind == command.Trim {
			return t.trim(number)
		}
		if h.Kind == command.ExpireIDs {
			return t.expireIDs(number)
		}
		now := int64(math.MaxInt64) // idle for too long to resend a batch
		if h.Kind == command.ForgetProducers {
			now = max(h.Time, t.batch.State().AppendTime)
		}
		t.changeProducers(func(p *producers) {
			for _, id := range p.expire(number, now) {
				t.batch.DeleteProducer(id)
			}
		})
		return command.Result{}
	}
	return command.Refused(fmt.Errorf("%w: command kind %d in a partition", mqerr.ErrInternal, h.Kind))
}

func (t *tx) append(h command.Header, isNew bool, ids, body []byte) command.Result {
	info, err := record.Parse(body)
	if errors.Is(err, mqerr.ErrUnsupportedVersion) {
		err = fmt.Errorf("%w: %w", feature.ErrNewer, err)
	}
	if err != nil {
		return command.Refused(err)
	}
	st := t.batch.State()
	if info.ProducerID >= 0 {
		v, offset, err := t.p.producers.check(info, max(h.Time, st.AppendTime), isNew)
		switch {
		case err != nil:
			return command.Result{Err: err, Offset: -1, LogStart: st.Start}
		case v != fresh:
			t.p.Traffic.Duplicates.Add(1)
			return command.Result{Offset: offset, LogStart: st.Start}
		}
	}
	first := st.End
	last := first + int64(info.LastOffsetDelta)
	// Append times never decrease, even after a change of the leader.
	now := max(h.Time, st.AppendTime)
	if len(ids) > 0 {
		if res := t.claimIDs(ids, int(info.Count), storedID{offset: first, stamp: now}); res.Err != nil {
			return res
		}
	}
	// body is a part of raft's log in memory, and must not be modified.
	start := [record.PatchedLen]byte(body)
	record.Patch(start[:], first, h.Epoch)
	if err := t.batch.AppendEntry(h.Index, start[:], body, first, last, info.MaxTimestamp, now); err != nil {
		return command.Refused(err)
	}
	t.digests.update(first, t.batch.State())
	if info.ProducerID >= 0 {
		t.changeProducers(func(p *producers) {
			entry, forget, full := p.add(info, first, now)
			if full {
				t.batch.DeleteProducer(forget)
			}
			t.batch.SetProducer(entry)
		})
	}
	t.records += int(info.Count)
	t.appended += len(body)
	return command.Result{Offset: first, LogStart: st.Start}
}

// changeProducers changes the table of producers. It stores the time of the last forgotten producer
// if that changed.
func (t *tx) changeProducers(change func(*producers)) {
	p := &t.p.producers
	before := p.forgotten
	if change(p); p.forgotten != before {
		t.batch.SetProducer(p.forgottenEntry())
	}
	t.p.publishProducers()
}

func (t *tx) trim(target int64) command.Result {
	st := t.batch.State()
	if target < 0 || target > st.End {
		return command.Refused(&mqerr.Detail{
			Err:      fmt.Errorf("%w: trim to %d, log is %d to %d", mqerr.ErrOffsetOutOfRange, target, st.Start, st.End),
			LogStart: st.Start, HighWatermark: st.End,
		})
	}
	if target > st.Start {
		t.batch.Trim(target)
	}
	return command.Result{LogStart: t.batch.State().Start}
}

func (t *tx) Commit(applied uint64) error {
	ids, err := t.storeWindow()
	if err != nil {
		return err
	}
	if err := t.batch.Commit(applied); err != nil {
		return err
	}
	t.p.ids.Store(ids)
	if t.queues != nil {
		t.p.queues.Store(new(t.queues))
	}
	t.p.reportSize(t.p.Log.State().Bytes + ids.bytes())
	// Update the counters before waking readers: see Fetch.
	t.p.Traffic.produced(t.records, t.appended)
	t.p.Readers.wake()
	if t.appended > 0 {
		now := t.digests
		t.p.digests.Store(&now)
	}
	return nil
}

func (t *tx) Close() { t.batch.Close() }

// NumberBody encodes the body of a command that consists of one number. For command.Trim, it is the
// new log start offset. For the other commands, ids or producers without a batch since that stamp
// are forgotten.
func NumberBody(n int64) []byte { return binary.BigEndian.AppendUint64(nil, uint64(n)) }
