package transport_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/raftmq/mq/internal/api"
	"github.com/raftmq/mq/internal/mqerr"
	"github.com/raftmq/mq/transport"
	"github.com/raftmq/mq/transport/transporttest"
)

// freeAddr returns an address without a listener.
func freeAddr(t testing.TB) string {
	t.Helper()
	lis, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	defer lis.Close()
	return lis.Addr().String()
}

func TestClient_ValidatesAddressAndConfig(t *testing.T) {
	t.Parallel()
	s := serve(t, answering(), transport.ServerConfig{})
	addr := s.Addr().String()
	for _, a := range []string{addr, "http://" + addr, "http://" + addr + "/"} {
		c := dial(t, a, transport.ClientConfig{})
		if _, err := c.Metadata(within(t), &api.MetadataRequest{}); err != nil || c.Addr() != addr {
			t.Errorf("%s: dialled %s, %v", a, c.Addr(), err)
		}
	}
	for _, a := range []string{"", "host", "http://host", ":", "http://", "http://https://h:1", "ftp://h:1", "h:1/path"} {
		if c, err := transport.Dial(t.Context(), a, transport.ClientConfig{}); !errors.Is(err, mqerr.ErrInvalidConfig) {
			t.Errorf("%q: got %v, %v", a, c, err)
		}
	}
	if _, err := transport.Dial(t.Context(), "http://"+addr, transport.ClientConfig{TLS: &tls.Config{}}); !errors.Is(err, mqerr.ErrInvalidConfig) {
		t.Errorf("http with TLS: got %v", err)
	}
	if _, err := transport.Dial(t.Context(), addr, transport.ClientConfig{MaxInFlight: -1}); !errors.Is(err, mqerr.ErrInvalidConfig) {
		t.Errorf("negative bound: got %v", err)
	}
	ended, end := context.WithCancel(t.Context())
	end()
	if _, err := transport.Dial(ended, addr, transport.ClientConfig{}); !errors.Is(err, context.Canceled) {
		t.Errorf("ended context: got %v", err)
	}
}

func TestTLS_ReconnectUsesCurrentRootCAs(t *testing.T) {
	t.Parallel()
	web := httptest.NewTLSServer(nil) // for its certificate
	defer web.Close()
	s := serve(t, answering(), transport.ServerConfig{TLS: &tls.Config{Certificates: web.TLS.Certificates, MinVersion: tls.VersionTLS12}})
	trusted := x509.NewCertPool()
	trusted.AddCert(web.Certificate())
	var now atomic.Pointer[x509.CertPool]
	now.Store(x509.NewCertPool())
	conf := &tls.Config{RootCAs: x509.NewCertPool(), MinVersion: tls.VersionTLS12}
	conf.GetConfigForClient = func(*tls.ClientHelloInfo) (*tls.Config, error) {
		return &tls.Config{RootCAs: now.Load(), MinVersion: tls.VersionTLS12}, nil
	}
	c, err := transport.Dial(t.Context(), s.Addr().String(), transport.ClientConfig{TLS: conf})
	must(t, err)
	defer c.Close()
	if _, err := c.Metadata(within(t), &api.MetadataRequest{}); err == nil {
		t.Fatal("a stranger's certificate is trusted")
	}
	now.Store(trusted)
	for ctx := within(t); ; { // it connects again after a while
		_, err := c.Metadata(ctx, &api.MetadataRequest{})
		if err == nil {
			break
		}
		if ctx.Err() != nil {
			t.Fatal(err)
		}
	}
}

func TestTLS_RefusesUntrustedCertificateAndPlainText(t *testing.T) {
	t.Parallel()
	web := httptest.NewTLSServer(nil) // for its certificate
	defer web.Close()
	roots := x509.NewCertPool()
	roots.AddCert(web.Certificate())
	s := serve(t, answering(), transport.ServerConfig{TLS: &tls.Config{Certificates: web.TLS.Certificates, MinVersion: tls.VersionTLS12}})

	trusting := transport.ClientConfig{TLS: &tls.Config{RootCAs: roots, MinVersion: tls.VersionTLS12}}
	for _, addr := range []string{s.Addr().String(), "https://" + s.Addr().String()} {
		if _, err := dial(t, addr, trusting).Metadata(within(t), &api.MetadataRequest{}); err != nil {
			t.Errorf("%s: %v", addr, err)
		}
	}
	_, err := dial(t, "https://"+s.Addr().String(), transport.ClientConfig{}).Metadata(within(t), &api.MetadataRequest{})
	if !errors.Is(err, mqerr.ErrLeaderNotAvailable) || !strings.Contains(err.Error(), "certificate") {
		t.Errorf("a certificate of unknown origin: got %v", err)
	}
	if _, err := dial(t, s.Addr().String(), transport.ClientConfig{}).Metadata(within(t), &api.MetadataRequest{}); !errors.Is(err, mqerr.ErrLeaderNotAvailable) {
		t.Errorf("without TLS: got %v", err)
	}
}

func TestClient_UnreachableBrokerLeavesNoOutcomeUnknown(t *testing.T) {
	t.Parallel()
	addr := freeAddr(t)
	c := dial(t, addr, transport.ClientConfig{})
	check := func(what string, err error) {
		t.Helper()
		if !errors.Is(err, mqerr.ErrLeaderNotAvailable) || mqerr.OutcomeUnknown(err) ||
			!strings.Contains(err.Error(), addr) || !errors.Is(err, syscall.ECONNREFUSED) {
			t.Errorf("%s: got %v", what, err)
		}
	}
	_, err := c.Metadata(within(t), &api.MetadataRequest{})
	check("Metadata", err)
	_, err = c.CreateTopic(within(t), &api.CreateTopicRequest{})
	check("CreateTopic", err)
	check("Produce", transporttest.Await(t, transporttest.Produce(t.Context(), t, c, transporttest.Numbered(1, nil))).Err)
}

func TestClient_WaitConnectedReportsCause(t *testing.T) {
	t.Parallel()
	addr := freeAddr(t)
	c := dial(t, addr, transport.ClientConfig{})
	if _, err := c.Metadata(within(t), &api.MetadataRequest{}); err == nil { // it has tried
		t.Fatal("somebody answered")
	}
	short, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	err := c.WaitConnected(short)
	if !errors.Is(err, context.DeadlineExceeded) || !errors.Is(err, mqerr.ErrLeaderNotAvailable) ||
		!strings.Contains(err.Error(), addr) || !errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("nobody there: got %v", err)
	}

	connected := make(chan error)
	go func() { connected <- c.WaitConnected(within(t)) }()
	serve(t, answering(), transport.ServerConfig{Addr: addr}).SetServing(false)
	if err := transporttest.Await(t, connected); err != nil {
		t.Errorf("a broker that is there but not ready: got %v", err)
	}

	lis, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	other := grpc.NewServer()
	served := make(chan error, 1)
	go func() { served <- other.Serve(lis) }()
	defer func() {
		other.Stop()
		<-served
	}()
	if err := dial(t, lis.Addr().String(), transport.ClientConfig{}).WaitConnected(within(t)); !errors.Is(err, mqerr.ErrUnsupportedVersion) {
		t.Errorf("another kind of server: got %v", err)
	}
}

func TestClient_ReconnectsAfterBrokerRestart(t *testing.T) {
	t.Parallel()
	s := serve(t, answering(), transport.ServerConfig{})
	addr := s.Addr().String()
	c := dial(t, addr, transport.ClientConfig{})
	for range 3 {
		must(t, c.WaitConnected(within(t)))
		if _, err := c.Metadata(within(t), &api.MetadataRequest{}); err != nil {
			t.Fatal(err)
		}
		if o := transporttest.Await(t, transporttest.Produce(t.Context(), t, c, transporttest.Numbered(1, nil))); o.Err != nil {
			t.Fatal(o.Err)
		}
		must(t, s.Close())
		for { // until the client has noticed
			o := transporttest.Await(t, transporttest.Produce(t.Context(), t, c, transporttest.Numbered(2, nil)))
			if !errors.Is(o.Err, mqerr.ErrLeaderNotAvailable) && !errors.Is(o.Err, mqerr.ErrTimeout) {
				t.Fatalf("while the broker is away: %v", o.Err)
			}
			if errors.Is(o.Err, mqerr.ErrLeaderNotAvailable) {
				break
			}
		}
		s = serve(t, answering(), transport.ServerConfig{Addr: addr})
	}
}

// If the connection fails, the outcome of a sent request is unknown only if it changes something.
func TestClient_LostConnectionLeavesWriteOutcomeUnknown(t *testing.T) {
	t.Parallel()
	entered := make(chan struct{}, 2)
	s := serve(t, transporttest.NewBackend(
		func(ctx context.Context, _ *api.MetadataRequest) (*api.MetadataResponse, error) {
			entered <- struct{}{}
			<-ctx.Done()
			return nil, ctx.Err()
		},
		func(ctx context.Context, _ *api.CreateTopicRequest) (*api.CreateTopicResponse, error) {
			entered <- struct{}{}
			<-ctx.Done()
			return nil, ctx.Err()
		},
	), transport.ServerConfig{})
	c := dial(t, s.Addr().String(), transport.ClientConfig{})
	read, write := make(chan error, 1), make(chan error, 1)
	go func() {
		_, err := c.Metadata(within(t), &api.MetadataRequest{})
		read <- err
	}()
	go func() {
		_, err := c.CreateTopic(within(t), &api.CreateTopicRequest{})
		write <- err
	}()
	transporttest.Await(t, entered)
	transporttest.Await(t, entered)
	_ = s.Close()
	if err := transporttest.Await(t, read); !errors.Is(err, mqerr.ErrLeaderNotAvailable) || !mqerr.Retriable(err) {
		t.Errorf("a call that changes nothing: got %v", err)
	}
	if err := transporttest.Await(t, write); !errors.Is(err, mqerr.ErrTimeout) || !mqerr.OutcomeUnknown(err) {
		t.Errorf("a call that changes something: got %v", err)
	}
}

func TestClient_CancelledWriteHasUnknownOutcome(t *testing.T) {
	t.Parallel()
	entered := make(chan struct{}, 1)
	s := serve(t, transporttest.NewBackend(func(ctx context.Context, _ *api.DeleteTopicRequest) (*api.DeleteTopicResponse, error) {
		entered <- struct{}{}
		<-ctx.Done()
		return nil, ctx.Err()
	}), transport.ServerConfig{})
	c := dial(t, s.Addr().String(), transport.ClientConfig{AdminTimeout: -1})
	ctx, cancel := context.WithCancel(t.Context())
	go func() {
		<-entered
		cancel()
	}()
	if _, err := c.DeleteTopic(ctx, &api.DeleteTopicRequest{}); !errors.Is(err, context.Canceled) || !mqerr.OutcomeUnknown(err) {
		t.Errorf("got %v", err)
	}
	if _, err := c.DeleteTopic(ctx, &api.DeleteTopicRequest{}); !errors.Is(err, context.Canceled) || mqerr.OutcomeUnknown(err) {
		t.Errorf("one that never left: got %v", err)
	}
}

func TestDeadline_DefaultForAdminCallsOnly(t *testing.T) {
	t.Parallel()
	deadlines := make(chan bool, 1)
	tell := func(ctx context.Context) {
		_, ok := ctx.Deadline()
		deadlines <- ok
	}
	s := serve(t, transporttest.NewBackend(
		func(ctx context.Context, _ *api.CreateTopicRequest) (*api.CreateTopicResponse, error) {
			tell(ctx)
			return &api.CreateTopicResponse{}, nil
		},
		func(ctx context.Context, _ *api.FetchRequest) (*api.FetchResponse, error) {
			tell(ctx)
			return &api.FetchResponse{}, nil
		},
	), transport.ServerConfig{})
	for _, c := range []struct {
		timeout time.Duration
		want    bool
	}{{0, true}, {time.Hour, true}, {-1, false}} {
		client := dial(t, s.Addr().String(), transport.ClientConfig{AdminTimeout: c.timeout})
		if _, err := client.CreateTopic(t.Context(), &api.CreateTopicRequest{}); err != nil {
			t.Fatal(err)
		}
		if got := <-deadlines; got != c.want {
			t.Errorf("AdminTimeout %v: the call has a deadline: %v", c.timeout, got)
		}
		if _, err := client.Fetch(t.Context(), &api.FetchRequest{}); err != nil {
			t.Fatal(err)
		}
		if <-deadlines {
			t.Errorf("AdminTimeout %v: a fetch got a deadline", c.timeout)
		}
	}
}

// The broker must answer before the client's deadline, because its error has more information.
func TestDeadline_BrokerEndsBeforeClient(t *testing.T) {
	t.Parallel()
	deadlines := make(chan time.Time, 1)
	s := serve(t, transporttest.NewBackend(func(ctx context.Context, _ *api.CreateTopicRequest) (*api.CreateTopicResponse, error) {
		deadline, _ := ctx.Deadline()
		deadlines <- deadline
		return &api.CreateTopicResponse{}, nil
	}), transport.ServerConfig{})
	ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
	defer cancel()
	if _, err := dial(t, s.Addr().String(), transport.ClientConfig{}).CreateTopic(ctx, &api.CreateTopicRequest{}); err != nil {
		t.Fatal(err)
	}
	client, _ := ctx.Deadline()
	if broker := <-deadlines; !broker.Before(client) {
		t.Errorf("the broker waits for %v longer than the client", broker.Sub(client))
	}
}

// A long poll without a result is not an error, also if the deadline of the client is just after
// its MaxWait.
func TestDeadline_LongPollKeepsItsMaxWait(t *testing.T) {
	t.Parallel()
	const wait = time.Hour
	deadlines := make(chan time.Time, 1)
	tell := func(ctx context.Context) {
		deadline, _ := ctx.Deadline()
		deadlines <- deadline
	}
	c := dial(t, serve(t, transporttest.NewBackend(
		func(ctx context.Context, _ *api.FetchRequest) (*api.FetchResponse, error) {
			tell(ctx)
			return &api.FetchResponse{}, nil
		},
		func(ctx context.Context, _ *api.AwaitRecordsRequest) (*api.AwaitRecordsResponse, error) {
			tell(ctx)
			return &api.AwaitRecordsResponse{}, nil
		},
		func(ctx context.Context, _ *api.GroupHeartbeatRequest) (*api.GroupHeartbeatResponse, error) {
			tell(ctx)
			return &api.GroupHeartbeatResponse{}, nil
		},
	), transport.ServerConfig{}).Addr().String(), transport.ClientConfig{})
	for name, poll := range map[string]func(context.Context) error{
		"Fetch": func(ctx context.Context) error {
			_, err := c.Fetch(ctx, &api.FetchRequest{MaxWait: wait})
			return err
		},
		"AwaitRecords": func(ctx context.Context) error {
			_, err := c.AwaitRecords(ctx, &api.AwaitRecordsRequest{MaxWait: wait})
			return err
		},
		"GroupHeartbeat": func(ctx context.Context) error {
			_, err := c.GroupHeartbeat(ctx, &api.GroupHeartbeatRequest{MaxWait: wait})
			return err
		},
	} {
		over := time.Now().Add(wait)
		ctx, cancel := context.WithDeadline(t.Context(), over.Add(time.Second/2))
		if err := poll(ctx); err != nil {
			t.Errorf("%s: %v", name, err)
		} else if deadline := <-deadlines; deadline.Before(over) {
			t.Errorf("%s is ended %v too early", name, over.Sub(deadline))
		}
		cancel()
	}
}

func TestClient_RefusesTextThatIsNotUTF8(t *testing.T) {
	t.Parallel()
	c := dial(t, serve(t, answering(), transport.ServerConfig{}).Addr().String(), transport.ClientConfig{})
	bad := transporttest.Numbered(1, nil)
	bad.Partitions[0].Topic = "\xff"
	if o := transporttest.Await(t, transporttest.Produce(t.Context(), t, c, bad)); !errors.Is(o.Err, mqerr.ErrInvalidTopic) {
		t.Errorf("Produce: got %v", o.Err)
	}
	if _, err := c.Metadata(within(t), &api.MetadataRequest{Topics: []string{"\xff"}}); !errors.Is(err, mqerr.ErrInvalidRequest) {
		t.Errorf("Metadata: got %v", err)
	}
	if o := transporttest.Await(t, transporttest.Produce(t.Context(), t, c, transporttest.Numbered(1, nil))); o.Err != nil {
		t.Errorf("afterwards: %v", o.Err)
	}
}

func TestServer_CapsMaxBytesOfFetch(t *testing.T) {
	t.Parallel()
	asked := make(chan int, 1)
	s := serve(t, transporttest.NewBackend(func(_ context.Context, q *api.FetchRequest) (*api.FetchResponse, error) {
		asked <- q.MaxBytes
		// The first batch always fits, however large.
		return &api.FetchResponse{Partitions: []api.FetchResult{{Batches: make([]byte, 70<<20)}}}, nil
	}), transport.ServerConfig{MaxFetchBytes: 1000})
	c := dial(t, s.Addr().String(), transport.ClientConfig{})
	a, err := c.Fetch(within(t), &api.FetchRequest{MaxBytes: 1 << 40})
	if err != nil || len(a.Partitions[0].Batches) != 70<<20 {
		t.Fatalf("got %v", err)
	}
	if got := <-asked; got != 1000 {
		t.Errorf("the broker was asked for %d bytes", got)
	}
}

// A proxy may have forwarded the request before it returned the error.
func TestClient_ProxyErrorLeavesWriteOutcomeUnknown(t *testing.T) {
	t.Parallel()
	for _, code := range []codes.Code{codes.Unknown, codes.Internal, codes.Unavailable} {
		lis, err := net.Listen("tcp", "127.0.0.1:0")
		must(t, err)
		between := grpc.NewServer(grpc.UnknownServiceHandler(func(_ any, stream grpc.ServerStream) error {
			return errors.Join(stream.RecvMsg(new(emptypb.Empty)), status.Error(code, "upstream failed"))
		}))
		served := make(chan struct{})
		go func() {
			defer close(served)
			_ = between.Serve(lis)
		}()
		c := dial(t, lis.Addr().String(), transport.ClientConfig{})
		_, err = c.CommitOffsets(within(t), &api.CommitOffsetsRequest{Group: "g"})
		if !mqerr.OutcomeUnknown(err) {
			t.Errorf("%v: a commit that may have been made ends with %v", code, err)
		}
		if _, err := c.Metadata(within(t), &api.MetadataRequest{}); err == nil || mqerr.OutcomeUnknown(err) {
			t.Errorf("%v: a question ends with %v", code, err)
		}
		between.Stop()
		<-served
	}
}
