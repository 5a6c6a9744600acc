package groups

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/raftmq/mq/cluster/internal/command"
	"github.com/raftmq/mq/cluster/internal/feature"
	"github.com/raftmq/mq/cluster/internal/metadata"
	"github.com/raftmq/mq/internal/api"
	"github.com/raftmq/mq/internal/group"
	"github.com/raftmq/mq/internal/mqerr"
)

// heartbeat is a heartbeat with a waiting caller.
type heartbeat struct {
	*group.Heartbeat
	group   string
	host    string
	shard   uint64
	arrived time.Time
	noWait  atomic.Bool // answer it also without news
	answer  chan group.Answer
}

func (h *heartbeat) reply(a group.Answer) {
	select {
	case h.answer <- a: // has capacity for one answer
	default:
	}
}

// GroupHeartbeat handles the heartbeat of a member, which can also join or leave the group. It
// waits up to MaxWait for a new assignment.
func (s Service) GroupHeartbeat(ctx context.Context, req *api.GroupHeartbeatRequest) (*api.GroupHeartbeatResponse, error) {
	if err := checkGroupID(req.Group); err != nil {
		return nil, err
	}
	b := &s.c.broker
	h, err := b.checkHeartbeat(req)
	if err == nil {
		err = b.checkLoaded()
	}
	if err == nil && h.Queue && h.Epoch == api.JoinEpoch {
		err = b.Metadata().CheckFeature("a queue group", feature.FieldsLevel(uint8(command.ChangeGroup), ChangeGroup{Queue: true}))
	}
	if err != nil {
		return nil, fmt.Errorf("group %s: %w", req.Group, err)
	}
	if !h.Queue {
		h.Owned = partitions(b.Metadata(), req.Owned)
	}
	shard, err := s.shard(ctx, req.Group, h.Epoch == api.JoinEpoch)
	switch {
	case err != nil:
		return nil, err
	case shard == nil && h.Epoch < 0: // the group does not exist, so the member has left
		return &api.GroupHeartbeatResponse{MemberEpoch: h.Epoch, Interval: b.HeartbeatInterval}, nil
	case shard == nil:
		return nil, fmt.Errorf("group %s: %w: %s", req.Group, mqerr.ErrUnknownMember, h.MemberID)
	}
	waiting := &heartbeat{Heartbeat: h, group: req.Group, host: req.ClientHost, shard: shard.ID.Shard, arrived: b.Clock.Monotonic(), answer: make(chan group.Answer, 1)}
	// A member sends no other heartbeat while it waits, so the wait must be shorter than its session.
	a, err := s.c.handle(ctx, waiting, min(req.MaxWait, h.SessionTimeout/3))
	if err == nil {
		err = a.Err
	}
	if err != nil {
		return nil, fmt.Errorf("group %s: %w", req.Group, err)
	}
	return &api.GroupHeartbeatResponse{
		MemberEpoch: a.Epoch, Interval: min(b.HeartbeatInterval, max(h.SessionTimeout/3, api.MinSession/3)),
		Assignment: topicPartitions(b.Metadata(), a.Assigned), QueueID: a.QueueID,
	}, nil
}

// checkHeartbeat checks the subscription of a member, and sets its defaults.
func (b *Broker) checkHeartbeat(req *api.GroupHeartbeatRequest) (*group.Heartbeat, error) {
	h := &group.Heartbeat{
		MemberID: req.MemberID, InstanceID: req.InstanceID, ClientID: req.ClientID, Epoch: req.MemberEpoch,
		Subscription: group.Subscription{
			Topics: slices.Clone(req.Topics), Pattern: req.Pattern, Assignor: req.Assignor,
			SessionTimeout: req.SessionTimeout, RebalanceTimeout: req.RebalanceTimeout, Queue: req.Queue,
		},
	}
	slices.Sort(h.Topics)
	h.Topics = slices.Compact(h.Topics)
	h.SessionTimeout = cmp.Or(h.SessionTimeout, b.SessionTimeout)
	h.RebalanceTimeout = cmp.Or(h.RebalanceTimeout, b.RebalanceTimeout)
	if h.Epoch >= 0 {
		if s := h.SessionTimeout; s < api.MinSession || s > api.MaxSession {
			return nil, fmt.Errorf("%w: session timeout %s, want %s to %s", mqerr.ErrInvalidRequest, s, api.MinSession, api.MaxSession)
		}
		if s := h.RebalanceTimeout; s < api.MinSession || s > api.MaxRebalance {
			return nil, fmt.Errorf("%w: rebalance timeout %s, want %s to %s", mqerr.ErrInvalidRequest, s, api.MinSession, api.MaxRebalance)
		}
	}
	return h, h.Check()
}

// handle sends a heartbeat to the inbox and waits for the answer. After wait, it asks for an answer
// without news.
func (c *Coordinator) handle(ctx context.Context, h *heartbeat, wait time.Duration) (group.Answer, error) {
	var over <-chan time.Time
	if wait > 0 {
		timer := time.NewTimer(wait)
		defer timer.Stop()
		over = timer.C
	} else {
		h.noWait.Store(true)
	}
	if err := c.send(h); err != nil {
		return group.Answer{}, err
	}
	for {
		select {
		case a := <-h.answer:
			return a, nil
		case <-over:
			c.answerNow(h)
		case <-ctx.Done():
			c.answerNow(h)
			return group.Answer{}, fmt.Errorf("%w: %w", mqerr.ErrTimeout, mqerr.Ended(ctx))
		case <-c.broker.Closing:
			return group.Answer{}, mqerr.ErrLeaderNotAvailable
		}
	}
}

// send puts a heartbeat into the inbox.
func (c *Coordinator) send(h *heartbeat) error {
	c.inbox.Lock()
	full := len(c.inbox.heartbeats) >= maxInbox
	if !full {
		c.inbox.heartbeats = append(c.inbox.heartbeats, h)
	}
	c.inbox.Unlock()
	if full {
		return fmt.Errorf("%w: %d heartbeats are waiting", mqerr.ErrBusy, maxInbox)
	}
	c.wakeUp()
	return nil
}

// answerNow makes Run answer a heartbeat without news.
func (c *Coordinator) answerNow(h *heartbeat) {
	h.noWait.Store(true)
	c.call(func() {
		if g := c.find(h.shard, h.group); g != nil && g.held[h.MemberID] == h {
			g.release(h.MemberID)
		}
	})
}

// Holds reports whether a heartbeat of a member waits for news. It is for tests.
func (c *Coordinator) Holds(groupID, memberID string) bool {
	held := make(chan bool, 1)
	c.call(func() {
		g := c.find(metadata.FirstGroupShardID+uint64(SlotOf(groupID)), groupID)
		held <- g != nil && g.held[memberID] != nil
	})
	return <-held
}

// partitions converts partitions to those of package group, which use topic ids, and removes
// duplicates. Partitions of deleted topics are kept only if they have a topic id.
func partitions(s *metadata.State, tps []api.TopicPartition) []group.Partition {
	seen := make(map[group.Partition]bool, len(tps))
	out := make([]group.Partition, 0, len(tps))
	for _, tp := range tps {
		p := group.Partition{Topic: tp.TopicID, Number: tp.Partition}
		if t := s.Topics[tp.Topic]; p.Topic == uuid.Nil && t != nil {
			p.Topic = t.ID
		}
		if p.Topic != uuid.Nil && !seen[p] {
			seen[p] = true
			out = append(out, p)
		}
	}
	return out
}

// topicPartitions adds the names of topics, and removes partitions of deleted topics.
func topicPartitions(s *metadata.State, ps []group.Partition) []api.TopicPartition {
	out := make([]api.TopicPartition, 0, len(ps))
	for _, p := range ps {
		if t := s.TopicsByID[p.Topic]; t != nil {
			out = append(out, t.TopicPartition(int(p.Number)))
		}
	}
	slices.SortFunc(out, compare)
	return out
}

func compare(a, b api.TopicPartition) int {
	return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
}
