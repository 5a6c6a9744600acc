package mq_test

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/raftmq/mq"
)

// The brokers retry the records of a queue group, and count their deliveries.
func Example_queueGroup() {
	ctx, broker, stop := numbers(1)
	defer stop()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	errInvalid, errRateLimit := errors.New("invalid"), errors.New("rate limit")
	process := func(_ context.Context, r *mq.Record) error {
		if fmt.Println("attempt", r.Deliveries); r.Deliveries == 1 {
			return errors.New("not now")
		}
		cancel()
		return nil
	}
	// README
	consumer, err := mq.NewConsumer(broker, mq.ConsumerConfig{
		Topics: []string{"events"}, GroupID: "workers", Queue: true,
		Concurrency: 20,
		Retry:       mq.RetryPolicy{MaxAttempts: 25, MaxBackoff: 6 * time.Hour},
	})
	check(err)
	defer consumer.Close()
	check(consumer.Run(ctx, mq.HandlerFunc(func(ctx context.Context, r *mq.Record) error {
		switch err := process(ctx, r); {
		case errors.Is(err, errInvalid):
			return mq.Permanent(err) // a dead letter now
		case errors.Is(err, errRateLimit):
			return mq.RetryAfter(err, 10*time.Minute)
		default:
			return err // nil: done. Otherwise a retry after the back-off
		}
	})))
	// Output:
	// attempt 1
	// attempt 2
}

// Each record of a Poll has its own outcome.
func ExampleConsumer_Release() {
	ctx, broker, stop := numbers(3)
	defer stop()
	consumer, err := mq.NewConsumer(broker, mq.ConsumerConfig{Topics: []string{"events"}, GroupID: "workers", Queue: true})
	check(err)
	defer consumer.Close()
	process := func(r *mq.Record) error {
		fmt.Printf("%s\n", r.Value)
		return nil
	}
	// README
	records, err := consumer.Poll(ctx, 100)
	check(err)
	var done, failed []*mq.Record
	for _, r := range records {
		if process(r) == nil {
			done = append(done, r)
		} else {
			failed = append(failed, r)
		}
	}
	check(consumer.Release(ctx, time.Minute, failed...))
	check(consumer.Commit(ctx, done...))
	// Output:
	// 0
	// 1
	// 2
}
