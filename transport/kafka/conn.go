package kafka

import (
	"bufio"
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/raftmq/mq/internal/api"
	"github.com/raftmq/mq/internal/mqerr"
	"github.com/raftmq/mq/transport/internal/answers"
)

const (
	maxOtherRequest = 1 << 20   // bytes, of all requests but produce
	firstPart       = 128 << 10 // bytes for which memory is allocated before they arrive
	maxPipelined    = 64        // requests of a connection without an answer
	writePart       = 1 << 20   // bytes that must be sent within TransferTimeout
	countedPart     = 128 << 10 // bytes after which Sent increases
	keptBuffer      = 64 << 10  // bytes that a connection keeps for its answers
	maxUnacked      = 2 << 20   // bytes in flight of produce requests without acks
)

// conn is a connection of a client. See the package comment for its goroutines.
type conn struct {
	net.Conn          // with TLS, if the server uses it
	tcp      net.Conn // without TLS; its Close never waits
	server   *Server
	from     client

	gone     context.Context // ends when either side has closed the connection
	leave    context.CancelFunc
	received chan received // the next request
	served   chan struct{} // closed when no more requests are handled
	sent     atomic.Int64  // bytes
	answers  chan *answer  // in the order of the requests
	last     *answer       // to another request than produce; nil if there was none

	unacked      []unacked // oldest first
	unackedBytes int

	// Guarded by Server.mu:
	held    int  // bytes
	dropped bool // closed because of them
}

// received is a request without its size.
type received struct {
	request []byte
	next    <-chan struct{} // see client
}

// answer is the answer to a request, once ready is closed.
type answer struct {
	key         int16
	correlation int32
	flexible    bool // the header has tags
	ready       chan struct{}
	body        kmsg.Response // nil if the client expects none
	err         error         // the connection must be closed
	finished    sync.Once
	sent        chan struct{} // closed after the answer was sent, or was not needed
}

// unacked is a produce request without acks.
type unacked struct {
	*answer
	bytes int
}

func (a *answer) isReady() bool {
	select {
	case <-a.ready:
		return true
	default:
		return false
	}
}

// finish makes the answer ready. Further calls do nothing.
func (a *answer) finish(body kmsg.Response, err error) {
	a.finished.Do(func() {
		a.body, a.err = body, err
		close(a.ready)
	})
}

func newConn(s *Server, raw net.Conn) *conn {
	c := &conn{
		Conn: raw, tcp: raw, server: s,
		received: make(chan received), served: make(chan struct{}), answers: make(chan *answer, maxPipelined),
	}
	if s.cfg.TLS != nil {
		c.Conn = tls.Server(raw, s.cfg.TLS)
	}
	c.from.refused = new(refusals)
	c.from.preferred = make(map[api.TopicPartition]time.Time)
	c.from.shares = make(shareSessions)
	c.from.host, _, _ = net.SplitHostPort(raw.RemoteAddr().String())
	c.gone, c.leave = context.WithCancel(context.Background())
	return c
}

// run serves the connection until one side closes it.
func (c *conn) run() {
	c.from.answers = c.server.answers.Connect(c)
	c.resetOnCrash(true)
	var others sync.WaitGroup
	others.Go(c.read)
	others.Go(c.write)
	c.serve()
	others.Wait()
	c.from.answers.End()
	c.leave()
	c.resetOnCrash(false)
	_ = c.Conn.Close()
	for _, session := range c.from.shares {
		c.from.shares.close(session)
	}
}

// resetOnCrash sets whether the operating system resets the connection if the process dies. It is on
// until the first answer after ApiVersions. If the connection ends in the usual way at that stage,
// franz-go concludes that it lacks TLS or SASL, and does not repeat its request. Later the usual end is
// better, because sarama repeats some requests only after it.
func (c *conn) resetOnCrash(on bool) {
	linger := -1
	if on {
		linger = 0
	}
	if tcp, ok := c.tcp.(*net.TCPConn); ok {
		_ = tcp.SetLinger(linger)
	}
}

// Close closes the connection at once. It ends the request that is being handled, because the reader
// may have ended before, or may wait for that request.
func (c *conn) Close() error {
	c.leave()
	c.resetOnCrash(false)
	return c.tcp.Close()
}

// Sent returns the bytes that were sent.
func (c *conn) Sent() int64 { return c.sent.Load() }

// stopReading ends the reader. Requests that were received are still answered.
func (c *conn) stopReading() { _ = c.tcp.SetReadDeadline(time.Unix(1, 0)) }

// read receives requests until the connection fails or the server stops.
func (c *conn) read() {
	defer close(c.received)
	in := bufio.NewReader(c.Conn)
	if err := c.handshake(); err != nil {
		c.server.cfg.Logger.Debug("TLS handshake with a Kafka client failed", "client", c.from.host, "error", err)
		return
	}
	var next chan struct{} // of the last request
	for {
		request, err := c.readRequest(in)
		if err != nil {
			// Other timeouts are those of TCP: the client has gone.
			if !errors.Is(err, os.ErrDeadlineExceeded) && !errors.Is(err, errStopping) {
				c.leave()
			}
			return
		}
		key := binary.BigEndian.Uint16(request)
		isFetch := key == fetchKey || key == shareFetchKey
		if next != nil && !isFetch {
			close(next)
		}
		if next = nil; isFetch {
			next = make(chan struct{})
		}
		select {
		case c.received <- received{request, next}:
		case <-c.served:
			return
		}
	}
}

func (c *conn) handshake() error {
	conn, secured := c.Conn.(*tls.Conn)
	if !secured {
		return nil
	}
	if err := c.expect(c.server.cfg.TransferTimeout); err != nil {
		return err
	}
	return conn.HandshakeContext(c.gone)
}

// readRequest reads a request without its size. The memory grows with what arrives, since the size
// may be a lie.
func (c *conn) readRequest(in *bufio.Reader) ([]byte, error) {
	if err := c.expect(c.server.cfg.IdleTimeout); err != nil {
		return nil, err
	}
	start, err := in.Peek(6)
	if err != nil {
		return nil, err
	}
	size, most := int(int32(binary.BigEndian.Uint32(start))), maxOtherRequest
	if key := binary.BigEndian.Uint16(start[4:]); key == produceKey {
		most = c.server.cfg.MaxRequestBytes
	}
	if size < 8 || size > most {
		return nil, fmt.Errorf("%w: size %d, at most %d", errMalformed, size, most)
	}
	if err := c.expect(c.server.cfg.TransferTimeout); err != nil {
		return nil, err
	}
	_, _ = in.Discard(4)
	var request []byte
	for room := min(size, firstPart); ; room = min(size, 8*room) {
		c.server.hold(c, room-len(request))
		grown := make([]byte, room)
		if _, err := io.ReadFull(in, grown[copy(grown, request):]); err != nil {
			return nil, err
		}
		if request = grown; room == size {
			return request, nil
		}
	}
}

// expect sets the time in which the client must send something, unless the server stops.
func (c *conn) expect(timeout time.Duration) error {
	if err := c.tcp.SetReadDeadline(time.Now().Add(timeout)); err != nil {
		return err
	}
	if c.server.draining.Err() != nil { // after SetReadDeadline, which may have replaced that of stopReading
		return errStopping
	}
	return nil
}

// serve handles the requests in their order.
func (c *conn) serve() {
	defer close(c.answers)
	defer c.stopReading()
	defer close(c.served)
	for r := range c.received {
		c.from.next = r.next
		err := c.handle(r.request)
		c.server.hold(c, -len(r.request))
		if err != nil {
			c.server.cfg.Logger.Debug("connection of a Kafka client closed", "client", c.from.host, "id", c.from.id, "error", err)
			return
		}
	}
}

// handle handles a request. After an error, the connection must be closed, because the client could
// not read an answer.
func (c *conn) handle(request []byte) (err error) {
	a := &answer{ready: make(chan struct{}), sent: make(chan struct{})}
	defer func() {
		if err != nil {
			a.finish(nil, err)
		}
	}()
	defer c.recoverPanic(&err)
	h, body, err := parseHeader(request)
	if err != nil {
		return err
	}
	a.key, a.correlation = h.key, h.correlation
	kind := c.server.requests[h.key]
	switch {
	case kind == nil:
		return fmt.Errorf("%w: key %d is not supported", errMalformed, h.key)
	case h.version >= kind.served && h.version <= kind.max:
	case h.key == versionsKey: // every client can read this answer
		a.finish(unsupportedVersions(kind), nil)
		c.answers <- a
		return nil
	default:
		return fmt.Errorf("%w: key %d has versions %d to %d, not %d", errMalformed, h.key, kind.served, kind.max, h.version)
	}
	q := kind.decoded()
	q.SetVersion(h.version)
	if q.IsFlexible() {
		if body, err = skipTags(body); err != nil {
			return err
		}
	}
	if err := kind.layout.check(body, h.version, q.IsFlexible()); err != nil {
		return fmt.Errorf("key %d version %d: %w", h.key, h.version, err)
	}
	if err := q.ReadFrom(body); err != nil {
		return fmt.Errorf("key %d version %d: %w", h.key, h.version, err)
	}
	c.from.id = h.clientID
	if h.key != produceKey {
		if c.last != nil {
			<-c.last.sent // a client that reads nothing gets no further answers, which may be large
		}
		c.last = a
	}
	if p, ok := q.(*kmsg.ProduceRequest); ok && p.Acks == api.AcksNone {
		c.addUnacked(a, len(request))
	}
	a.flexible = q.IsFlexible() && h.key != versionsKey
	c.answers <- a
	from := c.from
	kind.serve(c.server, c.gone, &from, q, func(body kmsg.Response, err error) {
		if body != nil {
			body.SetVersion(h.version)
		}
		a.finish(body, err)
	})
	return nil
}

// addUnacked adds a produce request without acks, and waits until there is room for it. Clients send
// these requests without a pause. If they were faster than the disks, the broker would have to refuse
// some, whose records are then lost.
func (c *conn) addUnacked(a *answer, size int) {
	for len(c.unacked) > 0 {
		first := c.unacked[0]
		if c.unackedBytes+size > maxUnacked {
			select {
			case <-first.ready:
			case <-c.gone.Done():
			}
		} else if !first.isReady() {
			break
		}
		c.unacked, c.unackedBytes = c.unacked[1:], c.unackedBytes-first.bytes
	}
	c.unacked, c.unackedBytes = append(c.unacked, unacked{a, size}), c.unackedBytes+size
}

// recoverPanic replaces a panic by an error, so that it ends the connection and not the process.
func (c *conn) recoverPanic(err *error) {
	if why := recover(); why != nil {
		*err = fmt.Errorf("%w: panic: %v", mqerr.ErrInternal, why)
		c.server.cfg.Logger.Error("a request of a Kafka client failed", "client", c.from.host, "error", *err, "stack", string(debug.Stack()))
	}
}

// header is the header of a request.
type header struct {
	key, version int16
	correlation  int32
	clientID     string
}

// parseHeader splits a request, of at least 8 bytes, into header and body. If the version of the
// request is flexible, the body still begins with the tags of the header.
func parseHeader(request []byte) (header, []byte, error) {
	be := binary.BigEndian
	h := header{key: int16(be.Uint16(request)), version: int16(be.Uint16(request[2:])), correlation: int32(be.Uint32(request[4:]))}
	r := &reader{rest: request[8:]}
	if b := r.take(2); !r.bad {
		h.clientID = string(r.take(max(int(int16(be.Uint16(b))), 0)))
	}
	if r.bad {
		return h, nil, errMalformed
	}
	return h, r.rest, nil
}

func skipTags(body []byte) ([]byte, error) {
	r := &reader{rest: body, flexible: true}
	r.tags(nil)
	if r.bad {
		return nil, errMalformed
	}
	return r.rest, nil
}

// write sends the answers. If the connection is closed, it does not wait for those that are missing:
// without a quorum, a produce request is answered only after the timeout that the client has chosen.
func (c *conn) write() {
	var parts gather
	failed, answered := false, false
	for a := range c.answers {
		select {
		case <-a.ready:
		case <-c.gone.Done():
			close(a.sent)
			continue
		}
		if err := a.err; !failed && (a.body != nil || err != nil) {
			if err == nil {
				err = c.encode(a, &parts)
			}
			large := 0
			if memoryOf(a.body) == nil {
				a.body = nil // it needs more memory than the encoded answer
				if cap(parts.small) > keptBuffer {
					large = cap(parts.small)
				}
			}
			c.server.hold(c, large)
			if err == nil {
				err = c.send(parts.buffers())
			}
			c.server.hold(c, -large)
			if parts = (gather{small: parts.small[:0]}); cap(parts.small) > keptBuffer {
				parts.small = nil
			}
			if err != nil {
				failed = true
				_ = c.Close()
			}
		}
		if !answered && a.key != versionsKey {
			answered = true
			c.resetOnCrash(false)
		}
		if memory := memoryOf(a.body); memory != nil {
			memory.Reuse()
			memory.Free()
		}
		a.body = nil // the connection keeps its last answer
		close(a.sent)
	}
}

// memoryOf returns the memory of an answer with records, and nil for other answers.
func memoryOf(body kmsg.Response) *answers.Answer {
	switch body := body.(type) {
	case *fetchResponse:
		return body.memory
	case *shareFetchResponse:
		return body.memory
	}
	return nil
}

// encode encodes an answer with its size and header.
func (c *conn) encode(a *answer, g *gather) (err error) {
	defer c.recoverPanic(&err)
	g.small = append(g.small, 0, 0, 0, 0)
	g.small = binary.BigEndian.AppendUint32(g.small, uint32(a.correlation))
	if a.flexible {
		g.small = append(g.small, 0)
	}
	if f, ok := a.body.(*fetchResponse); ok {
		f.encode(g)
	} else {
		g.small = a.body.AppendTo(g.small)
	}
	binary.BigEndian.PutUint32(g.small, uint32(len(g.small)+g.bytes-4))
	return nil
}

// send sends the parts of an answer. The client must read at least writePart bytes in each
// TransferTimeout.
func (c *conn) send(parts net.Buffers) error {
	for left := 0; len(parts) > 0; left -= countedPart {
		if left <= 0 {
			left = writePart
			if err := c.tcp.SetWriteDeadline(time.Now().Add(c.server.cfg.TransferTimeout)); err != nil {
				return err
			}
		}
		var next net.Buffers
		for size := 0; size < countedPart && len(parts) > 0; {
			part := parts[0][:min(len(parts[0]), countedPart-size)]
			next = append(next, part)
			size += len(part)
			if parts[0] = parts[0][len(part):]; len(parts[0]) == 0 {
				parts = parts[1:]
			}
		}
		if len(next) == 1 {
			n, err := c.Write(next[0])
			if c.sent.Add(int64(n)); err != nil {
				return err
			}
			continue
		}
		n, err := next.WriteTo(c.Conn)
		if c.sent.Add(n); err != nil {
			return err
		}
	}
	return nil
}
