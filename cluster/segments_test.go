package cluster

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/raftmq/mq/cluster/internal/shard"
	"github.com/raftmq/mq/internal/api"
)

// withOldSegments is a cluster of three brokers with a topic of large batches. Raft does not need the
// segments any more that have the first ones.
func withOldSegments(t *testing.T, onDisk bool) (c *several, values []string) {
	t.Helper()
	needsOurLog(t, "all records are in the store")
	c = newSeveral(t, 0)
	c.onDisk, c.segmentBytes = onDisk, 256<<10
	for id := range int32(3) {
		c.add(id + 1)
	}
	c.ready()
	c.threeVoters()
	c.create("t", 1)
	for _, n := range c.nodes {
		waitFor(t, "large batches to stay in the raft log", func() bool { return !onDisk || n.batchesInLog.Load() })
	}
	put := func() {
		for range 10 {
			values = append(values, fmt.Sprintf("record %d %s", len(values), strings.Repeat("x", 100<<10)))
			c.put("t", 0, values[len(values)-1])
		}
		end := c.leader("t", 0).endOf(t, "t", 0)
		for _, n := range c.nodes {
			waitFor(t, "all brokers to have the records", func() bool { return n.endOf(t, "t", 0) == end })
		}
	}
	put()
	for _, n := range c.nodes {
		n.host.Each(func(r *shard.Replica) {
			if err := r.SaveSnapshot(); err != nil {
				t.Error(err)
			}
		})
	}
	put()
	for id, n := range c.nodes {
		if held := n.host.Log().Stats().HeldBytes; held < 2*c.segmentBytes {
			t.Fatalf("broker %d: only %d bytes of the raft log are held for records", id, held)
		}
	}
	return c, values
}

// Only the replicas with records in a damaged old segment are replaced.
func TestDamage_OldSegmentOfRaftLogReplacesReplica(t *testing.T) {
	t.Parallel()
	c, values := withOldSegments(t, true)
	id := c.notLeading("t", 0)
	old := c.number(id, "t", 0)
	if err := c.nodes[id].Close(); err != nil {
		t.Fatal(err)
	}
	hurtOnDisk(t, filepath.Join(c.cfgs[id].Dir, raftDir), "record 3")
	n := c.open(id)
	c.ready()
	waitFor(t, "the damage to be found", func() bool {
		_, _ = copyOf(n, "t", 0)
		st := n.Stats()
		return st.Damaged+int(st.Replaced) == 1
	})
	c.replaced(id, "t", 0, old)
	c.sameEverywhere("t", 0, values)
	if err := n.Failure(); err != nil {
		t.Error(err)
	}
}

func TestTrim_FreesSegmentsOfRaftLog(t *testing.T) {
	t.Parallel()
	for _, onDisk := range []bool{true, false} {
		t.Run(fmt.Sprintf("onDisk=%v", onDisk), func(t *testing.T) {
			t.Parallel()
			c, values := withOldSegments(t, onDisk)
			c.sameEverywhere("t", 0, values)
			resp, err := c.leader("t", 0).TrimTopic(timeout(t), &api.TrimTopicRequest{
				Partitions: []api.TrimPartition{{TopicPartition: api.TopicPartition{Topic: "t"}, Offset: int64(len(values))}},
			})
			if err != nil || resp.Partitions[0].Err != nil {
				t.Fatal(resp, err)
			}
			for id, n := range c.nodes {
				waitFor(t, fmt.Sprintf("broker %d to free its segments", id), func() bool { return n.host.Log().Stats().HeldBytes == 0 })
			}
		})
	}
}

// Nothing is written after the deletion, and an idle topic has entries in most segments.
func TestTopic_DeleteFreesSegmentsOfRaftLog(t *testing.T) {
	t.Parallel()
	needsOurLog(t, "all records are in the store")
	for _, full := range []bool{false, true} {
		t.Run(fmt.Sprintf("full=%v", full), func(t *testing.T) {
			t.Parallel()
			const segment = 1 << 20
			var disk fakeDisk
			var segments sickDisk
			disk.free.Store(10 << 30)
			cfg := Config{Dir: "/data", SnapshotBytes: 8 * segment, Test: TestSeams{
				StoreFS: vfs.NewMem(), RaftFS: segments.raft(), DiskFree: disk.usage, SegmentBytes: segment,
			}}
			n := openNode(t, cfg)
			waitFor(t, "large batches to stay in the raft log", n.batchesInLog.Load)
			newTopic(t, n, "gone", 1, nil)
			newTopic(t, n, "stays", 1, nil)
			var want []string
			for i := range 200 {
				mustProduce(t, n, "gone", 0, strings.Repeat("x", 100<<10))
				if i%15 == 0 {
					want = append(want, fmt.Sprint(i))
					if full { // only then does so little waste make the store copy large batches
						want[len(want)-1] += strings.Repeat("y", 33<<10)
					}
					mustProduce(t, n, "stays", 0, want[len(want)-1])
				}
			}
			if full {
				disk.free.Store(0)
				n.waitFenced(t, true)
				segments.fail(syscall.ENOSPC) // the store can still write: it has its reserve
			}
			deleteTopicNamed(t, n, "gone")
			waitFor(t, "only the previous, the current and the next segment to be left", func() bool {
				return n.host.Log().Stats().DiskBytes <= 3*segment
			})
			if err := n.Close(); err != nil {
				t.Fatal(err)
			}
			if got := readAll(t, openNode(t, cfg), "stays", 0, 0); !slices.Equal(got, want) {
				t.Errorf("the other topic has changed: %d records, want %d", len(got), len(want))
			}
		})
	}
}
