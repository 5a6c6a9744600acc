package mq_test

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/raftmq/mq"
)

func TestConsumer_SkipsRecordsRedrivenForOtherGroups(t *testing.T) {
	eachDeployment(t, inMemory, func(t *testing.T, d deployment) {
		s := d.open(t, mq.BrokerConfig{})
		name := s.topic(t, 1)
		p := s.producer(t, mq.ProducerConfig{Topic: name})
		only := func(group string) *mq.Record {
			return &mq.Record{Headers: []mq.Header{{Key: mq.HeaderRedriveGroup, Value: []byte(group)}}}
		}
		must(t, p.SendBatch(soon(t), only("other"), only("g"), only("other"), &mq.Record{}, only("other")))
		must(t, p.Send(soon(t), only("other")))
		take(t, s.consumer(t, mq.ConsumerConfig{Topics: []string{name}}), 6)

		c := s.consumer(t, mq.ConsumerConfig{Topics: []string{name}, GroupID: "g", AutoCommitInterval: 10 * time.Millisecond})
		ctx, cancel := context.WithCancel(t.Context())
		var got []int64
		done := make(chan error, 1)
		go func() {
			done <- c.Run(ctx, mq.HandlerFunc(func(_ context.Context, r *mq.Record) error {
				if got = append(got, r.Offset); r.Headers != nil {
					t.Errorf("a handler could forward %v", r.Headers)
				}
				return nil
			}))
		}()
		eventually(t, "the group commits past the skipped records", func() bool {
			offsets, _ := s.admin().CommittedOffsets(soon(t), "g")
			return len(offsets) == 1 && offsets[0].Offset == 6
		})
		cancel()
		if err := <-done; err != nil || !slices.Equal(got, []int64{1, 3}) {
			t.Errorf("handled %v, %v", got, err)
		}
	})
}

// busyQueue returns a member of group g, and its records. Offsets 0 to 2 wait for a retry, 3 and 4 are
// locked, 5 is blocked by 0, and 6 is delayed.
func busyQueue(t *testing.T, s *server) (string, *mq.Consumer, []*mq.Record) {
	t.Helper()
	name := s.topic(t, 1)
	key := []byte("k")
	must(t, s.producer(t, mq.ProducerConfig{Topic: name}).SendBatch(soon(t),
		[]*mq.Record{{Key: key}, {}, {}, {}, {}, {Key: key}, {DeliverAt: time.Now().Add(2 * time.Hour)}}...))
	c := s.consumer(t, mq.ConsumerConfig{Topics: []string{name}, GroupID: "g", Queue: true, AutoCommitInterval: -1, DeadLetterTopic: "dead"})
	var rs []*mq.Record
	for len(rs) < 5 {
		more, err := c.Poll(soon(t), 10)
		must(t, err)
		rs = append(rs, more...)
	}
	must(t, c.Release(soon(t), time.Hour, rs[:3]...))
	return name, c, rs
}

func TestAdmin_DescribeQueueAgreesWithLagAndMetrics(t *testing.T) {
	eachDeployment(t, inMemory, func(t *testing.T, d deployment) {
		s := d.open(t, mq.BrokerConfig{})
		name, _, _ := busyQueue(t, s)
		found, err := s.admin().DescribeQueue(soon(t), "g", 1)
		must(t, err)
		q := found[0]
		if want := (mq.QueueCounts{Waiting: 4, Locked: 2, Blocked: 1, NextDue: q.NextDue}); q.QueueCounts != want || time.Until(q.NextDue).Round(time.Hour) != time.Hour || q.DeadLetterTopic != "dead" {
			t.Errorf("got %+v, want %+v in an hour", q, want)
		}
		if rs := q.Records; len(rs) != 3 || rs[0].Deliveries != 1 || rs[0].Due.IsZero() || rs[1].MemberID == "" || rs[2] != (mq.QueuedRecord{Offset: 5, State: mq.RecordBlocked}) {
			t.Errorf("records: %+v", rs)
		}
		lags, err := s.admin().GroupLag(soon(t), "g")
		if want := []mq.PartitionLag{{Topic: name, HighWatermark: 7, Lag: 7}}; err != nil || !slices.Equal(lags, want) {
			t.Errorf("lag: %+v, %v", lags, err)
		}
		metrics := scrape(t, s.broker)
		for state, want := range map[string]float64{"due": 0, "waiting": 4, "locked": 2, "blocked": 1, "rejected": 0} {
			if got, ok := metrics[fmt.Sprintf(`mq_queue_records{group="g",state=%q,topic=%q}`, state, name)]; !ok || got != want {
				t.Errorf("metric of %s records: %v (%v), want %v", state, got, ok, want)
			}
		}
	})
}

func TestAdmin_AlterQueueRetriesSkipsAndRejects(t *testing.T) {
	eachDeployment(t, inMemory, func(t *testing.T, d deployment) {
		s := d.open(t, mq.BrokerConfig{})
		name, c, rs := busyQueue(t, s)
		alter := func(want int64, change mq.QueueChange) {
			t.Helper()
			change.Topic = name
			if got, err := s.admin().AlterQueue(soon(t), "g", change); got != want || err != nil {
				t.Fatalf("%s changed %d records, want %d: %v", change.Action, got, want, err)
			}
		}
		alter(2, mq.QueueChange{Action: mq.QueueSkip, Offsets: append(slices.Repeat([]int64{99}, 4095), 1, 2)}) // two requests
		alter(1, mq.QueueChange{Action: mq.QueueReject, Offsets: []int64{1, 3}, Reason: "why\xff"})
		wantError(t, c.Commit(soon(t), rs[3]), mq.ErrLockLost)
		if letter := take(t, s.consumer(t, mq.ConsumerConfig{Topics: []string{"dead"}}), 1)[0]; string(letter.Header(mq.HeaderDeadLetterError)) != "why" {
			t.Errorf("dead letter: %v", letter.Headers)
		}
		alter(1, mq.QueueChange{Action: mq.QueueRetry, AllRetries: true})
		if r := take(t, c, 1)[0]; r.Offset != 0 || r.Deliveries != 2 {
			t.Errorf("got delivery %d of offset %d", r.Deliveries, r.Offset)
		}
		labels := fmt.Sprintf(`{group="g",partition="0",topic=%q}`, name)
		eventually(t, "the metrics count the finished records", func() bool {
			m := scrape(t, s.broker)
			return m["mq_queue_accepted_total"+labels] == 2 && m["mq_queue_dead_letters_total"+labels] == 1
		})
	})
}

func TestAdmin_RefusesBadRequestsForQueues(t *testing.T) {
	s := deployment{}.open(t, mq.BrokerConfig{})
	name, c, _ := busyQueue(t, s)
	must(t, c.Close())
	a, seeks := s.admin(), []mq.GroupSeek{{Topic: name, To: 1}}
	wantError(t, a.SeekGroup(soon(t), "g", seeks, false), mq.ErrInvalidRequest)
	must(t, a.SeekGroup(soon(t), "g", seeks, true))
	if groups := s.broker.Stats().Groups; len(groups) != 1 || len(groups[0].Partitions) > 0 {
		t.Errorf("the unused offset counts as lag: %+v", groups)
	}
	must(t, a.SeekGroup(soon(t), "ordinary", seeks, false))
	for group, want := range map[string]error{"ordinary": mq.ErrInvalidRequest, "none": mq.ErrUnknownGroup, "g": mq.ErrUnknownTopicOrPartition} {
		_, err := a.DescribeQueue(soon(t), group, 0, mq.TopicPartition{Topic: name, Partition: 1})
		wantError(t, err, want)
	}
	for _, change := range []mq.QueueChange{
		{AllRetries: true},
		{Action: mq.QueueSkip},
		{Action: mq.QueueSkip, Offsets: []int64{-1}},
		{Action: mq.QueueSkip, Offsets: []int64{1}, AllRetries: true},
	} {
		change.Topic = name
		_, err := a.AlterQueue(soon(t), "g", change)
		wantError(t, err, mq.ErrInvalidRequest)
	}
}
