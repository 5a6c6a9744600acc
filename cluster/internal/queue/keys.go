package queue

import "github.com/raftmq/mq/internal/unpack"

// backlog has the numbers of the blocked records of a key. Numbers of records that an operator has
// removed are unused.
type backlog struct{ first, end int64 }

func (b *backlog) read(r *unpack.Reader) { readNumbers(r, &b.first, &b.end) }

// backlogOf returns the backlog of a key. A key that only a lock has taken has none, so a group without
// failures and conflicts does not read the store.
func (q *Queue) backlogOf(key int64) (b backlog, ok bool) {
	if key == 0 || q.keys == 0 {
		return backlog{}, false
	}
	stored := new(backlog)
	ok = q.store.get(keyOf(tagKey, key), stored.read)
	return *stored, ok
}

func (q *Queue) setBacklog(key int64, b backlog, exists bool) {
	if !exists {
		q.keys++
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
	q.keys--
}
