// Package answers limits the memory for answers to fetches, from before the broker reads them until
// they are sent. All listeners use it.
package answers

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/raftmq/mq/internal/mqerr"
	"github.com/raftmq/mq/transport/internal/buffers"
)

// Limit limits the memory for the answers of all connections. Answers that find no room wait in the
// order of their arrival. A connection that uses a quarter of the limit waits for itself, so that no
// client starves the others. If answers wait, connections that have read nothing for some seconds
// are closed. An answer that is larger than the limit, as a single batch may be, is sent alone.
type Limit struct {
	limit, share int // of all, and of one connection
	buffers      buffers.Pool

	mu struct {
		sync.Mutex
		held    int
		waiting []*claim // in the order of their arrival
		open    map[*Connection]struct{}
	}
}

// stalled is how long a connection with answers may read nothing while others wait.
const stalled = 5 * time.Second

// New returns a Limit in bytes.
func New(limit int) *Limit {
	l := &Limit{limit: limit, share: max(limit/4, 1)}
	l.mu.open = make(map[*Connection]struct{})
	return l
}

// Share is the part of the limit that one connection can use.
func (l *Limit) Share() int { return l.share }

// Buffers has the memory of answers that were sent.
func (l *Limit) Buffers() *buffers.Pool { return &l.buffers }

// Bytes returns the memory that is in use.
func (l *Limit) Bytes() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mu.held
}

// Conn is a connection to a client.
type Conn interface {
	Sent() int64 // bytes so far
	Close() error
}

// Connection has the answers of a connection.
type Connection struct {
	all     *Limit
	conn    Conn // nil if unknown
	held    int
	sending map[*Answer]struct{}
	sent    int64     // by conn, when an answer that waited checked it
	since   time.Time // sent is unchanged since then; zero while nothing is being sent
}

// Connect registers a connection. conn may be nil. Call End when it is closed.
func (l *Limit) Connect(conn Conn) *Connection {
	to := &Connection{all: l, conn: conn, sending: make(map[*Answer]struct{})}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.open[to] = struct{}{}
	return to
}

// End releases the memory of answers that were being sent.
func (to *Connection) End() {
	l := to.all
	l.mu.Lock()
	defer l.mu.Unlock()
	for a := range to.sending {
		l.setLocked(a, 0)
	}
	clear(to.sending)
	delete(l.mu.open, to)
}

// Answer returns a new answer of the connection, without memory.
func (to *Connection) Answer() *Answer { return &Answer{to: to} }

// Answer is the answer to one fetch.
type Answer struct {
	to   *Connection
	held int // guarded by Limit.mu
	lent []*[]byte
}

// claim waits for room.
type claim struct {
	*Answer
	bytes   int
	granted chan struct{}
}

// Hold sets the memory of the answer. The first call waits until there is room, or ctx ends. The
// others do not wait, because the answer exists already.
func (a *Answer) Hold(ctx context.Context, bytes int) error {
	if bytes == 0 {
		a.Reuse()
	}
	l := a.to.all
	l.mu.Lock()
	if bytes == 0 || a.held > 0 {
		l.setLocked(a, bytes)
		l.mu.Unlock()
		return nil
	}
	c := &claim{a, bytes, make(chan struct{})}
	l.mu.waiting = append(l.mu.waiting, c)
	l.grantLocked()
	l.mu.Unlock()
	select {
	case <-c.granted: // nearly always
		return nil
	default:
	}
	look := time.NewTicker(stalled / 5)
	defer look.Stop()
	for ctx.Err() == nil {
		select {
		case <-c.granted:
			return nil
		case <-look.C:
			l.closeStalled()
		case <-ctx.Done():
			l.closeStalled() // the wait may be shorter than a tick
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.waiting = slices.DeleteFunc(l.mu.waiting, func(other *claim) bool { return other == c })
	l.setLocked(a, 0) // it may have been granted at the same moment
	return mqerr.Ended(ctx)
}

// Buffer implements api.FetchRequest.Buffer, with memory of earlier answers.
func (a *Answer) Buffer(size int) []byte {
	b := a.to.all.buffers.Get(size)
	a.lent = append(a.lent, b)
	return (*b)[:0]
}

// Reuse makes the memory of Buffer available to other answers. Call it when nobody reads the answer
// any more, but not at the same time as other methods.
func (a *Answer) Reuse() {
	for _, b := range a.lent {
		a.to.all.buffers.Put(b)
	}
	a.lent = nil
}

// Send marks the answer as being sent. Call Free when it was sent.
func (a *Answer) Send() {
	lent := 0
	for _, b := range a.lent {
		lent += cap(*b)
	}
	l := a.to.all
	l.mu.Lock()
	defer l.mu.Unlock()
	a.to.sending[a] = struct{}{}
	l.setLocked(a, max(a.held, lent))
}

// Sending reports whether Send was called, and Free was not.
func (a *Answer) Sending() bool {
	a.to.all.mu.Lock()
	defer a.to.all.mu.Unlock()
	_, ok := a.to.sending[a]
	return ok
}

// Free releases the memory of the answer. Further calls do nothing.
func (a *Answer) Free() {
	a.to.all.mu.Lock()
	defer a.to.all.mu.Unlock()
	delete(a.to.sending, a)
	a.to.all.setLocked(a, 0)
}

// closeStalled closes connections that hold memory and read nothing.
func (l *Limit) closeStalled() {
	l.mu.Lock()
	var idle []Conn
	for to := range l.mu.open {
		if to.conn == nil || len(to.sending) == 0 {
			to.since = time.Time{}
		} else if sent := to.conn.Sent(); to.since.IsZero() || sent != to.sent {
			to.sent, to.since = sent, time.Now()
		} else if time.Since(to.since) >= stalled {
			idle = append(idle, to.conn)
		}
	}
	l.mu.Unlock()
	for _, conn := range idle {
		_ = conn.Close()
	}
}

func (l *Limit) setLocked(a *Answer, bytes int) {
	more := bytes - a.held
	a.held += more
	a.to.held += more
	l.mu.held += more
	l.grantLocked()
}

// grantLocked grants memory to waiting answers. No answer overtakes another one that waits for the
// limit of all connections. An answer that waits for its own connection delays no other.
func (l *Limit) grantLocked() {
	for i := 0; i < len(l.mu.waiting); {
		c := l.mu.waiting[i]
		if c.to.held > 0 && c.to.held+c.bytes > l.share {
			i++
			continue
		}
		if l.mu.held > 0 && l.mu.held+c.bytes > l.limit {
			return
		}
		c.held = c.bytes
		c.to.held += c.bytes
		l.mu.held += c.bytes
		l.mu.waiting = slices.Delete(l.mu.waiting, i, i+1)
		close(c.granted)
	}
}
