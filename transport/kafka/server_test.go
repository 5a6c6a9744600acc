package kafka

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"
	"weak"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/raftmq/mq/internal/api"
	"github.com/raftmq/mq/internal/mqerr"
	"github.com/raftmq/mq/internal/record"
	"github.com/raftmq/mq/internal/route"
	"github.com/raftmq/mq/transport/transporttest"
)

// serve starts a Server for a broker of functions, as in transporttest.NewBackend.
func serve(t *testing.T, cfg Config, methods ...any) *Server {
	t.Helper()
	lis, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	cfg.Listener, cfg.BrokerID = lis, 1
	b := transporttest.NewBackend(append([]any{func(_ context.Context, q *api.MetadataRequest) (*api.MetadataResponse, error) {
		m := &api.MetadataResponse{ClusterID: "cluster", Controller: -1, Brokers: []api.BrokerInfo{{ID: 1, KafkaAddr: "here:9092", Rack: "a"}, {ID: 2, Addr: "there:1"}, {ID: 3, KafkaAddr: "down:1", Lost: true}}}
		for _, name := range q.Topics {
			m.Topics = append(m.Topics, api.TopicInfo{Name: name, Partitions: []api.PartitionInfo{
				{Leader: 1, Replicas: []int32{1, 2}, Learners: []int32{2}}, {Index: 1, Leader: 2, Replicas: []int32{2}},
			}})
		}
		return m, nil
	}}, methods...)...)
	cfg.Router = route.New(route.Config{Local: b, LocalID: 1})
	t.Cleanup(func() { _ = cfg.Router.Close() })
	s := Serve(b, cfg)
	t.Cleanup(func() {
		if err := s.Shutdown(t.Context()); err != nil && t.Context().Err() == nil {
			t.Error(err)
		}
	})
	return s
}

// peer is a connection over which a test sends raw bytes and requests.
type peer struct {
	net.Conn
	t *testing.T
}

func connect(t *testing.T, s *Server) *peer {
	t.Helper()
	conn, err := (&net.Dialer{}).DialContext(t.Context(), "tcp", s.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	_ = conn.SetDeadline(time.Now().Add(30 * time.Second))
	return &peer{conn, t}
}

func encode(q kmsg.Request, correlation int32) []byte {
	return kmsg.NewRequestFormatter(kmsg.FormatterClientID("test")).AppendRequest(nil, q, correlation)
}

func (p *peer) send(b []byte) {
	p.t.Helper()
	if _, err := p.Write(b); err != nil {
		p.t.Fatal(err)
	}
}

// receive returns the next answer without its header.
func (p *peer) receive(correlation int32, tagged bool) []byte {
	p.t.Helper()
	var size [4]byte
	if _, err := io.ReadFull(p, size[:]); err != nil {
		p.t.Fatal(err)
	}
	b := make([]byte, binary.BigEndian.Uint32(size[:]))
	if _, err := io.ReadFull(p, b); err != nil {
		p.t.Fatal(err)
	}
	if got := int32(binary.BigEndian.Uint32(b)); got != correlation {
		p.t.Fatalf("answer to request %d, want %d", got, correlation)
	}
	if b = b[4:]; tagged {
		return b[1:]
	}
	return b
}

// ask sends a request of a version and decodes its answer.
func ask[A kmsg.Response](p *peer, q kmsg.Request, version int16) A {
	p.t.Helper()
	q.SetVersion(version)
	p.send(encode(q, 7))
	a := q.ResponseKind()
	if err := a.ReadFrom(p.receive(7, q.IsFlexible() && q.Key() != versionsKey)); err != nil {
		p.t.Fatal(err)
	}
	return a.(A)
}

// closed waits until the server has closed the connection, without an answer.
func (p *peer) closed() {
	p.t.Helper()
	if n, err := p.Read(make([]byte, 1)); n > 0 || errors.Is(err, os.ErrDeadlineExceeded) || err == nil {
		p.t.Errorf("%d bytes, %v; want the end of the connection", n, err)
	}
}

func TestApiVersions_EveryVersion(t *testing.T) {
	t.Parallel()
	p := connect(t, serve(t, Config{}))
	for version := range int16(6) {
		q := kmsg.NewPtrApiVersionsRequest()
		q.ClientSoftwareName, q.ClientSoftwareVersion = "some-client", "1.0"
		a := ask[*kmsg.ApiVersionsResponse](p, q, version)
		if a.ErrorCode != 0 || len(a.ApiKeys) != len(requests()) {
			t.Errorf("version %d: %+v", version, a)
		}
		// librdkafka compresses only if Produce is listed from version 0.
		if first := a.ApiKeys[0]; first.ApiKey != produceKey || first.MinVersion != 0 {
			t.Errorf("produce is listed as %+v", first)
		}
	}
	bad := &kmsg.ApiVersionsRequest{ClientSoftwareName: "bad name!", ClientSoftwareVersion: "1"}
	if a := ask[*kmsg.ApiVersionsResponse](p, bad, 3); a.ErrorCode != 42 {
		t.Errorf("a client with an invalid name: %d", a.ErrorCode)
	}
	elsewhere := &kmsg.ApiVersionsRequest{ClientSoftwareName: "some-client", ClientSoftwareVersion: "1.0", NodeID: 2}
	if a := ask[*kmsg.ApiVersionsResponse](p, elsewhere, 5); a.ErrorCode != 42 {
		t.Errorf("a client that expects another broker: %d", a.ErrorCode)
	}
}

// A client with a newer protocol asks again, with a version from this answer. KIP-511.
func TestApiVersions_TooNewVersionGetsVersion0(t *testing.T) {
	t.Parallel()
	p := connect(t, serve(t, Config{}))
	p.send([]byte{0, 0, 0, 12, 0, 18, 0, 99, 0, 0, 0, 5, 0xff, 0xff, 1, 2})
	a := &kmsg.ApiVersionsResponse{}
	if err := a.ReadFrom(p.receive(5, false)); err != nil || a.ErrorCode != 35 || len(a.ApiKeys) != 1 || a.ApiKeys[0].MaxVersion != 5 {
		t.Errorf("%+v, %v", a, err)
	}
	ask[*kmsg.ApiVersionsResponse](p, &kmsg.ApiVersionsRequest{}, 0)
}

func TestBadInput_ClosesOnlyThatConnection(t *testing.T) {
	t.Parallel()
	s := serve(t, Config{})
	other := connect(t, s)
	metadata := kmsg.NewPtrMetadataRequest()
	metadata.SetVersion(9)
	flexible := encode(metadata, 1)
	for name, input := range map[string][]byte{
		"negative size":                  {0xff, 0xff, 0xff, 0xff, 0, 0},
		"size below a header":            {0, 0, 0, 7, 0, 3, 0, 0, 0, 0, 0},
		"more than a request can have":   {0, 0x10, 0, 1, 0, 3},
		"more than produce can have":     {0x7f, 0xff, 0xff, 0xff, 0, 0},
		"unknown key":                    {0, 0, 0, 10, 0, 99, 0, 0, 0, 0, 0, 1, 0xff, 0xff},
		"unknown version":                {0, 0, 0, 10, 0, 3, 0, 99, 0, 0, 0, 1, 0xff, 0xff},
		"removed version of produce":     {0, 0, 0, 10, 0, 0, 0, 2, 0, 0, 0, 1, 0xff, 0xff},
		"client id beyond the end":       {0, 0, 0, 10, 0, 3, 0, 0, 0, 0, 0, 1, 0, 9},
		"list longer than the request":   {0, 0, 0, 14, 0, 3, 0, 0, 0, 0, 0, 1, 0xff, 0xff, 0x7f, 0xff, 0xff, 0xff},
		"old header, flexible version":   slices.Concat([]byte{0, 0, 0, byte(len(flexible) - 5)}, flexible[4:18], flexible[19:]),
		"flexible header, old version":   {0, 0, 0, 15, 0, 3, 0, 1, 0, 0, 0, 1, 0xff, 0xff, 0, 0xff, 0xff, 0xff, 0xff},
		"HTTP":                           []byte("GET / HTTP/1.1\r\nHost: localhost\r\n\r\n"),
		"TLS, which the server does not": {22, 3, 1, 2, 0, 1, 0, 1, 0xfc, 3, 3},
	} {
		p := connect(t, s)
		p.send(input)
		if t.Run(name, func(t *testing.T) { (&peer{p.Conn, t}).closed() }); t.Failed() {
			return
		}
	}
	ask[*kmsg.MetadataResponse](other, kmsg.NewPtrMetadataRequest(), 1)
}

// kafka-go and kafkajs begin some connections with other requests than ApiVersions.
func TestMetadata_FirstRequestOfConnection(t *testing.T) {
	t.Parallel()
	s := serve(t, Config{})
	for version := range int16(14) {
		q := kmsg.NewPtrMetadataRequest()
		name := "t"
		q.Topics = []kmsg.MetadataRequestTopic{{Topic: &name}}
		a := ask[*kmsg.MetadataResponse](connect(t, s), q, version)
		if len(a.Brokers) != 1 || a.Brokers[0].Host != "here" || a.Brokers[0].Port != 9092 {
			t.Fatalf("version %d: brokers %+v; want the one with a listener for Kafka clients", version, a.Brokers)
		}
		// Clients can't create topics unless the controller is a listed broker.
		if version > 0 && a.ControllerID != 1 {
			t.Errorf("version %d: controller %d", version, a.ControllerID)
		}
		p := a.Topics[0].Partitions
		if len(p) != 2 || p[0].Leader != 1 || p[0].ErrorCode != 0 || !slices.Equal(p[0].ISR, []int32{1}) {
			t.Errorf("version %d: partition 0 %+v", version, p[0])
		}
		if p[1].Leader != -1 || p[1].ErrorCode != 5 {
			t.Errorf("version %d: partition 1, whose leader Kafka clients can't reach: %+v", version, p[1])
		}
	}
}

// Tools that list partitions with missing replicas compare these lists.
func TestMetadata_ReplicaOnLostBrokerIsOffline(t *testing.T) {
	t.Parallel()
	p := connect(t, serve(t, Config{}, func(context.Context, *api.MetadataRequest) (*api.MetadataResponse, error) {
		return &api.MetadataResponse{
			Brokers: []api.BrokerInfo{{ID: 1, KafkaAddr: "here:9092"}, {ID: 2, KafkaAddr: "there:9092", Lost: true}, {ID: 3}},
			Topics:  []api.TopicInfo{{Name: "t", Partitions: []api.PartitionInfo{{Leader: 1, Replicas: []int32{1, 2, 3}}}}},
		}, nil
	}))
	m := ask[*kmsg.MetadataResponse](p, kmsg.NewPtrMetadataRequest(), 12).Topics[0].Partitions[0]
	if !slices.Equal(m.ISR, []int32{1, 3}) || !slices.Equal(m.OfflineReplicas, []int32{2}) {
		t.Errorf("in sync %v, offline %v", m.ISR, m.OfflineReplicas)
	}
	d := ask[*kmsg.DescribeTopicPartitionsResponse](p, kmsg.NewPtrDescribeTopicPartitionsRequest(), 0).Topics[0].Partitions[0]
	if !slices.Equal(d.ISR, []int32{1, 3}) || !slices.Equal(d.OfflineReplicas, []int32{2}) {
		t.Errorf("described as in sync %v, offline %v", d.ISR, d.OfflineReplicas)
	}
}

// While a broker starts, it does not know the topics. Clients that ask for all must not conclude that there
// are none.
func TestMetadata_AllTopicsUnknown(t *testing.T) {
	t.Parallel()
	p := connect(t, serve(t, Config{}, func(context.Context, *api.MetadataRequest) (*api.MetadataResponse, error) {
		return nil, mqerr.ErrLeaderNotAvailable
	}))
	name := "t"
	a := ask[*kmsg.MetadataResponse](p, &kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{{Topic: &name}}}, 12)
	if len(a.Topics) != 1 || a.Topics[0].ErrorCode != 5 {
		t.Errorf("asked for a topic it answers %+v", a)
	}
	all := &kmsg.MetadataRequest{Version: 12}
	p.send(encode(all, 1))
	p.closed()
}

func produceRequest(acks int16, records []byte) *kmsg.ProduceRequest {
	q := kmsg.NewPtrProduceRequest()
	q.Acks = acks
	q.Topics = []kmsg.ProduceRequestTopic{{Topic: "t", Partitions: []kmsg.ProduceRequestTopicPartition{{Records: records}}}}
	return q
}

func TestProduce_AnswersInOrderOfRequests(t *testing.T) {
	t.Parallel()
	first := make(chan func(), 1)
	s := serve(t, Config{}, func(_ context.Context, q *api.ProduceRequest, done func(*api.ProduceResponse, error)) {
		answer := func() {
			done(&api.ProduceResponse{Partitions: []api.ProduceResult{{BaseOffset: int64(q.Partitions[0].Batch[0]), AppendTime: -1}}}, nil)
		}
		if q.Partitions[0].Batch[0] == 1 {
			first <- answer
			return
		}
		answer()
		(<-first)()
	})
	p := connect(t, s)
	for n := range int32(2) {
		q := produceRequest(-1, []byte{byte(n + 1)})
		q.SetVersion(8)
		p.send(encode(q, n+1))
	}
	for n := range int32(2) {
		a := &kmsg.ProduceResponse{Version: 8}
		if err := a.ReadFrom(p.receive(n+1, false)); err != nil || a.Topics[0].Partitions[0].BaseOffset != int64(n+1) {
			t.Errorf("answer %d: %+v, %v", n, a, err)
		}
		if a.ThrottleMillis != 0 { // rskafka sends the batch again
			t.Errorf("answer %d: throttled", n)
		}
	}
}

func TestProduce_ErrorsAsInKafka(t *testing.T) {
	t.Parallel()
	var result api.ProduceResult
	s := serve(t, Config{}, func(_ context.Context, _ *api.ProduceRequest, done func(*api.ProduceResponse, error)) {
		done(&api.ProduceResponse{Partitions: []api.ProduceResult{result}}, nil)
	})
	p := connect(t, s)
	for _, c := range []struct {
		result api.ProduceResult
		acks   int16
		txn    *string
		want   int16
	}{
		{result: api.ProduceResult{BaseOffset: 5}, acks: 1},
		{result: api.ProduceResult{BaseOffset: -1}, acks: -1, want: 46}, // an old duplicate
		{acks: 2, want: 21},
		{acks: -1, txn: new(string), want: 53},
		{result: api.ProduceResult{Err: mqerr.ErrProducerFenced}, acks: -1, want: 47},
		{result: api.ProduceResult{Err: fmt.Errorf("x: %w", mqerr.ErrBusy)}, acks: -1, want: 19},
		{result: api.ProduceResult{Err: mqerr.ErrUnknownTopicOrPartition}, acks: -1, want: 3},
	} {
		result = c.result
		q := produceRequest(c.acks, nil)
		q.TransactionID = c.txn
		if got := ask[*kmsg.ProduceResponse](p, q, 9).Topics[0].Partitions[0]; got.ErrorCode != c.want {
			t.Errorf("%+v: code %d, want %d", c, got.ErrorCode, c.want)
		}
	}
}

func TestProduce_ForgottenProducerContinues(t *testing.T) {
	t.Parallel()
	var result api.ProduceResult
	s := serve(t, Config{}, func(_ context.Context, _ *api.ProduceRequest, done func(*api.ProduceResponse, error)) {
		done(&api.ProduceResponse{Partitions: []api.ProduceResult{result}}, nil)
	})
	p := connect(t, s)
	unknown := &mqerr.Detail{Err: mqerr.ErrOutOfOrderSequence, UnknownProducer: true}
	for i, c := range []struct {
		producer  int64
		partition int32
		err       error
		want      int16
	}{
		{1, 0, unknown, 59},
		{1, 0, nil, 0},
		{2, 0, mqerr.ErrBusy, 19}, // the first batch of a new producer
		{2, 1, nil, 0},
		{2, 0, unknown, 45}, // the next one, which was in flight
		{1, 0, unknown, 59},
		{2, 0, nil, 0},
		{2, 0, unknown, 59},
		{2, 0, mqerr.ErrOutOfOrderSequence, 45},
	} {
		var b record.Builder
		b.Append(nil, []byte("x"), nil, 0)
		batch, err := b.Build(nil, record.BuildOptions{ProducerID: c.producer, BaseSequence: 5})
		if err != nil {
			t.Fatal(err)
		}
		result = api.ProduceResult{Err: c.err, LogStart: 7}
		q := produceRequest(-1, batch)
		q.Topics[0].Partitions[0].Partition = c.partition
		got := ask[*kmsg.ProduceResponse](p, q, 9).Topics[0].Partitions[0]
		if got.ErrorCode != c.want || (got.LogStartOffset == 7) != (c.want == 0 || c.want == 59) {
			t.Errorf("answer %d, producer %d: %+v, want code %d", i, c.producer, got, c.want)
		}
	}
}

func TestProduceWithoutAcks_NoAnswerAndCloseOnError(t *testing.T) {
	t.Parallel()
	var failure error
	s := serve(t, Config{}, func(_ context.Context, _ *api.ProduceRequest, done func(*api.ProduceResponse, error)) {
		done(&api.ProduceResponse{Partitions: []api.ProduceResult{{BaseOffset: -1, Err: failure}}}, nil)
	})
	p := connect(t, s)
	q := produceRequest(0, nil)
	q.SetVersion(7)
	p.send(encode(q, 1))
	ask[*kmsg.MetadataResponse](p, kmsg.NewPtrMetadataRequest(), 4) // its answer is the first one
	failure = mqerr.ErrNotLeader
	p.send(encode(q, 2))
	p.closed()
}

func TestFetch_EmptyAnswerHasAllPartitionsAndNoNull(t *testing.T) {
	t.Parallel()
	s := serve(t, Config{}, func(_ context.Context, q *api.FetchRequest) (*api.FetchResponse, error) {
		a := &api.FetchResponse{}
		for _, p := range q.Partitions {
			a.Partitions = append(a.Partitions, api.FetchResult{TopicPartition: p.TopicPartition, HighWatermark: 3, LogStart: 1})
		}
		if !q.All {
			t.Error("clients refuse answers without all partitions")
		}
		return a, nil
	})
	p := connect(t, s)
	for version := int16(4); version <= 18; version++ {
		q := kmsg.NewPtrFetchRequest()
		q.Topics = []kmsg.FetchRequestTopic{{Topic: "t", TopicID: [16]byte{1}, Partitions: []kmsg.FetchRequestTopicPartition{{Partition: 0}, {Partition: 1}}}}
		a := ask[*kmsg.FetchResponse](p, q, version)
		got := a.Topics[0].Partitions
		if len(got) != 2 || got[1].Partition != 1 || got[1].HighWatermark != 3 || got[1].RecordBatches == nil {
			t.Errorf("version %d: %+v", version, got)
		}
		q.SessionID = 5
		if a = ask[*kmsg.FetchResponse](p, q, version); version >= 7 && a.ErrorCode != 70 {
			t.Errorf("version %d, unknown session: %d", version, a.ErrorCode)
		}
	}
}

// Requests of a connection are answered in order. So a heartbeat would have to wait for records.
func TestFetch_EndsWhenAnotherRequestWaits(t *testing.T) {
	t.Parallel()
	s := serve(t, Config{}, func(ctx context.Context, q *api.FetchRequest) (*api.FetchResponse, error) {
		select {
		case <-q.Enough:
		case <-ctx.Done():
		}
		return &api.FetchResponse{Partitions: make([]api.FetchResult, 1)}, ctx.Err()
	})
	p := connect(t, s)
	q := kmsg.NewPtrFetchRequest()
	q.Topics = []kmsg.FetchRequestTopic{{Topic: "t", Partitions: make([]kmsg.FetchRequestTopicPartition, 1)}}
	q.SetVersion(11)
	p.send(encode(q, 1))
	p.send(encode(&kmsg.ApiVersionsRequest{}, 2))
	a := &kmsg.FetchResponse{Version: 11}
	if err := a.ReadFrom(p.receive(1, false)); err != nil || a.Topics[0].Partitions[0].ErrorCode != 0 {
		t.Errorf("%+v, %v", a, err)
	}
	p.receive(2, false)
}

// Clients may keep idle connections open, for which the memory limit does not count an answer any more.
func TestFetch_MemoryIsFreeAfterItWasSent(t *testing.T) {
	t.Parallel()
	records := make(chan weak.Pointer[byte], 1)
	s := serve(t, Config{}, func(context.Context, *api.FetchRequest) (*api.FetchResponse, error) {
		b := make([]byte, 1<<20)
		records <- weak.Make(&b[0])
		return &api.FetchResponse{Partitions: []api.FetchResult{{Batches: b}}}, nil
	})
	p := connect(t, s)
	q := kmsg.NewPtrFetchRequest()
	q.Topics = []kmsg.FetchRequestTopic{{Topic: "t", Partitions: make([]kmsg.FetchRequestTopicPartition, 1)}}
	ask[*kmsg.FetchResponse](p, q, 11)
	sent := <-records
	for end := time.Now().Add(10 * time.Second); sent.Value() != nil; runtime.GC() {
		if time.Now().After(end) {
			t.Fatal("an idle connection keeps the records that it sent last")
		}
	}
}

func TestErrors_EachHasCode(t *testing.T) {
	t.Parallel()
	for _, e := range mqerr.Table() {
		if _, ok := codes[e]; !ok {
			t.Errorf("%s has no number", e.Reason())
		}
	}
}

func TestShutdown_EndsLongPolls(t *testing.T) {
	t.Parallel()
	waiting := make(chan struct{})
	s := serve(t, Config{}, func(ctx context.Context, _ *api.FetchRequest) (*api.FetchResponse, error) {
		close(waiting)
		<-ctx.Done()
		return nil, fmt.Errorf("%w: %w", mqerr.ErrLeaderNotAvailable, context.Cause(ctx))
	})
	p := connect(t, s)
	q := kmsg.NewPtrFetchRequest()
	q.Topics = []kmsg.FetchRequestTopic{{Topic: "t", Partitions: make([]kmsg.FetchRequestTopicPartition, 1)}}
	q.SetVersion(11)
	p.send(encode(q, 1))
	<-waiting
	ended := make(chan error, 1)
	go func() { ended <- s.Shutdown(context.Background()) }()
	a := &kmsg.FetchResponse{Version: 11}
	if err := a.ReadFrom(p.receive(1, false)); err != nil || a.Topics[0].Partitions[0].ErrorCode != 6 {
		t.Errorf("%+v, %v", a, err)
	}
	p.closed()
	if err := <-ended; err != nil {
		t.Error(err)
	}
}

func TestLimits_TooManyConnectionsAndBytes(t *testing.T) {
	t.Parallel()
	s := serve(t, Config{MaxConnections: 2, MaxReceivingBytes: 300 << 10})
	small, large := connect(t, s), connect(t, s)
	ask[*kmsg.ApiVersionsResponse](small, &kmsg.ApiVersionsRequest{}, 0)
	ask[*kmsg.ApiVersionsResponse](large, &kmsg.ApiVersionsRequest{}, 0)
	connect(t, s).closed()
	if open, refused := s.Connections(); open != 2 || refused != 1 {
		t.Errorf("%d connections are open, %d refused", open, refused)
	}

	// Only the arrived part of a request needs memory, and the largest one is closed.
	small.send([]byte{0, 0x01, 0, 0, 0, 99, 0, 7, 0, 0})
	large.send(append([]byte{0, 0x20, 0, 0, 0, 0, 0, 7}, make([]byte, firstPart)...))
	large.closed()
	small.send(make([]byte, 0x10000-6))
	small.closed() // after the request: its key is unknown
}

func TestLimits_LargeAnswers(t *testing.T) {
	t.Parallel()
	const size = 20 << 20 // does not fit into the buffers of TCP
	s := serve(t, Config{MaxReceivingBytes: 3 * size / 2}, func(context.Context, *api.JoinGroupRequest) (*api.JoinGroupResponse, error) {
		return &api.JoinGroupResponse{Members: []api.JoinedMember{{Metadata: make([]byte, size)}}}, nil
	})
	var peers [2]*peer
	for i := range peers {
		peers[i] = connect(t, s)
		peers[i].send(encode(&kmsg.JoinGroupRequest{}, 1))
		if _, err := io.ReadFull(peers[i], make([]byte, 4)); err != nil && i == 0 {
			t.Fatal(err)
		}
	}
	complete := 0
	for _, p := range peers {
		if n, _ := io.CopyN(io.Discard, p, size); n == size {
			complete++
		}
	}
	if complete != 1 {
		t.Errorf("%d answers are complete, want 1: the limit has no room for both", complete)
	}
	ask[*kmsg.ApiVersionsResponse](connect(t, s), &kmsg.ApiVersionsRequest{}, 0)
}

func TestDocs_ListEveryRequestWithVersions(t *testing.T) {
	t.Parallel()
	text, err := os.ReadFile("../../docs/KAFKA.md")
	if err != nil {
		t.Fatal(err)
	}
	rows := 0
	for line := range strings.Lines(string(text)) {
		if strings.HasPrefix(line, "| ") && line[2] >= '0' && line[2] <= '9' {
			rows++
		}
	}
	for _, r := range requests() {
		name := strings.TrimSuffix(reflect.TypeOf(r.decoded()).Elem().Name(), "Request")
		if row := fmt.Sprintf("\n| %d | %s | %d to %d |", r.key, strings.ReplaceAll(name, "ID", "Id"), r.served, r.max); !strings.Contains(string(text), row) {
			t.Errorf("no row%s", row)
		}
	}
	if rows != len(requests()) {
		t.Errorf("%d rows for %d requests", rows, len(requests()))
	}
}

func TestFetch_HoldsMemoryUntilSent(t *testing.T) {
	t.Parallel()
	var during atomic.Int64
	var s *Server
	s = serve(t, Config{MaxAnswerBytes: 1 << 20}, func(ctx context.Context, q *api.FetchRequest) (*api.FetchResponse, error) {
		if err := q.Hold(ctx, 1000); err != nil {
			return nil, err
		}
		during.Store(int64(s.answers.Bytes()))
		return &api.FetchResponse{Partitions: []api.FetchResult{{Batches: make([]byte, 1000)}}}, nil
	})
	p := connect(t, s)
	q := kmsg.NewPtrFetchRequest()
	q.Topics = []kmsg.FetchRequestTopic{{Topic: "t", Partitions: make([]kmsg.FetchRequestTopicPartition, 1)}}
	if a := ask[*kmsg.FetchResponse](p, q, 11); len(a.Topics[0].Partitions[0].RecordBatches) != 1000 || during.Load() != 1000 {
		t.Errorf("%d bytes of memory, %+v", during.Load(), a)
	}
	ask[*kmsg.MetadataResponse](p, kmsg.NewPtrMetadataRequest(), 1) // sent after the memory was released
	if n := s.answers.Bytes(); n != 0 {
		t.Errorf("%d bytes after the answer was sent", n)
	}
}

// The tools of Kafka ask for "Consumer" and "Classic".
func TestListGroups_FiltersIgnoreCase(t *testing.T) {
	t.Parallel()
	s := serve(t, Config{}, func(context.Context, *api.ListGroupsRequest) (*api.ListGroupsResponse, error) {
		return &api.ListGroupsResponse{Groups: []api.GroupInfo{{Group: "a", State: api.GroupStable, Type: api.GroupConsumer}, {Group: "b", State: api.GroupEmpty, Type: api.GroupClassic}}}, nil
	})
	p := connect(t, s)
	for _, c := range []struct {
		states, types []string
		want          int
	}{{nil, nil, 2}, {nil, []string{"Consumer", "Classic"}, 2}, {[]string{"STABLE"}, nil, 1}, {[]string{"Empty"}, []string{"consumer"}, 0}} {
		if a := ask[*kmsg.ListGroupsResponse](p, &kmsg.ListGroupsRequest{StatesFilter: c.states, TypesFilter: c.types}, 5); len(a.Groups) != c.want {
			t.Errorf("%+v: %+v", c, a.Groups)
		}
	}
}

// Whatever a client sends, the connection ends when the client has nothing more to say.
func FuzzConnection(f *testing.F) {
	for _, kind := range requests() {
		q := kind.decoded()
		q.SetVersion(kind.max)
		f.Add(encode(q, 1))
	}
	f.Add([]byte("GET / HTTP/1.1\r\n\r\n"))
	f.Add([]byte{0, 0, 0, 12, 0, 18, 0, 99, 0, 0, 0, 5, 0xff, 0xff, 1, 2})
	lis, err := (&net.ListenConfig{}).Listen(f.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		f.Fatal(err)
	}
	s := Serve(transporttest.NewBackend(), Config{Listener: lis})
	f.Cleanup(func() { _ = s.Shutdown(context.Background()) })
	f.Fuzz(func(t *testing.T, input []byte) {
		conn, err := (&net.Dialer{}).DialContext(t.Context(), "tcp", s.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		_ = conn.SetDeadline(time.Now().Add(10 * time.Second))
		_, _ = conn.Write(input)
		_ = conn.(*net.TCPConn).CloseWrite()
		if _, err := io.Copy(io.Discard, conn); errors.Is(err, os.ErrDeadlineExceeded) {
			t.Error("the connection does not end")
		}
	})
}
