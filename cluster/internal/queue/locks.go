package queue

import (
	"encoding/binary"
	"math"
	"time"

	"github.com/raftmq/mq/internal/api"
	"github.com/raftmq/mq/internal/unpack"
)

// grantSize limits the locks in one pair. The pair is written again when one of them ends.
const grantSize = 64

// grant is a group of locks that a member got with one request.
type grant struct {
	id       int64
	member   string
	sequence uint64
	timeout  int64 // ms
	attempts int64 // MaxAttempts of the member
	locks    []lock
	held     int // locks that have not ended
}

// lock is a record that a member is handling.
type lock struct {
	entry
	grant *grant // nil if the lock has ended

	// Not stored:
	deadline int64 // by Time.Monotonic
	extended int64 // ms, by Stalled, since the last renewal
	named    int64 // number of the last request that has renewed it
}

// attemptsLeft is the number of attempts after this attempt. The limit is that of the member with the lock,
// so a member with other settings does not affect the records of others.
func (l *lock) attemptsLeft() int64 {
	limit := l.grant.attempts
	if limit < 0 {
		limit = math.MaxInt32
	}
	return limit - int64(l.deliveries)
}

func (g *grant) encode() []byte {
	b := append(make([]byte, 0, 32+len(g.member)+32*g.held), version)
	b = appendNumbers(unpack.AppendString(b, g.member), g.id, g.timeout, g.attempts)
	b = binary.AppendUvarint(binary.AppendUvarint(b, g.sequence), uint64(g.held))
	for i := range g.locks {
		if l := &g.locks[i]; l.grant != nil {
			b = l.append(b)
		}
	}
	return b
}

func (g *grant) read(r *unpack.Reader) {
	g.member, g.id, g.timeout, g.attempts, g.sequence = r.Text(), r.Varint(), r.Varint(), r.Varint(), r.Uvarint()
	g.locks = make([]lock, r.Count(minEntryBytes))
	for i := range g.locks {
		g.locks[i].read(r)
	}
}

// locks has all locks of a queue.
type locks struct {
	byOffset map[int64]*lock
	byMember map[string]map[*grant]bool
	keys     map[int64]bool
	changed  map[*grant]bool // in this step
	earliest int64           // no lock expires before

	// Ids are used again, so that scans do not have to skip many deleted pairs.
	nextID  int64
	freeIDs []int64
}

func newLocks() locks {
	return locks{
		byOffset: make(map[int64]*lock), byMember: make(map[string]map[*grant]bool),
		keys: make(map[int64]bool), changed: make(map[*grant]bool), earliest: math.MaxInt64,
	}
}

// load reads the stored locks. Each gets its full time.
func (ls *locks) load(s *store, now int64) {
	s.scan(keyOf(tagLocks), "", func(_, value []byte) bool {
		if g := new(grant); s.decode(value, g.read) {
			ls.nextID = g.id + 1
			ls.index(g, now)
		}
		return true
	})
}

// add adds a new grant.
func (ls *locks) add(g *grant, now int64) {
	if last := len(ls.freeIDs) - 1; last >= 0 {
		g.id, ls.freeIDs = ls.freeIDs[last], ls.freeIDs[:last]
	} else {
		g.id = ls.nextID
		ls.nextID++
	}
	ls.changed[g] = true
	ls.index(g, now)
}

func (ls *locks) index(g *grant, now int64) {
	if ls.byMember[g.member] == nil {
		ls.byMember[g.member] = make(map[*grant]bool)
	}
	ls.byMember[g.member][g] = true
	g.held = len(g.locks)
	ls.earliest = min(ls.earliest, now+g.timeout)
	for i := range g.locks {
		l := &g.locks[i]
		l.grant, l.deadline = g, now+g.timeout
		ls.byOffset[l.offset] = l
		ls.takeKey(l.key)
	}
}

func (ls *locks) takeKey(key int64) {
	if key != 0 {
		ls.keys[key] = true
	}
}

// remove ends a lock. The caller must schedule the record or free its key.
func (ls *locks) remove(l *lock) entry {
	g := l.grant
	l.grant, l.prefetched = nil, false
	delete(ls.byOffset, l.offset)
	delete(ls.keys, l.key)
	ls.changed[g] = true
	if g.held--; g.held == 0 {
		if delete(ls.byMember[g.member], g); len(ls.byMember[g.member]) == 0 {
			delete(ls.byMember, g.member)
		}
	}
	return l.entry
}

// save adds the changed grants to the step.
func (ls *locks) save(s *store) {
	for g := range ls.changed {
		if g.held > 0 {
			s.set(keyOf(tagLocks, g.id), g.encode())
		} else {
			s.set(keyOf(tagLocks, g.id), nil)
			ls.freeIDs = append(ls.freeIDs, g.id)
		}
	}
	clear(ls.changed)
}

// expiryInterval limits how often all locks are searched for expired ones, in ms.
const expiryInterval = 50

// expireLocks ends the locks whose time is over. Their deliveries count, unless they are only prefetched.
func (q *Queue) expireLocks() {
	now := q.now.Monotonic
	if now < q.locks.earliest {
		return
	}
	earliest := int64(math.MaxInt64)
	for _, l := range q.locks.byOffset {
		if l.deadline > now || q.Full() {
			earliest = min(earliest, l.deadline)
			continue
		}
		if l.prefetched {
			l.uncounted = true
			q.acknowledge(l, &api.Ack{Type: api.AckReturn})
			continue
		}
		failure := "the lock has expired: consumer " + l.grant.member + " has crashed or was unreachable"
		l.suspect = l.attemptsLeft() == 1
		q.retry(l, 0, failure)
	}
	q.locks.earliest = max(earliest, now+expiryInterval)
}

// Stalled reports that the leader could not answer requests for some time, so that members could not
// renew their locks. Each lock gets the longest such time since its last renewal in addition.
func (q *Queue) Stalled(d time.Duration) {
	for _, l := range q.locks.byOffset {
		if more := d.Milliseconds() - l.extended; more > 0 {
			l.deadline += more
			l.extended += more
		}
	}
}
