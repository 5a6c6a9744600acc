package transport_test

import (
	"bytes"
	"context"
	"errors"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/raftmq/mq/internal/api"
	"github.com/raftmq/mq/internal/mqerr"
	"github.com/raftmq/mq/transport"
	"github.com/raftmq/mq/transport/transporttest"
)

// reader is a backend whose fetches take size bytes. It tells of each that has
// memory and reads on when next says so.
func reader(size int, read chan<- *api.FetchRequest, next <-chan struct{}) api.Broker {
	return transporttest.NewBackend(func(ctx context.Context, q *api.FetchRequest) (*api.FetchResponse, error) {
		if err := q.Hold(ctx, size); err != nil {
			return nil, err
		}
		read <- q
		select {
		case <-next:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
		return &api.FetchResponse{Partitions: []api.FetchResult{{Batches: make([]byte, size)}}}, nil
	})
}

// until waits for what the Server's counters say.
func until(t *testing.T, s *transport.Server, what string, ok func(transport.ServerStats) bool) {
	t.Helper()
	for ctx := within(t); !ok(s.Stats()); {
		if ctx.Err() != nil {
			t.Fatalf("%s: never; %+v", what, s.Stats())
		}
		time.Sleep(time.Millisecond)
	}
}

func TestMemory_FetchesWaitForBudget(t *testing.T) {
	t.Parallel()
	const size, room, clients = 1000, 3, 10
	read, next := make(chan *api.FetchRequest, clients), make(chan struct{}, clients)
	s := serve(t, reader(size, read, next), transport.ServerConfig{MaxAnswerBytes: room*size + size/2})
	var wg sync.WaitGroup
	for range clients {
		c := dial(t, s.Addr().String(), transport.ClientConfig{})
		wg.Go(func() {
			if _, err := c.Fetch(within(t), &api.FetchRequest{}); err != nil {
				t.Error(err)
			}
		})
	}
	until(t, s, "all ask", func(st transport.ServerStats) bool { return st.InFlight["Fetch"] == clients })
	for range room {
		transporttest.Await(t, read)
	}
	// One that waits goes when its client does.
	ctx, cancel := context.WithCancel(t.Context())
	c := dial(t, s.Addr().String(), transport.ClientConfig{})
	wg.Go(func() {
		if _, err := c.Fetch(ctx, &api.FetchRequest{}); !errors.Is(err, context.Canceled) {
			t.Errorf("cancelled: %v", err)
		}
	})
	until(t, s, "one more asks", func(st transport.ServerStats) bool { return st.InFlight["Fetch"] == clients+1 })
	cancel()
	until(t, s, "it is gone", func(st transport.ServerStats) bool { return st.InFlight["Fetch"] == clients })
	if n := len(read); n > 0 || s.Stats().AnswerBytes != room*size {
		t.Fatalf("%d answers are read at a time, there is room for %d: %+v", room+n, room, s.Stats())
	}
	for range clients - room { // each makes room for the next
		next <- struct{}{}
		transporttest.Await(t, read)
	}
	for range room {
		next <- struct{}{}
	}
	wg.Wait()
	until(t, s, "all memory is free", func(st transport.ServerStats) bool { return st.AnswerBytes == 0 })
}

func TestShutdown_EndsFetchesWaitingForMemory(t *testing.T) {
	t.Parallel()
	read := make(chan *api.FetchRequest, 2)
	s := serve(t, reader(1000, read, nil), transport.ServerConfig{MaxAnswerBytes: 1000})
	c := dial(t, s.Addr().String(), transport.ClientConfig{})
	errs := make(chan error, 2)
	for range 2 {
		go func() {
			_, err := c.Fetch(within(t), &api.FetchRequest{})
			errs <- err
		}()
	}
	transporttest.Await(t, read)
	until(t, s, "the other one waits", func(st transport.ServerStats) bool { return st.InFlight["Fetch"] == 2 })
	down := make(chan error, 1)
	go func() { down <- s.Shutdown(within(t)) }()
	for range 2 {
		if err := transporttest.Await(t, errs); !errors.Is(err, mqerr.ErrLeaderNotAvailable) {
			t.Errorf("a fetch ended with %v", err)
		}
	}
	if err := transporttest.Await(t, down); err != nil {
		t.Error(err)
	}
}

func TestMemory_LargeCallsAreRefusedAboveBudget(t *testing.T) {
	t.Parallel()
	const size = 100_000
	taken, next := make(chan struct{}, 10), make(chan struct{})
	s := serve(t, transporttest.NewBackend(func(context.Context, *api.DeleteGroupRequest) (*api.DeleteGroupResponse, error) {
		taken <- struct{}{}
		<-next
		return &api.DeleteGroupResponse{}, nil
	}), transport.ServerConfig{MaxAnswerBytes: 2*size + size/2})
	c := dial(t, s.Addr().String(), transport.ClientConfig{})
	ask := func(bytes int) error {
		_, err := c.DeleteGroup(within(t), &api.DeleteGroupRequest{Group: strings.Repeat("g", bytes)})
		return err
	}
	errs := make(chan error, 3)
	for _, bytes := range []int{size, size, 10} { // a small one always passes
		go func() { errs <- ask(bytes) }()
		transporttest.Await(t, taken)
	}
	if err := ask(size); !errors.Is(err, mqerr.ErrBusy) || !mqerr.Retriable(err) {
		t.Errorf("a third large one: %v", err)
	}
	close(next)
	for range 3 {
		if err := transporttest.Await(t, errs); err != nil {
			t.Error(err)
		}
	}
	if err := ask(3 * size); err != nil {
		t.Errorf("alone, however large: %v", err)
	}
}

// deafConn reads nothing any more once it is deaf.
type deafConn struct {
	net.Conn
	deaf   *atomic.Bool
	closed chan struct{}
	once   sync.Once
}

func (c *deafConn) Read(b []byte) (int, error) {
	if c.deaf.Load() {
		<-c.closed
	}
	return c.Conn.Read(b)
}

func (c *deafConn) Close() error {
	c.once.Do(func() { close(c.closed) })
	return c.Conn.Close()
}

// dialDeaf gives a client that is connected and reads nothing any more.
func dialDeaf(t *testing.T, s *transport.Server) *transport.Client {
	t.Helper()
	var deaf atomic.Bool
	c := dial(t, s.Addr().String(), transport.ClientConfig{DialContext: func(ctx context.Context, addr string) (net.Conn, error) {
		var d net.Dialer
		conn, err := d.DialContext(ctx, "tcp", addr)
		return &deafConn{Conn: conn, deaf: &deaf, closed: make(chan struct{})}, err
	}})
	if err := c.WaitConnected(within(t)); err != nil {
		t.Fatal(err)
	}
	deaf.Store(true)
	return c
}

func TestMemory_StalledClientDelaysOnlyItself(t *testing.T) {
	t.Parallel()
	const size = 6 << 20 // more than flow control lets through
	read, next := make(chan *api.FetchRequest, 10), make(chan struct{})
	close(next)
	s := serve(t, reader(size, read, next), transport.ServerConfig{MaxAnswerBytes: 4 * size})
	stalled := dialDeaf(t, s)
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	for range 3 {
		wg.Go(func() { _, _ = stalled.Fetch(ctx, &api.FetchRequest{MinBytes: 1}) })
	}
	until(t, s, "all three ask", func(st transport.ServerStats) bool {
		return st.InFlight["Fetch"] == 2 && st.AnswerBytes > 0 || len(read) > 1
	})
	if q := transporttest.Await(t, read); q.MinBytes != 1 {
		t.Fatalf("%+v", q)
	}
	other := dial(t, s.Addr().String(), transport.ClientConfig{})
	for range 5 {
		if _, err := other.Fetch(within(t), &api.FetchRequest{}); err != nil {
			t.Fatal(err)
		}
		if q := transporttest.Await(t, read); q.MinBytes == 1 {
			t.Fatal("another answer is read for the client that has not taken the first")
		}
	}
	cancel()
	wg.Wait()
	_ = stalled.Close()
	until(t, s, "all memory is free", func(st transport.ServerStats) bool { return st.AnswerBytes == 0 })
}

func TestServer_RefusesConnectionsAboveLimit(t *testing.T) {
	t.Parallel()
	s := serve(t, answering(), transport.ServerConfig{MaxConnections: 2})
	var clients []*transport.Client
	for range 2 {
		c := dial(t, s.Addr().String(), transport.ClientConfig{})
		if err := c.WaitConnected(within(t)); err != nil {
			t.Fatal(err)
		}
		clients = append(clients, c)
	}
	third := dial(t, s.Addr().String(), transport.ClientConfig{})
	_, err := third.Metadata(within(t), &api.MetadataRequest{})
	if !errors.Is(err, mqerr.ErrLeaderNotAvailable) {
		t.Errorf("got %v", err)
	}
	if st := s.Stats(); st.Connections != 2 || st.Refused == 0 {
		t.Errorf("%+v", st)
	}
	_ = clients[0].Close()
	if err := third.WaitConnected(within(t)); err != nil {
		t.Error(err)
	}
}

// A consumer that seeks or loses a partition drops answers that are on their way.
func TestMemory_FreedWhenFetchIsCancelled(t *testing.T) {
	t.Parallel()
	const size = 6 << 20
	s := serve(t, transporttest.NewBackend(func(ctx context.Context, q *api.FetchRequest) (*api.FetchResponse, error) {
		return &api.FetchResponse{Partitions: []api.FetchResult{{Batches: make([]byte, size)}}}, q.Hold(ctx, size)
	}), transport.ServerConfig{MaxAnswerBytes: 4 * size})
	c := dial(t, s.Addr().String(), transport.ClientConfig{})
	for i := range 100 {
		ctx, cancel := context.WithTimeout(t.Context(), time.Duration(i)*100*time.Microsecond)
		_, _ = c.Fetch(ctx, &api.FetchRequest{})
		cancel()
	}
	if _, err := c.Fetch(within(t), &api.FetchRequest{}); err != nil {
		t.Error(err)
	}
	until(t, s, "all memory is free", func(st transport.ServerStats) bool { return st.AnswerBytes == 0 })
}

// A machine dies with many consumers on it. Their connections stay open for long.
func TestMemory_DisconnectsStalledClientsWhenOthersWait(t *testing.T) {
	t.Parallel()
	const size = 6 << 20
	s := serve(t, transporttest.NewBackend(func(ctx context.Context, q *api.FetchRequest) (*api.FetchResponse, error) {
		return &api.FetchResponse{Partitions: []api.FetchResult{{Batches: make([]byte, size)}}}, q.Hold(ctx, size)
	}), transport.ServerConfig{MaxAnswerBytes: 2*size + 1})
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	for range 4 {
		c := dialDeaf(t, s)
		wg.Go(func() { _, _ = c.Fetch(ctx, &api.FetchRequest{}) })
	}
	until(t, s, "they have all memory", func(st transport.ServerStats) bool { return st.AnswerBytes > size })
	other := dial(t, s.Addr().String(), transport.ClientConfig{})
	if _, err := other.Fetch(within(t), &api.FetchRequest{}); err != nil {
		t.Errorf("a client that reads: %v", err)
	}
	cancel()
	wg.Wait()
}

// Each answer is in a buffer that earlier ones have used. Some clients leave before they have read
// theirs.
func TestFetch_BuffersAreReusedOnlyAfterTheyWereSent(t *testing.T) {
	t.Parallel()
	const size = 200 << 10
	s := serve(t, transporttest.NewBackend(func(ctx context.Context, q *api.FetchRequest) (*api.FetchResponse, error) {
		records := append(q.Buffer(size), bytes.Repeat([]byte{byte(q.MinBytes)}, size)...)
		return &api.FetchResponse{Partitions: []api.FetchResult{{Batches: records}}}, q.Hold(ctx, size)
	}), transport.ServerConfig{})
	var wg sync.WaitGroup
	for id := range 4 {
		c := dial(t, s.Addr().String(), transport.ClientConfig{})
		wg.Go(func() {
			for i := range 50 {
				ctx, cancel := context.WithCancel(within(t))
				if i%3 == 0 {
					go cancel()
				}
				a, err := c.Fetch(ctx, &api.FetchRequest{MinBytes: id + 1})
				if err == nil && !bytes.Equal(a.Partitions[0].Batches, bytes.Repeat([]byte{byte(id + 1)}, size)) {
					t.Error("records of another answer")
				}
				if err != nil && ctx.Err() == nil {
					t.Error(err)
				}
				cancel()
			}
		})
	}
	wg.Wait()
}

func TestMemory_AcquireWithoutRoomOnlyAcknowledges(t *testing.T) {
	t.Parallel()
	const room = 2 // answers of a connection
	asked, next := make(chan *api.AcquireRequest, room+1), make(chan struct{})
	s := serve(t, transporttest.NewBackend(func(ctx context.Context, q *api.AcquireRequest) (*api.AcquireResponse, error) {
		asked <- q
		select {
		case <-next:
		case <-ctx.Done():
		}
		return &api.AcquireResponse{Batch: make([]byte, q.MaxRecords)}, nil
	}), transport.ServerConfig{MaxAnswerBytes: 8000})
	c := dial(t, s.Addr().String(), transport.ClientConfig{})
	var wg sync.WaitGroup
	for i := range room + 1 {
		wg.Go(func() {
			if _, err := c.Acquire(within(t), &api.AcquireRequest{MaxRecords: 500, MaxBytes: 1 << 30, Acks: make([]api.Ack, 1)}); err != nil {
				t.Error(err)
			}
		})
		if q := transporttest.Await(t, asked); (q.MaxRecords > 0) != (i < room) || q.MaxBytes != 1000 || len(q.Acks) != 1 {
			t.Errorf("request %d: %+v", i, q)
		}
	}
	close(next)
	wg.Wait()
	until(t, s, "all memory is free", func(st transport.ServerStats) bool { return st.AnswerBytes == 0 })
}

func TestAcquire_LargestRequestArrives(t *testing.T) {
	t.Parallel()
	s := serve(t, transporttest.NewBackend(func(_ context.Context, q *api.AcquireRequest) (*api.AcquireResponse, error) {
		return &api.AcquireResponse{Available: len(q.Acks), Batch: []byte(q.Acks[0].Reason)}, nil
	}), transport.ServerConfig{})
	c := dial(t, s.Addr().String(), transport.ClientConfig{})
	ack := api.Ack{Offset: 1 << 62, Deliveries: 1 << 30, Type: api.AckRelease, Delay: api.MaxRetryDelay, Reason: strings.Repeat("€", 2000)}
	acks := slices.Repeat([]api.Ack{ack}, api.MaxLocks+1)
	if a, err := c.Acquire(within(t), &api.AcquireRequest{Acks: acks[1:]}); err != nil || a.Available != api.MaxLocks || string(a.Batch) != "€€€" {
		t.Errorf("got %+v, %v", a, err)
	}
	if _, err := c.Acquire(within(t), &api.AcquireRequest{Acks: acks}); !errors.Is(err, mqerr.ErrInvalidRequest) {
		t.Errorf("too many: got %v", err)
	}
}
