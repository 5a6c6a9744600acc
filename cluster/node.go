package cluster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"sync"
	"sync/atomic"

	"github.com/raftmq/mq/cluster/internal/admin"
	"github.com/raftmq/mq/cluster/internal/age"
	"github.com/raftmq/mq/cluster/internal/controller"
	"github.com/raftmq/mq/cluster/internal/groups"
	"github.com/raftmq/mq/cluster/internal/leaders"
	"github.com/raftmq/mq/cluster/internal/lifecycle"
	"github.com/raftmq/mq/cluster/internal/member"
	"github.com/raftmq/mq/cluster/internal/metastore"
	"github.com/raftmq/mq/cluster/internal/peer"
	"github.com/raftmq/mq/cluster/internal/queues"
	"github.com/raftmq/mq/cluster/internal/reassign"
	"github.com/raftmq/mq/cluster/internal/reconcile"
	"github.com/raftmq/mq/cluster/internal/records"
	"github.com/raftmq/mq/cluster/internal/retention"
	"github.com/raftmq/mq/cluster/internal/shard"
	"github.com/raftmq/mq/cluster/internal/space"
	"github.com/raftmq/mq/internal/mqerr"
	"github.com/raftmq/mq/internal/notify"
	"github.com/raftmq/mq/storage"
)

// Node is one broker without its servers for clients. It implements api.Broker.
//
// It connects the packages below cluster/internal: see wiring.go. They are opened in the order of
// these fields, and closed in reverse order.
type Node struct {
	groupCalls   // implements the calls of api.Broker about groups,
	*recordCalls // records,
	*queueCalls  // queues,
	*adminCalls  // topics, brokers and replicas

	cfg   Config
	log   *slog.Logger
	nonce uint64 // identifies the proposals of this process
	life  *lifecycle.Lifecycle

	dir     *storage.Dir
	store   *storage.Store
	rebuilt rebuilt

	peers       *peer.Peers
	meta        *metastore.StateMachine
	clock       *age.Timekeeper
	host        *shard.Host
	space       *space.Guard
	controller  *controller.Client
	leaders     *leaders.Balancer
	mover       *reassign.Mover
	partitions  records.Partitions
	reconciler  *reconcile.Reconciler
	retention   *retention.Cleaner
	coordinator *groups.Coordinator
	member      *member.Member

	held        atomic.Int64  // size of the records in all partitions
	maintenance notify.Signal // wakes maintenanceLoop
	growth      retention.Growth

	batchesInLog atomic.Bool // the store leaves large batches in the raft log

	loops  sync.WaitGroup
	closed struct {
		sync.Once
		err error
	}
}

type (
	groupCalls  = groups.Service
	recordCalls = records.Service
	queueCalls  = queues.Service
	adminCalls  = admin.Service
)

// Open starts a broker. Without other brokers, it leads all its shards when Open returns. ctx
// limits only the start.
func Open(ctx context.Context, cfg Config) (*Node, error) {
	n, err := open(ctx, cfg)
	if !errors.Is(err, errRebuildInsufficient) {
		return n, err
	}
	cfg.keepDamaged = true
	if n, again := open(ctx, cfg); again == nil {
		return n, nil
	}
	return nil, err
}

func open(ctx context.Context, cfg Config) (_ *Node, err error) {
	cfg = cfg.withDefaults()
	if cfg.Dir != "" { // absolute, because the program may change its working directory
		if cfg.Dir, err = filepath.Abs(cfg.Dir); err != nil {
			return nil, fmt.Errorf("data directory: %w", err)
		}
	}
	n := newNode(cfg)
	defer func() {
		if err != nil {
			err = errors.Join(n.withAdvice(err), n.undoRebuild(err), n.Close())
		}
	}()
	if err := n.openStore(); err != nil {
		return nil, err
	}
	n.space.Check() // before the broker serves anything
	n.member = n.newMember()
	if err := n.connect(ctx); err != nil {
		return nil, err
	}
	for _, loop := range []func(){
		n.host.Run, n.reconciler.Run, n.maintenanceLoop, n.clockLoop, n.moveLoop, n.leaders.Run, n.healthLoop, n.coordinator.Run, n.ServeQueues,
	} {
		n.loops.Go(loop) // ends when the broker closes
	}
	if err := n.member.Start(ctx); err != nil {
		return nil, err
	}
	if n.acceptRebuild() {
		n.host.FreeSegments()
	}
	return n, nil
}

// onFailure is called once, when the broker fails. Acknowledged records are safe, unless the error
// says otherwise. Nothing more is acknowledged, and the outcome of all pending proposals is
// unknown. The owner has to close the node.
func (n *Node) onFailure(err error) {
	if errors.Is(err, mqerr.ErrRemoved) {
		n.log.Info("broker was removed from its cluster and stops")
	} else {
		n.log.Error("broker failed: it stops acknowledging", "error", err)
	}
	n.host.AbortProposals(err)
}

// Failed returns a channel that is closed when the node has failed and must be closed.
func (n *Node) Failed() <-chan struct{} { return n.life.Failed() }

// Failure returns why the node has failed, or nil if it has not.
func (n *Node) Failure() error { return n.life.Failure() }

// InFlightLimit is the effective Config.InFlightBytes.
func (n *Node) InFlightLimit() int { return n.cfg.InFlightBytes }

// ClusterID is the id of the broker's cluster, or "" if it belongs to none yet.
func (n *Node) ClusterID() string { return n.meta.State().ClusterID }

// HandOver transfers all leaderships to other brokers, so that closing the broker causes no
// elections: see leaders.Balancer.Drain.
func (n *Node) HandOver(ctx context.Context) error { return n.leaders.Drain(ctx) }

// Close stops the node, answers pending calls and makes the store durable. It is idempotent, and
// works after an incomplete start.
func (n *Node) Close() error {
	n.closed.Do(func() { n.closed.err = n.close() })
	return n.closed.err
}

func (n *Node) close() error {
	n.life.Close()
	unstuck := n.abortStuckClose()
	defer unstuck()
	n.loops.Wait()
	if n.member != nil {
		n.member.Wait()
	}
	n.host.Stop()
	n.life.Notify()
	var errs []error
	if n.peers.Link != nil {
		errs = append(errs, n.peers.Link.Close()) // waits for its handlers, which may call the host
	}
	errs = append(errs, n.host.Close())
	if n.store != nil {
		n.clock.Mark()
		err := n.store.Close()
		if err == nil && errors.Join(errs...) == nil { // the disk works
			n.clock.Save(n.reconciler.Version() > 0)
		}
		if !errors.Is(n.Failure(), mqerr.ErrDirLost) { // then the store can't write, as expected
			errs = append(errs, err)
		}
	}
	if n.rebuilt.undo {
		errs = append(errs, storage.UndoRebuild(n.path(storeDir), n.dir.FS()))
	}
	if n.dir != nil {
		errs = append(errs, n.dir.Close())
	}
	return errors.Join(errs...)
}
