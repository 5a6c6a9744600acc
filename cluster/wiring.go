package cluster

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/google/uuid"
	lvfs "github.com/lni/vfs"

	"github.com/raftmq/mq/cluster/internal/admin"
	"github.com/raftmq/mq/cluster/internal/age"
	"github.com/raftmq/mq/cluster/internal/controller"
	"github.com/raftmq/mq/cluster/internal/groups"
	"github.com/raftmq/mq/cluster/internal/leaders"
	"github.com/raftmq/mq/cluster/internal/lifecycle"
	"github.com/raftmq/mq/cluster/internal/member"
	"github.com/raftmq/mq/cluster/internal/metadata"
	"github.com/raftmq/mq/cluster/internal/metastore"
	"github.com/raftmq/mq/cluster/internal/partition"
	"github.com/raftmq/mq/cluster/internal/peer"
	"github.com/raftmq/mq/cluster/internal/queues"
	"github.com/raftmq/mq/cluster/internal/reassign"
	"github.com/raftmq/mq/cluster/internal/reconcile"
	"github.com/raftmq/mq/cluster/internal/records"
	"github.com/raftmq/mq/cluster/internal/retention"
	"github.com/raftmq/mq/cluster/internal/shard"
	"github.com/raftmq/mq/cluster/internal/space"
	"github.com/raftmq/mq/cluster/raftlog"
	"github.com/raftmq/mq/internal/api"
	"github.com/raftmq/mq/internal/mqerr"
	"github.com/raftmq/mq/internal/notify"
	"github.com/raftmq/mq/storage"
)

// newNode creates all parts of a broker and connects them. Nothing runs yet.
func newNode(cfg Config) *Node {
	n := &Node{
		cfg: cfg, log: cfg.Logger, nonce: rand.Uint64(), //nolint:forbidigo // identifies this process; replicated as a value
		maintenance: notify.NewSignal(),
	}
	n.life = lifecycle.New(n.onFailure)
	n.meta = &metastore.StateMachine{FeatureLevel: cfg.featureLevel(), TopicConfigs: cfg.Test.TopicConfigs, Log: n.log, OnChange: n.metadataChanged}
	n.peers = &peer.Peers{BrokerID: cfg.BrokerID, Metadata: n.meta.State}
	n.clock = n.newClock()
	peer.Handle(n.peers, agesMethod, n.clock.HandleRequest)
	peer.Handle(n.peers, peer.StatusMethod, n.serveStatus)
	n.host = n.newHost()
	n.space = n.newSpace()
	n.controller = controller.New(controller.Config{Metadata: n.meta, Host: n.host, Peers: n.peers, Life: n.life, ProposeTimeout: cfg.ProposeTimeout})
	n.leaders = leaders.New(leaders.Config{
		BrokerID: cfg.BrokerID, Log: n.log, Life: n.life, Clock: n.clock, Peers: n.peers, Host: n.host, Metadata: n.meta.State,
		DiskFull: n.space.DiskFull, Damaged: func(id storage.ReplicaID) bool { return n.mover.Damaged.Has(id) },
	})
	n.mover = reassign.New(reassign.Config{
		BrokerID: cfg.BrokerID, Log: n.log, Life: n.life, Peers: n.peers, Host: n.host, Metadata: n.meta.State,
		Controller: n.controller, Leaders: n.leaders, Declines: n.declines,
		OnMetadataDamage: func(err error) { n.member.MetadataDamaged(err) },
	})
	n.reconciler = reconcile.New(reconcile.Config{
		BrokerID: cfg.BrokerID, Log: n.log, Life: n.life, Host: n.host, Mover: n.mover, Metadata: n.meta.State,
		KeepDamaged: cfg.keepDamaged, StateMachine: n.stateMachine, WithAdvice: n.withAdvice,
		Registered: func() bool { return n.member.Registered() },
		OnDelete:   func(topic uuid.UUID) { n.coordinator.PurgeTopic(topic) },
	})
	n.partitions = records.Partitions{BrokerID: cfg.BrokerID, Host: n.host, Metadata: n.meta.State}
	n.retention = retention.New(retention.Config{
		Log: n.log, Clock: n.clock, Host: n.host, Metadata: n.meta.State,
		ProposeTimeout: cfg.ProposeTimeout, ProducerExpiry: cfg.ProducerExpiry, MaxProducers: cfg.MaxProducers,
	})
	n.recordCalls = records.NewService(records.Config{
		BrokerID: cfg.BrokerID, Nonce: n.nonce, Partitions: n.partitions, Metadata: n.meta.State, Controller: n.controller,
		Host: n.host, Life: n.life, Clock: n.clock, ProposeTimeout: cfg.ProposeTimeout,
		MaxProducers: cfg.MaxProducers, KnownProducers: n.retention.Producers, Fenced: n.space.Err,
	})
	n.queueCalls = queues.NewService(queues.Config{Log: n.log, Life: n.life, Clock: n.clock, Partitions: n.partitions, Refresh: n.controller.Refresh})
	n.adminCalls = n.newAdmin()
	n.coordinator = n.newCoordinator()
	n.groupCalls = n.coordinator.Service()
	return n
}

// metadataChanged is called after the metadata has changed, and after it was opened.
func (n *Node) metadataChanged() {
	if r := n.host.Replica(metadata.ShardID); r != nil {
		n.member.UpdatePlacement(r)
	}
	n.life.Notify()
	n.reconciler.Wake.Notify()
	if n.canKeepBatchesInLog() {
		n.maintenance.Notify()
	}
}

const (
	agesMethod   = "ages" // a method of package peer
	clockTimeout = time.Second
)

// newClock connects package age to the broker and its peers.
func (n *Node) newClock() *age.Timekeeper {
	return age.NewTimekeeper(age.Broker{
		Now: n.cfg.Test.Now, Monotonic: n.cfg.Test.Monotonic, Uptime: n.cfg.Test.Uptime, Log: n.log,
		Clocks: func() (others []time.Time, brokers int) {
			if n.host.Metadata() == nil {
				return nil, 0
			}
			for _, a := range peer.CallAll[peer.StatusAnswer](n.life.Closing(), n.peers, n.peers.Others(), clockTimeout, peer.StatusMethod, peer.StatusRequest{}) {
				if a.Err == nil && a.Answer.Now != 0 {
					others = append(others, time.UnixMilli(a.Answer.Now))
				}
			}
			return others, max(len(n.meta.State().Brokers), 1)
		},
		Ages: func(q *age.Request) map[int32]*age.Response {
			answers := make(map[int32]*age.Response)
			for broker, a := range peer.CallAll[age.Response](n.life.Closing(), n.peers, n.peers.Others(), clockTimeout, agesMethod, q) {
				if a.Err == nil {
					answers[broker] = a.Answer
				} else if errors.Is(a.Err, mqerr.ErrUnsupportedVersion) {
					answers[broker] = &age.Response{}
				}
			}
			return answers
		},
		Replicas: func(fn func(*age.Replica)) { n.host.Each(func(r *shard.Replica) { fn(&r.Age) }) },
		Load:     func(to any) error { return n.dir.Load(agesFile, to) },
		Save:     func(saved any) error { return n.dir.Save(agesFile, saved) },
	})
}

// newHost connects package shard to the broker.
func (n *Node) newHost() *shard.Host {
	return shard.NewHost(shard.Config{
		BrokerID: n.cfg.BrokerID, Nonce: n.nonce, FeatureLevel: n.cfg.featureLevel(), Log: n.log,
		Clock: n.clock, Life: n.life, Peers: n.peers, Metadata: n.meta.State,
		InFlightBytes: n.cfg.InFlightBytes, PartitionInFlightBytes: n.cfg.PartitionInFlightBytes,
		SnapshotBytes: n.cfg.SnapshotBytes, SnapshotTotalBytes: n.cfg.SnapshotTotalBytes, SnapshotTimeout: n.cfg.Test.SnapshotTimeout,
		ProposeTimeout: n.cfg.ProposeTimeout,
		KeepDamaged:    n.cfg.keepDamaged,
		DiskFull:       func() bool { return n.space.DiskFull() },
		MayLead:        func() bool { return !n.declines() },
		OnElected: func(r *shard.Replica) {
			if n.mover.Damaged.Has(r.ID()) {
				n.mover.Wake.Notify() // moveLoop transfers the leadership
			}
		},
		OnDamage: func(id storage.ReplicaID, name string, err error) { n.mover.ReportDamage(id, name, err) }, LastCopy: func(id storage.ReplicaID) bool { return n.mover.Damaged.IsLastCopy(id) },
		Fail:    func(err error) { n.life.Fail(n.withAdvice(err)) },
		OnApply: n.cfg.Observe.Apply, SkipSync: n.cfg.Test.SkipSync,
	})
}

// startHost starts raft.
func (n *Node) startHost(clusterID string) error {
	s := shard.Storage{
		ClusterID: clusterID, DirectoryID: n.DirectoryID(), Dir: n.path(raftDir), FS: n.raftFS(), Store: n.store,
		Log: raftlog.Options{
			Logger: n.log, OnSync: n.cfg.Observe.LogSync, Anchored: n.dir.Anchored, MustExist: n.dir.Meta().ClusterID != "",
		},
		StockLog: n.cfg.Test.StockLog, MaxWaste: 64 << 20,
	}
	s.Log.FS, s.Log.SoftMaxBytes = s.FS, !n.inMemory()
	s.Log.HoldRetired, s.Log.SegmentBytes = true, n.cfg.Test.SegmentBytes
	if n.inMemory() {
		// The files are in memory, so their size counts, and the log needs no further cache.
		s.Log.MemoryBudget, s.Log.SegmentBytes = -1, cmp.Or(n.cfg.Test.SegmentBytes, 4<<20)
		s.Log.MaxBytes, s.MaxWaste = n.cfg.MaxMemory/4, n.cfg.MaxMemory/16
	}
	if err := n.host.Start(s); err != nil {
		return err
	}
	if n.inMemory() && s.StockLog == nil {
		n.store.KeepInRaftLog() // no older version will open this store
	}
	return n.dir.Anchor(s.Dir)
}

func (n *Node) raftFS() lvfs.FS {
	switch {
	case n.cfg.Test.RaftFS != nil:
		return n.cfg.Test.RaftFS
	case n.inMemory():
		return lvfs.NewMem()
	}
	return shard.AnchoredFS(n.dir.Anchored)
}

func (n *Node) newSpace() *space.Guard {
	return space.New(space.Config{
		Dir: n.cfg.Dir, MinFreeBytes: n.cfg.MinFreeBytes, MaxMemory: n.cfg.MaxMemory, Log: n.log,
		FS: n.cfg.Test.StoreFS, DiskFree: n.cfg.Test.DiskFree,
		HeldBytes: n.held.Load, UnsavedLog: n.host.UnsavedLog,
		Reserve: func() error { return n.store.AllocateReserve() },
		Recheck: n.maintenance.Notify,
		Fenced: func() {
			n.maintenance.Notify()
			n.mover.Wake.Notify() // transfer leadership to brokers with space
		},
	})
}

func (n *Node) newAdmin() *admin.Service {
	return admin.NewService(admin.Config{
		BrokerID: n.cfg.BrokerID, KafkaAddr: n.cfg.KafkaAddr, Durable: !n.inMemory(), DefaultPartitions: n.cfg.DefaultPartitions, DisableAutoCreate: n.cfg.DisableAutoCreate,
		FeatureLevel: n.cfg.featureLevel(), TopicConfigs: n.cfg.Test.TopicConfigs, ProposeTimeout: n.cfg.ProposeTimeout,
		Metadata: n.meta, Controller: n.controller, Host: n.host, Peers: n.peers, Life: n.life, Partitions: n.partitions, Leaders: n.leaders,
		Unavailable: n.mover.Unavailable, Reassign: n.mover.Wake, Damaged: n.mover.Damaged.List, Diverged: n.mover.Diverged,
		NotReady: n.notReady, Fenced: n.space.Err, Reconciled: n.reconciler.Version, ApplyRetention: n.maintenance.Notify,
	})
}

// newCoordinator connects package groups to the broker.
func (n *Node) newCoordinator() *groups.Coordinator {
	return groups.NewCoordinator(groups.Broker{
		ID: n.cfg.BrokerID, Log: n.log, Clock: n.clock, Closing: n.life.Closing().Done(),
		MaxMembers: n.cfg.MaxGroupMembers, HeartbeatInterval: n.cfg.GroupInterval,
		SessionTimeout: n.cfg.SessionTimeout, RebalanceTimeout: n.cfg.RebalanceTimeout,
		OffsetsRetention: n.cfg.OffsetsRetention, ProposeTimeout: n.cfg.ProposeTimeout,
		Metadata: n.meta.State, Loaded: n.controller.Loaded, Changed: n.life.Next,
		Refresh: func() error {
			ctx, cancel := context.WithTimeout(n.life.Closing(), controller.ReadTimeout)
			defer cancel()
			return n.controller.Refresh(ctx)
		},
		Shard: n.groupShard,
		Shards: func(fn func(*groups.Shard)) {
			for _, g := range n.meta.State().GroupShards {
				if r := n.host.Replica(g.ID); r != nil {
					if s, ok := r.StateMachine().(*groups.Shard); ok {
						fn(s)
					}
				}
			}
		},
		LogEnd: func(id uint64) (end int64, ok bool) {
			r := n.host.Replica(id)
			if r == nil || r.Parked() {
				return 0, false
			}
			return r.StateMachine().(*partition.StateMachine).Log.State().End, true
		},
	})
}

// newGroupShard creates the state machine of a group shard.
func (n *Node) newGroupShard(r *shard.Replica, id storage.ReplicaID) shard.StateMachine {
	return &groups.Shard{Name: r.Name(), ID: id, Store: n.store, Raft: r, Age: &r.Age, Retention: n.cfg.OffsetsRetention}
}

func (n *Node) newMember() *member.Member {
	return member.New(member.Config{
		BrokerID: n.cfg.BrokerID, Nonce: n.nonce, FeatureLevel: n.cfg.featureLevel(), Addr: n.cfg.Addr, KafkaAddr: n.cfg.KafkaAddr, Rack: n.cfg.Rack,
		PeerListen: n.cfg.PeerListen, Networked: n.cfg.Network != nil, Seeds: n.cfg.Seeds, Bootstrap: n.cfg.Bootstrap,
		Log: n.log, Life: n.life, Dir: n.dir, Store: n.store, Peers: n.peers, Host: n.host, Metadata: n.meta, Controller: n.controller, Mover: n.mover,
		StartHost: n.startHost, OpenReplica: n.reconciler.Open, RemoveReplica: n.reconciler.Remove, EmptyState: n.newGroupShard,
		WaitLeading: n.waitLeading, WaitReady: n.WaitReady, OnRegistered: n.reconciler.Wake.Notify, WithAdvice: n.withAdvice,
	})
}

// stateMachine returns the constructor for the state machine of a shard. It is nil for the
// metadata, which starts before all other shards. A new kind of shard needs a case here.
func (n *Node) stateMachine(s metadata.PlacedShard) shard.Create {
	switch {
	case s.Topic != nil:
		return n.newPartition(s.Topic.TopicPartition(s.Partition))
	case s.ID != metadata.ShardID:
		return n.newGroupShard
	}
	return nil
}

// newPartition returns the constructor for the state machine of a partition.
func (n *Node) newPartition(tp api.TopicPartition) shard.Create {
	return func(_ *shard.Replica, id storage.ReplicaID) shard.StateMachine {
		return partition.New(partition.Config{
			Store: n.store, ID: id, Topic: tp, ProducerExpiry: n.cfg.ProducerExpiry,
			Retention:   func() time.Duration { return retention.TopicConfig(n.meta.State(), tp.TopicID).Retention },
			DedupWindow: func() time.Duration { return retention.TopicConfig(n.meta.State(), tp.TopicID).DedupWindow },
			OnResize: func(change int64) {
				n.held.Add(change)
				if n.growth.Add(change) {
					n.maintenance.Notify()
				}
			},
		})
	}
}
