package shard

import (
	"context"
	"errors"
	"fmt"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/raftpb"

	"github.com/raftmq/mq/internal/mqerr"
	"github.com/raftmq/mq/storage"
)

// Members are the members of a raft group according to its log: by replica id, the directory id of
// the broker.
type Members struct {
	Voters, Learners map[uint64]string

	r      *Replica
	change uint64 // index of the last membership change
	shrunk bool   // a member was removed at some time
}

// Members returns the members of the replica's raft group.
func (r *Replica) Members(ctx context.Context) (Members, error) {
	defer r.pacer.keepAwake()()
	m, err := r.host.raft.SyncGetShardMembership(ctx, r.id.Shard)
	if err != nil {
		return Members{}, raftError(r, err)
	}
	return Members{Voters: m.Nodes, Learners: m.NonVotings, r: r, change: m.ConfigChangeID, shrunk: len(m.Removed) > 0}, nil
}

// MaySkipLearners reports whether the leader may have stopped sending heartbeats to learners. Raft sends
// them none while a linearizable read waits for other voters. If the last other voter is removed at that
// time, the read waits until there is a second voter again.
func (m Members) MaySkipLearners() bool { return m.shrunk && len(m.Voters) == 1 }

// Probe makes the leader send missing entries to a learner, as if the learner had answered a heartbeat.
// It confirms neither entries nor reads.
func (m Members) Probe(learner uint64) {
	m.r.host.cfg.Peers.Link.Deliver(raftpb.Message{Type: raftpb.HeartbeatResp, ShardID: m.r.id.Shard, To: m.r.id.Replica, From: learner})
}

// AddLearner adds a replica without a vote. All changes fail if the membership has changed since m
// was read.
func (m Members) AddLearner(ctx context.Context, replica uint64, directoryID string) error {
	defer m.r.pacer.keepAwake()()
	return raftError(m.r, m.r.host.raft.SyncRequestAddNonVoting(ctx, m.r.id.Shard, replica, directoryID, m.change))
}

// AddVoter adds a voter, or promotes a learner.
func (m Members) AddVoter(ctx context.Context, replica uint64, directoryID string) error {
	defer m.r.pacer.keepAwake()()
	return raftError(m.r, m.r.host.raft.SyncRequestAddReplica(ctx, m.r.id.Shard, replica, directoryID, m.change))
}

// Remove removes a replica from the group.
func (m Members) Remove(ctx context.Context, replica uint64) error {
	defer m.r.pacer.keepAwake()()
	return raftError(m.r, m.r.host.raft.SyncRequestDeleteReplica(ctx, m.r.id.Shard, replica, m.change))
}

func raftError(r *Replica, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%s: %w: raft: %w", r.name, mqerr.ErrLeaderNotAvailable, err)
}

// LeadsRaftGroup reports whether the replica leads its raft group. Even a parked replica may.
func (r *Replica) LeadsRaftGroup() bool {
	leader, _, known, err := r.host.raft.GetLeaderID(r.id.Shard)
	return err == nil && known && leader == r.id.Replica
}

// Remove stops a replica for good and frees its disk space. After an error the replica stays in the
// host, so that Remove can be called again. After a crash, the next start removes the remaining
// data.
func (h *Host) Remove(r *Replica) error {
	r.Stop()
	err := h.raft.StopReplica(r.id.Shard, r.id.Replica)
	if err != nil && !errors.Is(err, dragonboat.ErrShardNotFound) {
		return fmt.Errorf("%s: stop: %w", r.name, err)
	}
	r.sm.Close() // wakes its readers
	if err := h.RemoveData(r.id); err != nil {
		return err
	}
	r.sm.Close() // raft may have applied commands until now
	h.dropReplica(r)
	return nil
}

// RemoveData frees the disk space of a replica that is not running.
func (h *Host) RemoveData(id storage.ReplicaID) error {
	ctx, cancel := context.WithTimeout(h.cfg.Life.Closing(), removeTimeout)
	defer cancel()
	err := recoverPanic(func() error { return h.raft.SyncRemoveData(ctx, id.Shard, id.Replica) })
	if err != nil {
		return fmt.Errorf("replica %v: remove raft log: %w", id, err)
	}
	h.removed.add(id)
	h.shrinksLeft.Store(shrinkIntervals)
	if err := h.store.Drop(id); err != nil {
		return fmt.Errorf("replica %v: %w", id, err)
	}
	return nil
}

// Stored returns all replicas with data in the store or in the raft log. If the store is damaged,
// replicas that are only in the store are missing.
func (h *Host) Stored() ([]storage.ReplicaID, error) {
	ids, err := h.store.Replicas()
	if errors.Is(err, mqerr.ErrCorruptLog) {
		h.cfg.Log.Warn("data of deleted replicas is not removed: the store can't list its replicas", "error", err)
	} else if err != nil {
		return nil, err
	}
	for _, l := range h.raft.GetNodeHostInfo(dragonboat.NodeHostInfoOption{}).LogInfo {
		ids = append(ids, storage.ReplicaID{Shard: l.ShardID, Replica: l.ReplicaID})
	}
	return ids, nil
}
