package queue

import (
	"math"

	"github.com/raftmq/mq/internal/api"
	"github.com/raftmq/mq/internal/deadletter"
)

// scan is a search through stored entries that takes many steps.
type scan struct {
	prefix string
	from   string // the next key
}

// search calls visit for stored entries until the step is full, and reports whether the scan is
// complete. It skips entries that this step has changed.
func (q *Queue) search(s *scan, visit func(key string, e entry)) (complete bool) {
	complete = q.store.scan(s.prefix, s.from, func(key, value []byte) bool {
		if s.from = string(key); q.Full() || q.examined > maxStepRecords/2 { // leave room for members
			return false
		}
		q.examined++
		var e entry
		if _, changed := q.store.changed[s.from]; !changed && hasEntry(key[0]) && q.store.decode(value, e.read) {
			visit(s.from, e)
		}
		return true
	})
	q.unfinished = q.unfinished || !complete
	return complete
}

func hasEntry(tag byte) bool { return tag != tagHeader && tag != tagKey && tag != tagLocks }

// remove deletes an entry that search has found.
func (q *Queue) remove(key string) {
	q.store.set(key, nil)
	for _, t := range q.timelines() {
		if t.tag == key[0] && (t.complete || key < t.horizon) {
			t.invalidate()
		}
	}
}

// purgeInterval is the shortest time between two searches for deleted records, in ms.
const purgeInterval = 1000

// purgeDeleted finishes deleted records that wait for a retry, so that they do not block their keys
// until then. Other deleted records are finished when their turn comes.
func (q *Queue) purgeDeleted() {
	if q.purge == nil {
		if q.oldestRetry >= q.start || q.now.Monotonic < q.nextPurge {
			return
		}
		q.purge, q.oldestRetry = &scan{prefix: keyOf(tagRetries)}, math.MaxInt64
	}
	complete := q.search(q.purge, func(key string, e entry) {
		if e.offset >= q.start {
			q.oldestRetry = min(q.oldestRetry, e.offset)
			return
		}
		q.remove(key)
		q.deleted++
		q.freeKey(e.key)
	})
	if complete {
		q.purge, q.nextPurge = nil, q.now.Monotonic+purgeInterval
	}
}

// Alteration is a request of an operator in progress.
type Alteration struct {
	Changed int64

	req     api.AlterQueueRequest
	offsets map[int64]bool // that were not found yet
	scan    scan
}

// NewAlteration prepares a valid request.
func NewAlteration(req api.AlterQueueRequest) *Alteration {
	a := &Alteration{req: req, offsets: make(map[int64]bool)}
	for _, offset := range req.Offsets {
		a.offsets[offset] = true
	}
	if len(req.Offsets) == 0 {
		a.scan.prefix = keyOf(tagRetries)
	}
	return a
}

// Alter continues an alteration, and reports whether it is complete. Call it first in each step. Until it is
// complete, deliver no records and do not call Available: records that move could escape the search.
func (q *Queue) Alter(a *Alteration) (complete bool) {
	q.mustCommit = true
	named := len(a.req.Offsets) > 0
	if named {
		for offset := range a.offsets {
			if l := q.locks.byOffset[offset]; l != nil {
				q.alterLocked(a, l)
			}
		}
		if len(a.offsets) == 0 {
			return true
		}
		if a.scan.from == "" && !q.readThrough(a.req.Offsets) || len(q.store.changed) > 0 { // search sees only stored entries
			q.unfinished = true
			return false
		}
	}
	complete = q.search(&a.scan, func(key string, e entry) {
		if a.offsets[e.offset] || !named && e.due > q.clock {
			q.alterStored(a, key, e)
		}
	})
	return complete || named && len(a.offsets) == 0
}

// readThrough moves the cursor past the offsets that are in the log, and reports whether it is there.
func (q *Queue) readThrough(offsets []int64) bool {
	last := int64(-1)
	for _, offset := range offsets {
		if offset < q.end {
			last = max(last, offset)
		}
	}
	for q.cursor <= last {
		e, from, ok := q.peekNew()
		if !ok {
			break
		}
		q.advance(&e, from)
		q.schedule(e, q.clock)
	}
	return q.cursor > last
}

func (q *Queue) alterLocked(a *Alteration, l *lock) {
	delete(a.offsets, l.offset)
	a.Changed++
	ack := api.Ack{Type: a.req.Type, Reason: a.req.Reason}
	if ack.Type == api.AckRelease && (l.attemptsLeft() <= 0 || l.prefetched) {
		ack.Type = api.AckReturn // the operator wants a retry, not a dead letter
	}
	q.acknowledge(l, &ack)
}

func (q *Queue) alterStored(a *Alteration, key string, e entry) {
	delete(a.offsets, e.offset)
	switch tag := key[0]; {
	case a.req.Type == api.AckRelease && tag == tagRetries && e.due > q.clock:
		q.remove(key)
		q.retries.add(e, q.clock)
	case a.req.Type == api.AckRelease && tag == tagDelayed && e.due > q.wall:
		q.remove(key)
		q.delayed.add(e, q.wall)
	case a.req.Type == api.AckRelease, a.req.Type == api.AckReject && tag == tagRejected:
		return
	default:
		q.remove(key)
		if a.req.Type == api.AckReject {
			q.addLetter(e, deadletter.Rejected, a.req.Reason)
		} else {
			q.accepted++
		}
		if tag == tagRetries || tag == tagSuspects {
			q.freeKey(e.key)
		}
	}
	a.Changed++
}
