package mq_test

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/raftmq/mq"
)

// queueOf returns the config of a member. Its locks do not expire during a test.
func queueOf(topic string) mq.ConsumerConfig {
	return mq.ConsumerConfig{
		Topics: []string{topic}, GroupID: "g", Queue: true, LockTimeout: time.Hour, MaxWait: time.Minute,
		Retry: mq.RetryPolicy{Backoff: time.Millisecond},
	}
}

// eachQueue runs a test in process and over gRPC, with the topic "jobs" and a producer for it.
func eachQueue(t *testing.T, partitions int, run func(*testing.T, *server, *mq.Producer)) {
	t.Helper()
	eachDeployment(t, inMemory, func(t *testing.T, d deployment) {
		s := d.open(t, mq.BrokerConfig{DisableAutoCreate: true})
		createJobs(t, s.endpoint(), partitions)
		run(t, s, s.producer(t, mq.ProducerConfig{Topic: "jobs"}))
	})
}

func createJobs(t testing.TB, e mq.Endpoint, partitions int) {
	t.Helper()
	_, err := mq.NewAdmin(e).CreateTopic(soon(t), mq.TopicSpec{Name: "jobs", Partitions: partitions})
	must(t, err)
}

// runWorker runs a handler until stop is called or the test ends.
func runWorker(t *testing.T, c *mq.Consumer, h mq.HandlerFunc) (stop func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(soon(t))
	done := make(chan error, 1)
	go func() { done <- c.Run(ctx, h) }()
	stop = sync.OnceFunc(func() {
		cancel()
		must(t, <-done)
	})
	t.Cleanup(stop)
	return stop
}

// wantDeliveries polls the next records, and compares them as value#deliveries.
func wantDeliveries(t testing.TB, c *mq.Consumer, want ...string) []*mq.Record {
	t.Helper()
	rs := take(t, c, len(want))
	var got []string
	for _, r := range rs {
		got = append(got, fmt.Sprintf("%s#%d", r.Value, r.Deliveries))
	}
	if !slices.Equal(got, want) {
		t.Fatalf("got %v, want %v", got, want)
	}
	return rs
}

func waitQueueEmpty(t testing.TB, c *mq.Consumer) {
	t.Helper()
	eventually(t, "all records are finished", func() bool {
		lag, err := c.Lag(soon(t))
		must(t, err)
		for _, n := range lag {
			if n > 0 {
				return false
			}
		}
		return true
	})
}

// wantQueueLetters compares all records of a dead-letter topic as value/reason/attempts, sorted.
func wantQueueLetters(t testing.TB, e mq.Endpoint, topic string, want ...string) []*mq.Record {
	t.Helper()
	info, err := mq.NewAdmin(e).DescribeTopic(soon(t), topic)
	must(t, err)
	rs := take(t, newConsumer(t, e, mq.ConsumerConfig{Topics: []string{topic}}), int(info.Partitions[0].HighWatermark))
	var got []string
	for _, r := range rs {
		got = append(got, fmt.Sprintf("%.20s/%s/%s", r.Value, r.Header(mq.HeaderDeadLetterReason), r.Header(mq.HeaderDeadLetterAttempts)))
	}
	if slices.Sort(got); !slices.Equal(got, want) {
		t.Fatalf("dead letters: %v, want %v", got, want)
	}
	return rs
}

func TestQueue_MoreWorkersThanPartitionsAllWork(t *testing.T) {
	eachQueue(t, 2, func(t *testing.T, s *server, p *mq.Producer) {
		const workers = 7
		var busy atomic.Int32
		release := make(chan struct{})
		defer close(release)
		for range workers {
			runWorker(t, s.consumer(t, queueOf("jobs")), func(context.Context, *mq.Record) error {
				busy.Add(1)
				<-release
				return nil
			})
		}
		send(t, p, slices.Repeat([]string{"v"}, workers)...)
		eventually(t, "each worker has a record", func() bool { return busy.Load() == workers })
	})
}

func TestQueue_KeysStayInOrderAcrossWorkersAndRetries(t *testing.T) {
	eachQueue(t, 3, func(t *testing.T, s *server, p *mq.Producer) {
		const keys, each = 10, 20
		var rs []*mq.Record
		for i := range keys * each {
			rs = append(rs, &mq.Record{Key: []byte{byte(i % keys)}, Value: []byte{byte(i / keys)}})
		}
		must(t, p.SendBatch(soon(t), rs...))
		cfg := queueOf("jobs")
		cfg.Concurrency = 4
		var next [keys]atomic.Int32
		for _, cfg.Prefetch = range []int{0, 1, 20} {
			runWorker(t, s.consumer(t, cfg), func(_ context.Context, r *mq.Record) error {
				if int64(r.Deliveries) <= r.Offset%3 {
					return errors.New("not yet")
				}
				if want := next[r.Key[0]].Add(1) - 1; want != int32(r.Value[0]) {
					t.Errorf("key %d: got record %d, want %d", r.Key[0], r.Value[0], want)
				}
				return nil
			})
		}
		waitQueueEmpty(t, s.consumer(t, cfg))
		for i := range next {
			if n := next[i].Load(); n != each {
				t.Errorf("key %d: %d records", i, n)
			}
		}
	})
}

func TestQueue_FailuresEndInTheDefaultDeadLetterTopic(t *testing.T) {
	eachQueue(t, 1, func(t *testing.T, s *server, p *mq.Producer) {
		large := strings.Repeat("x", 1<<20-100)
		send(t, p, "error", "exit", "good", "panic", "permanent", "year", large)
		c := s.consumer(t, queueOf("jobs"))
		runWorker(t, c, func(_ context.Context, r *mq.Record) error {
			switch err := errors.New("no \xff luck"); string(r.Value) {
			case "error":
				return err
			case "exit":
				runtime.Goexit()
			case "panic":
				panic(err)
			case "permanent", large:
				return mq.Permanent(err)
			case "year":
				return mq.RetryAfter(err, 365*24*time.Hour)
			}
			return nil
		})
		waitQueueEmpty(t, c)
		for _, r := range wantQueueLetters(t, s.endpoint(), "jobs.g.dead",
			"error/attempts/5", "exit/attempts/5", "panic/attempts/5", "permanent/rejected/1", large[:20]+"/rejected/1", "year/expired/1") {
			if why := string(r.Header(mq.HeaderDeadLetterError)); !strings.Contains(why, "luck") && string(r.Value) != "exit" {
				t.Errorf("the error of %.20s is %q", r.Value, why)
			}
		}
	})
}

func TestQueue_PollCommitReleaseReject(t *testing.T) {
	eachQueue(t, 1, func(t *testing.T, s *server, p *mq.Producer) {
		send(t, p, "a", "b", "c", "d")
		c := s.consumer(t, queueOf("jobs"))
		rs := wantDeliveries(t, c, "a#1", "b#1", "c#1", "d#1")
		must(t, c.Commit(soon(t), rs[2]))
		must(t, c.Release(soon(t), 0, rs[0]))
		must(t, c.Reject(soon(t), "why", rs[1]))
		wantError(t, c.Release(soon(t), 0, rs[2]), mq.ErrLockLost)
		wantError(t, c.Commit(soon(t), nil), mq.ErrInvalidRequest)
		wantError(t, c.Seek(soon(t), mq.StartEarliest), mq.ErrInvalidRequest)
		wantDeliveries(t, c, "a#2") // accepts d
		wantError(t, c.Commit(soon(t), rs[0]), mq.ErrLockLost)
		must(t, c.Close())
		wantError(t, c.Commit(soon(t)), mq.ErrClosed)

		c = s.consumer(t, queueOf("jobs"))
		for r, err := range c.Messages(soon(t)) {
			if err != nil || r.Deliveries != 3 {
				t.Fatalf("got %+v, %v", r, err)
			}
			break
		}
		must(t, c.Commit(soon(t), wantDeliveries(t, c, "a#4")...))
		waitQueueEmpty(t, c)
		wantQueueLetters(t, s.endpoint(), "jobs.g.dead", "b/rejected/1")
	})
}

func TestQueue_WithoutAutoCommitRecordsStayLocked(t *testing.T) {
	eachQueue(t, 1, func(t *testing.T, s *server, p *mq.Producer) {
		for _, v := range []string{"a", "b", "c"} {
			must(t, p.Send(soon(t), &mq.Record{Key: []byte("k"), Value: []byte(v)}))
		}
		cfg := queueOf("jobs")
		cfg.AutoCommitInterval, cfg.Unordered = -1, true
		c := s.consumer(t, cfg)
		rs := wantDeliveries(t, c, "a#1", "b#1")
		wantDeliveries(t, c, "c#1")
		must(t, c.Release(soon(t), 0, rs[0]))
		must(t, c.Commit(soon(t))) // accepts b
		must(t, c.Close())
		wantDeliveries(t, s.consumer(t, cfg), "a#2", "c#2")
	})
}

func TestPrefetch_SlowHandlerLeavesItsRecordsToOthers(t *testing.T) {
	eachQueue(t, 1, func(t *testing.T, s *server, p *mq.Producer) {
		send(t, p, "a", "b", "c")
		cfg := queueOf("jobs")
		cfg.Prefetch = 5
		began, release := make(chan struct{}, 3), make(chan struct{})
		defer close(release)
		runWorker(t, s.consumer(t, cfg), func(context.Context, *mq.Record) error {
			began <- struct{}{}
			<-release
			return nil
		})
		<-began
		wantDeliveries(t, s.consumer(t, cfg), "b#1", "c#1")
	})
}

func TestQueue_InterruptedHandlerDoesNotCount(t *testing.T) {
	eachQueue(t, 1, func(t *testing.T, s *server, p *mq.Producer) {
		send(t, p, "a")
		cfg := queueOf("jobs")
		cfg.SoftStopTimeout = -1
		c := s.consumer(t, cfg)
		wantError(t, c.Run(soon(t), mq.HandlerFunc(func(ctx context.Context, _ *mq.Record) error {
			err := c.Close()
			<-ctx.Done()
			return errors.Join(err, ctx.Err())
		})), mq.ErrClosed)
		wantDeliveries(t, s.consumer(t, cfg), "a#1")
	})
}

func TestQueue_DelayedRecordLetsItsKeyPass(t *testing.T) {
	eachQueue(t, 1, func(t *testing.T, s *server, p *mq.Producer) {
		key, due := []byte("k"), time.Now().Add(50*time.Millisecond)
		must(t, p.SendBatch(soon(t),
			&mq.Record{Key: key, Value: []byte("tomorrow"), DeliverAt: due.Add(24 * time.Hour)},
			&mq.Record{Key: key, Value: []byte("now")},
			&mq.Record{Key: key, Value: []byte("soon"), DeliverAt: due}))
		if wantDeliveries(t, s.consumer(t, queueOf("jobs")), "now#1", "soon#1"); time.Now().Before(due) {
			t.Error("the record came before its DeliverAt")
		}
	})
}

func TestQueue_GroupChangesItsTypeOnlyWithoutMembers(t *testing.T) {
	eachQueue(t, 1, func(t *testing.T, s *server, p *mq.Producer) {
		send(t, p, "a", "b", "c")
		ordinary := mq.ConsumerConfig{Topics: []string{"jobs"}, GroupID: "g"}
		first := s.consumer(t, ordinary)
		must(t, first.Commit(soon(t), take(t, first, 1)...))
		wantError(t, first.Reject(soon(t), "why"), mq.ErrInvalidRequest)
		_, err := s.consumer(t, queueOf("jobs")).Poll(soon(t), 1)
		wantError(t, err, mq.ErrInconsistentGroup)
		must(t, first.Close())

		c := s.consumer(t, queueOf("jobs"))
		must(t, c.Commit(soon(t), wantDeliveries(t, c, "b#1")...))
		_, err = s.consumer(t, ordinary).Poll(soon(t), 1)
		wantError(t, err, mq.ErrInconsistentGroup)
		must(t, c.Close())

		must(t, s.admin().DeleteGroup(soon(t), "g"))
		wantDeliveries(t, s.consumer(t, queueOf("jobs")), "a#1", "b#1", "c#1")
	})
}

func TestQueue_TopicIsDeletedUnderLockedAndWaitingRecords(t *testing.T) {
	eachQueue(t, 1, func(t *testing.T, s *server, p *mq.Producer) {
		send(t, p, "old")
		cfg := queueOf("jobs")
		cfg.Start = mq.StartLatest
		c := s.consumer(t, cfg)
		waitQueueEmpty(t, c)
		send(t, p, "a", "b")
		rs := wantDeliveries(t, c, "a#1", "b#1")
		must(t, c.Release(soon(t), time.Hour, rs[0]))
		must(t, s.admin().DeleteTopic(soon(t), "jobs"))
		wantError(t, c.Commit(soon(t), rs[1]), mq.ErrLockLost)
		createJobs(t, s.endpoint(), 1)
		send(t, s.producer(t, mq.ProducerConfig{Topic: "jobs"}), "new")
		wantDeliveries(t, c, "new#1")
	})
}

func TestQueue_DeadLetterWaitsWhileItsTopicRefuses(t *testing.T) {
	eachQueue(t, 1, func(t *testing.T, s *server, p *mq.Producer) {
		must(t, p.SendBatch(soon(t), &mq.Record{Key: []byte("k"), Value: []byte("a")}, &mq.Record{Key: []byte("k"), Value: []byte("b")}))
		_, err := s.admin().CreateTopic(soon(t), mq.TopicSpec{Name: "dead", Configs: map[string]string{"max.message.bytes": "10"}})
		must(t, err)
		_, err = s.admin().CreateTopic(soon(t), mq.TopicSpec{Name: "dead.redriven"}) // the pattern skips both
		must(t, err)
		cfg := queueOf("jobs")
		cfg.DeadLetterTopic, cfg.TopicPattern = "dead", ".*"
		c := s.consumer(t, cfg)
		must(t, c.Reject(soon(t), "why", wantDeliveries(t, c, "a#1")...))
		must(t, c.Commit(soon(t), wantDeliveries(t, c, "b#1")...))
		if lag, err := c.Lag(soon(t)); len(lag) != 1 || lag[mq.TopicPartition{Topic: "jobs"}] != 1 {
			t.Fatalf("lag: %v, %v", lag, err)
		}
		must(t, s.admin().DeleteTopic(soon(t), "dead"))
		_, err = s.admin().CreateTopic(soon(t), mq.TopicSpec{Name: "dead"})
		must(t, err)
		waitQueueEmpty(t, c)
		wantQueueLetters(t, s.endpoint(), "dead", "a/rejected/1")
	})
}

func TestQueue_PausedPartitionIsLeftToOthers(t *testing.T) {
	eachQueue(t, 2, func(t *testing.T, s *server, _ *mq.Producer) {
		c := s.consumer(t, queueOf("jobs"))
		waitQueueEmpty(t, c)
		c.Pause(c.Assignment()[0])
		send(t, s.producer(t, mq.ProducerConfig{Topic: "jobs", Partitioner: mq.FixedPartition(0)}), "a")
		send(t, s.producer(t, mq.ProducerConfig{Topic: "jobs", Partitioner: mq.FixedPartition(1)}), "b")
		wantDeliveries(t, c, "b#1")
		c.Resume(c.Assignment()...)
		wantDeliveries(t, c, "a#1")
	})
}

func TestQueue_InvalidConfigIsRefused(t *testing.T) {
	t.Parallel()
	for field, change := range map[string]func(*mq.ConsumerConfig){
		"partitions":             func(c *mq.ConsumerConfig) { c.Partitions = []int32{0} },
		"group_id":               func(c *mq.ConsumerConfig) { c.GroupID = "" },
		"instance_id":            func(c *mq.ConsumerConfig) { c.InstanceID = "i" },
		"lock_timeout":           func(c *mq.ConsumerConfig) { c.LockTimeout = 30 },
		"start":                  func(c *mq.ConsumerConfig) { c.Start = mq.StartAt(1) },
		"reset":                  func(c *mq.ConsumerConfig) { c.Reset = mq.ResetNone },
		"only for a queue group": func(c *mq.ConsumerConfig) { c.Queue = false },
	} {
		cfg := queueOf("jobs")
		change(&cfg)
		if _, err := mq.NewConsumer(nil, cfg); !errors.Is(err, mq.ErrInvalidConfig) || !strings.Contains(err.Error(), field) {
			t.Errorf("%s: got %v", field, err)
		}
	}
}

func TestRetryAfter_ReplacesTheBackoff(t *testing.T) {
	eachQueue(t, 1, func(t *testing.T, s *server, p *mq.Producer) {
		send(t, p, "a")
		for _, queue := range []bool{false, true} {
			var attempts atomic.Int32
			retry := mq.RetryPolicy{MaxAttempts: 2, Backoff: time.Hour, MaxBackoff: time.Hour}
			if queue {
				retry.MaxBackoff = 0 // follows Backoff
			}
			runWorker(t, s.consumer(t, mq.ConsumerConfig{Topics: []string{"jobs"}, GroupID: fmt.Sprint(queue), Queue: queue, Retry: retry}),
				func(context.Context, *mq.Record) (err error) {
					if attempts.Add(1) == 1 {
						err = errors.New("busy")
					}
					return mq.RetryAfter(err, time.Millisecond)
				})
			eventually(t, "the second attempt", func() bool { return attempts.Load() == 2 })
		}
	})
}
