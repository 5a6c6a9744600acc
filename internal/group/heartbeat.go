package group

import (
	"fmt"
	"slices"
	"unicode/utf8"

	"github.com/raftmq/mq/internal/api"
	"github.com/raftmq/mq/internal/mqerr"
	"github.com/raftmq/mq/internal/topic"
)

// Limits of a heartbeat.
const (
	maxName    = 255 // bytes of member, instance and client ids
	maxPattern = 4096
	maxTopics  = 10000 // in one subscription
)

// Heartbeat is a heartbeat of a member. Epoch is its member epoch, or one of the special
// epochs of package api.
type Heartbeat struct {
	MemberID   string
	InstanceID string
	ClientID   string
	Epoch      int32
	Subscription
	Owned []Partition // all partitions that it still reads
}

// Check returns an error for a heartbeat that is invalid in any state.
func (h *Heartbeat) Check() error {
	for what, s := range map[string]string{"member id": h.MemberID, "instance id": h.InstanceID, "client id": h.ClientID} {
		if len(s) > maxName || !utf8.ValidString(s) {
			return fmt.Errorf("%w: %s: at most %d bytes of UTF-8", mqerr.ErrInvalidRequest, what, maxName)
		}
	}
	switch {
	case h.MemberID == "":
		return fmt.Errorf("%w: no member id", mqerr.ErrInvalidRequest)
	case h.Epoch < api.LeaveStaticEpoch:
		return fmt.Errorf("%w: member epoch %d", mqerr.ErrInvalidRequest, h.Epoch)
	case h.Epoch == api.LeaveStaticEpoch && h.InstanceID == "":
		return fmt.Errorf("%w: a static member needs an instance id", mqerr.ErrInvalidRequest)
	case h.Queue && h.InstanceID != "":
		return fmt.Errorf("%w: a member of a queue group can't have an instance id", mqerr.ErrInvalidRequest)
	case h.Epoch < 0: // the member leaves, so its subscription does not matter
		return nil
	case h.Epoch == api.JoinEpoch && len(h.Owned) > 0:
		return fmt.Errorf("%w: a member that joins can't own partitions", mqerr.ErrInvalidRequest)
	case len(h.Topics) == 0 && h.Pattern == "":
		return fmt.Errorf("%w: neither topics nor a pattern", mqerr.ErrInvalidRequest)
	case len(h.Topics) > maxTopics:
		return fmt.Errorf("%w: %d topics, at most %d", mqerr.ErrInvalidRequest, len(h.Topics), maxTopics)
	}
	for _, name := range h.Topics {
		if err := topic.CheckName(name); err != nil {
			return err
		}
	}
	if _, err := compile(h.Pattern); err != nil {
		return err
	}
	return checkAssignor(h.Assignor)
}

// Answer is the response to a heartbeat. If Err is set, the other fields have no meaning.
type Answer struct {
	Epoch    int32
	Assigned []Partition // the member must release all others
	QueueID  uint64      // for a queue member
	// Known reports that the member has this information already, so the response can wait.
	Known bool
	Err   error
}

// knows reports whether the sender of the heartbeat knows the state of m: it owns all its
// partitions, and has seen the epochs of all revocations.
func (h *Heartbeat) knows(s *State, m *Member) bool {
	if h.Epoch <= 0 {
		return false
	}
	if m.Queue {
		return h.Epoch >= max(m.Seen, s.Queue.Changed)
	}
	assigned := 0
	for _, p := range h.Owned {
		if m.Held[p].Revoked == 0 {
			assigned++
		}
	}
	for _, t := range m.Held {
		switch {
		case t.Revoked == 0:
			assigned--
		case t.Revoked > h.Epoch:
			return false
		}
	}
	return assigned == 0
}

// checkEpoch returns an error if the heartbeat is older or newer than the stored state of m.
func (h *Heartbeat) checkEpoch(m *Member, epoch int32) error {
	if h.InstanceID != m.InstanceID {
		return fmt.Errorf("%w: member %s has instance id %q, not %q", mqerr.ErrInvalidRequest, m.ID, m.InstanceID, h.InstanceID)
	}
	if h.Epoch == api.JoinEpoch || h.Epoch == api.LeaveStaticEpoch {
		return nil
	}
	if m.Away {
		return fmt.Errorf("%w: member %s has left", mqerr.ErrFencedMemberEpoch, m.ID)
	}
	if h.Epoch < m.Seen && !m.Queue || h.Epoch > epoch {
		return fmt.Errorf("%w: member %s has epoch %d to %d, not %d", mqerr.ErrFencedMemberEpoch, m.ID, m.Seen, epoch, h.Epoch)
	}
	if i := slices.IndexFunc(h.Owned, func(p Partition) bool { _, ok := m.Held[p]; return !ok }); i >= 0 {
		return fmt.Errorf("%w: member %s does not hold partition %d of topic %s", mqerr.ErrFencedMemberEpoch, m.ID, h.Owned[i].Number, h.Owned[i].Topic)
	}
	return nil
}
