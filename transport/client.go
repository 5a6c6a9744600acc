package transport

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/experimental"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/status"

	"github.com/raftmq/mq/internal/api"
	"github.com/raftmq/mq/internal/mqerr"
	"github.com/raftmq/mq/transport/internal/buffers"
	"github.com/raftmq/mq/transport/internal/wire"
)

// ClientConfig configures Dial. The zero value is fine.
type ClientConfig struct {
	// TLS enables TLS. An address with https:// enables it too, with the root certificates of the
	// system.
	TLS *tls.Config

	// MaxInFlight and MaxInFlightBytes limit the produce requests in flight. Produce waits while a
	// limit is reached. A request that is larger than MaxInFlightBytes is sent alone. Default 1024,
	// and 32 MiB.
	MaxInFlight      int
	MaxInFlightBytes int

	// AdminTimeout is the timeout for calls that change topics or groups, if their ctx has no
	// deadline. Default 30s; negative means none. Other calls have no default timeout.
	AdminTimeout time.Duration

	// ClusterID returns the id of the expected cluster, or "" for any. Brokers of other clusters
	// refuse the calls with ErrInconsistentClusterID. It is called concurrently, for each call.
	// Default: any cluster.
	ClusterID func() string

	// Logger gets a warning if a connection fails because of a configuration or a certificate. The
	// next warning follows only after a successful connection. Default: no log.
	Logger *slog.Logger

	// DialContext replaces the network. addr is the address given to Dial, which can be any text then.
	DialContext func(ctx context.Context, addr string) (net.Conn, error)
}

const (
	minBackoff  = 50 * time.Millisecond
	maxBackoff  = time.Second
	dialTimeout = 5 * time.Second
)

func (c ClientConfig) withDefaults() ClientConfig {
	c.MaxInFlight = cmp.Or(c.MaxInFlight, 1024)
	c.MaxInFlightBytes = cmp.Or(c.MaxInFlightBytes, 32<<20)
	c.AdminTimeout = cmp.Or(c.AdminTimeout, 30*time.Second)
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	if c.DialContext == nil {
		c.DialContext = func(ctx context.Context, addr string) (net.Conn, error) {
			var d net.Dialer
			return d.DialContext(ctx, "tcp", addr)
		}
	}
	return c
}

func (c ClientConfig) validate() error {
	return errors.Join(notNegative("MaxInFlight", c.MaxInFlight), notNegative("MaxInFlightBytes", c.MaxInFlightBytes))
}

// Client is an api.Broker that calls a remote broker over one connection. It connects when
// necessary, also after the connection was lost. Methods are safe for concurrent use.
type Client struct {
	wire.Calls // all methods of api.Broker but Produce

	addr    string
	cfg     ClientConfig
	conn    *grpc.ClientConn
	produce *produceClient
	closed  chan struct{}
	close   func() error // once

	connectErr atomic.Pointer[error] // error of the last attempt to connect; nil after a success
	warned     atomic.Bool           // connectErr was logged
}

var _ api.Broker = (*Client)(nil)

// Dial returns a Client for the broker at addr. The address is host:port, optionally with the
// prefix http:// or, for TLS, https://. Dial does not connect: see WaitConnected. ctx limits only
// the call.
func Dial(ctx context.Context, addr string, cfg ClientConfig) (*Client, error) {
	if err := errors.Join(ctx.Err(), cfg.validate()); err != nil {
		return nil, err
	}
	hostPort, creds, err := addr, insecure.NewCredentials(), error(nil)
	if cfg.DialContext == nil || cfg.TLS != nil {
		if hostPort, creds, err = parseAddr(addr, cfg.TLS); err != nil {
			return nil, err
		}
	}
	c := &Client{addr: hostPort, cfg: cfg.withDefaults(), closed: make(chan struct{})}
	c.Invoke = c.invoke
	// With "passthrough", each attempt to connect resolves the name again.
	c.conn, err = grpc.NewClient("passthrough:///"+hostPort, c.options(trackedCreds{creds, c})...)
	if err != nil {
		return nil, fmt.Errorf("%w: address %q: %w", mqerr.ErrInvalidConfig, addr, err)
	}
	c.produce = newProduceClient(c)
	c.close = sync.OnceValue(func() error {
		close(c.closed)
		c.produce.close()
		return c.conn.Close()
	})
	return c, nil
}

func (c *Client) options(creds credentials.TransportCredentials) []grpc.DialOption {
	memory := new(buffers.Arena)
	return []grpc.DialOption{
		experimental.WithBufferPool(memory),
		grpc.WithTransportCredentials(creds),
		grpc.WithContextDialer(c.dial),
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff:           backoff.Config{BaseDelay: minBackoff, Multiplier: 1.6, Jitter: 0.2, MaxDelay: maxBackoff},
			MinConnectTimeout: dialTimeout,
		}),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: clientPing, Timeout: pingTimeout}),
		grpc.WithInitialWindowSize(windowBytes),
		grpc.WithInitialConnWindowSize(windowBytes),
		grpc.WithReadBufferSize(ioBytes),
		grpc.WithDisableRetry(),
		grpc.WithDisableServiceConfig(),
		grpc.WithStatsHandler(sentMarker{}),
		// If a client could not receive a large answer, a consumer could never read on.
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(math.MaxInt32), grpc.ForceCodecV2(clientCodec{protoCodec(), memory})),
	}
}

// dial connects, and stores the error, because grpc keeps only its text.
func (c *Client) dial(ctx context.Context, addr string) (net.Conn, error) {
	conn, err := c.cfg.DialContext(ctx, addr)
	if err != nil {
		c.connectErr.Store(&err)
		return nil, err
	}
	return conn, nil
}

// connError returns the error of the connection. st is the status from grpc.
func (c *Client) connError(st *status.Status) error {
	if err := c.connectErr.Load(); err != nil {
		return *err
	}
	text := st.Message()
	if strings.Contains(text, "server preface") && strings.Contains(text, net.ErrClosed.Error()) { // by us, after a while
		text = "accepts connections and does not respond"
	}
	return fmt.Errorf("broker %s: %s", c.addr, text)
}

// parseAddr separates an address into host:port and credentials, which depend on the scheme.
func parseAddr(addr string, conf *tls.Config) (string, credentials.TransportCredentials, error) {
	hostPort, plain := strings.CutPrefix(addr, "http://")
	hostPort, secure := strings.CutPrefix(hostPort, "https://")
	hostPort = strings.TrimSuffix(hostPort, "/")
	_, port, err := net.SplitHostPort(hostPort)
	if n, bad := strconv.ParseUint(port, 10, 16); err != nil || bad != nil || n == 0 {
		return "", nil, fmt.Errorf("%w: broker address %q is not host:port", mqerr.ErrInvalidConfig, addr)
	}
	switch {
	case plain && (secure || conf != nil):
		return "", nil, fmt.Errorf("%w: broker address %q says http, but TLS is configured", mqerr.ErrInvalidConfig, addr)
	case secure || conf != nil:
		return hostPort, newClientTLS(conf), nil
	}
	return hostPort, insecure.NewCredentials(), nil
}

// Addr returns the address of the broker, as host:port.
func (c *Client) Addr() string { return c.addr }

// WaitConnected waits until the broker responds, also if it is not ready to serve. If ctx ends
// before, the error contains that of ctx, ErrLeaderNotAvailable, and the error of the connection.
func (c *Client) WaitConnected(ctx context.Context) error {
	check := &grpc_health_v1.HealthCheckRequest{Service: serviceName}
	for {
		err := c.conn.Invoke(withVersion(ctx), grpc_health_v1.Health_Check_FullMethodName, check, new(grpc_health_v1.HealthCheckResponse), grpc.WaitForReady(true))
		switch {
		case err == nil:
			return nil
		case ctx.Err() != nil:
			return mqerr.Mark(mqerr.ErrLeaderNotAvailable, fmt.Errorf("%w: %w", mqerr.Ended(ctx), c.connError(status.Convert(err))))
		case status.Code(err) == codes.NotFound:
			return fmt.Errorf("%w: %s is not an mq broker", mqerr.ErrUnsupportedVersion, c.addr)
		case status.Code(err) != codes.Unavailable:
			return c.callError(ctx, err, false)
		}
		select { // the connection was lost
		case <-time.After(minBackoff):
		case <-ctx.Done():
		}
	}
}

// Close closes the connection and waits for all goroutines of the Client. Produce requests in
// flight fail with ErrTimeout if they were sent, and otherwise with ErrClosed, like all later
// calls. Close is idempotent. Do not call it in a callback of Produce.
func (c *Client) Close() error { return c.close() }
