//go:build !mq_client && !386 && !arm && !mips && !mipsle

package mq

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strconv"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/raftmq/mq/cluster"
	"github.com/raftmq/mq/cluster/network"
	"github.com/raftmq/mq/internal/group"
	"github.com/raftmq/mq/internal/hook"
	"github.com/raftmq/mq/internal/mqerr"
	"github.com/raftmq/mq/internal/route"
	"github.com/raftmq/mq/internal/topic"
	"github.com/raftmq/mq/storage"
	"github.com/raftmq/mq/transport"
	"github.com/raftmq/mq/transport/kafka"
)

// Broker stores records and serves them: to this program directly, over gRPC if BrokerConfig.Listen
// is set, and to Kafka clients if BrokerConfig.KafkaListen is set. It is an Endpoint. Safe for concurrent use.
//
// A Broker is a guest in your process: it installs no signal handler, prints nothing and never
// exits. If its disk fails, it acknowledges nothing more, closes, and reports this by Done and Err.
// There is one exception: if the disk is completely full, the storage engine may panic.
// MinFreeBytes and its reserve prevent this.
type Broker struct {
	cfg     BrokerConfig
	metrics *metrics

	// Opened in this order, and closed in reverse order.
	listener net.Listener
	forKafka net.Listener // nil without KafkaListen
	node     *cluster.Node
	route    *route.Router
	server   *transport.Server // nil for a lone broker without Listen
	kafka    *kafka.Server     // nil without KafkaListen

	done     chan struct{}
	watched  chan struct{} // closed when watch has ended
	stopping sync.Mutex    // held by shutdown
	state    struct {
		sync.Mutex
		closed bool
		err    error
	}
}

// OpenBroker starts a broker in this process. It returns when the local parts are running. A single
// broker then accepts requests; a broker of a cluster may still wait for the others, see WaitReady.
// ctx limits only the start.
//
// Errors: ErrInvalidConfig, ErrDirInUse, ErrForeignDir, ErrNewerFormat, ErrCorruptLog (it names the
// file), ErrAddrInUse, and the error of ctx.
func OpenBroker(ctx context.Context, cfg BrokerConfig) (*Broker, error) {
	cfg = cfg.withDefaults()
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	b := &Broker{cfg: cfg, done: make(chan struct{})}
	if err := b.open(ctx); err != nil {
		return nil, errors.Join(fmt.Errorf("mq: open broker: %w", err), b.Close())
	}
	return b, nil
}

// open starts the parts of the broker. After an error, Close closes those that run.
func (b *Broker) open(ctx context.Context) (err error) {
	cfg := b.cfg
	if b.listener, err = b.listen(ctx); err != nil {
		return err
	}
	if cfg.KafkaListen != "" {
		if b.forKafka, err = transport.Listen(ctx, cfg.KafkaListen); err != nil {
			return err
		}
	}
	b.metrics = newMetrics()
	node := cfg.cluster(b.advertised())
	node.KafkaAddr = cmp.Or(cfg.KafkaAdvertise, b.KafkaAddr())
	node.Observe = b.metrics.observer()
	hook.Call(ctx, &node)
	if b.node, err = cluster.Open(ctx, node); err != nil {
		return err
	}
	hook.Call(ctx, b.node)
	if !b.Durable() {
		cfg.Logger.Warn("broker keeps everything in memory: records are lost when it closes")
	}
	cfg.warnOfAddresses(b.advertised(), b.PeerAddr())
	cfg.warnOfPlainText(b.listener)
	cfg.warnOfCertificates(b.advertised(), b.PeerAddr())
	b.metrics.watch(b)
	b.route = route.New(route.Config{Local: b.node, LocalID: cfg.ID, MemberPrefix: group.MemberPrefix(b.DirectoryID()), Dial: b.dial, Logger: cfg.Logger})
	b.node.SetRouter(b.route)
	if peers := b.node.Streams(); b.listener != nil || peers != nil {
		if b.server, err = transport.Serve(b.node, transport.ServerConfig{
			Listener: b.listener, TLS: cfg.TLS, Peers: peers,
			MaxBatchBytes: topic.MaxBatchBytes, Observe: b.metrics.observe,
			MaxAnswerBytes: b.node.InFlightLimit(), MaxConnections: cfg.MaxConnections, ClusterID: b.node.ClusterID,
		}); err != nil {
			return err
		}
	}
	if b.forKafka != nil {
		b.kafka = kafka.Serve(b.node, kafka.Config{
			Listener: b.forKafka, Router: b.route, TLS: cfg.TLS, BrokerID: cfg.ID, Rack: cfg.Rack, Logger: cfg.Logger,
			MaxRequestBytes: 2 * topic.MaxBatchBytes, MaxReceivingBytes: max(b.node.InFlightLimit(), 4*topic.MaxBatchBytes),
			MaxAnswerBytes: b.node.InFlightLimit(), MaxConnections: cfg.MaxConnections,
		})
	}
	b.watched = make(chan struct{})
	go b.watch() //nolint:gosec // G118: it lives as long as the broker, not as ctx
	return nil
}

func (c BrokerConfig) cluster(addr string) cluster.Config {
	return cluster.Config{
		BrokerID: c.ID, Dir: c.DataDir, Addr: addr, Rack: c.Rack, Logger: c.Logger,
		DisableAutoCreate: c.DisableAutoCreate, DefaultPartitions: int32(c.DefaultPartitions),
		MaxMemory: c.MaxMemory, InFlightBytes: c.MaxInFlightBytes, MinFreeBytes: c.MinFreeBytes,
		RetentionInterval: c.RetentionInterval, OffsetsRetention: c.OffsetsRetention, MaxGroupMembers: c.MaxGroupMembers,
		Network: c.Cluster.Network, Faults: c.Cluster.Faults,
		PeerListen: c.Cluster.Listen, PeerAddr: c.Cluster.Advertise, Seeds: c.Cluster.Seeds, Bootstrap: c.Cluster.Bootstrap,
		CatchUpBytes: c.Cluster.CatchUpBytesPerSecond,
	}
}

// advertised returns the address that clients use.
func (b *Broker) advertised() string {
	if b.cfg.Advertise != "" || b.listener == nil {
		return b.cfg.Advertise
	}
	return network.Advertised(b.cfg.Listen, b.listener.Addr())
}

// WaitReady waits until every partition on this broker has a leader. The error says what is
// missing, or why the broker failed.
func (b *Broker) WaitReady(ctx context.Context) error {
	if b.isClosed() {
		return cmp.Or(b.closeError(), error(mqerr.ErrClosed))
	}
	return b.node.WaitReady(ctx)
}

// Addr returns the address for gRPC clients: the host as in Listen, and the port. It is empty
// without Listen.
func (b *Broker) Addr() string {
	if b.cfg.Listen == "" || b.listener == nil {
		return ""
	}
	return network.Advertised(b.cfg.Listen, b.listener.Addr())
}

// KafkaAddr returns the address for Kafka clients: the host as in KafkaListen, and the port. It is
// empty without KafkaListen.
func (b *Broker) KafkaAddr() string {
	if b.forKafka == nil {
		return ""
	}
	return network.Advertised(b.cfg.KafkaListen, b.forKafka.Addr())
}

// PeerAddr returns the address for other brokers.
func (b *Broker) PeerAddr() string { return b.node.PeerAddr() }

// DirectoryID returns the identity of the data directory. A broker that lost its data has a new
// one. The rules of network.Faults use it.
func (b *Broker) DirectoryID() string { return b.node.DirectoryID() }

// Durable reports whether acknowledged records survive a power cut. This is true if the broker has
// a DataDir.
func (b *Broker) Durable() bool { return b.cfg.DataDir != "" }

// MetricsHandler serves the metrics of the broker in the Prometheus text format. Each broker has
// its own registry. To serve them together with your own metrics, use prometheus.Gatherers{yours,
// b.MetricsGatherer()}.
func (b *Broker) MetricsHandler() http.Handler { return b.metrics.handler() }

// MetricsGatherer returns the registry that MetricsHandler serves.
func (b *Broker) MetricsGatherer() prometheus.Gatherer { return b.metrics.registry }

// Shutdown closes the producers and consumers of this broker, finishes the requests in flight,
// transfers leadership to other brokers, and closes the broker. If ctx ends first, it interrupts
// handlers, gives their consumers CloseTimeout to commit and leave their groups, and closes the
// rest immediately; the error says so. Acknowledged records are never lost.
func (b *Broker) Shutdown(ctx context.Context) error {
	err := b.shutdown(ctx)
	if b.watched != nil {
		<-b.watched
	}
	return err
}

// watch closes the broker if its node fails. It returns when the broker has closed.
func (b *Broker) watch() {
	defer close(b.watched)
	select {
	case <-b.done:
	case <-b.node.Failed():
		ctx, cancel := context.WithTimeout(context.Background(), b.cfg.CloseTimeout)
		defer cancel()
		_ = b.shutdown(ctx) // Err returns the error
	}
}

// handOverTime limits how long shutdown waits for new leaders.
const handOverTime = 2 * time.Second

func (b *Broker) shutdown(ctx context.Context) error {
	b.stopping.Lock()
	defer b.stopping.Unlock()
	if b.isClosed() {
		return b.closeError()
	}
	if b.route != nil && b.node.Failure() == nil {
		b.route.Drain(ctx)
	}
	var errs []error
	if b.node != nil {
		give, cancel := context.WithTimeout(ctx, handOverTime)
		_ = b.node.HandOver(give) // after an error, the other brokers elect a leader by themselves
		cancel()
	}
	if b.kafka != nil {
		errs = append(errs, b.kafka.Shutdown(ctx))
	} else if b.forKafka != nil {
		errs = append(errs, b.forKafka.Close())
	}
	if b.server != nil {
		errs = append(errs, b.server.Shutdown(ctx))
	} else if b.listener != nil {
		errs = append(errs, b.listener.Close())
	}
	if b.route != nil {
		errs = append(errs, b.route.Close())
	}
	if b.node != nil {
		errs = append(errs, b.node.Failure(), b.node.Close())
	}
	err := errors.Join(errs...)
	b.state.Lock()
	b.state.closed, b.state.err = true, err
	b.state.Unlock()
	close(b.done)
	return err
}

// Close is Shutdown within CloseTimeout. Later calls return the result of the first one.
func (b *Broker) Close() error {
	ctx, cancel := context.WithTimeout(context.Background(), b.cfg.CloseTimeout)
	defer cancel()
	return b.Shutdown(ctx)
}

// Done returns a channel that is closed when the broker has closed.
func (b *Broker) Done() <-chan struct{} { return b.done }

// Err returns nil until Done is closed. Then it returns the reason for which the broker failed, or
// ErrClosed.
func (b *Broker) Err() error {
	select {
	case <-b.done:
	default:
		return nil
	}
	if err := b.closeError(); err != nil {
		return err
	}
	return mqerr.ErrClosed
}

func (b *Broker) isClosed() bool {
	b.state.Lock()
	defer b.state.Unlock()
	return b.state.closed
}

func (b *Broker) closeError() error {
	b.state.Lock()
	defer b.state.Unlock()
	return b.state.err
}

// listen returns the listener for clients, or nil without Listen. Tests may set one.
func (b *Broker) listen(ctx context.Context) (net.Listener, error) {
	if b.cfg.Listen != "" {
		return transport.Listen(ctx, b.cfg.Listen)
	}
	var l net.Listener
	hook.Call(ctx, &l)
	return l, nil
}

// dial connects the clients of this broker to another broker, over the network between brokers: the
// other broker may have no listener for clients, or this one may not reach it.
func (b *Broker) dial(ctx context.Context, id int32, addr string) (route.Conn, error) {
	return transport.Dial(ctx, strconv.Itoa(int(id)), transport.ClientConfig{
		ClusterID: b.node.ClusterID,
		DialContext: func(ctx context.Context, _ string) (net.Conn, error) {
			conn, err := b.node.OpenStream(ctx, id)
			if errors.Is(err, network.ErrNoStreams) && addr != "" { // the other broker is an older version
				return b.dialAsClient(ctx, addr)
			}
			return conn, err
		},
	})
}

// dialAsClient connects to the listener for clients of another broker.
func (b *Broker) dialAsClient(ctx context.Context, addr string) (net.Conn, error) {
	tcp := network.TCP{}
	if b.cfg.TLS != nil {
		now, err := network.DialConfig(b.cfg.TLS, addr)
		if err != nil {
			return nil, err
		}
		tcp.Connect = now.Clone()
		tcp.Connect.GetConfigForClient, tcp.Connect.NextProtos = nil, []string{"h2"}
	}
	return tcp.Dial(ctx, addr)
}

func (b *Broker) router() *route.Router { return b.route }

// InspectDataDir returns the identity of a data directory. It takes no lock, writes nothing and
// reads no records, so a broker may use the directory at the same time.
//
// Errors: fs.ErrNotExist if the directory is missing or empty; ErrForeignDir, ErrNewerFormat and
// ErrCorruptLog as in OpenBroker.
func InspectDataDir(path string) (DataDirInfo, error) {
	m, format, err := storage.ReadMeta(path, nil)
	if err != nil {
		return DataDirInfo{}, fmt.Errorf("inspect: %w", err)
	}
	return DataDirInfo{Format: format, DirectoryID: m.DirectoryID.String(), ClusterID: m.ClusterID, BrokerID: m.BrokerID}, nil
}
