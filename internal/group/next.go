package group

import (
	"maps"
	"slices"
)

// Input has the events of a step. The heartbeats have passed Check.
type Input struct {
	Topics     *Topics
	Heartbeats []*Heartbeat
	Waiting    []*Heartbeat // of earlier steps: their senders wait for a change
	Expired    []string     // members whose session has expired
	MaxMembers int
	Now        int64  // ms since 1970
	QueueID    uint64 // for a group that gets its first queue member
}

// Output is the result of a step, besides the new state.
type Output struct {
	Answers []Answer // to Heartbeats, in their order; if Changed, also to Waiting
	// Changed reports that the state has a new revision. Store the header of the state and
	// the members in Put, and delete those in Deleted.
	Changed bool
	Put     []*Member
	Deleted []string // ids of members
}

// Next returns the next state. The group must not have classic members.
func (s *State) Next(in Input) (*State, Output) {
	now := *s
	now.Classic = nil
	t := step{in: in, old: s, now: &now}
	for _, id := range in.Expired {
		t.remove(id)
	}
	for _, h := range in.Heartbeats {
		t.beats = append(t.beats, processed{h, t.applyHeartbeat(h)})
	}
	t.updateTarget()
	t.reconcile(t.beats)
	if t.copied || t.now.Epoch != s.Epoch { // otherwise nothing has changed
		for _, h := range in.Waiting {
			t.beats = append(t.beats, processed{h, t.checkMember(h)})
		}
		t.reconcile(t.beats[len(in.Heartbeats):])
	}
	return t.end()
}

// processed is a heartbeat with the error of its response.
type processed struct {
	*Heartbeat
	err error
}

// step is a transition from one state to the next.
type step struct {
	in     Input
	old    *State
	now    *State
	copied bool      // now has its own map of members
	dirty  bool      // the target is out of date
	joined []*Member // also queue members with new topics
	beats  []processed
}

// members returns the map of members for writing.
func (t *step) members() map[string]*Member {
	if !t.copied {
		t.copied = true
		if t.now.Members = maps.Clone(t.old.Members); t.now.Members == nil {
			t.now.Members = make(map[string]*Member)
		}
	}
	return t.now.Members
}

// edit returns a member for writing.
func (t *step) edit(id string) *Member {
	m := t.now.Members[id]
	if m == t.old.Members[id] {
		m = m.clone()
		t.members()[id] = m
	}
	return m
}

func (t *step) remove(id string) {
	if _, ok := t.now.Members[id]; ok {
		delete(t.members(), id)
		t.dirty = true
	}
}

// updateTarget computes a new target if members, subscriptions or topics have changed.
func (t *step) updateTarget() {
	hash := t.now.TopicsHash
	if t.dirty || t.now.hashed != t.in.Topics {
		hash = t.in.Topics.hash(t.now.Members)
		t.now.hashed = t.in.Topics
	}
	if !t.dirty && hash == t.now.TopicsHash {
		return
	}
	t.now.TopicsHash = hash
	t.now.Epoch++
	if t.now.Queue.Active {
		if hash != t.old.TopicsHash || !t.old.Queue.Active {
			t.now.Queue.Changed = t.now.Epoch
			t.addQueueTopics()
		}
		return
	}
	for id, target := range t.now.target(t.in.Topics) {
		if slices.Equal(t.now.Members[id].Target, target) {
			continue
		}
		m := t.edit(id)
		m.Target = target
		if m.Away { // it reads nothing, so there is nothing to revoke
			maps.DeleteFunc(m.Held, func(p Partition, _ Tenure) bool { return !m.targets(p) })
		}
	}
}

// reconcile moves the senders of heartbeats towards their targets: first it revokes and
// releases partitions, then it assigns the free ones.
func (t *step) reconcile(beats []processed) {
	each := func(fn func(h *Heartbeat, m *Member)) {
		for _, h := range beats {
			m := t.now.Members[h.MemberID]
			if h.err == nil && h.Epoch >= 0 && m != nil && !m.hasTarget() {
				fn(h.Heartbeat, m)
			}
		}
	}
	each(func(h *Heartbeat, m *Member) {
		var owned map[Partition]bool
		for p, tenure := range m.Held {
			switch {
			case tenure.Revoked == 0 && !m.targets(p):
				tenure.Revoked = t.now.Epoch
				t.edit(m.ID).Held[p] = tenure
			case tenure.Revoked != 0 && h.Epoch >= tenure.Revoked:
				if owned == nil {
					owned = setOf(h.Owned)
				}
				if !owned[p] {
					delete(t.edit(m.ID).Held, p)
				}
			}
		}
	})
	var taken map[Partition]bool
	each(func(_ *Heartbeat, m *Member) {
		if taken == nil {
			taken = t.now.taken()
		}
		for _, p := range m.Target {
			if !taken[p] {
				taken[p] = true
				t.edit(m.ID).Held[p] = Tenure{Since: t.now.Epoch}
			}
		}
	})
}

// taken returns the partitions that members hold.
func (s *State) taken() map[Partition]bool {
	out := make(map[Partition]bool)
	for _, m := range s.Members {
		for p := range m.Held {
			out[p] = true
		}
	}
	return out
}

func setOf(ps []Partition) map[Partition]bool {
	out := make(map[Partition]bool, len(ps))
	for _, p := range ps {
		out[p] = true
	}
	return out
}

// end returns the new state, and its differences from the old one.
func (t *step) end() (*State, Output) {
	for _, h := range t.beats {
		m := t.now.Members[h.MemberID]
		if h.err == nil && m != nil && m != t.old.Members[h.MemberID] {
			// Seen alone is no reason to store the member.
			m.Seen = max(m.Seen, h.Epoch)
		}
	}
	for _, m := range t.joined {
		m.Seen = t.now.Epoch // older heartbeats are not from this member
	}
	var out Output
	if t.copied {
		out.Put, out.Deleted = t.differences()
	}
	if t.now.Epoch != t.old.Epoch || len(out.Put)+len(out.Deleted) > 0 {
		out.Changed = true
		t.now.Revision++
		if len(t.now.Members) > 0 {
			t.now.EmptySince = 0
		} else if len(t.old.Members) > 0 {
			t.now.EmptySince = t.in.Now
		}
	}
	for _, h := range t.beats {
		out.Answers = append(out.Answers, t.answer(h.Heartbeat, h.err))
	}
	return t.now, out
}

// differences returns the members to store and to delete.
func (t *step) differences() (put []*Member, deleted []string) {
	for _, id := range t.now.ids() {
		m, old := t.now.Members[id], t.old.Members[id]
		switch {
		case m == old:
		case old == nil || !m.equal(old):
			put = append(put, m)
		default:
			t.now.Members[id] = old
		}
	}
	for _, id := range t.old.ids() {
		if t.now.Members[id] == nil {
			deleted = append(deleted, id)
		}
	}
	return put, deleted
}

func (t *step) answer(h *Heartbeat, err error) Answer {
	if err != nil {
		return Answer{Err: err}
	}
	if h.Epoch < 0 {
		return Answer{Epoch: h.Epoch}
	}
	a := t.now.Answer(h.MemberID) // an error if the member has left in the same step
	a.Known = a.Err == nil && h.knows(t.now, t.now.Members[h.MemberID])
	return a
}
