package groups

import (
	"cmp"
	"slices"

	"github.com/raftmq/mq/internal/api"
)

// Stats is a group that this broker coordinates.
type Stats struct {
	Group      string
	Members    int
	Rebalances int64 // number of rebalances since the group was created
	Partitions []PartitionStats
}

// PartitionStats has the committed offset of a group for a partition.
type PartitionStats struct {
	Topic     string
	Partition int32
	Committed int64
	Lag       int64 // number of records after Committed; -1 if this broker has no replica of the partition
}

// Stats returns the groups that this broker coordinates, sorted by name. Groups that can't be read
// are left out.
func (c *Coordinator) Stats() (out []Stats) {
	groups := make(map[string]*Stats)
	of := func(name string) *Stats {
		g := groups[name]
		if g == nil {
			g = &Stats{Group: name}
			groups[name] = g
		}
		return g
	}
	meta := c.broker.Metadata()
	c.broker.Shards(func(s *Shard) {
		if _, err := s.Raft.LeaderEpoch(); err != nil {
			return
		}
		states, err := s.states(nil)
		if err != nil {
			return
		}
		for name, state := range states {
			g := of(name)
			g.Members, g.Rebalances = state.Size(), int64(state.Epoch)
		}
		_ = s.eachOffset(nil, func(key []byte, o storedOffset) error {
			name, topicID, partition, ok := splitOffsetKey(key)
			t := meta.TopicsByID[topicID]
			if !ok || t == nil || int(partition) >= len(t.Partitions) {
				return nil
			}
			if state, ok := states[name]; ok && typeOf(state) == api.GroupQueue {
				return nil // its committed offsets never advance
			}
			p := PartitionStats{Topic: t.Name, Partition: partition, Committed: o.offset, Lag: -1}
			if end, ok := c.broker.LogEnd(t.Partitions[partition].ID); ok {
				p.Lag = max(end-o.offset, 0)
			}
			g := of(name)
			g.Partitions = append(g.Partitions, p)
			return nil
		})
	})
	for _, g := range groups {
		slices.SortFunc(g.Partitions, func(a, b PartitionStats) int {
			return compare(api.TopicPartition{Topic: a.Topic, Partition: a.Partition}, api.TopicPartition{Topic: b.Topic, Partition: b.Partition})
		})
		out = append(out, *g)
	}
	slices.SortFunc(out, func(a, b Stats) int { return cmp.Compare(a.Group, b.Group) })
	return out
}
