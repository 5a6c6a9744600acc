package groups

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"math"
	"reflect"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/raftmq/mq/cluster/internal/age"
	"github.com/raftmq/mq/cluster/internal/command"
	"github.com/raftmq/mq/cluster/internal/metadata"
	"github.com/raftmq/mq/internal/api"
	"github.com/raftmq/mq/internal/group"
	"github.com/raftmq/mq/internal/mqerr"
	"github.com/raftmq/mq/storage"
)

// fakeBroker has a topic t and one group shard. It applies proposed commands at once.
type fakeBroker struct {
	testing.TB
	*Coordinator
	Service
	shard *Shard

	mu    sync.Mutex
	now   time.Time
	index uint64
	late  func() // applies the command that timed out
	delay bool   // the next command times out before it is applied
}

// newFakeBroker returns a fakeBroker with a running coordinator.
func newFakeBroker(tb testing.TB, partitions int) *fakeBroker {
	tb.Helper()
	f, closing := newFakeShard(tb, partitions)
	var running sync.WaitGroup
	running.Go(f.Run)
	tb.Cleanup(func() {
		close(closing)
		running.Wait()
	})
	return f
}

// newFakeShard returns a fakeBroker without a running coordinator. Tests apply commands to it.
func newFakeShard(tb testing.TB, partitions int) (f *fakeBroker, closing chan struct{}) {
	tb.Helper()
	store, err := storage.Open("/store", storage.Options{FS: storage.NewMemFS()})
	if err != nil {
		tb.Fatal(err)
	}
	f = &fakeBroker{TB: tb, now: time.UnixMilli(1_700_000_000_000)}
	f.shard = &Shard{ID: storage.ReplicaID{Shard: metadata.FirstGroupShardID, Replica: 1}, Store: store, Raft: f, Age: &age.Replica{}}
	if _, err := f.shard.Open(); err != nil {
		tb.Fatal(err)
	}
	meta, _, err := metadata.NewState().Apply(&metadata.Command{CreateTopic: &metadata.CreateTopic{
		Name: "t", ID: uuid.New(), Partitions: make([][]int32, partitions),
	}}, discard{})
	if err != nil {
		tb.Fatal(err)
	}
	closing = make(chan struct{})
	changed := make(chan struct{})
	f.Coordinator = NewCoordinator(Broker{
		ID: 1, Log: slog.New(slog.DiscardHandler), Closing: closing,
		Clock:      age.NewTimekeeper(age.Broker{Now: f.time, Monotonic: f.time, Uptime: func() (time.Duration, string) { return 0, "" }, Log: slog.New(slog.DiscardHandler)}),
		MaxMembers: 10, SessionTimeout: 10 * time.Minute, RebalanceTimeout: 10 * time.Minute, OffsetsRetention: -1, ProposeTimeout: time.Minute,
		Metadata: func() *metadata.State { return meta }, Loaded: func() error { return nil }, Refresh: func() error { return nil },
		Changed: func() <-chan struct{} { return changed },
		Shard:   func(context.Context, int, bool) (*Shard, error) { return f.shard, nil },
		Shards:  func(fn func(*Shard)) { fn(f.shard) },
	})
	f.Service = f.Coordinator.Service()
	tb.Cleanup(func() {
		if err := store.Close(); err != nil {
			tb.Error(err)
		}
	})
	return f, closing
}

type discard struct{}

func (discard) Set(_, _ []byte) {}
func (discard) Delete([]byte)   {}

func (f *fakeBroker) time() time.Time {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.now
}

func (f *fakeBroker) pass(d time.Duration) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.now = f.now.Add(d)
}

func (f *fakeBroker) LeaderEpoch() (int32, error) { return 1, nil }
func (f *fakeBroker) Leader() int32               { return 1 }
func (f *fakeBroker) ReadError(err error) error   { return err }

// CatchUp applies the command that timed out, as if a majority had committed it.
func (f *fakeBroker) CatchUp(context.Context) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.late != nil {
		f.late()
		f.late = nil
	}
	return nil
}

func (f *fakeBroker) Propose(k command.Kind, body []byte, _ time.Duration, done func(command.Result)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.delay {
		f.delay, f.late = false, func() { f.apply(k, body) }
		done(command.Refused(mqerr.ErrTimeout))
		return
	}
	done(f.apply(k, body))
}

func (f *fakeBroker) apply(k command.Kind, body []byte) command.Result {
	tx := f.shard.Begin()
	defer tx.Close()
	f.index++
	res := tx.Apply(command.Header{Kind: k, Epoch: 1, Time: int64(f.index)}, body)
	if err := tx.Commit(f.index); err != nil {
		f.Error(err)
	}
	return res
}

func (f *fakeBroker) do(k command.Kind, cmd any) error {
	f.Helper()
	body, err := json.Marshal(cmd)
	if err != nil {
		f.Fatal(err)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.apply(k, body).Err
}

// member is a member of a group.
type member struct {
	f   *fakeBroker
	req api.GroupHeartbeatRequest
}

func (f *fakeBroker) member(id string) *member {
	return &member{f, api.GroupHeartbeatRequest{Group: "g", MemberID: id, GroupSubscription: api.GroupSubscription{Topics: []string{"t"}}}}
}

func (m *member) beat() error { return m.try(m.f.Context()) }

func (m *member) try(ctx context.Context) error {
	req := m.req
	resp, err := m.f.GroupHeartbeat(ctx, &req)
	if err == nil {
		m.req.MemberEpoch, m.req.Owned = resp.MemberEpoch, resp.Assignment
	}
	return err
}

// rebalance sends heartbeats until each member owns a number of partitions.
func rebalance(partitions int, ms ...*member) {
	ctx, cancel := context.WithTimeout(ms[0].f.Context(), 10*time.Second)
	defer cancel()
	for settled := false; !settled; {
		settled = true
		for _, m := range ms {
			if err := m.try(ctx); err != nil {
				m.f.Fatalf("heartbeat of %s: %v", m.req.MemberID, err)
			}
			settled = settled && len(m.req.Owned) == partitions
		}
	}
}

// onLoop runs fn on the goroutine of the coordinator, and returns after the next check of sessions.
func (f *fakeBroker) onLoop(fn func()) {
	checked := make(chan struct{})
	f.call(func() {
		fn()
		f.call(func() { close(checked) })
	})
	<-checked
}

// The host is not stored. After another broker has become the coordinator, it knows the host with the
// next heartbeat.
func TestDescribeGroup_HostOfMember(t *testing.T) {
	t.Parallel()
	f := newFakeBroker(t, 1)
	m := f.member("a")
	for _, m.req.ClientHost = range []string{"10.0.0.1", "10.0.0.2"} {
		if err := m.beat(); err != nil {
			t.Fatal(err)
		}
		g, err := f.DescribeGroup(t.Context(), &api.DescribeGroupRequest{Group: "g"})
		if err != nil || len(g.Members) != 1 || g.Members[0].ClientHost != m.req.ClientHost {
			t.Errorf("%+v, %v; the member is on %s", g, err, m.req.ClientHost)
		}
	}
}

func TestSession_ExpiresOnlyWithoutHeartbeat(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		sinceCheck time.Duration // since the coordinator checked the sessions
		change     func(*fakeBroker)
		want       error
	}{
		"member is silent":     {tick, func(f *fakeBroker) { f.pass(time.Hour) }, mqerr.ErrUnknownMember},
		"broker was suspended": {time.Hour, func(f *fakeBroker) { f.pass(time.Hour) }, nil},
		"clock was corrected":  {tick, func(f *fakeBroker) { f.broker.Clock.Correct(time.Hour) }, nil},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFakeBroker(t, 1)
			a := f.member("a")
			rebalance(1, a)
			f.onLoop(func() {
				f.checked = f.checked.Add(-c.sinceCheck)
				c.change(f)
			})
			if err := a.beat(); !errors.Is(err, c.want) {
				t.Errorf("heartbeat: %v, want %v", err, c.want)
			}
		})
	}
}

// A proposal can be applied after its timeout. Members must then get answers from the new state.
func TestRebalance_NoticesCommandAppliedAfterTimeout(t *testing.T) {
	t.Parallel()
	f := newFakeBroker(t, 2)
	a, b := f.member("a"), f.member("b")
	rebalance(1, a, b)
	f.mu.Lock()
	f.delay = true
	f.mu.Unlock()
	leave := f.member("a")
	leave.req.MemberEpoch = api.LeaveEpoch
	if err := leave.beat(); !mqerr.OutcomeUnknown(err) {
		t.Fatalf("a command that timed out: %v", err)
	}
	f.mu.Lock()
	f.late()
	f.mu.Unlock()
	if err := a.beat(); !errors.Is(err, mqerr.ErrUnknownMember) {
		t.Errorf("a member that has left: %v", err)
	}
	rebalance(2, b)
}

// PurgeTopic misses commits in flight, and shards without a leader.
func TestOffsetsRetention_RemovesLateCommitOfDeletedTopic(t *testing.T) {
	t.Parallel()
	f := newFakeBroker(t, 1)
	kept, deleted := f.broker.Metadata().Topics["t"].ID, uuid.New()
	if err := f.do(command.CommitOffsets, CommitOffsets{Group: "g", Offsets: []Offset{{TopicID: kept}, {TopicID: deleted}}}); err != nil {
		t.Fatal(err)
	}
	f.Expire()
	err := f.shard.offsets("g", func(id uuid.UUID, _ int32, _ storedOffset) {
		if id == deleted {
			t.Error("the offset is still stored")
		}
	})
	if has, _ := f.shard.hasOffsets("g"); err != nil || !has {
		t.Errorf("the offset of the other topic: %v, %v", has, err)
	}
}

func TestOffsetCommit_SeparatesGroupsWithCommonPrefix(t *testing.T) {
	t.Parallel()
	f := newFakeBroker(t, 1)
	names := []string{"a", "a\x01", "ab", strings.Repeat("a", 255)}
	for i, name := range names {
		if err := f.do(command.CommitOffsets, CommitOffsets{Group: name, Offsets: []Offset{{Offset: int64(i)}}}); err != nil {
			t.Fatal(err)
		}
	}
	for i, name := range names {
		found := 0
		err := f.shard.offsets(name, func(_ uuid.UUID, _ int32, o storedOffset) {
			if found++; o.offset != int64(i) {
				t.Errorf("group %.10q has offset %d, want %d", name, o.offset, i)
			}
		})
		if err != nil || found != 1 {
			t.Errorf("group %.10q has %d offsets, %v", name, found, err)
		}
	}
}

func TestGroup_IgnoresCommandForOlderRevision(t *testing.T) {
	t.Parallel()
	f, _ := newFakeShard(t, 1)
	old := (&group.State{Revision: 1, Epoch: 5}).EncodeHeader()
	change := ChangeGroup{Group: "g", Header: old, Put: []Member{{ID: "a", Record: (&group.Member{}).Encode()}}}
	offset := Offset{TopicID: uuid.New(), Offset: 1}
	if err := errors.Join(f.do(command.CommitOffsets, CommitOffsets{Group: "g", Offsets: []Offset{offset}}), f.do(command.ChangeGroup, change)); err != nil {
		t.Fatal(err)
	}
	change.Put[0].ID = "b"
	if err := f.do(command.ChangeGroup, change); !errors.Is(err, errChanged) {
		t.Errorf("a change: %v", err)
	}
	if err := f.do(command.DeleteOffsets, Delete{Group: "g", Offsets: []Offset{offset}}); !errors.Is(err, errChanged) {
		t.Errorf("offsets: %v", err)
	}
	if err := f.do(command.ExpireGroup, Delete{Group: "g", Before: math.MaxInt64}); err != nil {
		t.Errorf("expiry: %v", err)
	}
	s, err := f.shard.State("g")
	if has, _ := f.shard.hasOffsets("g"); err != nil || s.Revision != 1 || len(s.Members) != 1 || s.Members["a"] == nil || !has {
		t.Errorf("it became %+v, %v, with offsets: %t", s, err, has)
	}
}

func TestDescribeMember_MatchesDescriptionOfGroup(t *testing.T) {
	t.Parallel()
	f := newFakeBroker(t, 2)
	rebalance(1, f.member("a"), f.member("b"))
	g, err := f.DescribeGroup(t.Context(), &api.DescribeGroupRequest{Group: "g"})
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range g.Members {
		want.Epoch, want.Expires, want.Heard = 0, 0, 0
		got, err := f.DescribeMember(t.Context(), &api.DescribeMemberRequest{Group: "g", MemberID: want.MemberID})
		if err != nil || !reflect.DeepEqual(*got, want) || len(got.Assigned) != 1 {
			t.Errorf("%+v, %v; want %+v", got, err, want)
		}
	}
	// A member joins again after this error, also if the group was deleted.
	for _, q := range []*api.DescribeMemberRequest{{Group: "g", MemberID: "c"}, {Group: "h", MemberID: "a"}} {
		if _, err := f.DescribeMember(t.Context(), q); !errors.Is(err, mqerr.ErrUnknownMember) {
			t.Errorf("%+v: %v", q, err)
		}
	}
}
