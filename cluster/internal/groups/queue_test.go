package groups

import (
	"context"
	"errors"
	"math"
	"slices"
	"testing"

	"github.com/google/uuid"

	"github.com/raftmq/mq/cluster/internal/command"
	"github.com/raftmq/mq/internal/api"
	"github.com/raftmq/mq/internal/group"
	"github.com/raftmq/mq/internal/mqerr"
)

func (f *fakeBroker) queueMember(id string) *member {
	m := f.member(id)
	m.req.Queue = true
	return m
}

// expect sends a heartbeat with an epoch, and checks its error.
func (m *member) expect(epoch int32, want error) {
	m.f.Helper()
	m.req.MemberEpoch, m.req.Owned = epoch, nil
	if err := m.beat(); !errors.Is(err, want) {
		m.f.Fatalf("%s with epoch %d: %v, want %v", m.req.MemberID, epoch, err, want)
	}
}

func (f *fakeBroker) describe() *api.DescribeGroupResponse {
	f.Helper()
	g, err := f.DescribeGroup(f.Context(), &api.DescribeGroupRequest{Group: "g", Linearizable: true})
	if err != nil {
		f.Fatal(err)
	}
	return g
}

func TestQueueGroup_KeepsIDUntilDeleted(t *testing.T) {
	t.Parallel()
	f := newClassicBroker(t)
	queue, ordinary := f.queueMember("q"), f.member("o")
	queue.expect(api.JoinEpoch, nil)
	first := f.describe()
	if m := first.Members[0]; first.QueueID == 0 || !m.Queue || len(m.Assigned) != 1 {
		t.Fatalf("%+v", first)
	}
	check := func(want api.GroupType) {
		t.Helper()
		if g := f.describe(); g.Type != want || g.QueueID != first.QueueID || !slices.Equal(g.QueueTopics, []string{"t"}) {
			t.Fatalf("as a %s group: %+v", want, g)
		}
	}
	ordinary.expect(api.JoinEpoch, mqerr.ErrInconsistentGroup)
	if _, err := f.JoinGroup(t.Context(), joinRequest("")); !errors.Is(err, mqerr.ErrInconsistentGroup) {
		t.Fatalf("classic member: %v", err)
	}
	queue.expect(api.LeaveEpoch, nil)
	check(api.GroupQueue)

	joined, err := f.JoinGroup(t.Context(), joinRequest(""))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := f.SyncGroup(t.Context(), &api.SyncGroupRequest{Group: "g", MemberID: joined.MemberID, Generation: joined.Generation}); err != nil {
		t.Fatal(err)
	}
	queue.expect(api.JoinEpoch, mqerr.ErrInconsistentGroup)
	check(api.GroupClassic)
	if _, err := f.LeaveGroup(t.Context(), &api.LeaveGroupRequest{Group: "g", Members: []api.LeavingMember{{MemberID: joined.MemberID}}}); err != nil {
		t.Fatal(err)
	}

	ordinary.expect(api.JoinEpoch, nil)
	queue.expect(api.JoinEpoch, mqerr.ErrInconsistentGroup)
	ordinary.expect(api.LeaveEpoch, nil)
	check(api.GroupConsumer)
	if due, err := f.shard.expired(math.MaxInt64, map[uuid.UUID]bool{}); err != nil || len(due) > 0 {
		t.Errorf("expired: %v, %v", due, err)
	}
	queue.expect(api.JoinEpoch, nil)
	queue.expect(api.LeaveEpoch, nil)
	check(api.GroupQueue)

	if _, err := f.DeleteGroup(t.Context(), &api.DeleteGroupRequest{Group: "g"}); err != nil {
		t.Fatal(err)
	}
	queue.expect(api.JoinEpoch, nil)
	if again := f.describe(); again.QueueID <= first.QueueID {
		t.Errorf("id %d after %d", again.QueueID, first.QueueID)
	}
}

func TestQueueGroup_RefusesOldClusterAndStaticMember(t *testing.T) {
	t.Parallel()
	m := newFakeBroker(t, 1).queueMember("q")
	m.expect(api.JoinEpoch, mqerr.ErrUnsupportedVersion)
	m.req.InstanceID = "i"
	m.expect(api.JoinEpoch, mqerr.ErrInvalidRequest)
}

func TestQueueGroup_DeadMembersDoNotBlockOtherType(t *testing.T) {
	t.Parallel()
	f := newClassicBroker(t)
	static := f.member(group.MemberPrefix("dir") + "a")
	static.req.InstanceID = "i"
	static.expect(api.JoinEpoch, nil)
	f.queueMember(group.MemberPrefix("dir")+"b").expect(api.JoinEpoch, nil)
	if g := f.describe(); len(g.QueueTopics) != 1 {
		t.Errorf("%+v", g)
	}
	rebalance(1, f.member(group.MemberPrefix("dir")+"c"))
}

// Partitions delete their delivery state after ErrUnknownGroup.
func TestDescribeGroup_LinearizableSeesNewShardAndGroup(t *testing.T) {
	t.Parallel()
	f := newFakeBroker(t, 1)
	var known *Shard
	f.broker.Shard = func(context.Context, int, bool) (*Shard, error) { return known, nil }
	f.broker.Refresh = func() error { known = f.shard; return nil }
	f.delay = true
	state := group.State{Revision: 1, Queue: group.Queue{ID: 7}}
	f.propose(f.shard, command.ChangeGroup, ChangeGroup{Group: "g", Header: state.EncodeHeader()}, func(command.Result) {})
	if g := f.describe(); g.QueueID != 7 {
		t.Errorf("%+v", g)
	}
}

func TestConfigureGroup_DoesNotDependOnMembers(t *testing.T) {
	t.Parallel()
	const name = "share.delivery.count.limit"
	set := api.ConfigureGroupRequest{Group: "g", Set: map[string]string{name: "2"}}
	if _, err := newFakeBroker(t, 1).ConfigureGroup(t.Context(), &set); !errors.Is(err, mqerr.ErrUnsupportedVersion) {
		t.Errorf("before the upgrade: %v", err)
	}
	f := newClassicBroker(t)
	check := func(req api.ConfigureGroupRequest, value string, id uint64) {
		t.Helper()
		if res, err := f.ConfigureGroup(t.Context(), &req); err != nil || res.Configs[name] != value || res.QueueID != id {
			t.Fatalf("%+v, %v", res, err)
		}
	}
	check(api.ConfigureGroupRequest{Group: "g", Set: set.Set, ValidateOnly: true}, "", 0)
	check(set, "2", 0)
	check(api.ConfigureGroupRequest{Group: "h"}, "", 0)
	m := f.queueMember("q")
	m.expect(api.JoinEpoch, nil)
	check(api.ConfigureGroupRequest{Group: "g"}, "2", f.describe().QueueID)
	m.expect(api.LeaveEpoch, nil)
	if _, err := f.DeleteGroup(t.Context(), &api.DeleteGroupRequest{Group: "g"}); err != nil {
		t.Fatal(err)
	}
	check(api.ConfigureGroupRequest{Group: "g"}, "2", 0)
	check(api.ConfigureGroupRequest{Group: "g", Reset: []string{name}}, "", 0)
}
