package groups

import (
	"errors"
	"maps"
	"math"
	"time"

	"github.com/google/uuid"

	"github.com/raftmq/mq/cluster/internal/command"
	"github.com/raftmq/mq/internal/mqerr"
)

// ExpiryInterval is how often a broker should call Expire. Kafka:
// offsets.retention.check.interval.ms.
const ExpiryInterval = 10 * time.Minute

// Expire deletes groups that were not used for OffsetsRetention. It also deletes offsets of deleted
// topics that PurgeTopic has missed because a commit was in flight or the shard had no leader. It
// handles only groups that this broker coordinates.
func (c *Coordinator) Expire() {
	topics := make(map[uuid.UUID]bool) // topics with committed offsets
	c.broker.Shards(func(s *Shard) { c.expireGroups(s, topics) })
	known := func(id uuid.UUID, _ bool) bool { return c.broker.Metadata().TopicsByID[id] != nil }
	if maps.DeleteFunc(topics, known); len(topics) == 0 {
		return
	}
	if c.broker.Refresh() != nil { // the topics may be new: wait for the next call
		return
	}
	maps.DeleteFunc(topics, known)
	for id := range topics {
		c.PurgeTopic(id)
	}
}

// PurgeTopic deletes the committed offsets of a deleted topic, in the groups that this broker
// coordinates. It does not wait for the result. The offsets are not visible any more in any case,
// because their keys contain the id of the topic.
func (c *Coordinator) PurgeTopic(id uuid.UUID) {
	c.broker.Shards(func(s *Shard) {
		if _, err := s.Raft.LeaderEpoch(); err == nil {
			s.Raft.Propose(command.PurgeTopic, id[:], c.broker.ProposeTimeout, c.logRefusal(s, "purge of offsets"))
		}
	})
}

// expireGroups proposes to expire groups that had no member and no commit for OffsetsRetention, and
// empty groups without offsets. A single recent commit keeps all offsets of a group. It adds all
// topics with committed offsets to topics.
func (c *Coordinator) expireGroups(s *Shard, topics map[uuid.UUID]bool) {
	if _, err := s.Raft.LeaderEpoch(); err != nil {
		return
	}
	before := int64(math.MinInt64) // expires nothing
	if c.broker.OffsetsRetention >= 0 {
		before = c.broker.Clock.OlderThan(s.Age, c.broker.OffsetsRetention)
	}
	due, err := s.expired(before, topics)
	if err != nil {
		if !errors.Is(err, mqerr.ErrClosed) {
			c.broker.Log.Error("groups could not be read", "replica", s.Name, "error", s.Raft.ReadError(err))
		}
		return
	}
	for name, revision := range due {
		c.propose(s, command.ExpireGroup, Delete{Group: name, Revision: revision, Before: before}, c.logRefusal(s, "expiry of a group"))
	}
}

// logRefusal logs the error of a command. The next Expire tries again.
func (c *Coordinator) logRefusal(s *Shard, what string) func(command.Result) {
	return func(res command.Result) {
		if res.Err != nil && !errors.Is(res.Err, mqerr.ErrLeaderNotAvailable) {
			c.broker.Log.Warn(what+" was refused", "replica", s.Name, "error", res.Err)
		}
	}
}

// expired returns the groups to expire, with their revisions. It adds all topics with committed
// offsets to topics.
func (s *Shard) expired(before int64, topics map[uuid.UUID]bool) (map[string]uint64, error) {
	states, err := s.states(nil)
	if err != nil {
		return nil, err
	}
	newest := make(map[string]int64) // newest commit of each group
	err = s.eachOffset(nil, func(key []byte, o storedOffset) error {
		if name, topicID, _, ok := splitOffsetKey(key); ok {
			topics[topicID] = true
			newest[name] = max(newest[name], o.commitTime)
		}
		return nil
	})
	due := make(map[string]uint64)
	for name, at := range newest {
		switch state := states[name]; {
		case at >= before:
		case state == nil:
			due[name] = 0
		case state.Size() == 0 && state.EmptySince < before:
			due[name] = state.Revision
		}
	}
	for name, state := range states {
		if state.Queue.ID != 0 { // its partitions may have records that wait for months
			delete(due, name)
		} else if _, has := newest[name]; !has && state.Size() == 0 {
			due[name] = state.Revision
		}
	}
	return due, err
}
