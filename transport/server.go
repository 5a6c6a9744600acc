package transport

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/keepalive"

	"github.com/raftmq/mq/internal/api"
	"github.com/raftmq/mq/internal/mqerr"
	"github.com/raftmq/mq/transport/internal/answers"
	"github.com/raftmq/mq/transport/internal/wire"
)

// ServerConfig configures Serve. One of Addr, Listener and Peers is required.
type ServerConfig struct {
	// Addr is the host:port to listen on; port 0 picks one.
	Addr string
	// Listener is used instead of Addr. The Server closes it.
	Listener net.Listener
	// TLS makes TLS mandatory for all connections except those of Peers.
	TLS *tls.Config

	// Peers is the listener for connections from clients inside other brokers. The network between
	// brokers has authenticated and encrypted them already. The Server closes it.
	Peers net.Listener

	// MaxBatchBytes is the maximum size of a record batch in any topic. Default 1 MiB. The maximum
	// size of a produce request is 1 MiB more, but at least 32 MiB, because it can have several
	// batches.
	MaxBatchBytes int
	// MaxFetchBytes limits FetchRequest.MaxBytes. The first batch of an answer can be larger.
	// Default an eighth of MaxAnswerBytes, which is also the maximum.
	MaxFetchBytes int

	// MaxAnswerBytes limits the memory for answers to fetches, of all connections together, until
	// they are sent. If the limit is reached, fetches wait in the order of their arrival. A
	// connection that uses a quarter of the limit must wait until its own answers are sent. Default
	// 128 MiB.
	//
	// The same value limits some other things, each separately:
	//
	//   - Requests of more than 64 KiB, and produce requests in parts, until the broker has them.
	//     Further ones get ErrBusy.
	//   - The headers of all open calls, but at least 4 MiB. If they are larger, the connection
	//     with the largest headers is closed. A connection whose headers exceed 4 MiB is always
	//     closed.
	//   - Partly received requests, but at least 32 MiB. If they are larger, the connection with
	//     the largest ones is closed. Produce streams do not count; each connection can have 16 of
	//     them.
	//
	// The flow control window of a call is an eighth of the value, at most 4 MiB.
	MaxAnswerBytes int
	// MaxConnections limits the connections of clients and, separately, those of other brokers.
	// Further connections are closed at once. Default 10000.
	MaxConnections int

	// ReceiveTimeout is the maximum time to receive a request. After that, the connection is
	// closed. Default 1m.
	ReceiveTimeout time.Duration

	// MaxInFlight and MaxInFlightBytes limit the produce requests of a stream that the broker is
	// processing. If a limit is reached, the server stops reading the stream, and flow control
	// makes the client wait. The server can have read one request more. The size of a request is
	// that of its message, plus 1 KiB for each partition. A request that is larger than
	// MaxInFlightBytes is served alone. Default 1024, and 16 MiB.
	MaxInFlight      int
	MaxInFlightBytes int

	// ClusterID returns the id of the broker's cluster, "" if it has not joined one yet. Calls for
	// other clusters are refused. Default: calls for all clusters are accepted.
	ClusterID func() string

	// Observe is called after each request of api.Broker, with its method, duration and error.
	// Errors of single partitions are not included. It is called concurrently, also on goroutines
	// of the broker, and must not block.
	Observe func(method string, took time.Duration, err error)
}

const (
	minMaxRequest  = 32 << 20  // of produce
	maxMessage     = 4 << 20   // maximum size of a gRPC message to the server
	partBytes      = 2 << 20   // maximum part size of a produce request
	windowBytes    = 4 << 20   // HTTP/2 flow control window of streams and connections; can be smaller for servers
	ioBytes        = 128 << 10 // answers to fetches are sent and received in pieces of this size
	maxCalls       = 4096      // open calls of a connection; clients wait above it
	maxHeaderBytes = 16 << 10  // of a call, uncompressed
	largeRequest   = 64 << 10
	serverPing     = 30 * time.Second
	clientPing     = 10 * time.Second // the minimum of grpc
	pingTimeout    = 10 * time.Second
	minPingByPeers = 5 * time.Second
)

func (c ServerConfig) withDefaults() ServerConfig {
	c.MaxBatchBytes = cmp.Or(c.MaxBatchBytes, 1<<20)
	c.MaxAnswerBytes = cmp.Or(c.MaxAnswerBytes, 128<<20)
	c.MaxConnections = cmp.Or(c.MaxConnections, 10_000)
	c.ReceiveTimeout = cmp.Or(c.ReceiveTimeout, time.Minute)
	c.MaxInFlight = cmp.Or(c.MaxInFlight, 1024)
	c.MaxInFlightBytes = cmp.Or(c.MaxInFlightBytes, 16<<20)
	return c
}

func (c ServerConfig) validate() error {
	var errs []error
	if c.Addr != "" && c.Listener != nil || c.Addr == "" && c.Listener == nil && c.Peers == nil {
		errs = append(errs, fmt.Errorf("%w: one of Addr and Listener is required", mqerr.ErrInvalidConfig))
	}
	errs = append(errs,
		notNegative("MaxBatchBytes", c.MaxBatchBytes),
		notNegative("MaxFetchBytes", c.MaxFetchBytes),
		notNegative("MaxAnswerBytes", c.MaxAnswerBytes),
		notNegative("MaxConnections", c.MaxConnections),
		notNegative("ReceiveTimeout", c.ReceiveTimeout),
		notNegative("MaxInFlight", c.MaxInFlight),
		notNegative("MaxInFlightBytes", c.MaxInFlightBytes),
	)
	return errors.Join(errs...)
}

func (c ServerConfig) maxRequestBytes() int { return max(c.MaxBatchBytes+1<<20, minMaxRequest) }

func notNegative[T int | time.Duration](name string, v T) error {
	if v < 0 {
		return fmt.Errorf("%w: %s must not be negative", mqerr.ErrInvalidConfig, name)
	}
	return nil
}

// healthServer is health.Server, which client programs do not import.
type healthServer interface {
	grpc_health_v1.HealthServer
	SetServingStatus(service string, status grpc_health_v1.HealthCheckResponse_ServingStatus)
	Shutdown()
}

// Server serves an api.Broker over gRPC, with the standard health and
// reflection services. All methods are safe for concurrent use.
type Server struct {
	cfg     ServerConfig
	meter   *meter
	answers fetchLimit
	calls   *calls
	health  healthServer
	grpc    *grpc.Server
	lis     []*limitedListener // that of clients first, if there is one

	draining context.Context // ends when Shutdown begins
	drain    context.CancelFunc

	// serving is closed when the accept loops have ended, because grpc has stopped or the listeners
	// have failed. err is set before.
	serving chan struct{}
	err     error
	// requests is the size of all large requests that are being served.
	requests atomic.Int64
	// receivers has the goroutines that read produce streams. Each ends with its stream.
	receivers sync.WaitGroup
}

// Listen opens a TCP listener for Serve. If the port is in use, the error is ErrAddrInUse with the
// address.
func Listen(ctx context.Context, addr string) (net.Listener, error) {
	var lc net.ListenConfig
	lis, err := lc.Listen(ctx, "tcp", addr)
	switch {
	case errors.Is(err, syscall.EADDRINUSE):
		return nil, fmt.Errorf("%w: %s", mqerr.ErrAddrInUse, addr)
	case err != nil:
		return nil, fmt.Errorf("transport: listen: %w", err)
	}
	return lis, nil
}

// Serve starts a Server for b. If the port is in use, the error is ErrAddrInUse. The caller must
// stop the Server with Shutdown or Close before it closes b.
func Serve(b api.Broker, cfg ServerConfig) (*Server, error) {
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	s := &Server{cfg: cfg.withDefaults(), health: newHealthServer(), serving: make(chan struct{})}
	lis := cfg.Listener
	if cfg.Addr != "" {
		var err error
		if lis, err = Listen(context.Background(), cfg.Addr); err != nil {
			return nil, err
		}
	}
	if lis != nil {
		s.lis = append(s.lis, &limitedListener{Listener: lis, limit: int64(s.cfg.MaxConnections)})
	}
	if cfg.Peers != nil {
		s.lis = append(s.lis, &limitedListener{Listener: cfg.Peers, limit: int64(s.cfg.MaxConnections), secured: true})
	}
	s.answers, s.calls = fetchLimit{answers.New(s.cfg.MaxAnswerBytes)}, newCalls(s.cfg)
	if s.cfg.MaxFetchBytes == 0 || s.cfg.MaxFetchBytes > s.answers.largest() {
		s.cfg.MaxFetchBytes = s.answers.largest()
	}
	s.draining, s.drain = context.WithCancel(context.Background())
	s.meter = newMeter(s.cfg.Observe)

	s.grpc = grpc.NewServer(s.options()...)
	s.grpc.RegisterService(s.service(), s.front(b))
	grpc_health_v1.RegisterHealthServer(s.grpc, s.health)
	registerReflection(s.grpc)
	s.SetServing(true)

	go s.accept()
	return s, nil
}

// accept serves all listeners. It ends when grpc stops.
func (s *Server) accept() {
	defer close(s.serving)
	errs := make([]error, len(s.lis))
	var loops sync.WaitGroup
	for i, lis := range s.lis {
		loops.Go(func() {
			if err := s.grpc.Serve(lis); !errors.Is(err, grpc.ErrServerStopped) {
				errs[i] = err
			}
		})
	}
	loops.Wait()
	s.err = errors.Join(errs...)
}

func (s *Server) options() []grpc.ServerOption {
	window := int32(min(windowBytes, s.cfg.MaxAnswerBytes/8)) // the minimum of grpc is 64 KiB
	opts := []grpc.ServerOption{
		grpc.ForceServerCodecV2(serverCodec{protoCodec()}),
		grpc.MaxRecvMsgSize(maxMessage),
		grpc.MaxConcurrentStreams(maxCalls),
		grpc.MaxHeaderListSize(maxHeaderBytes),
		grpc.InitialWindowSize(window),
		grpc.InitialConnWindowSize(window),
		grpc.WriteBufferSize(ioBytes),
		grpc.KeepaliveParams(keepalive.ServerParameters{Time: serverPing, Timeout: pingTimeout}),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: minPingByPeers, PermitWithoutStream: true}),
		grpc.UnaryInterceptor(s.call),
		grpc.StreamInterceptor(s.stream),
		grpc.StatsHandler(s.meter),
		grpc.StatsHandler(s.answers),
		grpc.StatsHandler(s.calls),
		grpc.WaitForHandlers(true),
		grpc.ConnectionTimeout(dialTimeout), // Shutdown waits for silent connections
	}
	if s.cfg.TLS != nil {
		opts = append(opts, grpc.Creds(serverTLS{credentials.NewTLS(s.cfg.TLS)}))
	}
	return opts
}

// Addr returns the address of the listener for clients or, if there is none, for other brokers.
func (s *Server) Addr() net.Addr { return s.lis[0].Addr() }

// Stats returns a snapshot of the counters.
func (s *Server) Stats() ServerStats {
	st := s.meter.snapshot()
	st.AnswerBytes = s.answers.Bytes()
	for _, lis := range s.lis {
		st.Refused += lis.refused.Load()
	}
	return st
}

// SetServing sets the status of the health service, which is true at first. It has no effect on
// calls, and none after Shutdown.
func (s *Server) SetServing(serving bool) {
	st := grpc_health_v1.HealthCheckResponse_NOT_SERVING
	if serving {
		st = grpc_health_v1.HealthCheckResponse_SERVING
	}
	s.health.SetServingStatus("", st)
	s.health.SetServingStatus(serviceName, st)
}

// Done returns a channel that is closed when the Server accepts no more connections: after Shutdown
// or Close, or if the listener fails.
func (s *Server) Done() <-chan struct{} { return s.serving }

// Err returns the error of the listener. It is nil before Done is closed, and after Shutdown or Close.
func (s *Server) Err() error {
	select {
	case <-s.serving:
		return s.err
	default:
		return nil
	}
}

// Shutdown answers all accepted requests, refuses new ones, and stops the Server. Health checks
// return NOT_SERVING, long polls end at once, and produce streams end after their requests were
// answered. If ctx ends before that, Shutdown closes the connections and returns the error of ctx.
// In both cases, it waits for all goroutines of the Server. It may be called again.
func (s *Server) Shutdown(ctx context.Context) error {
	s.health.Shutdown()
	s.drain()
	var err error
	graceful := make(chan struct{})
	go func() {
		defer close(graceful)
		s.grpc.GracefulStop()
	}()
	select {
	case <-graceful:
	case <-ctx.Done():
		err = fmt.Errorf("transport: shutdown cut short: %w", mqerr.Ended(ctx))
		s.grpc.Stop()
		<-graceful
	}
	<-s.serving
	s.receivers.Wait()
	return err
}

// Close closes all connections and waits for all goroutines of the Server. For clients, the outcome
// of requests in flight is unknown.
func (s *Server) Close() error {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	_ = s.Shutdown(ctx) // returns only the error of ctx
	return nil
}

// errStopping is the error for requests that were not accepted because of Shutdown.
var errStopping = fmt.Errorf("%w: broker is stopping", mqerr.ErrLeaderNotAvailable)

// call is the interceptor of unary calls, including health checks.
func (s *Server) call(ctx context.Context, q any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
	s.calls.markReceived(receivedOf(ctx))
	if err := s.checkCall(ctx); err != nil {
		return nil, err
	}
	return next(ctx, q)
}

// stream is the interceptor of streams.
func (s *Server) stream(srv any, stream grpc.ServerStream, info *grpc.StreamServerInfo, next grpc.StreamHandler) error {
	if err := s.checkCall(stream.Context()); err != nil {
		return err
	}
	if err := s.calls.admit(receivedOf(stream.Context())); err != nil {
		return wire.EncodeStatus(stream.Context(), err)
	}
	if info.FullMethod == methodPrefix+"Produce" {
		return next(srv, stream) // answers its requests before it ends
	}
	ctx, cancel := s.untilDraining(stream.Context())
	defer cancel()
	return next(srv, &endingStream{ServerStream: stream, ctx: ctx, calls: s.calls}) // for example a health watch
}

// checkCall checks the protocol version and the cluster id of a call, and sets the headers of the
// answer.
func (s *Server) checkCall(ctx context.Context) error {
	err := checkVersion(ctx)
	if err == nil && s.cfg.ClusterID != nil {
		err = checkCluster(ctx, s.cfg.ClusterID())
	}
	if err != nil {
		return wire.EncodeStatus(ctx, err)
	}
	return grpc.SetHeader(ctx, answerHeader(s.cfg.maxRequestBytes()))
}

// untilDraining returns a context that also ends when Shutdown begins, with the cause errStopping.
func (s *Server) untilDraining(ctx context.Context) (context.Context, func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	stop := context.AfterFunc(s.draining, func() { cancel(errStopping) })
	return ctx, func() {
		stop()
		cancel(nil)
	}
}

// endingStream is a stream with another context.
type endingStream struct {
	grpc.ServerStream
	ctx   context.Context
	calls *calls
}

func (s *endingStream) Context() context.Context { return s.ctx }

func (s *endingStream) RecvMsg(m any) error {
	err := s.ServerStream.RecvMsg(m)
	s.calls.markReceived(receivedOf(s.ctx))
	return err
}
