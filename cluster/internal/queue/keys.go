package queue

import "github.com/raftmq/mq/internal/unpack"

// backlog has the numbers of the blocked records of a key. Numbers of records that an operator has
// removed are unused.
type backlog struct{ first, end int64 }

func (b *backlog) read(r *unpack.Reader) { readNumbers(r, &b.first, &b.end) }

// cachedBacklogs limits the backlogs in memory.
const cachedBacklogs = 1 << 14

// loadBacklogs fills the cache of backlogs.
func (q *Queue) loadBacklogs() {
	q.store.scan(keyOf(tagKey), "", func(key, value []byte) bool {
		if b, r := new(backlog), (unpack.Reader{Rest: key[1:]}); q.store.decode(value, b.read) {
			q.backlogs[int64(r.Uint64())] = *b
		}
		return len(q.backlogs) < cachedBacklogs
	})
}

// backlogOf returns the backlog of a key. A key that only a lock has taken has none. It reads the store only
// if the cache does not have all backlogs.
func (q *Queue) backlogOf(key int64) (b backlog, ok bool) {
	if b, ok = q.backlogs[key]; ok || key == 0 || int64(len(q.backlogs)) == q.keys {
		return b, ok
	}
	stored := new(backlog)
	ok = q.store.get(keyOf(tagKey, key), stored.read)
	return *stored, ok
}

func (q *Queue) setBacklog(key int64, b backlog, exists bool) {
	if !exists {
		q.keys++
	}
	if _, cached := q.backlogs[key]; cached || len(q.backlogs) < cachedBacklogs {
		q.backlogs[key] = b
	}
	q.store.set(keyOf(tagKey, key), appendNumbers([]byte{version}, b.first, b.end))
}

// block puts a record behind the others of its key if the key is taken, and reports whether it is.
func (q *Queue) block(e *entry) bool {
	b, exists := q.backlogOf(e.key)
	if !exists && !q.locks.keys[e.key] {
		return false
	}
	q.store.set(keyOf(tagBlocked, e.key, b.end), e.encode())
	b.end++
	q.setBacklog(e.key, b, exists)
	return true
}

// schedule makes a record wait for a time of the queue's clock. It keeps its key meanwhile.
func (q *Queue) schedule(e entry, due int64) {
	if b, exists := q.backlogOf(e.key); e.key != 0 && !exists {
		q.setBacklog(e.key, b, false)
	}
	if due > q.clock {
		q.oldestRetry = min(q.oldestRetry, e.offset)
	}
	if e.suspect {
		q.suspects.add(e, due)
	} else {
		q.retries.add(e, due)
	}
}

// freeKey passes the key of a finished or rejected record to the next record with that key.
func (q *Queue) freeKey(key int64) {
	b, exists := q.backlogOf(key)
	if !exists {
		return
	}
	for b.first < b.end && q.store.err == nil {
		var next entry
		at := keyOf(tagBlocked, key, b.first)
		if b.first++; q.store.get(at, next.read) {
			q.store.set(at, nil)
			q.setBacklog(key, b, true)
			q.retries.add(next, q.clock)
			return
		}
	}
	q.store.set(keyOf(tagKey, key), nil)
	delete(q.backlogs, key)
	q.keys--
}
