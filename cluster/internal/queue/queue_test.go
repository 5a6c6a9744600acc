package queue

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/raftmq/mq/internal/api"
	"github.com/raftmq/mq/internal/deadletter"
	"github.com/raftmq/mq/internal/mqerr"
	"github.com/raftmq/mq/internal/record"
	"github.com/raftmq/mq/storage"
)

// leader runs a queue on a store in memory, with clocks that only the test moves.
type leader struct {
	t         testing.TB
	log       *storage.Log
	q         *Queue
	revisions Revisions
	now       Time
	retention time.Duration
	policy    api.QueuePolicy
	commands  int
}

func newLeader(t testing.TB) *leader {
	l := &leader{
		t: t, now: Time{Monotonic: 1, Wall: 1e12, Stamp: 1e12}, retention: -1,
		policy: api.QueuePolicy{LockTimeout: time.Minute, MaxAttempts: 3, Backoff: time.Second, MaxBackoff: time.Hour},
	}
	store, err := storage.Open("store", storage.Options{FS: storage.NewMemFS()})
	l.must(err)
	t.Cleanup(func() { l.must(store.Close()) })
	l.log, err = store.OpenLog(storage.ReplicaID{Shard: 1024, Replica: 1})
	l.must(err)
	l.failover()
	l.step(func() { l.q = l.q.Replace(1, 0) })
	l.acquire("a", 0)
	return l
}

func (l *leader) must(err error) {
	l.t.Helper()
	if err != nil {
		l.t.Fatal(err)
	}
}

func (l *leader) failover() {
	var err error
	l.revisions, err = LoadRevisions(l.log)
	l.must(err)
	l.q, err = Load(NewReader(l.log, 1024, &Cache{MaxBytes: 1 << 20}), "g", l.now)
	l.must(err)
}

func (l *leader) write(change func(*storage.LogBatch)) {
	b := l.log.NewBatch()
	change(b)
	l.must(b.Commit(l.log.Applied() + 1))
}

func (l *leader) step(calls func()) {
	l.q.Begin(l.log.State().Start, l.log.State().End, l.now, l.retention)
	calls()
	c, err := l.q.End()
	if l.must(err); c != nil {
		l.commands++
		c.Revision = l.revisions["g"]
		l.write(func(b *storage.LogBatch) { _, err = l.revisions.Apply(b, l.log.Applied()+1, c.Encode()) })
		l.must(err)
	}
}

// settle makes steps as long as the queue asks for them.
func (l *leader) settle() (available int) {
	for again := true; again; again = l.q.NextStep(time.Hour) == 0 {
		l.step(func() {
			records, suspects := l.q.Available()
			available = records + suspects
		})
	}
	return available
}

func (l *leader) pass(d time.Duration) {
	ms := d.Milliseconds()
	l.now = Time{l.now.Monotonic + ms, l.now.Wall + ms, l.now.Stamp + ms}
}

type job struct {
	key   string // "" for none
	delay time.Duration
}

// produce appends a batch. The value of each record is its offset.
func (l *leader) produce(jobs ...job) {
	var b record.Builder
	for i, j := range jobs {
		var key []byte
		var headers []record.Header
		if j.key != "" {
			key = []byte(j.key)
		}
		if j.delay != 0 {
			headers = []record.Header{{Key: record.HeaderDeliverAt, Value: strconv.AppendInt(nil, l.now.Wall+j.delay.Milliseconds(), 10)}}
		}
		b.Append(key, strconv.AppendInt(nil, l.log.State().End+int64(i), 10), headers, 1)
	}
	batch, err := b.Seal(record.BuildOptions{ProducerID: record.NoProducerID})
	l.must(err)
	l.append(batch, len(jobs))
}

func (l *leader) append(batch []byte, count int) {
	first := l.log.State().End
	record.Patch(batch, first, 1)
	l.write(func(b *storage.LogBatch) { l.must(b.Append(batch, first, first+int64(count)-1, 1, l.now.Stamp)) })
}

func (l *leader) call(req api.AcquireRequest) (resp *api.AcquireResponse, err error) {
	req.Policy, req.MaxBytes = l.policy, 1<<20
	l.step(func() { resp, err = l.q.Acquire(&req) })
	return resp, err
}

func (l *leader) acquire(member string, n int, acks ...api.Ack) *api.AcquireResponse {
	l.settle()
	resp, err := l.call(api.AcquireRequest{MemberID: member, MaxRecords: n, Acks: acks})
	if l.must(err); len(resp.Deliveries) == 0 {
		return resp
	}
	for r, err := range record.Records(resp.Batch, record.ReadOptions{}) {
		if want := resp.Deliveries[r.Offset].Offset; err != nil || string(r.Value) != strconv.FormatInt(want, 10) {
			l.t.Fatalf("delivery of offset %d has the record %s: %v", want, r.Value, err)
		}
	}
	return resp
}

// want checks what a member acquires, as offset#count.
func (l *leader) want(member, want string, acks ...api.Ack) {
	l.t.Helper()
	resp := l.acquire(member, 100, acks...)
	var got []string
	for _, offset := range resp.Lost {
		got = append(got, fmt.Sprint("lost:", offset))
	}
	for _, d := range resp.Deliveries {
		got = append(got, fmt.Sprintf("%d#%d", d.Offset, d.Count))
	}
	if fmt.Sprint(got) != "["+want+"]" {
		l.t.Fatalf("%s got %v, want [%s]", member, got, want)
	}
}

func (l *leader) counts() api.QueueCounts {
	d, err := Describe(l.log, "g", 1, l.now.Wall, 0)
	l.must(err)
	return d.QueueCounts
}

func (l *leader) wantLetters(want ...deadletter.Reason) {
	l.t.Helper()
	var got []deadletter.Reason
	for _, letter := range l.q.Letters().List {
		got = append(got, letter.Reason)
	}
	if !slices.Equal(got, want) {
		l.t.Fatalf("dead letters: %v, want %v", got, want)
	}
}

func (l *leader) alter(t api.AckType, offsets ...int64) int64 {
	a := NewAlteration(api.AlterQueueRequest{Type: t, Offsets: offsets})
	for complete := false; !complete; {
		l.step(func() { complete = l.q.Alter(a) })
	}
	return a.Changed
}

func (l *leader) pairs() (n int) {
	l.must(l.log.Scan(nil, func(_, _ []byte) error { n++; return nil }))
	return n
}

func accept(offset int64) api.Ack { return api.Ack{Offset: offset, Type: api.AckAccept} }
func renew(offset int64) api.Ack  { return api.Ack{Offset: offset, Type: api.AckRenew} }

func release(offset int64, delay time.Duration) api.Ack {
	return api.Ack{Offset: offset, Type: api.AckRelease, Delay: delay}
}

func TestRetry_BlocksOnlyItsKeyForDays(t *testing.T) {
	l := newLeader(t)
	l.produce(job{key: "x"}, job{key: "x"}, job{key: "y"}, job{key: "y"})
	l.want("a", "0#1 2#1")
	l.want("b", "")
	l.want("a", "3#1", release(0, 48*time.Hour), accept(2))
	l.want("a", "", accept(3))
	l.pass(48 * time.Hour)
	l.failover()
	l.want("b", "")
	l.pass(l.q.NextStep(10 * time.Millisecond))
	l.want("b", "0#2")
	l.want("b", "1#1", accept(0))
}

func TestRetry_BackoffDoublesUntilTheLastAttempt(t *testing.T) {
	l := newLeader(t)
	l.produce(job{})
	l.want("a", "0#1")
	for i, backoff := range []time.Duration{time.Second, 2 * time.Second} {
		l.want("a", "", release(0, -1))
		l.pass(backoff * 3 / 4)
		l.want("a", "")
		l.pass(backoff / 2)
		l.want("a", fmt.Sprint("0#", i+2))
	}
	l.want("a", "", release(0, -1))
	l.wantLetters(deadletter.Attempts)
}

func TestRetry_LimitIsThatOfTheMemberWithTheLock(t *testing.T) {
	l := newLeader(t)
	l.produce(job{}, job{})
	l.want("a", "0#1 1#1")
	l.want("a", "", release(0, time.Second))
	l.policy.MaxAttempts = 1
	l.want("visitor", "")
	l.failover()
	l.pass(time.Minute)
	l.want("visitor", "0#2 1#2")
	l.alter(api.AckRelease, 1) // an operator can retry also the last attempt
	l.want("visitor", "1#2", release(0, 0))
	l.wantLetters(deadletter.Attempts)
}

func TestRetry_IgnoresStepsOfTheWallClock(t *testing.T) {
	for _, step := range []time.Duration{-24 * time.Hour, 24 * time.Hour} {
		l := newLeader(t)
		l.produce(job{}, job{})
		l.want("a", "0#1 1#1")
		l.want("a", "", release(0, time.Hour))
		l.now.Wall += step.Milliseconds()
		l.want("b", "")
		l.failover()
		l.want("a", "", accept(1))
		l.pass(61 * time.Minute)
		l.failover()
		l.want("a", "0#2")
	}
}

func TestRetention_RecordThatWouldBeDeletedWhileItWaitsExpires(t *testing.T) {
	l := newLeader(t)
	l.retention = time.Hour
	l.produce(job{key: "x"}, job{key: "x"}, job{delay: 2 * time.Hour})
	l.pass(30 * time.Minute)
	l.want("a", "0#1")
	l.want("a", "1#1", release(0, 31*time.Minute))
	l.want("a", "", release(1, 29*time.Minute))
	l.wantLetters(deadletter.Expired, deadletter.Expired)
}

func TestTrim_FreesKeysAndCountsDeletedRecords(t *testing.T) {
	l := newLeader(t)
	l.produce(job{key: "x"}, job{key: "x"}, job{delay: time.Hour})
	l.want("a", "0#1")
	l.want("a", "", release(0, 24*time.Hour))
	l.produce(job{}, job{key: "x"})
	l.write(func(b *storage.LogBatch) { b.Trim(4) })
	before := l.counts()
	l.want("a", "4#1")
	l.want("a", "", accept(4))
	l.pass(48 * time.Hour)
	l.want("a", "")
	if after := l.counts(); before.Deleted != 4 || after != (api.QueueCounts{FirstUnfinished: 5, Accepted: 1, Deleted: 4}) || l.pairs() != 2 {
		t.Errorf("before: %+v, after: %+v, with %d pairs", before, after, l.pairs())
	}
}

func TestLock_RenewalIsNotReplicatedAndFailoverRestartsIt(t *testing.T) {
	l := newLeader(t)
	l.produce(job{})
	l.want("a", "0#1")
	commands := l.commands
	for range 3 {
		l.pass(59 * time.Second)
		l.want("a", "", renew(0))
	}
	if l.commands != commands {
		t.Errorf("renewals took %d commands", l.commands-commands)
	}
	l.pass(59 * time.Second)
	l.failover()
	l.pass(59 * time.Second)
	l.want("b", "")
	l.pass(time.Second)
	l.want("b", "0#2")
	l.want("a", "lost:0", accept(0))
	l.want("b", "lost:0", api.Ack{Offset: 0, Deliveries: 1, Type: api.AckAccept})
}

func TestLock_StalledLeaderExtendsItOnce(t *testing.T) {
	l := newLeader(t)
	l.produce(job{})
	l.want("a", "0#1")
	for _, want := range []string{"", "0#2"} {
		l.pass(time.Hour)
		l.q.Stalled(time.Hour)
		l.want("b", want)
	}
}

func TestLock_SurvivesALongStallAfterAShortStall(t *testing.T) {
	l := newLeader(t)
	l.produce(job{})
	l.want("a", "0#1")
	for _, stall := range []time.Duration{time.Second, time.Hour} {
		l.pass(stall)
		l.q.Stalled(stall)
		l.want("b", "")
	}
}

func TestLock_OfLostResponseDoesNotCount(t *testing.T) {
	l := newLeader(t)
	l.produce(job{}, job{})
	l.want("a", "0#1 1#1")
	l.failover()
	_, err := l.call(api.AcquireRequest{MemberID: "a", Sequence: 2, Complete: true, Acks: []api.Ack{renew(0)}})
	l.must(err)
	if _, err := l.call(api.AcquireRequest{MemberID: "a", Sequence: 1, Complete: true}); !errors.Is(err, mqerr.ErrStaleMemberEpoch) {
		t.Errorf("overtaken request: %v", err)
	}
	l.want("b", "1#1")
}

func TestPrefetch_CountsOnlyRecordsThatHaveBegun(t *testing.T) {
	l := newLeader(t)
	l.produce(job{}, job{}, job{})
	resp, _ := l.call(api.AcquireRequest{MemberID: "a", MaxRecords: 1, Prefetch: 5})
	l.want("a", "", api.Ack{Offset: 1, Type: api.AckStart}, renew(2))
	l.failover()
	l.pass(time.Minute)
	again, _ := l.call(api.AcquireRequest{MemberID: "b", MaxRecords: 2, Prefetch: 5})
	if len(resp.Deliveries) != 3 || len(again.Deliveries) != 2 || again.Deliveries[0].Count != 2 || again.Deliveries[1].Count != 2 {
		t.Errorf("got %+v, then %+v", resp.Deliveries, again.Deliveries)
	}
	l.want("b", "2#1")
}

func TestSuspects_HaveTheirLastAttemptsApart(t *testing.T) {
	l := newLeader(t)
	l.produce(job{}, job{})
	l.want("a", "0#1 1#1")
	l.pass(time.Minute)
	l.want("b", "0#2 1#2")
	l.pass(time.Minute)
	l.want("c", "0#3")
	if resp, _ := l.call(api.AcquireRequest{MemberID: "c", MaxRecords: 1, NoSuspect: true}); len(resp.Deliveries) > 0 {
		t.Error("a member got a second suspect")
	}
	l.pass(time.Minute)
	l.want("d", "1#3")
	l.wantLetters(deadletter.Attempts)
}

func TestDelay_OrderIsByDueTimeAlsoInABacklog(t *testing.T) {
	l := newLeader(t)
	l.produce(job{"x", 3 * time.Hour}, job{"x", time.Hour}, job{"x", 9 * time.Hour}, job{key: "x"})
	l.pass(2 * time.Hour)
	l.produce(job{key: "x"})
	l.pass(2 * time.Hour)
	l.want("a", "3#1")
	l.want("a", "1#1", accept(3))
	l.want("a", "4#1", accept(1))
	l.want("a", "0#1", accept(4))
	l.want("a", "", accept(0))
	l.pass(5*time.Hour - time.Millisecond)
	l.want("a", "")
	l.pass(l.q.NextStep(time.Second))
	if l.want("a", "2#1"); l.now.Wall != 1e12+(9*time.Hour).Milliseconds() {
		t.Errorf("the record was delivered at %d", l.now.Wall)
	}
}

func TestWaitingRecords_NeitherStopThePartitionNorStayInMemory(t *testing.T) {
	const n = 10 * cachedEntries
	l := newLeader(t)
	jobs := make([]job, n)
	for i := range jobs {
		jobs[i].delay = time.Duration(n-i) * time.Second
	}
	l.produce(jobs...)
	l.produce(slices.Repeat([]job{{key: "x"}}, n)...)
	l.produce(job{})
	l.want("a", fmt.Sprint(n, "#1"))
	l.want("a", fmt.Sprint(2*n, "#1"), release(n, 1000*time.Hour))
	l.want("a", "", accept(2*n))
	if c := l.counts(); c.Waiting != n+1 || c.Blocked != n-1 || len(l.q.delayed.cache) > 2*cachedEntries {
		t.Fatalf("%+v, with %d entries in memory", c, len(l.q.delayed.cache))
	}
	l.pass(n * time.Second)
	next := int64(n - 1)
	for l.settle() > 0 {
		for _, d := range l.acquire("a", 3000).Deliveries {
			if next--; d.Offset != next+1 {
				t.Fatalf("got offset %d, want %d", d.Offset, next+1)
			}
		}
	}
	if next != -1 || l.alter(api.AckAccept, n) != 1 {
		t.Fatalf("offset %d is missing, or the search has missed the retry", next)
	}
	l.want("a", fmt.Sprint(n+1, "#1"))
}

func TestUnreadableBatch_BecomesADeadLetter(t *testing.T) {
	l := newLeader(t)
	var b record.Builder
	for range 3 {
		b.Append(nil, bytes.Repeat([]byte("v"), 1000), nil, 1)
	}
	batch, err := b.Seal(record.BuildOptions{Codec: record.Gzip, ProducerID: record.NoProducerID})
	l.must(err)
	batch[record.HeaderSize]++
	l.append(batch, 3)
	l.produce(job{})
	l.want("a", "3#1")
	l.wantLetters(deadletter.Unreadable)
}

func TestAlter_FindsRecordsInEveryState(t *testing.T) {
	l := newLeader(t)
	l.produce(job{key: "x"}, job{key: "x"}, job{key: "x"}, job{delay: time.Hour}, job{})
	l.want("a", "0#1 4#1")
	l.want("a", "", release(0, time.Hour))
	l.produce(job{}, job{})
	got := []int64{l.alter(api.AckAccept, 1, 6, 99), l.alter(api.AckReject, 4), l.alter(api.AckRelease), l.alter(api.AckRelease, 2, 3)}
	if !slices.Equal(got, []int64{2, 1, 1, 1}) {
		t.Errorf("changed %v", got)
	}
	l.want("a", "lost:4 0#2 5#1 3#1", accept(4))
	l.want("a", "2#1", accept(0))
	l.wantLetters(deadletter.Rejected)
}

func TestChange_OfAnOldRevisionIsRefused(t *testing.T) {
	l := newLeader(t)
	l.write(func(b *storage.LogBatch) {
		c := Change{Group: "g", Revision: l.revisions["g"] - 1, Clear: true}
		if _, err := l.revisions.Apply(b, 100, c.Encode()); !errors.Is(err, ErrChanged) {
			t.Errorf("got %v", err)
		}
	})
	l.produce(job{key: "x"}, job{key: "x"})
	l.want("a", "0#1")
	if l.step(func() { l.q = l.q.Replace(0, 0) }); l.pairs() != 0 || len(l.revisions) != 0 {
		t.Errorf("a deleted group has left %d pairs", l.pairs())
	}
}

// model has what the members of a queue may expect.
type model struct {
	*leader
	rng      *rand.Rand
	jobs     []*modelJob
	held     map[int64]string // member by offset
	finished int
}

type modelJob struct {
	key            string
	due, notBefore int64
	count          int32
	accepted, dead bool
	letters        int
}

func TestQueue_RandomCallsAndFailoversMatchTheModel(t *testing.T) {
	for seed := range uint64(10) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			m := &model{leader: newLeader(t), rng: rand.New(rand.NewPCG(seed, 0)), held: make(map[int64]string)}
			for round := 0; round < 300 || m.finished < len(m.jobs); round++ {
				if round > 10_000 {
					t.Fatalf("the queue is stuck: %+v", m.counts())
				}
				m.round(round < 300)
			}
			if c := m.counts(); c.Accepted+c.DeadLetters != int64(len(m.jobs)) || m.pairs() != 2 || m.q.keys != 0 {
				t.Errorf("%d jobs ended with %+v, %d pairs and %d keys", len(m.jobs), c, m.pairs(), m.q.keys)
			}
		})
	}
}

func (m *model) round(produce bool) {
	m.pass(10 * time.Millisecond)
	switch n := m.rng.IntN(20); {
	case n < 8 && produce:
		j := job{[]string{"", "x", "y", "z"}[m.rng.IntN(4)], time.Duration(m.rng.IntN(2)*(m.rng.IntN(50)*10+5)) * time.Millisecond}
		m.produce(j)
		due := m.now.Wall + j.delay.Milliseconds()
		m.jobs = append(m.jobs, &modelJob{key: j.key, due: due, notBefore: due})
	case n == 8:
		m.failover()
	case n == 9: // all members crash
		m.pass(time.Minute)
		m.settle()
		for offset := range m.held {
			m.jobs[offset].dead = m.jobs[offset].count == m.policy.MaxAttempts
		}
		clear(m.held)
	case n == 11:
		clear(m.q.backlogs) // as if they did not fit
	case n == 10:
		stored := make(map[int64]bool)
		for _, letter := range m.q.Letters().List {
			j := m.jobs[letter.Offset]
			if j.letters++; !j.dead || j.letters > 1 || j.count != letter.Attempts {
				m.t.Fatalf("%+v for %+v", letter, j)
			}
			stored[letter.Offset] = true
			m.finished++
		}
		m.step(func() { m.q.FinishLetters(stored, Intent{}) })
	default:
		m.work([]string{"a", "b"}[n%2])
	}
}

func (m *model) work(member string) {
	var acks []api.Ack
	for _, offset := range slices.Sorted(maps.Keys(m.held)) {
		if m.held[offset] != member {
			continue
		}
		j := m.jobs[offset]
		ack := api.Ack{Offset: offset, Deliveries: j.count, Type: api.AckType(1 + m.rng.IntN(5)), Delay: time.Duration(m.rng.IntN(100)) * time.Millisecond}
		switch acks = append(acks, ack); ack.Type {
		case api.AckAccept:
			j.accepted = true
			m.finished++
		case api.AckRelease:
			j.dead, j.notBefore = j.count == m.policy.MaxAttempts, m.now.Wall+ack.Delay.Milliseconds()
		case api.AckReject:
			j.dead = true
		case api.AckReturn:
			j.count--
		case api.AckRenew:
			continue
		}
		delete(m.held, offset)
	}
	resp := m.acquire(member, m.rng.IntN(4), acks...)
	if len(resp.Lost) > 0 {
		m.t.Fatalf("lost %v", resp.Lost)
	}
	for _, d := range resp.Deliveries {
		j := m.jobs[d.Offset]
		if j.count++; j.count != d.Count || j.accepted || j.dead || m.held[d.Offset] != "" || m.now.Wall < j.notBefore {
			m.t.Fatalf("%+v for %+v at %d", d, j, m.now.Wall)
		}
		for _, other := range m.jobs {
			if j.key != "" && other.key == j.key && other.due < j.due && !other.accepted && !other.dead {
				m.t.Fatalf("%+v has overtaken %+v", j, other)
			}
		}
		m.held[d.Offset] = member
	}
}

// The bytes are in the stores and raft logs of users.
func TestFormat_DoesNotChange(t *testing.T) {
	l := newLeader(t)
	l.produce(job{key: "x"}, job{key: "x"}, job{delay: time.Hour}, job{}, job{})
	l.want("a", "0#1 3#1 4#1")
	l.want("a", "", release(0, time.Hour), api.Ack{Offset: 3, Type: api.AckReject, Reason: "why"})
	got := fmt.Sprintf("%x\n", (&Change{Group: "g", Revision: 7, Pairs: map[string][]byte{"a": nil, "b": {1}}}).Encode())
	l.must(l.log.Scan(nil, func(key, value []byte) error {
		got += fmt.Sprintf("%x %x\n", key, value)
		return nil
	}))
	want, err := os.ReadFile("testdata/version1.txt")
	if err != nil || got != string(want) {
		t.Errorf("got\n%s\nwant\n%s%v", got, want, err)
	}
}

func FuzzDecode(f *testing.F) {
	f.Add((&header{}).encode())
	f.Add((&entry{failure: "x"}).encode())
	f.Add((&grant{member: "a"}).encode())
	f.Add((&Change{Group: "g", Pairs: map[string][]byte{"h": {1}}}).Encode())
	l := newLeader(f)
	f.Fuzz(func(_ *testing.T, value []byte) {
		_, _, _ = decode(value, new(header).read), decode(value, new(entry).read), decode(value, new(grant).read)
		b := l.log.NewBatch()
		defer b.Close()
		_, _ = Revisions{}.Apply(b, 1, value)
	})
}
