// Package groups coordinates consumer groups, and stores their members and committed offsets.
//
// Each group belongs to one of a fixed number of shards: see SlotOf. Shard is the state machine of
// a shard. The leader of the shard is the coordinator of its groups. Coordinator computes the next
// state of a group with package internal/group, and proposes it as a command. The command contains
// the revision of the group that it replaces. Shard refuses a command if the group has another
// revision, or if a member commits an offset of a partition that it has lost.
//
// The package uses raft and the broker only through the types Raft and Broker.
package groups

import (
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"sync/atomic"
	"time"
	"unicode/utf8"

	"github.com/raftmq/mq/cluster/internal/age"
	"github.com/raftmq/mq/cluster/internal/command"
	"github.com/raftmq/mq/cluster/internal/metadata"
	"github.com/raftmq/mq/internal/mqerr"
	"github.com/raftmq/mq/storage"
)

// maxGroupID is the longest id of a group, in bytes.
const maxGroupID = 255

// SlotOf returns the slot of a group: a key of metadata.State.GroupShards.
func SlotOf(group string) int {
	h := fnv.New32a()
	_, _ = io.WriteString(h, group)
	return int(h.Sum32() % metadata.GroupShardCount)
}

// Raft is this broker's replica of the raft group of a shard.
type Raft interface {
	// LeaderEpoch returns the leader epoch. It returns an error if this broker is not the leader,
	// or not ready to serve the shard.
	LeaderEpoch() (int32, error)
	// Leader returns the broker that leads the shard, -1 if it is unknown.
	Leader() int32
	// Propose proposes a command. done is called exactly once, maybe before Propose returns. It
	// must not block.
	Propose(k command.Kind, body []byte, timeout time.Duration, done func(command.Result))
	// CatchUp waits until the replica has applied everything that was committed before the call.
	CatchUp(context.Context) error
	// ReadError handles an error from a read of the store, and returns the error to report. If the
	// replica is damaged, it is replaced.
	ReadError(error) error
}

// Shard is the state machine of a group shard. Set all fields but KV before the first use. Reads
// are safe for concurrent use.
type Shard struct {
	Name  string // for logs
	ID    storage.ReplicaID
	Store *storage.Store
	Raft  Raft
	Age   *age.Replica
	// Retention is Broker.OffsetsRetention.
	Retention time.Duration

	KV *storage.KV // set by Open

	epoch  int32
	newest atomic.Int64 // see Newest
}

// Open opens the state, and returns its applied index.
func (s *Shard) Open() (uint64, error) {
	kv, err := s.Store.OpenKV(s.ID)
	if err != nil {
		return 0, err
	}
	s.KV = kv
	return kv.Applied(), command.LoadEpoch(kv, &s.epoch)
}

// Sync makes the state durable.
func (s *Shard) Sync() error { return s.KV.Sync() }

// Snapshot returns a snapshot of the state.
func (s *Shard) Snapshot() (*storage.Snapshot, error) { return s.KV.Snapshot() }

// Restore replaces the state by a snapshot, and returns its applied index.
func (s *Shard) Restore(r io.Reader, stop <-chan struct{}) (uint64, error) {
	if err := s.KV.Restore(r, stop); err != nil {
		return 0, err
	}
	return s.KV.Applied(), errors.Join(command.LoadEpoch(s.KV, &s.epoch), s.FindNewest())
}

// Newest returns the newest stamp in the state, age.NoStamp if it is unknown. After Open, it is
// unknown until FindNewest or the next command.
func (s *Shard) Newest() (stamp, end int64) {
	if at := s.newest.Load(); at > 0 {
		return at, 0
	}
	return age.NoStamp, 0
}

// minExpiry is the smallest age at which something in a shard expires.
const minExpiry = 5 * time.Minute

// Ages returns the ages at which something in the shard expires.
func (s *Shard) Ages() []time.Duration {
	return []time.Duration{minExpiry, max(s.Retention, minExpiry)}
}

// Close does nothing.
func (s *Shard) Close() {}

// FindNewest reads all offsets to find the newest stamp.
func (s *Shard) FindNewest() error {
	return s.eachOffset(nil, func(_ []byte, o storedOffset) error {
		s.newest.Store(max(s.newest.Load(), o.commitTime))
		return nil
	})
}

// checkGroupID rejects ids that are too long, and ids that are not UTF-8, because JSON would change
// them.
func checkGroupID(group string) error {
	if group == "" || len(group) > maxGroupID {
		return fmt.Errorf("%w: 1 to %d bytes, not %d", mqerr.ErrInvalidGroupID, maxGroupID, len(group))
	}
	if !utf8.ValidString(group) {
		return fmt.Errorf("%w: not UTF-8", mqerr.ErrInvalidGroupID)
	}
	return nil
}
