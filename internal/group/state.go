package group

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/raftmq/mq/internal/group/classic"
	"github.com/raftmq/mq/internal/mqerr"
)

// Partition is a partition of a topic. A topic that is created again has another id.
type Partition struct {
	Topic  uuid.UUID
	Number int32
}

func comparePartitions(a, b Partition) int {
	return cmp.Or(slices.Compare(a.Topic[:], b.Topic[:]), cmp.Compare(a.Number, b.Number))
}

// Tenure has the group epochs at which a partition was assigned to a member, and revoked from
// it; Revoked is 0 if it was not.
type Tenure struct {
	Since, Revoked int32
}

// Subscription has the topics and settings of a member.
type Subscription struct {
	Topics           []string // sorted, without duplicates
	Pattern          string   // RE2, matches whole topic names; in addition to Topics
	Assignor         string   // "": uniform
	SessionTimeout   time.Duration
	RebalanceTimeout time.Duration
	Queue            bool // see Queue
}

func (s Subscription) equal(o Subscription) bool {
	return slices.Equal(s.Topics, o.Topics) && s.Pattern == o.Pattern && s.Assignor == o.Assignor &&
		s.SessionTimeout == o.SessionTimeout && s.RebalanceTimeout == o.RebalanceTimeout && s.Queue == o.Queue
}

// sameTopics reports whether two subscriptions have the same topics and assignor.
func (s Subscription) sameTopics(o Subscription) bool {
	return slices.Equal(s.Topics, o.Topics) && s.Pattern == o.Pattern && s.Assignor == o.Assignor
}

// Member is a member of a group. A Member of a State is immutable.
type Member struct {
	ID         string
	InstanceID string // of a static member
	ClientID   string
	Subscription

	// Seen is the newest member epoch in its heartbeats when this record was stored.
	// Heartbeats with an older epoch are out of date. A queue member with an older epoch may
	// not know the assignment of its subscription.
	Seen int32
	// Away marks a static member that has left and may return. It keeps its partitions until
	// its session expires.
	Away bool

	Held   map[Partition]Tenure
	Target []Partition // partitions that it should hold, sorted
}

func (m *Member) clone() *Member {
	c := *m
	c.Held = maps.Clone(m.Held)
	return &c
}

func (m *Member) equal(o *Member) bool {
	return m.ID == o.ID && m.InstanceID == o.InstanceID && m.ClientID == o.ClientID && m.Subscription.equal(o.Subscription) &&
		m.Seen == o.Seen && m.Away == o.Away && maps.Equal(m.Held, o.Held) && slices.Equal(m.Target, o.Target)
}

// Assigned returns the partitions that the member may read, sorted.
func (m *Member) Assigned() []Partition { return m.held(false) }

// Revoking returns the partitions that the member has not released yet, sorted.
func (m *Member) Revoking() []Partition { return m.held(true) }

// Revoked returns the group epoch of the oldest revocation that is not complete, or 0.
func (m *Member) Revoked() int32 {
	var oldest int32
	for _, t := range m.Held {
		if t.Revoked != 0 && (oldest == 0 || t.Revoked < oldest) {
			oldest = t.Revoked
		}
	}
	return oldest
}

func (m *Member) held(revoked bool) []Partition {
	var out []Partition
	for p, t := range m.Held {
		if (t.Revoked != 0) == revoked {
			out = append(out, p)
		}
	}
	slices.SortFunc(out, comparePartitions)
	return out
}

// has reports whether the member may read a partition.
func (m *Member) has(p Partition) bool {
	t, ok := m.Held[p]
	return ok && t.Revoked == 0
}

// targets reports whether a partition is in the target of the member.
func (m *Member) targets(p Partition) bool {
	_, ok := slices.BinarySearchFunc(m.Target, p, comparePartitions)
	return ok
}

// hasTarget reports whether the member holds exactly its target.
func (m *Member) hasTarget() bool {
	return len(m.Held) == len(m.Target) && !slices.ContainsFunc(m.Target, func(p Partition) bool { return !m.has(p) })
}

// MayCommit reports whether a commit with a member epoch is valid for a partition: the member
// still holds it, and got it at this epoch or before.
func (m *Member) MayCommit(p Partition, epoch int32) bool {
	t, ok := m.Held[p]
	return ok && epoch >= t.Since
}

// State is a group with its members. It is immutable.
type State struct {
	Revision   uint64 // of the stored group; increases with each change
	Epoch      int32  // increases with each change of members, subscriptions or topics
	TopicsHash uint64 // of the topics from which the target was computed
	EmptySince int64  // ms since 1970: when the last member left; 0 if there are members
	Members    map[string]*Member

	// Classic is set if the last members had the classic protocol. Then Members is empty, and Epoch
	// is the generation.
	Classic *classic.State

	Queue Queue

	hashed *Topics // of the last comparison with TopicsHash
}

// Size returns the number of members, of either protocol.
func (s *State) Size() int {
	if s.Classic != nil {
		return len(s.Classic.Members)
	}
	return len(s.Members)
}

// WithClassic returns the next state after a change of classic members. now is in ms since 1970.
func (s *State) WithClassic(c *classic.State, now int64) *State {
	next := &State{Revision: s.Revision + 1, Epoch: c.Generation, Classic: c, Queue: s.Queue}
	next.Queue.Active = false
	if len(c.Members) == 0 {
		next.EmptySince = cmp.Or(s.EmptySince, now)
	}
	return next
}

// Settled reports whether each member holds exactly its target.
func (s *State) Settled() bool {
	if s.Classic != nil {
		return !s.Classic.Rebalancing
	}
	for _, m := range s.Members {
		if !m.hasTarget() {
			return false
		}
	}
	return true
}

// EpochOf returns the member epoch to show for a member: that of the group if the member holds
// its target.
func (s *State) EpochOf(m *Member) int32 {
	if m.hasTarget() {
		return s.Epoch
	}
	return m.Seen
}

// Reads reports whether any member subscribes to a topic.
func (s *State) Reads(topic string) bool {
	for _, m := range s.Members {
		if m.Covers(topic) {
			return true
		}
	}
	return s.Classic != nil && s.Classic.Reads(topic)
}

// ids returns the ids of the members, sorted.
func (s *State) ids() []string { return slices.Sorted(maps.Keys(s.Members)) }

// Answer returns the response to a heartbeat that changes nothing. s must be a result of Next.
func (s *State) Answer(id string) Answer {
	m := s.Members[id]
	if m == nil {
		return Answer{Err: fmt.Errorf("%w: %s", mqerr.ErrUnknownMember, id)}
	}
	if m.Queue {
		return Answer{Epoch: s.Epoch, Assigned: s.hashed.Partitions(m.Subscription), QueueID: s.Queue.ID}
	}
	return Answer{Epoch: s.Epoch, Assigned: m.Assigned()}
}
