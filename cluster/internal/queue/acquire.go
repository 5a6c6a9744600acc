package queue

import (
	"fmt"
	"slices"
	"time"

	"github.com/raftmq/mq/internal/api"
	"github.com/raftmq/mq/internal/backoff"
	"github.com/raftmq/mq/internal/deadletter"
	"github.com/raftmq/mq/internal/mqerr"
	"github.com/raftmq/mq/internal/record"
)

const (
	maxSequences    = 10_000  // members whose sequences are remembered
	maxAcquireBytes = 8 << 20 // of a response, without its last record
	maxRetryFailure = 256     // bytes of the error of a record that waits for a retry
)

// Acquire handles a valid request of a member. The caller sets Available.
func (q *Queue) Acquire(req *api.AcquireRequest) (*api.AcquireResponse, error) {
	if req.Sequence != 0 {
		if last := q.sequences[req.MemberID]; req.Sequence <= last {
			return nil, fmt.Errorf("%w: request %d came after request %d", mqerr.ErrStaleMemberEpoch, req.Sequence, last)
		}
		if len(q.sequences) >= maxSequences {
			clear(q.sequences)
		}
		q.sequences[req.MemberID] = req.Sequence
	}
	q.configured, q.unordered, q.deadLetterTopic = true, req.Policy.Unordered, req.Policy.DeadLetterTopic
	q.requests++
	resp := &api.AcquireResponse{}
	for _, ack := range req.Acks {
		if l := q.locks.byOffset[ack.Offset]; l != nil && l.grant.member == req.MemberID && (ack.Deliveries == 0 || ack.Deliveries == l.deliveries) {
			if ack.Type == api.AckRelease && ack.Delay < 0 {
				ack.Delay = backoffOf(&req.Policy, l.deliveries)
			}
			q.acknowledge(l, &ack)
		} else {
			resp.Lost = append(resp.Lost, ack.Offset)
			q.mustCommit = true
		}
	}
	if req.Complete {
		q.returnUnnamed(req.MemberID)
	}
	q.deliver(req, resp)
	return resp, nil
}

func (q *Queue) acknowledge(l *lock, ack *api.Ack) {
	switch ack.Type {
	case api.AckRenew, api.AckStart:
		if ack.Type == api.AckStart && l.prefetched {
			l.prefetched, q.locks.changed[l.grant] = false, true
		}
		l.deadline, l.extended, l.named = q.now.Monotonic+l.grant.timeout, 0, q.requests
	case api.AckAccept:
		q.accepted++
		q.freeKey(q.locks.remove(l).key)
	case api.AckReject:
		q.reject(q.locks.remove(l), deadletter.Rejected, ack.Reason)
	case api.AckReturn:
		l.deliveries--
		q.schedule(q.locks.remove(l), q.clock)
	case api.AckRelease:
		l.suspect = false
		q.retry(l, ack.Delay, ack.Reason)
	}
}

func backoffOf(p *api.QueuePolicy, failures int32) time.Duration {
	if p.Backoff == 0 {
		return 0
	}
	return backoff.Policy{Base: p.Backoff, Max: min(p.MaxBackoff, api.MaxRetryDelay)}.Delay(int(failures))
}

// returnUnnamed returns the records of a member that the current request has not renewed.
func (q *Queue) returnUnnamed(member string) {
	for g := range q.locks.byMember[member] {
		for i := range g.locks {
			if l := &g.locks[i]; l.grant != nil && l.named != q.requests {
				q.acknowledge(l, &api.Ack{Type: api.AckReturn})
			}
		}
	}
}

// retry ends a lock after a failed attempt, and schedules the next attempt if the record can have one.
func (q *Queue) retry(l *lock, delay time.Duration, failure string) {
	left := l.attemptsLeft()
	e := q.locks.remove(l)
	ms := min(delay, api.MaxRetryDelay).Milliseconds()
	if delay > 0 {
		ms += 2 // the delay and the clock are rounded down, and a retry must not be early
	}
	switch {
	case e.offset < q.start:
		q.deleted++
		q.freeKey(e.key)
	case left <= 0:
		q.reject(e, deadletter.Attempts, failure)
	case q.deletedWithin(&e, ms):
		q.reject(e, deadletter.Expired, failure)
	default:
		e.failure = q.shorten(failure, maxRetryFailure)
		q.schedule(e, q.clock+ms)
	}
}

// reject gives up a record that has taken its key.
func (q *Queue) reject(e entry, reason deadletter.Reason, failure string) {
	q.addLetter(e, reason, failure)
	q.freeKey(e.key)
}

// shorten truncates the text of an error. It drops the text if one request makes the step far too large.
func (q *Queue) shorten(failure string, limit int) string {
	if q.store.bytes > 8*maxStepBytes {
		return ""
	}
	return deadletter.Truncate(failure, limit)
}

// deliver locks records for a member, and adds them to the response.
func (q *Queue) deliver(req *api.AcquireRequest, resp *api.AcquireResponse) {
	var (
		batch    record.Builder
		locked   []lock
		limit    = min(min(req.MaxRecords, api.MaxAcquire)+min(req.Prefetch, api.MaxAcquire), api.MaxAcquire, api.MaxLocks-len(q.locks.byOffset))
		suspects = !req.NoSuspect
	)
	for len(locked) < limit && (len(locked) == 0 || batch.Size() < min(req.MaxBytes, maxAcquireBytes)) {
		e, from, ok := q.peek(suspects)
		e.prefetched = len(locked) >= req.MaxRecords
		if !ok || e.prefetched && (e.deliveries > 0 || e.uncounted) {
			break
		}
		r := q.record(e.offset)
		if r == nil {
			break
		}
		q.advance(&e, from)
		if r.Err != nil { // an earlier leader could read it
			q.reject(e, deadletter.Unreadable, r.Err.Error())
			continue
		}
		e.deliveries, e.due, e.failure = e.deliveries+1, 0, ""
		suspects = suspects && !e.suspect
		q.locks.takeKey(e.key)
		if locked == nil { // the other records probably have about the same size
			n := min(limit, len(q.retries.cache)+len(q.delayed.cache)+int(min(q.end-q.cursor, api.MaxAcquire))+1)
			locked, resp.Deliveries = make([]lock, 0, n), make([]api.Delivery, 0, n)
			batch.Grow(record.HeaderSize + min(n*(batch.SizeOf(r.Key, r.Value, r.Headers, r.Timestamp)+4), max(req.MaxBytes, 0), maxAcquireBytes))
		}
		locked = append(locked, lock{entry: e})
		batch.Append(r.Key, r.Value, r.Headers, r.Timestamp)
		resp.Deliveries = append(resp.Deliveries, api.Delivery{Offset: e.offset, LeaderEpoch: r.LeaderEpoch, Count: e.deliveries, Suspect: e.suspect})
	}
	if len(locked) == 0 {
		return
	}
	for part := range slices.Chunk(locked, grantSize) {
		g := &grant{
			member: req.MemberID, sequence: req.Sequence, locks: slices.Clone(part),
			timeout: req.Policy.LockTimeout.Milliseconds(), attempts: int64(req.Policy.MaxAttempts),
		}
		q.locks.add(g, q.now.Monotonic)
	}
	var err error
	resp.Batch, err = batch.Seal(record.BuildOptions{ProducerID: record.NoProducerID})
	q.store.fail(err)
}
