package mq_test

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/raftmq/mq"
	"github.com/raftmq/mq/cluster"
	"github.com/raftmq/mq/internal/api"
	"github.com/raftmq/mq/internal/hook"
	"github.com/raftmq/mq/internal/route"
	"github.com/raftmq/mq/mqtest"
)

// queueBroker is a broker whose calls a test can intercept, and whose monotonic clock it moves.
type queueBroker struct {
	*mq.Broker
	node    *cluster.Node
	elapsed atomic.Int64
}

// openQueueBroker opens a broker with records in the topic "jobs".
func openQueueBroker(t *testing.T, values ...string) *queueBroker {
	t.Helper()
	t.Parallel()
	b, start := &queueBroker{}, time.Now()
	ctx := hook.With(soon(t), func(n *cluster.Node) { b.node = n })
	ctx = hook.With(ctx, func(c *cluster.Config) {
		c.Test.Monotonic = func() time.Time { return start.Add(time.Duration(b.elapsed.Load())) }
	})
	var err error
	b.Broker, err = mq.OpenBroker(ctx, mq.BrokerConfig{ID: 1})
	must(t, err)
	t.Cleanup(func() { must(t, b.Close()) })
	createJobs(t, b, 1)
	send(t, newProducer(t, b, mq.ProducerConfig{Topic: "jobs"}), values...)
	return b
}

// intercept returns a router that calls fn for each call of a method. pass makes the call. If fn returns
// false, the caller gets a timeout.
func (b *queueBroker) intercept(t *testing.T, method string, fn func(req any, pass func()) bool) *route.Router {
	r := route.New(route.Config{LocalID: 1, Local: api.FromHandler(func(ctx context.Context, c *api.Call, done func(any, error)) {
		if c.Method != method {
			c.To(ctx, b.node, done)
			return
		}
		var answer func()
		pass := func() {
			answered := make(chan func(), 1)
			c.To(context.WithoutCancel(ctx), b.node, func(a any, err error) { answered <- func() { done(a, err) } })
			answer = <-answered
		}
		if fn(c.Request, pass) {
			answer()
		} else {
			done(nil, mq.ErrTimeout)
		}
	})})
	t.Cleanup(func() { r.Close() })
	return r
}

func TestQueue_LostResponsesCostNoDeliveryAndNoError(t *testing.T) {
	b := openQueueBroker(t, "a")
	var handOuts, accepts atomic.Int32
	c := newConsumer(t, mq.RouterEndpoint(b.intercept(t, "Acquire", func(req any, pass func()) bool {
		pass()
		r := req.(*api.AcquireRequest)
		return (r.MaxRecords == 0 || handOuts.Add(1) > 2) && (len(r.Acks) == 0 || accepts.Add(1) > 1)
	})), queueOf("jobs"))
	must(t, c.Commit(soon(t), wantDeliveries(t, c, "a#1")...))
	waitQueueEmpty(t, c)
}

func TestQueue_RecordsOfACancelledPollAreReturned(t *testing.T) {
	b := openQueueBroker(t, "a")
	ctx, cancel := context.WithCancel(soon(t))
	defer cancel()
	c := newConsumer(t, mq.RouterEndpoint(b.intercept(t, "Acquire", func(req any, pass func()) bool {
		if pass(); req.(*api.AcquireRequest).MaxRecords > 0 {
			cancel()
		}
		return true
	})), queueOf("jobs"))
	_, err := c.Poll(ctx, 1)
	wantError(t, err, context.Canceled)
	wantDeliveries(t, newConsumer(t, b, queueOf("jobs")), "a#1")
}

// expireLocks moves the clock until no record is locked.
func (b *queueBroker) expireLocks(t *testing.T) {
	t.Helper()
	eventually(t, "the locks have expired", func() bool {
		b.elapsed.Add(int64(time.Minute))
		return b.node.QueueStats()[0].Locked == 0
	})
}

func TestQueue_AcceptAfterTheLockHasExpiredIsRefused(t *testing.T) {
	b := openQueueBroker(t, "a")
	paused := newConsumer(t, b, queueOf("jobs"))
	rs := wantDeliveries(t, paused, "a#1")
	b.expireLocks(t)
	wantError(t, paused.Commit(soon(t), rs...), mq.ErrLockLost)
	wantDeliveries(t, paused, "a#2")
}

func TestQueue_LocksOutlastASuspendedBroker(t *testing.T) {
	b := openQueueBroker(t, "a")
	c := newConsumer(t, b, queueOf("jobs"))
	rs := take(t, c, 1)
	b.elapsed.Add(int64(2 * time.Hour))
	must(t, c.Commit(soon(t), rs...))
}

func TestQueue_LockIsRenewedUntilTheWorkerIsUnreachable(t *testing.T) {
	b := openQueueBroker(t, "a")
	var renewals atomic.Int32
	var unreachable atomic.Bool
	cfg := queueOf("jobs")
	cfg.LockTimeout, cfg.Retry.MaxAttempts = time.Second, 1
	c := newConsumer(t, mq.RouterEndpoint(b.intercept(t, "Acquire", func(req any, pass func()) bool {
		if unreachable.Load() {
			return false
		}
		if pass(); len(req.(*api.AcquireRequest).Acks) > 0 {
			b.elapsed.Add(int64(900 * time.Millisecond))
			renewals.Add(1)
		}
		return true
	})), cfg)
	ended := make(chan error, 1)
	runWorker(t, c, func(ctx context.Context, _ *mq.Record) error {
		<-ctx.Done()
		ended <- context.Cause(ctx)
		return nil
	})
	eventually(t, "the handler has outlived its first lock", func() bool { return renewals.Load() > 4 })
	unreachable.Store(true)
	b.expireLocks(t)
	unreachable.Store(false)
	wantError(t, <-ended, mq.ErrLockLost)
}

func TestPrefetch_CrashCountsOnlyTheRunningRecord(t *testing.T) {
	b := openQueueBroker(t, "done", "running", "ahead")
	cfg := queueOf("jobs")
	cfg.Prefetch, cfg.SoftStopTimeout = 2, -1
	var crashed, restarted atomic.Bool
	defer restarted.Store(true)
	runWorker(t, newConsumer(t, mq.RouterEndpoint(b.intercept(t, "Acquire", func(req any, pass func()) bool {
		if crashed.Load() && !restarted.Load() {
			return false
		}
		pass()
		crashed.Store(slices.ContainsFunc(req.(*api.AcquireRequest).Acks, func(a api.Ack) bool { return a.Type == api.AckStart }))
		return true
	})), cfg), func(ctx context.Context, r *mq.Record) error {
		if r.Offset > 0 {
			<-ctx.Done()
		}
		return nil
	})
	eventually(t, "the broker knows of the start", crashed.Load)
	b.expireLocks(t)
	rs := take(t, newConsumer(t, b, cfg), 2)
	for _, r := range rs {
		if want := map[string]int{"running": 2, "ahead": 1}[string(r.Value)]; r.Deliveries != want {
			t.Errorf("%s is at delivery %d, want %d", r.Value, r.Deliveries, want)
		}
	}
}

func TestQueue_DeadLetterIsStoredOnce(t *testing.T) {
	for name, produce := range map[string]func(first, second func(), req *api.ProduceRequest){
		"response is lost and the id has expired": func(first, second func(), req *api.ProduceRequest) {
			if req.Partitions[0].IDs = nil; second == nil {
				first()
			} else {
				second()
			}
		},
		"request arrives after the search": func(first, second func(), _ *api.ProduceRequest) {
			if second != nil {
				first()
				second()
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			b := openQueueBroker(t, "a", "b")
			var first func()
			b.node.SetRouter(b.intercept(t, "Produce", func(req any, pass func()) bool {
				if first == nil {
					first, pass = sync.OnceFunc(pass), nil
				}
				produce(first, pass, req.(*api.ProduceRequest))
				return pass != nil
			}))
			c := newConsumer(t, b, queueOf("jobs"))
			must(t, c.Reject(soon(t), "why", take(t, c, 2)...))
			waitQueueEmpty(t, c)
			wantQueueLetters(t, b, "jobs.g.dead", "a/rejected/1", "b/rejected/1")
		})
	}
}

func TestQueue_StateOfADeletedGroupIsRemoved(t *testing.T) {
	b := openQueueBroker(t, "a")
	for _, group := range []string{"deleted", "kept"} {
		cfg := queueOf("jobs")
		cfg.GroupID = group
		c := newConsumer(t, b, cfg)
		take(t, c, 1)
		must(t, c.Close())
	}
	must(t, mq.NewAdmin(b).DeleteGroup(soon(t), "deleted"))
	b.elapsed.Add(int64(time.Hour))
	eventually(t, "only the other group is left", func() bool {
		stats := b.node.QueueStats()
		return len(stats) == 1 && stats[0].Group == "kept"
	})
	cfg := queueOf("jobs")
	cfg.GroupID = "kept"
	wantDeliveries(t, newConsumer(t, b, cfg), "a#2")
}

func TestQueue_InvalidRequestsChangeNothing(t *testing.T) {
	b := openQueueBroker(t, "a")
	c := newConsumer(t, b, queueOf("jobs"))
	must(t, c.Release(soon(t), 0, take(t, c, 1)...))
	for _, bad := range []struct {
		want   error
		change func(*api.AcquireRequest)
	}{
		{mq.ErrUnknownMember, func(r *api.AcquireRequest) { r.QueueID++ }},
		{mq.ErrUnknownMember, func(r *api.AcquireRequest) { r.Group = "other" }},
		{mq.ErrInvalidGroupID, func(r *api.AcquireRequest) { r.Group = "" }},
		{mq.ErrUnknownTopicOrPartition, func(r *api.AcquireRequest) { r.Partition = -1 }},
		{mq.ErrInvalidRequest, func(r *api.AcquireRequest) { r.QueueID = 0 }},
		{mq.ErrInvalidRequest, func(r *api.AcquireRequest) { r.MemberID = "" }},
		{mq.ErrInvalidRequest, func(r *api.AcquireRequest) { r.Acks = []api.Ack{{Type: 9}} }},
		{mq.ErrInvalidRequest, func(r *api.AcquireRequest) { r.Policy.LockTimeout = 0 }},
		{mq.ErrInvalidRequest, func(r *api.AcquireRequest) { r.Policy.Backoff = -1 }},
		{mq.ErrInvalidRequest, func(r *api.AcquireRequest) { r.Policy.DeadLetterTopic = "jobs" }},
		{mq.ErrInvalidTopic, func(r *api.AcquireRequest) { r.Policy.DeadLetterTopic = "a b" }},
	} {
		req := &api.AcquireRequest{Queue: b.node.QueueStats()[0].Queue, MemberID: "m", MaxRecords: 1, Policy: api.QueuePolicy{LockTimeout: time.Hour, MaxAttempts: 5}}
		bad.change(req)
		_, err := b.node.Acquire(soon(t), req)
		wantError(t, err, bad.want)
	}
	wantDeliveries(t, c, "a#2")
}

func TestQueue_RecordThatKillsItsProcessBecomesADeadLetter(t *testing.T) {
	t.Parallel()
	c := mqtest.NewCluster(t, 1, mqtest.Topics(1, "jobs"))
	send(t, newProducer(t, c.Endpoint(), mq.ProducerConfig{Topic: "jobs"}), "poison")
	cfg := queueOf("jobs")
	cfg.LockTimeout, cfg.Retry.MaxAttempts, cfg.CloseTimeout = time.Second, 2, time.Millisecond
	for life := range 2 {
		wantDeliveries(t, newConsumer(t, c.Broker(1), cfg), fmt.Sprint("poison#", life+1))
		c.PowerCut(1)
		c.Restart(1)
	}
	take(t, newConsumer(t, c.Endpoint(), mq.ConsumerConfig{Topics: []string{"jobs.g.dead"}}), 1) // although the group has no member
	wantQueueLetters(t, c.Endpoint(), "jobs.g.dead", "poison/attempts/2")
}

func TestQueue_LeaderIsKilledWithTenThousandRecordsOut(t *testing.T) {
	t.Parallel()
	c := mqtest.NewCluster(t, 3, mqtest.Topics(1, "jobs"))
	p := newProducer(t, c.Endpoint(), mq.ProducerConfig{Topic: "jobs"})
	rs := make([]*mq.Record, 10_000)
	for i := range rs {
		rs[i] = &mq.Record{Key: fmt.Append(nil, i), Value: []byte("out")}
	}
	must(t, p.SendBatch(soon(t), rs...))
	cfg := queueOf("jobs")
	cfg.AutoCommitInterval = -1
	holder, other := newConsumer(t, c.Endpoint(), cfg), newConsumer(t, c.Endpoint(), cfg)
	rs = take(t, holder, len(rs))
	c.Kill(c.Leader("jobs", 0))
	must(t, p.SendBatch(soon(t), &mq.Record{Key: rs[1].Key, Value: []byte("blocked")}, &mq.Record{Value: []byte("free")}))
	got := wantDeliveries(t, other, "free#1")
	must(t, holder.Release(soon(t), 0, rs[0]))
	must(t, holder.Commit(soon(t), rs[1:]...))
	must(t, other.Commit(soon(t), slices.Concat(got, wantDeliveries(t, other, "out#2", "blocked#1"))...))
	waitQueueEmpty(t, other)
}

func TestQueue_StateMovesWithItsPartition(t *testing.T) {
	t.Parallel()
	c := mqtest.NewCluster(t, 3)
	admin := mq.NewAdmin(c.Endpoint())
	_, err := admin.CreateTopic(soon(t), mq.TopicSpec{Name: "jobs", Partitions: 1, ReplicationFactor: 1})
	must(t, err)
	send(t, newProducer(t, c.Endpoint(), mq.ProducerConfig{Topic: "jobs"}), "accepted", "released", "locked", "new")
	member := newConsumer(t, c.Endpoint(), queueOf("jobs"))
	rs := take(t, member, 3)
	must(t, member.Commit(soon(t), rs[0]))
	must(t, member.Release(soon(t), 0, rs[1]))
	from := c.Leader("jobs", 0)
	must(t, admin.MoveReplica(soon(t), mq.TopicPartition{Topic: "jobs"}, from, from%3+1))
	eventually(t, "the partition has moved", func() bool { return c.Leader("jobs", 0) != from })
	must(t, member.Commit(soon(t), rs[2]))
	wantDeliveries(t, member, "released#2", "new#1")
}
