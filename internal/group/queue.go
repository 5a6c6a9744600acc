package group

import (
	"fmt"
	"slices"

	"github.com/google/uuid"

	"github.com/raftmq/mq/internal/mqerr"
)

// Queue is the state of a group that has had queue members (KIP-932). A queue member reads all
// partitions of its topics, so it has no Target and holds nothing.
type Queue struct {
	ID      uint64      // 0 if the group never had a queue member: see api.DescribeGroupResponse.QueueID
	Active  bool        // the current members, or the last members, are queue members
	Changed int32       // group epoch of the last change of State.TopicsHash
	Topics  []uuid.UUID // that queue members have ever subscribed to; some may be deleted
}

// pruneQueueTopics is the length of Queue.Topics from which deleted topics are removed. They are not
// removed at once, because a new topic seems deleted to a coordinator with old metadata.
const pruneQueueTopics = 1024

// checkType returns an error if the group has members of another type than the sender of a heartbeat.
func (t *step) checkType(h *Heartbeat) error {
	switch {
	case len(t.now.Members) == 0 || h.Queue == t.now.Queue.Active:
		return nil
	case h.Queue:
		return fmt.Errorf("%w: the group has ordinary members; stop them before using it as a queue group", mqerr.ErrInconsistentGroup)
	}
	return fmt.Errorf("%w: the group has queue members; stop them before using it as an ordinary group", mqerr.ErrInconsistentGroup)
}

// addQueueTopics adds the topics of the members to Queue.Topics.
func (t *step) addQueueTopics() {
	ids := slices.Clone(t.now.Queue.Topics)
	if len(ids) >= pruneQueueTopics {
		ids = slices.DeleteFunc(ids, func(id uuid.UUID) bool { _, ok := t.in.Topics.Topic(id); return !ok })
	}
	for _, topic := range t.in.Topics.subscribed(t.now.Members) {
		ids = append(ids, topic.ID)
	}
	slices.SortFunc(ids, func(a, b uuid.UUID) int { return slices.Compare(a[:], b[:]) })
	t.now.Queue.Topics = slices.Compact(ids)
}

// Partitions returns all partitions of a subscription: the assignment of a queue member.
func (t *Topics) Partitions(s Subscription) (out []Partition) {
	r := resolver{topics: t}
	for _, i := range r.topicsOf(s) {
		for n := range t.all[i].Partitions {
			out = append(out, Partition{t.all[i].ID, n})
		}
	}
	return out
}
