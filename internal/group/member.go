package group

import (
	"fmt"
	"maps"

	"github.com/raftmq/mq/internal/api"
	"github.com/raftmq/mq/internal/mqerr"
)

// applyHeartbeat adds, updates or removes the sender of a heartbeat.
func (t *step) applyHeartbeat(h *Heartbeat) error {
	m := t.now.Members[h.MemberID]
	switch {
	case h.Epoch == api.LeaveEpoch:
		t.remove(h.MemberID) // no error if it has left already
		return nil
	case h.Epoch == api.LeaveStaticEpoch && m == nil:
		return nil
	case m == nil && h.Epoch == api.JoinEpoch:
		return t.join(h)
	case m == nil:
		return t.unknownMember(h)
	}
	if err := h.checkEpoch(m, t.old.Epoch); err != nil {
		return err
	}
	if h.Epoch == api.LeaveStaticEpoch {
		t.setAway(m.ID)
		return nil
	}
	if err := t.checkType(h); err != nil {
		return err
	}
	if !m.sameTopics(h.Subscription) {
		t.dirty = true
		if m.Queue {
			t.joined = append(t.joined, t.edit(m.ID))
		}
	}
	if m.Away || m.ClientID != h.ClientID || !m.Subscription.equal(h.Subscription) {
		m = t.edit(m.ID)
		m.Away, m.ClientID, m.Subscription = false, h.ClientID, h.Subscription
	}
	return nil
}

// setAway marks a static member that has left and may return. Its revoked partitions are
// free.
func (t *step) setAway(id string) {
	m := t.edit(id)
	m.Away = true
	maps.DeleteFunc(m.Held, func(_ Partition, tenure Tenure) bool { return tenure.Revoked != 0 })
}

// checkMember returns an error if the sender of a waiting heartbeat is no longer a member.
func (t *step) checkMember(h *Heartbeat) error {
	if t.now.Members[h.MemberID] == nil {
		return t.unknownMember(h)
	}
	return nil
}

// unknownMember returns the error for a heartbeat whose sender is not a member.
func (t *step) unknownMember(h *Heartbeat) error {
	if o := t.instance(h.InstanceID); o != nil {
		return fmt.Errorf("%w: %s is member %s now", mqerr.ErrInstanceFenced, h.InstanceID, o.ID)
	}
	return fmt.Errorf("%w: %s", mqerr.ErrUnknownMember, h.MemberID)
}

// instance returns the static member with an instance id, or nil.
func (t *step) instance(id string) *Member {
	if id == "" {
		return nil
	}
	for _, m := range t.now.Members {
		if m.InstanceID == id {
			return m
		}
	}
	return nil
}

// join adds a member.
func (t *step) join(h *Heartbeat) error {
	t.removeDead(h)
	if err := t.checkType(h); err != nil {
		return err
	}
	was := t.instance(h.InstanceID)
	switch {
	case was != nil && !was.Away:
		return fmt.Errorf("%w: %s is member %s, which has not left and is not known to be dead", mqerr.ErrInstanceInUse, h.InstanceID, was.ID)
	case was == nil && len(t.now.Members) >= t.in.MaxMembers:
		return fmt.Errorf("%w: %d", mqerr.ErrGroupMaxSize, len(t.now.Members))
	}
	m := &Member{InstanceID: h.InstanceID, Held: make(map[Partition]Tenure)}
	if was != nil { // a static member returns, and gets its partitions back
		m = was.clone()
		delete(t.members(), was.ID)
	}
	t.dirty = t.dirty || was == nil || !was.sameTopics(h.Subscription)
	m.ID, m.ClientID, m.Subscription, m.Away = h.MemberID, h.ClientID, h.Subscription, false
	t.members()[m.ID] = m
	t.joined = append(t.joined, m)
	if t.now.Queue.Active = h.Queue; h.Queue && t.now.Queue.ID == 0 {
		t.now.Queue.ID = t.in.QueueID
	}
	return nil
}
