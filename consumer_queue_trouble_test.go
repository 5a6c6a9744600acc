package mq_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/raftmq/mq"
	"github.com/raftmq/mq/internal/api"
	"github.com/raftmq/mq/internal/route"
	"github.com/raftmq/mq/mqtest"
)

// hangs returns an endpoint that answers a call of Acquire only with its timeout if fn returns true.
func (b *queueBroker) hangs(t *testing.T, fn func(context.Context, *api.AcquireRequest) bool) mq.Endpoint {
	r := route.New(route.Config{LocalID: 1, Local: api.FromHandler(func(ctx context.Context, c *api.Call, done func(any, error)) {
		if req, ok := c.Request.(*api.AcquireRequest); ok && fn(ctx, req) {
			<-ctx.Done()
			done(nil, mq.ErrTimeout)
		} else {
			c.To(ctx, b.node, done)
		}
	})})
	t.Cleanup(func() { r.Close() })
	return mq.RouterEndpoint(r)
}

func TestQueue_FullDisksStopNeitherTheGroupNorATrim(t *testing.T) {
	t.Parallel()
	c := mqtest.NewCluster(t, 3, mqtest.Topics(1, "jobs"))
	cfg := queueOf("jobs")
	member := newConsumer(t, c.Endpoint(), cfg)
	waitQueueEmpty(t, member)
	rs := make([]*mq.Record, 2000)
	for i := range rs {
		rs[i] = &mq.Record{Key: fmt.Append(nil, i)}
	}
	must(t, newProducer(t, c.Endpoint(), mq.ProducerConfig{Topic: "jobs"}).SendBatch(soon(t), rs...))
	rs = take(t, member, len(rs))
	for id := int32(1); id <= 3; id++ {
		c.FillDisk(id, true)
	}
	for id := int32(1); id <= 3; id++ {
		eventually(t, "the broker is fenced", func() bool { return c.Broker(id).Stats().Fenced != nil })
	}
	if err := member.Release(soon(t), time.Hour, rs...); err != nil { // a large command
		t.Error(err)
	}
	_, err := mq.NewAdmin(c.Endpoint()).TrimTopic(soon(t), "jobs", mq.StartLatest)
	must(t, err)
}

func TestQueue_SlowHandOutGetsMoreTime(t *testing.T) {
	b := openQueueBroker(t, "a")
	cfg := queueOf("jobs")
	cfg.LockTimeout = time.Second
	wantDeliveries(t, newConsumer(t, b.hangs(t, func(ctx context.Context, req *api.AcquireRequest) bool {
		deadline, _ := ctx.Deadline()
		return req.MaxRecords > 0 && time.Until(deadline) < 600*time.Millisecond
	}), cfg), "a#1")
}

func TestQueue_PartitionsThatHangDoNotDelayOutcomesOfOthers(t *testing.T) {
	b := openQueueBroker(t, "a")
	cfg := queueOf("jobs")
	cfg.Topics, cfg.Timeout = []string{"jobs", "stuck"}, time.Hour
	var hanging atomic.Int32
	c := newConsumer(t, b.hangs(t, func(_ context.Context, req *api.AcquireRequest) bool {
		return req.Topic == "stuck" && hanging.Add(1) > 0
	}), cfg)
	rs := wantDeliveries(t, c, "a#1")
	const maxProbes = 64 // of package share
	_, err := mq.NewAdmin(b).CreateTopic(soon(t), mq.TopicSpec{Name: "stuck", Partitions: maxProbes})
	must(t, err)
	eventually(t, "all calls hang", func() bool { return hanging.Load() == maxProbes })
	must(t, c.Release(soon(t), 0, rs...))
	wantDeliveries(t, c, "a#2")
}

func TestQueue_CommitWithoutRecordsReportsALostLock(t *testing.T) {
	b := openQueueBroker(t, "a")
	cfg := queueOf("jobs")
	cfg.AutoCommitInterval = -1
	c := newConsumer(t, b, cfg)
	wantDeliveries(t, c, "a#1")
	b.expireLocks(t)
	wantDeliveries(t, c, "a#2")
	wantError(t, c.Commit(soon(t)), mq.ErrLockLost)
	must(t, c.Commit(soon(t)))
}

// Otherwise two groups with such a pattern would pass a record back and forth, each time in a new topic.
func TestQueue_PatternSkipsDeadLettersOfDeadLetters(t *testing.T) {
	b := openQueueBroker(t)
	for _, name := range []string{"jobs.g.dead", "jobs.h.dead", "jobs.g.dead.h.dead"} {
		_, err := mq.NewAdmin(b).CreateTopic(soon(t), mq.TopicSpec{Name: name, Partitions: 1})
		must(t, err)
	}
	cfg := queueOf("jobs")
	cfg.TopicPattern = "jobs.*"
	c := newConsumer(t, b, cfg)
	waitQueueEmpty(t, c)
	if got := c.Assignment(); len(got) != 2 || got[1].Topic != "jobs.h.dead" {
		t.Errorf("the group reads %v", got)
	}
}
