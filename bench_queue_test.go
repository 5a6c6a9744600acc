package mq_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/raftmq/mq"
)

// queueLoad describes the members of a queue group.
type queueLoad struct {
	consumers, concurrency, prefetch int
	work                             time.Duration // of a handler
	poll                             int           // the limit of Poll; 0 uses Run
}

// BenchmarkQueue empties one partition on disk with a queue group. Records have 100 bytes. The time
// includes joining the group, and ends when all acknowledgements are synced.
func BenchmarkQueue(b *testing.B) {
	for _, d := range deployments {
		if !d.disk {
			continue
		}
		for _, load := range []queueLoad{
			{consumers: 50, concurrency: 1, work: 10 * time.Millisecond},
			{consumers: 1, concurrency: 50, work: 10 * time.Millisecond},
			{consumers: 50, concurrency: 1, prefetch: 1, work: 10 * time.Millisecond},
			{consumers: 1, concurrency: 50, prefetch: 50, work: 10 * time.Millisecond},
			{consumers: 1, concurrency: 1},
			{consumers: 1, concurrency: 1, prefetch: 500},
			{consumers: 1, concurrency: 50},
			{consumers: 1, concurrency: 1000},
			{consumers: 1, poll: 500},
		} {
			way := fmt.Sprint("concurrency=", load.concurrency, ",prefetch=", load.prefetch)
			if load.poll > 0 {
				way = fmt.Sprint("poll=", load.poll)
			}
			for _, keys := range []int{0, 10_000} {
				b.Run(fmt.Sprintf("%s/work=%v/consumers=%d/%s/keys=%d", d.name, load.work, load.consumers, way, keys), func(b *testing.B) {
					s := d.open(b, mq.BrokerConfig{})
					load.measure(b, s, fillQueue(b, s, keys))
				})
			}
		}
	}
}

// fillQueue returns a topic with b.N records. Their keys are random, so that some must wait.
func fillQueue(b *testing.B, s *server, keys int) string {
	topic := s.topic(b, 1)
	p, value := s.producer(b, mq.ProducerConfig{Topic: topic}), noise(100)
	for range b.N {
		r := &mq.Record{Value: value}
		if keys > 0 {
			r.Key = fmt.Append(nil, rand.N(keys))
		}
		p.SendAsync(b.Context(), r, func(_ *mq.Record, err error) {
			if err != nil {
				b.Error(err)
			}
		})
	}
	must(b, p.Flush(soon(b)))
	return topic
}

func (l queueLoad) measure(b *testing.B, s *server, topic string) {
	ctx, stop := context.WithCancel(soon(b))
	defer stop()
	var handled, slept atomic.Int64
	count := func(n int) {
		if handled.Add(int64(n)) >= int64(b.N) {
			stop()
		}
	}
	endpoints := make([]mq.Endpoint, l.consumers)
	for i := range endpoints {
		if endpoints[i] = s.broker; s.remote {
			endpoints[i] = dialBroker(b, s.broker.Addr())
		}
	}
	b.ReportAllocs()
	b.ResetTimer()
	var members sync.WaitGroup
	var last *mq.Consumer
	for _, e := range endpoints {
		c := newConsumer(b, e, mq.ConsumerConfig{Topics: []string{topic}, GroupID: "g", Queue: true, Concurrency: l.concurrency, Prefetch: l.prefetch})
		last = c
		members.Go(func() { // ends with ctx
			if err := l.consume(ctx, c, count, &slept); err != nil {
				b.Error(err)
			}
		})
	}
	members.Wait()
	b.StopTimer()
	perSecond(b)
	if l.work > 0 {
		b.ReportMetric(float64(slept.Load())/1e6/float64(b.N), "ms/handler") // Sleep takes longer than asked
	}
	lag, err := last.Lag(soon(b))
	if err != nil || lag[mq.TopicPartition{Topic: topic}] != 0 || handled.Load() != int64(b.N) {
		b.Errorf("%d of %d records were handled, and the lag is %v (%v)", handled.Load(), b.N, lag, err)
	}
}

func (l queueLoad) consume(ctx context.Context, c *mq.Consumer, count func(int), slept *atomic.Int64) error {
	if l.poll == 0 {
		return c.Run(ctx, mq.HandlerFunc(func(context.Context, *mq.Record) error {
			if l.work > 0 {
				began := time.Now()
				time.Sleep(l.work)
				slept.Add(int64(time.Since(began)))
			}
			count(1)
			return nil
		}))
	}
	for {
		rs, err := c.Poll(ctx, l.poll)
		if err != nil {
			return err
		}
		if count(len(rs)); ctx.Err() != nil {
			return c.Commit(context.WithoutCancel(ctx), rs...)
		}
	}
}

// BenchmarkDelayedRecords puts b.N records that are due tomorrow in front of a queue group. It reports when the
// record behind them arrives, the heap afterwards, and how late 100 records with short delays then are.
func BenchmarkDelayedRecords(b *testing.B) {
	s := deployment{remote: true, disk: true}.open(b, mq.BrokerConfig{})
	topic := s.topic(b, 1)
	p := s.producer(b, mq.ProducerConfig{Topic: topic})
	for i := range b.N {
		p.SendAsync(b.Context(), &mq.Record{Key: fmt.Append(nil, i), DeliverAt: time.Now().Add(24*time.Hour + rand.N(time.Hour))}, nil)
	}
	send(b, p, "now")
	b.ResetTimer()
	c := s.consumer(b, queueOf(topic))
	if r := take(b, c, 1)[0]; r.Offset != int64(b.N) {
		b.Fatalf("got offset %d", r.Offset)
	}
	b.StopTimer()
	var late time.Duration
	for range 100 {
		must(b, p.Send(soon(b), &mq.Record{DeliverAt: time.Now().Add(20 * time.Millisecond)}))
		late = max(late, time.Since(take(b, c, 1)[0].DeliverAt))
	}
	var mem runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&mem)
	b.ReportMetric(b.Elapsed().Seconds(), "s-to-pass")
	b.ReportMetric(float64(late)/1e6, "ms-late-at-most")
	b.ReportMetric(float64(mem.HeapAlloc)/1e6, "MB-heap")
}
