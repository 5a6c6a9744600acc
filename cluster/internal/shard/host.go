// Package shard runs the raft groups of a broker. Each partition, the metadata and each group shard
// is one raft group, with a Replica on several brokers. A Host runs all replicas of one broker. A
// StateMachine of another package stores the data of a shard.
//
// # How a command travels
//
//	Replica.Propose ─► raft log (fsync) ─► applier.Update ─► StateMachine, one store batch per call
//	      │                                       │
//	      ▼                                       ▼
//	   pending ◄──────── result, by id ────── committed
//
// A proposal carries an id: the nonce of this process and a sequence number. Update finds the
// waiting caller by that id, so no goroutine waits for a proposal. The sweeper answers proposals
// that raft dropped or that timed out.
//
// # Leadership
//
// A newly elected replica proposes BeginEpoch(term). It serves only after it has applied that
// command. Update refuses commands of any other epoch with mqerr.ErrNotLeader. A replica that
// applies a newer epoch refuses its own pending proposals of older epochs: if one of them is still
// in the log, Update will refuse it there, too. State lists all states of a replica. transfer.go
// explains how leadership moves without a pause for producers.
package shard

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"runtime"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/config"
	"github.com/lni/dragonboat/v4/raftio"
	"github.com/lni/dragonboat/v4/raftpb"
	lvfs "github.com/lni/vfs"

	"github.com/raftmq/mq/cluster/internal/age"
	"github.com/raftmq/mq/cluster/internal/lifecycle"
	"github.com/raftmq/mq/cluster/internal/metadata"
	"github.com/raftmq/mq/cluster/internal/peer"
	"github.com/raftmq/mq/cluster/internal/raftload"
	"github.com/raftmq/mq/cluster/internal/raftsizes"
	"github.com/raftmq/mq/cluster/internal/rafttick"
	"github.com/raftmq/mq/cluster/raftlog"
	"github.com/raftmq/mq/internal/mqerr"
	"github.com/raftmq/mq/internal/notify"
	"github.com/raftmq/mq/storage"
)

// Raft counts time in ticks. A follower starts an election if it has not heard from the leader for
// ElectionTimeout plus a random part.
const (
	tick         = 100 * time.Millisecond // idle replicas get none: see idle.go
	electionRTT  = 10                     // ticks
	heartbeatRTT = 1                      // ticks

	ElectionTimeout   = electionRTT * tick
	HeartbeatInterval = heartbeatRTT * tick
)

// Engine sizes.
const (
	maxExecShards  = 4
	ApplyShards    = 4 // a shard belongs to the worker id % ApplyShards
	snapshotShards = 4
)

// execShards is the number of workers that step the shards. Each worker makes its own calls to the
// raft log, so more workers than processors only make these calls smaller. Nothing on disk depends
// on the number.
func execShards() uint64 {
	return uint64(min(maxExecShards, max(2, runtime.GOMAXPROCS(0))))
}

// Config is what a Host needs of its broker.
type Config struct {
	BrokerID     int32
	Nonce        uint64 // of this process
	FeatureLevel uint8  // the newest level that this build supports
	Log          *slog.Logger
	Clock        *age.Timekeeper
	Life         *lifecycle.Lifecycle
	Peers        *peer.Peers
	Metadata     func() *metadata.State // the newest applied state

	InFlightBytes          int // of proposals, in all shards together
	PartitionInFlightBytes int
	SnapshotBytes          int64 // truncate the raft log of a shard above this size
	SnapshotTotalBytes     int64 // the same for all shards together
	SnapshotTimeout        time.Duration
	ProposeTimeout         time.Duration

	// KeepDamaged lets a single-broker cluster continue without its damaged replicas.
	KeepDamaged bool
	// DiskFull reports whether the broker accepts no records because its disk is full.
	DiskFull func() bool
	// MayLead reports whether replicas on this broker may become leaders.
	MayLead func() bool
	// OnElected is called when a replica wins an election, before it serves.
	OnElected func(*Replica)
	// OnDamage is called each time a replica is found damaged.
	OnDamage func(id storage.ReplicaID, name string, err error)
	// LastCopy reports whether no other broker has an intact copy of a damaged replica.
	LastCopy func(storage.ReplicaID) bool
	// Fail stops the broker, because the raft log or the store is unusable.
	Fail func(error)

	OnApply  func(time.Duration) // how long a batch of commands took to apply; may be nil
	SkipSync bool                // for tests
}

// Host runs the replicas of one broker. Make it with NewHost. Its methods are safe for
// concurrent use after Start, except Close.
type Host struct {
	cfg Config

	raft        *dragonboat.NodeHost // nil before Start
	loader      *raftload.Loader
	together    atomic.Bool                  // StartTogether is running
	round       atomic.Uint64                // number of the current tick round
	workers     uint64                       // step workers; a shard belongs to the worker id % workers
	stepped     [maxExecShards]atomic.Uint64 // round of the last step of each worker
	directoryID string
	store       *storage.Store
	fs          lvfs.FS // of raft
	dir         string
	log         func() Log
	freer       atomic.Pointer[segmentFreer] // nil before Start
	mayFree     atomic.Bool                  // set by FreeSegments

	shrinksLeft atomic.Int64  // see shrinkLog
	logReleased chan struct{} // closed when Close has released the raft log of a failed broker
	removed     removed

	replicas struct {
		sync.RWMutex
		byShard map[uint64]*Replica
	}
	metadata atomic.Pointer[Replica]

	inflight     budget
	buffers      bufferPool
	events       leaderEvents
	sweep        sweeper
	snapshots    notify.Signal
	held         notify.Signal // wakes segmentLoop
	heartbeats   notify.Signal // wakes heartbeatLoop
	unsavedTotal atomic.Int64  // bytes of raft log that no snapshot covers, at the last check of the snapshot loop
	unsavedSince atomic.Int64  // bytes added since that check

	stats struct {
		leaderChanges, dropped, snapshots, snapshotsSent, snapshotsReceived atomic.Int64
	}
}

// NewHost returns a host without replicas.
func NewHost(cfg Config) *Host {
	h := &Host{cfg: cfg, logReleased: make(chan struct{}), snapshots: notify.NewSignal(), held: notify.NewSignal(), heartbeats: notify.NewSignal()}
	h.workers = execShards()
	h.inflight.limit = int64(cfg.InFlightBytes)
	h.events.Signal, h.sweep.now, h.sweep.later = notify.NewSignal(), notify.NewSignal(), notify.NewSignal()
	h.replicas.byShard = make(map[uint64]*Replica)
	if cfg.Peers != nil {
		peer.Handle(cfg.Peers, takeOverMethod, h.serveTakeOver)
		peer.Handle(cfg.Peers, heartbeatsMethod, h.serveHeartbeats)
	}
	return h
}

// Storage is where a Host keeps its replicas.
type Storage struct {
	ClusterID   string
	DirectoryID string // of the broker's data directory
	Dir         string // of raft
	FS          lvfs.FS
	Store       *storage.Store
	Log         raftlog.Options // without OnFailure
	// MaxWaste is how many bytes of the segments of the raft log that are kept for their records may
	// be unneeded, at least. Above it, the waste may be an eighth of these segments.
	MaxWaste int64
	// StockLog makes raft use dragonboat's own log store, and returns the log of a NodeHost. It is
	// for tests.
	StockLog func(*dragonboat.NodeHost) Log
}

// Log is the raft log, as raft and this package use it.
type Log interface {
	raftio.ILogDB
	ReplicaStats(shardID, replicaID uint64) (last uint64, bytes int64)
	Stats() raftlog.Stats
	CheckFiles() error
	Release()
}

// NodeHost returns raft's own host. It is for tests.
func (h *Host) NodeHost() *dragonboat.NodeHost { return h.raft }

// Started reports that Start has succeeded.
func (h *Host) Started() bool { return h.raft != nil }

// Start starts raft, without any replicas.
func (h *Host) Start(s Storage) error {
	installRaftLogger()
	raftsizes.Set()
	registerRaftGauges()
	raftLogger.Store(h.cfg.Log)
	h.directoryID, h.store, h.fs, h.dir = s.DirectoryID, s.Store, s.FS, s.Dir
	if err := errors.Join(renameHostFolder(s.FS, s.Dir), removeTombstones(s.FS, s.Dir, func(string) bool { return true })); err != nil {
		return fmt.Errorf("raft directory %s: %w", s.Dir, err)
	}
	s.Log.OnFailure, s.Log.OnHeld = h.logFailed, h.held.Notify
	factory := raftlog.NewFactory(s.Log)
	cfg := config.NodeHostConfig{
		DeploymentID:        deploymentID(s.ClusterID),
		NodeHostDir:         s.Dir,
		RTTMillisecond:      uint64(tick / time.Millisecond),
		RaftAddress:         s.DirectoryID,
		NodeHostID:          s.DirectoryID, // our registry resolves it to an address
		MaxSendQueueSize:    256 << 20,     // for each broker
		MaxReceiveQueueSize: 32 << 20,
		RaftEventListener:   &h.events,
		Expert: config.ExpertConfig{
			TransportFactory:    h.cfg.Peers.Link.Raft(h.lastLogged),
			NodeRegistryFactory: &h.removed.registry,
			Engine: config.EngineConfig{
				ExecShards: h.workers, CommitShards: 1, ApplyShards: ApplyShards,
				SnapshotShards: snapshotShards, CloseShards: 2,
			},
			LogDB:        config.LogDBConfig{Shards: 1},
			LogDBFactory: watchedFactory{factory, h},
			// With a file system of this type, a raft worker that panics after a failure of the log
			// ends alone, and does not take down the process.
			FS: lvfs.Wrap(newSnapshotFS(s.FS, h.cfg.Log, h.checkSnapshotAllowed), noInjector{}),
		},
	}
	if s.StockLog != nil {
		cfg.Expert.LogDBFactory, cfg.Expert.LogDB = nil, config.GetTinyMemLogDBConfig()
		cfg.Expert.LogDB.Shards = 1
	}
	raft, err := newNodeHost(cfg)
	if err != nil {
		return fmt.Errorf("raft: %w", err)
	}
	h.log = func() Log { return factory.Log() }
	if s.StockLog != nil {
		h.log = func() Log { return s.StockLog(raft) }
	}
	h.raft, h.loader = raft, raftload.New(raft)
	if !rafttick.Start(raft, h.tickRound) {
		h.cfg.Log.Info("idle partitions need more processor time with this version of dragonboat")
	}
	if s.StockLog == nil && s.Log.HoldRetired {
		s.Store.SetRaftLog(raftEntries{factory.Log()})
		h.freer.Store(&segmentFreer{
			store: s.Store, log: factory.Log(), stop: h.cfg.Life.Closing().Done(), diskFull: h.cfg.DiskFull, maxWaste: s.MaxWaste, tried: make(map[uint64]bool),
		})
	}
	return nil
}

// lastLogged returns the last index of a replica that is on stable storage.
func (h *Host) lastLogged(shard, replica uint64) uint64 {
	last, _ := h.log().ReplicaStats(shard, replica)
	return last
}

// newNodeHost is dragonboat.NewNodeHost without its panics. Dragonboat recovers from some of them
// itself, and then returns neither a host nor an error.
func newNodeHost(c config.NodeHostConfig) (host *dragonboat.NodeHost, err error) {
	defer func() {
		if why := recover(); why != nil {
			host, err = nil, fmt.Errorf("%w: %s: %v", mqerr.ErrCorruptLog, c.NodeHostDir, why)
		}
	}()
	host, err = dragonboat.NewNodeHost(c)
	if host == nil && err == nil {
		err = fmt.Errorf("%w: raft can't work with what is in %s", mqerr.ErrCorruptLog, c.NodeHostDir)
	}
	return host, err
}

type noInjector struct{}

func (noInjector) MaybeError(lvfs.Op) error { return nil }

// deploymentID makes raft ignore messages of other clusters.
func deploymentID(clusterID string) uint64 {
	sum := sha256.Sum256([]byte(clusterID))
	return max(1, binary.BigEndian.Uint64(sum[:])) // 0 means none
}

// logFailed is called once if the raft log can't continue. Only damaged data counts as
// ErrCorruptLog: after a disk error, a restart may help.
func (h *Host) logFailed(cause error) {
	kind := mqerr.ErrInternal
	var damage *raftlog.DamageError
	switch {
	case errors.As(cause, &damage):
		kind = mqerr.ErrCorruptLog
	case errors.Is(cause, mqerr.ErrDirLost):
		kind = mqerr.ErrDirLost
	case errors.Is(cause, syscall.ENOSPC), errors.Is(cause, syscall.EDQUOT):
		kind = mqerr.ErrDiskFull
	}
	h.cfg.Fail(fmt.Errorf("raft log: %w", mqerr.Mark(kind, cause)))
}

// Run runs the background loops of the host until the broker closes.
func (h *Host) Run() {
	var loops sync.WaitGroup
	loops.Go(h.leaderLoop)
	loops.Go(h.sweepLoop)
	loops.Go(h.snapshotLoop)
	loops.Go(h.segmentLoop)
	loops.Go(h.heartbeatLoop)
	loops.Wait()
}

// AbortProposals answers all pending proposals, because the broker has failed.
func (h *Host) AbortProposals(why error) { h.Each(func(r *Replica) { r.abortProposals(why) }) }

// Stop stops all replicas: see Replica.Stop.
func (h *Host) Stop() { h.Each((*Replica).Stop) }

// Close stops raft. If the broker has failed, or fails during Close, the raft workers block in the
// raft log until it is released.
func (h *Host) Close() error {
	if h.raft == nil {
		return nil
	}
	closed := make(chan struct{})
	var release sync.WaitGroup
	release.Go(func() {
		select {
		case <-h.cfg.Life.Failed():
			h.log().Release()
			close(h.logReleased)
		case <-closed:
		}
	})
	err := recoverPanic(func() error {
		h.raft.Close()
		return nil
	})
	close(closed)
	release.Wait()
	raftLogger.CompareAndSwap(h.cfg.Log, nil)
	return err
}

// recoverPanic returns the panics of raft functions as errors.
func recoverPanic(call func() error) (err error) {
	defer func() {
		if why := recover(); why != nil {
			err = fmt.Errorf("%w: raft: %v", mqerr.ErrInternal, why)
		}
	}()
	return call()
}

// Log returns the raft log. Call it only after Start.
func (h *Host) Log() Log { return h.log() }

// Replica returns the replica of a shard, nil if this broker has none.
func (h *Host) Replica(shard uint64) *Replica {
	h.replicas.RLock()
	defer h.replicas.RUnlock()
	return h.replicas.byShard[shard]
}

// Each calls fn for all replicas, in no order.
func (h *Host) Each(fn func(*Replica)) {
	h.replicas.RLock()
	all := make([]*Replica, 0, len(h.replicas.byShard))
	for _, r := range h.replicas.byShard {
		all = append(all, r)
	}
	h.replicas.RUnlock()
	for _, r := range all {
		fn(r)
	}
}

func (h *Host) dropReplica(r *Replica) {
	h.replicas.Lock()
	delete(h.replicas.byShard, r.id.Shard)
	h.replicas.Unlock()
	r.Stop()
}

// Metadata returns the replica of the metadata, or nil if the broker has not joined a cluster.
func (h *Host) Metadata() *Replica { return h.metadata.Load() }

// SetMetadata makes r the replica of the metadata.
func (h *Host) SetMetadata(r *Replica) { h.metadata.Store(r) }

// MetadataParked returns why this broker's replica of the metadata is parked, or nil if it is not.
// While it is parked, the broker does not know which topics exist. So it serves no clients, and
// leads no shard that another broker can lead.
func (h *Host) MetadataParked() error {
	if r := h.Metadata(); r != nil && r.Parked() {
		return fmt.Errorf("metadata: %w", r.parkReason())
	}
	return nil
}

// checkSnapshotAllowed refuses snapshots of a parked replica. A snapshot replaces the raft log, and
// a newer build needs the whole log. Raft itself believes that a parked replica has applied
// everything.
func (h *Host) checkSnapshotAllowed(shard uint64) error {
	if r := h.Replica(shard); r != nil && r.Parked() {
		return fmt.Errorf("%s: %w", r.name, r.parkReason())
	}
	return nil
}

// AcceptsChunk reports whether to accept a part of a snapshot from another broker. Raft would end
// the process if the directory of the replica does not exist.
func (h *Host) AcceptsChunk(c *raftpb.Chunk) bool {
	r := h.Replica(c.ShardID)
	return r != nil && r.id.Replica == c.ReplicaID && !r.Stopped() && h.checkSnapshotAllowed(c.ShardID) == nil
}

// Stats are counters since NewHost, and current sizes.
type Stats struct {
	LeaderChanges     int64
	ProposalsDropped  int64 // by raft
	Snapshots         int64 // that truncated a raft log
	SnapshotsSent     int64 // to other brokers
	SnapshotsReceived int64
	InFlightBytes     int64 // of proposals
	UnsavedLogBytes   int64 // raft log that no snapshot covers
	HeldLogBytes      int64 // segments of the raft log that only the store needs
}

// Stats returns the counters.
func (h *Host) Stats() Stats {
	s := Stats{
		LeaderChanges: h.stats.leaderChanges.Load(), ProposalsDropped: h.stats.dropped.Load(),
		Snapshots: h.stats.snapshots.Load(), SnapshotsSent: h.stats.snapshotsSent.Load(), SnapshotsReceived: h.stats.snapshotsReceived.Load(),
		InFlightBytes: h.inflight.used.Load(),
	}
	if f := h.freer.Load(); f != nil {
		s.HeldLogBytes = f.log.Stats().HeldBytes
	}
	h.Each(func(r *Replica) { s.UnsavedLogBytes += r.unsaved.Load() })
	return s
}
