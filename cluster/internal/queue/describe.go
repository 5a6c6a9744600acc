package queue

import (
	"cmp"
	"slices"

	"github.com/raftmq/mq/internal/api"
	"github.com/raftmq/mq/internal/deadletter"
	"github.com/raftmq/mq/storage"
)

// Describe counts the records of a group at a time of the wall clock, and lists up to limit records of
// each state. It reads all pairs of the group, and may run during steps. If the group has no state with
// the QueueID, all records are due.
func Describe(log *storage.Log, group string, id uint64, wall int64, limit int) (*api.DescribeQueueResponse, error) {
	stored, err := StoredID(log, group)
	if err != nil {
		return nil, err
	}
	d := description{start: log.State().Start, limit: limit, lists: make(map[api.RecordState][]api.QueuedRecord)}
	d.FirstUnfinished = -1
	var (
		s       = newStore(log, group)
		h       = header{cursor: d.start}
		e       entry
		delayed [2][]api.QueuedRecord // due and waiting
	)
	s.cleared = stored != id
	s.scan("", "", func(key, value []byte) bool {
		if hasEntry(key[0]) && !s.decode(value, e.read) {
			return false
		}
		switch key[0] {
		case tagHeader: // after the delayed records, and before the retries
			s.decode(value, h.read)
			delayed = [...][]api.QueuedRecord{d.lists[api.RecordDue], d.lists[api.RecordWaiting]}
			d.lists[api.RecordDue], d.lists[api.RecordWaiting] = nil, nil
		case tagLocks:
			var g grant
			s.decode(value, g.read)
			for i := range g.locks {
				d.add(&d.Locked, &g.locks[i].entry, api.QueuedRecord{State: api.RecordLocked, MemberID: g.member})
			}
		case tagBlocked:
			d.add(&d.Blocked, &e, api.QueuedRecord{State: api.RecordBlocked})
		case tagRejected:
			d.add(&d.Rejected, &e, api.QueuedRecord{State: api.RecordRejected})
		case tagDelayed:
			d.addTimed(&e, e.due-wall, wall)
		case tagRetries, tagSuspects:
			d.addTimed(&e, e.due-h.clockAt(wall), wall)
		}
		return true
	})
	d.Accepted, d.DeadLetters = h.accepted, h.deadLetters
	d.Deleted += h.deleted + max(d.start-h.cursor, 0)
	cursor, end := max(h.cursor, d.start), log.State().End
	d.Due += end - cursor
	if d.FirstUnfinished < 0 {
		d.FirstUnfinished = cursor
	}
	due := slices.Concat(d.lists[api.RecordDue], delayed[0])
	for ; cursor < end && len(due) < limit; cursor++ {
		due = append(due, api.QueuedRecord{Offset: cursor, State: api.RecordDue})
	}
	waiting := slices.Concat(d.lists[api.RecordWaiting], delayed[1])
	slices.SortStableFunc(waiting, func(a, b api.QueuedRecord) int { return cmp.Compare(a.Due, b.Due) })
	return &api.DescribeQueueResponse{
		QueueCounts: d.QueueCounts, DeadLetterTopic: h.deadLetterTopic,
		Records: slices.Concat(due[:min(len(due), limit)], waiting[:min(len(waiting), limit)],
			d.lists[api.RecordLocked], d.lists[api.RecordBlocked], d.lists[api.RecordRejected]),
	}, s.err
}

// description collects the result of Describe.
type description struct {
	api.QueueCounts
	start int64 // of the log
	limit int
	lists map[api.RecordState][]api.QueuedRecord
}

func (d *description) addTimed(e *entry, wait, wall int64) {
	if wait <= 0 {
		d.add(&d.Due, e, api.QueuedRecord{State: api.RecordDue})
	} else {
		d.add(&d.Waiting, e, api.QueuedRecord{State: api.RecordWaiting, Due: wall + wait})
	}
}

func (d *description) add(count *int64, e *entry, r api.QueuedRecord) {
	if e.offset < d.start && r.State != api.RecordLocked {
		d.Deleted++
		return
	}
	*count++
	if d.FirstUnfinished < 0 || e.offset < d.FirstUnfinished {
		d.FirstUnfinished = e.offset
	}
	if r.Due != 0 && (d.NextDue == 0 || r.Due < d.NextDue) {
		d.NextDue = r.Due
	}
	if d.limit > 0 && len(d.lists[r.State]) < d.limit {
		r.Offset, r.Deliveries, r.Reason = e.offset, e.deliveries, deadletter.Truncate(e.failure, maxRetryFailure)
		d.lists[r.State] = append(d.lists[r.State], r)
	}
}
