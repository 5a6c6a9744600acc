package queue

import (
	"errors"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/raftmq/mq/internal/api"
	"github.com/raftmq/mq/internal/deadletter"
	"github.com/raftmq/mq/internal/mqerr"
	"github.com/raftmq/mq/storage"
)

// Limits of a step. They keep commands small, and let requests in while a long log is indexed.
const (
	maxStepBytes   = 256 << 10 // of changed pairs
	maxStepRecords = 4 * api.MaxAcquire
	maxStepRead    = 32 << 20 // bytes of decoded batches
)

// Time has the clocks of the leader at one moment, in ms.
type Time struct {
	Monotonic int64
	Wall      int64 // since 1970
	Stamp     int64 // of package age
}

// Queue is the state of a group in a partition, on the leader. Calls between Begin and End are a step.
// The Change of a step must be applied before the next step begins, and before any of its results is
// sent. If that fails, discard the Queue. Not safe for concurrent use.
type Queue struct {
	header
	group   string
	records *Reader
	store   store
	locks   locks

	delayed           timeline // by the wall clock
	retries, suspects timeline // by header.clock
	letters           timeline // in the order of rejection

	saved       header            // as in the store
	sequences   map[string]uint64 // of the latest request of each member
	backlogs    map[int64]backlog // a cache, by key
	requests    int64
	oldestRetry int64 // no record with a smaller offset waits for a retry
	purge       *scan // removes deleted records from retries; nil if there are none
	nextPurge   int64 // by Time.Monotonic

	// Of the current step:
	now        Time
	retention  time.Duration
	start, end int64 // of the log
	examined   int   // records
	mustCommit bool  // also without changes, because a result is valid only if this state is current
	unfinished bool  // there is work for another step
}

// Load reads the state of a group. If there is none, ID is 0.
func Load(records *Reader, group string, now Time) (*Queue, error) {
	q := newQueue(records, group, now)
	q.mustCommit = q.store.get(keyOf(tagHeader), q.read)
	q.clock = q.clockAt(now.Wall)
	q.saved = q.header
	q.loadBacklogs()
	q.locks.load(&q.store, now.Monotonic)
	for member, grants := range q.locks.byMember {
		for g := range grants {
			q.sequences[member] = max(q.sequences[member], g.sequence)
		}
	}
	return q, q.store.err
}

// StoredID returns the QueueID of the stored state of a group, 0 if there is none.
func StoredID(log *storage.Log, group string) (uint64, error) {
	var h header
	s := newStore(log, group)
	if !s.get(keyOf(tagHeader), h.read) {
		return 0, s.err
	}
	return h.id, nil
}

// Replace deletes the state of the group, and returns a Queue that begins at an offset and continues the
// step. If id is 0, it stores no new state.
func (q *Queue) Replace(id uint64, offset int64) *Queue {
	next := newQueue(q.records, q.group, q.now)
	next.id, next.cursor, next.clock = id, offset, max(q.wall, 0)
	next.store.cleared, next.mustCommit = true, true
	next.Begin(q.start, max(q.end, offset), q.now, q.retention)
	return next
}

func newQueue(records *Reader, group string, now Time) *Queue {
	q := &Queue{group: group, records: records, store: newStore(records.log, group), locks: newLocks(), now: now}
	q.sequences, q.backlogs = make(map[string]uint64), make(map[int64]backlog)
	q.delayed, q.retries = timeline{store: &q.store, tag: tagDelayed}, timeline{store: &q.store, tag: tagRetries}
	q.suspects, q.letters = timeline{store: &q.store, tag: tagSuspects}, timeline{store: &q.store, tag: tagRejected}
	return q
}

func (q *Queue) timelines() [4]*timeline {
	return [...]*timeline{&q.delayed, &q.retries, &q.suspects, &q.letters}
}

// ID returns the QueueID of the group.
func (q *Queue) ID() uint64 { return q.id }

// Begin begins a step. retention is that of the topic, negative for no limit. Read start and end of the log
// before the clocks. Otherwise a record could overtake a delayed record that was due before its append.
func (q *Queue) Begin(start, end int64, now Time, retention time.Duration) {
	q.clock += now.Monotonic - q.now.Monotonic
	q.start, q.end, q.now, q.wall, q.retention = start, end, now, now.Wall, retention
	q.examined, q.records.decoded, q.unfinished = 0, 0, false
	if q.id == 0 {
		return
	}
	if q.cursor < q.start {
		q.deleted += q.start - q.cursor
		q.cursor = q.start
	}
	for _, t := range q.timelines() {
		t.resize()
	}
	q.purgeDeleted()
	q.expireLocks()
}

// Full reports whether the step should take no further requests.
func (q *Queue) Full() bool {
	return q.store.err != nil || q.store.bytes > maxStepBytes || q.examined > maxStepRecords || q.records.decoded > maxStepRead
}

// maxClockStep is how far the wall clock may be stepped before the header records it, in ms.
const maxClockStep = 1000

// End ends a step. The Change is nil if there is nothing to commit. The caller sets its Revision.
func (q *Queue) End() (*Change, error) {
	q.records.Release()
	q.locks.save(&q.store)
	if q.store.err != nil {
		return nil, q.store.err
	}
	before := q.saved
	stepped := (q.wall - q.clock) - (before.wall - before.clock)
	before.clock, before.wall = q.clock, q.wall
	changed := len(q.store.changed) > 0 || before != q.header || max(stepped, -stepped) > maxClockStep
	if !q.mustCommit && (q.id == 0 || !changed) {
		return nil, nil
	}
	if q.id != 0 {
		q.store.set(keyOf(tagHeader), q.encode())
	}
	c := &Change{Group: q.group, Clear: q.store.cleared, Pairs: q.store.changed}
	q.store.changed, q.store.bytes, q.store.cleared = make(map[string][]byte), 0, false
	q.saved, q.mustCommit = q.header, false
	return c, nil
}

// NextStep returns the time from the beginning of the last step until the queue needs the next one, at
// most limit.
func (q *Queue) NextStep(limit time.Duration) time.Duration {
	if q.unfinished {
		return 0
	}
	wait := min(limit.Milliseconds(), q.locks.earliest-q.now.Monotonic)
	until := func(t *timeline, now int64) {
		if len(t.cache) > 0 && t.due(now) == nil {
			wait = min(wait, t.cache[0].due-now)
		}
	}
	until(&q.delayed, q.wall)
	until(&q.retries, q.clock)
	return time.Duration(wait) * time.Millisecond
}

// Idle reports whether the queue has no work until a member calls.
func (q *Queue) Idle() bool {
	return len(q.locks.byOffset) == 0 && len(q.letters.cache) == 0 && !q.unfinished
}

// Available estimates how many records members could acquire. The numbers are positive only if there
// is such a record.
func (q *Queue) Available() (records, suspects int) {
	if !q.configured || len(q.locks.byOffset) >= api.MaxLocks {
		return 0, 0
	}
	if _, _, ok := q.peek(false); ok {
		records = q.retries.countDue(0, q.clock) + q.delayed.countDue(0, q.wall) + int(min(q.end-q.cursor, api.MaxLocks))
	}
	return records, q.suspects.countDue(0, q.clock)
}

// peek returns the next record to deliver, and its timeline, which is nil for the log. On its way it
// indexes the records that can't be delivered now. Retries come first, because they block their keys.
func (q *Queue) peek(suspects bool) (e entry, from *timeline, ok bool) {
	for !q.Full() {
		switch {
		case suspects && q.suspects.due(q.clock) != nil:
			from = &q.suspects
		case q.retries.due(q.clock) != nil:
			from = &q.retries
		default:
			q.unfinished = q.unfinished || q.retries.exhausted() || q.suspects.exhausted()
			return q.peekNew()
		}
		e = *from.due(q.clock)
		if e.offset >= q.start {
			return e, from, true
		}
		q.advance(&e, from)
		q.deleted++
		q.freeKey(e.key)
	}
	q.unfinished = true
	return entry{}, nil, false
}

// peekNew is peek for records that have not taken their key yet. It merges the log and the delayed
// records by due time. A record without a delay is due when it is appended.
func (q *Queue) peekNew() (e entry, from *timeline, ok bool) {
	for !q.Full() && !q.delayed.exhausted() {
		var r *Record
		if q.cursor < q.end {
			if r = q.record(q.cursor); r == nil {
				break
			}
		}
		switch first := q.delayed.due(q.wall); {
		case first != nil && (r == nil || first.due <= r.Appended):
			e, from = *first, &q.delayed
		case r == nil:
			return entry{}, nil, false
		default:
			if e, from = q.entryOf(r), nil; q.setAside(e, r) {
				continue
			}
		}
		if e.offset < q.start {
			q.deleted++
		} else if !q.block(&e) {
			return e, from, true
		}
		q.advance(&e, from)
	}
	q.unfinished = true
	return entry{}, nil, false
}

// advance moves past the result of peek.
func (q *Queue) advance(e *entry, from *timeline) {
	q.examined++
	if from == nil {
		q.cursor = e.offset + 1
	} else {
		from.removeFirst()
	}
}

func (q *Queue) entryOf(r *Record) entry {
	e := entry{offset: r.Offset, appended: r.Appended}
	if r.Key != nil && !q.unordered {
		e.key = int64(xxhash.Sum64(r.Key) | 1)
	}
	return e
}

// setAside moves the cursor past a record that is unreadable, for another group, or delayed. It reports
// whether it did.
func (q *Queue) setAside(e entry, r *Record) bool {
	switch at := r.DeliverAt(); {
	case r.Err != nil:
		q.addLetter(e, deadletter.Unreadable, r.Err.Error())
	case r.SkippedBy(q.group):
	case at == 0 || at <= min(r.Appended, q.wall):
		return false
	case q.deletedWithin(&e, at-q.wall):
		q.addLetter(e, deadletter.Expired, "retention deletes the record before its DeliverAt")
	default:
		q.delayed.add(e, at)
	}
	q.examined++
	q.cursor = r.Next
	return true
}

// deletedWithin reports whether retention may delete a record while it waits for delay, in ms.
func (q *Queue) deletedWithin(e *entry, delay int64) bool {
	return delay > 0 && q.retention >= 0 && delay > q.retention.Milliseconds()-max(q.now.Stamp-e.appended, 0)
}

// record reads a record. It returns nil after an error, and if the log was trimmed during the step.
func (q *Queue) record(offset int64) *Record {
	r, err := q.records.Record(offset)
	if errors.Is(err, mqerr.ErrOffsetOutOfRange) && offset < q.records.log.State().Start {
		q.unfinished = true
	} else {
		q.store.fail(err)
	}
	return r
}
