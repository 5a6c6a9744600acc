package kafka

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/raftmq/mq/internal/api"
	"github.com/raftmq/mq/internal/mqerr"
	"github.com/raftmq/mq/internal/route"
	"github.com/raftmq/mq/transport/internal/answers"
)

// Config configures Serve.
type Config struct {
	// Listener accepts the connections. The Server closes it.
	Listener net.Listener
	// Router reaches the other brokers, for the configs and offsets of share groups.
	Router *route.Router
	// TLS makes TLS mandatory.
	TLS *tls.Config
	// BrokerID is the id of the broker in the metadata.
	BrokerID int32
	// Rack is the location of the broker. Clients in the same rack can read from followers here.
	Rack   string
	Logger *slog.Logger // default: silent

	// MaxRequestBytes is the maximum size of a produce request. Default 32 MiB. Other requests can
	// have 1 MiB. Kafka: socket.request.max.bytes.
	MaxRequestBytes int
	// MaxReceivingBytes limits the memory for requests of all connections until the broker has
	// accepted them, and for large answers to other requests than fetches until they are sent. If it is
	// reached, the connection that takes most is closed. Default 128 MiB.
	MaxReceivingBytes int
	// MaxAnswerBytes limits the memory for answers to fetches of all connections, until they are
	// sent, as in transport.ServerConfig. One connection can use a quarter. Default 128 MiB.
	MaxAnswerBytes int
	// MaxConnections limits the connections. Further ones are closed at once. Default 10000.
	MaxConnections int

	// IdleTimeout is the time without a request after which a connection is closed. Default 10m.
	// Kafka: connections.max.idle.ms.
	IdleTimeout time.Duration
	// TransferTimeout is the maximum time to receive a request, and to send a part of an answer.
	// Default 1m.
	TransferTimeout time.Duration
}

func (c Config) withDefaults() Config {
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	c.MaxRequestBytes = cmp.Or(c.MaxRequestBytes, 32<<20)
	c.MaxReceivingBytes = cmp.Or(c.MaxReceivingBytes, 128<<20)
	c.MaxAnswerBytes = cmp.Or(c.MaxAnswerBytes, 128<<20)
	c.MaxConnections = cmp.Or(c.MaxConnections, 10_000)
	c.IdleTimeout = cmp.Or(c.IdleTimeout, 10*time.Minute)
	c.TransferTimeout = cmp.Or(c.TransferTimeout, time.Minute)
	return c
}

// Server serves an api.Broker to Kafka clients. All methods are safe for concurrent use.
type Server struct {
	cfg      Config
	broker   api.LocalBroker
	requests map[int16]*request
	answers  *answers.Limit

	draining context.Context // ends when Shutdown begins
	drain    context.CancelCauseFunc
	aborted  context.Context // ends when Shutdown stops waiting for answers
	abort    context.CancelFunc
	running  sync.WaitGroup // accept, and the goroutines of the connections

	sharePartitions atomic.Int64 // of all share sessions

	mu struct {
		sync.Mutex
		closed  bool
		open    map[*conn]struct{}
		refused int64 // connections above MaxConnections
		held    int   // bytes, see MaxReceivingBytes
	}
}

// Serve starts a Server for b. The caller must stop it with Shutdown before it closes b.
func Serve(b api.LocalBroker, cfg Config) *Server {
	s := &Server{cfg: cfg.withDefaults(), broker: b, requests: make(map[int16]*request)}
	for _, r := range requests() {
		s.requests[r.key] = &r
	}
	s.answers = answers.New(s.cfg.MaxAnswerBytes)
	s.mu.open = make(map[*conn]struct{})
	s.draining, s.drain = context.WithCancelCause(context.Background())
	s.aborted, s.abort = context.WithCancel(context.Background())
	s.running.Go(s.accept)
	return s
}

// Addr returns the address of the listener.
func (s *Server) Addr() net.Addr { return s.cfg.Listener.Addr() }

// accept accepts connections until the listener is closed.
func (s *Server) accept() {
	for {
		raw, err := s.cfg.Listener.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil { // for example too many open files
			s.cfg.Logger.Warn("a connection of a Kafka client could not be accepted", "error", err)
			select {
			case <-time.After(100 * time.Millisecond):
				continue
			case <-s.draining.Done():
				return
			}
		}
		c := newConn(s, raw)
		if !s.add(c) {
			_ = raw.Close()
			continue
		}
		s.running.Go(func() {
			c.run()
			s.remove(c)
		})
	}
}

// add registers a connection. It returns false if there are too many, or the server is closed.
func (s *Server) add(c *conn) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.closed {
		return false
	}
	if len(s.mu.open) >= s.cfg.MaxConnections {
		s.mu.refused++
		return false
	}
	s.mu.open[c] = struct{}{}
	return true
}

// Connections returns the number of open connections, and of those that were closed at once because
// MaxConnections were open.
func (s *Server) Connections() (open int, refused int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.mu.open), s.mu.refused
}

func (s *Server) remove(c *conn) {
	s.hold(c, -c.held)
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.mu.open, c)
}

// hold adds bytes, which may be negative, to the memory of a connection: see MaxReceivingBytes. If all
// of them take too much, it closes the one that takes most.
func (s *Server) hold(c *conn, bytes int) {
	if bytes == 0 {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	c.held += bytes
	if c.dropped {
		return
	}
	s.mu.held += bytes
	if s.mu.held <= s.cfg.MaxReceivingBytes {
		return
	}
	var most *conn
	for other := range s.mu.open {
		if !other.dropped && (most == nil || other.held > most.held) {
			most = other
		}
	}
	if most != nil {
		most.dropped = true
		s.mu.held -= most.held
		_ = most.Close()
	}
}

var errStopping = fmt.Errorf("%w: broker is stopping", mqerr.ErrLeaderNotAvailable)

// Shutdown closes the listener, ends long polls, answers the requests that were received, and
// closes the connections. If ctx ends before that, it closes them at once, and returns the error of
// ctx. In both cases, it waits for all goroutines of the Server. It may be called again.
func (s *Server) Shutdown(ctx context.Context) error {
	_ = s.cfg.Listener.Close()
	s.mu.Lock()
	s.mu.closed = true
	s.drain(errStopping) // before stopReading: see conn.expect
	for c := range s.mu.open {
		c.stopReading()
	}
	s.mu.Unlock()
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		s.running.Wait()
	}()
	select {
	case <-ended:
		return nil
	case <-ctx.Done():
	}
	s.abort()
	s.mu.Lock()
	for c := range s.mu.open {
		_ = c.Close()
	}
	s.mu.Unlock()
	<-ended
	return fmt.Errorf("kafka: shutdown cut short: %w", mqerr.Ended(ctx))
}

// untilDraining returns a context that also ends when Shutdown begins.
func (s *Server) untilDraining(ctx context.Context) (context.Context, func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	stop := context.AfterFunc(s.draining, func() { cancel(errStopping) })
	return ctx, func() {
		stop()
		cancel(nil)
	}
}
