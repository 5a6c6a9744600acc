// Command workqueue shows a work queue: jobs wait in a topic, and each is done
// by one of several workers.
//
//	go run ./docs/examples/workqueue
//
// The workers are members of a queue group, so any number of them can share one partition.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/raftmq/mq"
)

const (
	workers         = 3
	jobsPerCustomer = 10
)

var customers = []string{"ada", "brian", "dennis", "grace", "ken", "linus"}

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	if err := run(ctx); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context) error {
	broker, err := mq.OpenBroker(ctx, mq.BrokerConfig{})
	if err != nil {
		return err
	}
	defer broker.Close()
	admin := mq.NewAdmin(broker)
	for _, topic := range []string{"jobs", "jobs-failed"} {
		if _, err := admin.CreateTopic(ctx, mq.TopicSpec{Name: topic}); err != nil {
			return err
		}
	}
	if err := enqueue(ctx, broker); err != nil {
		return err
	}

	ctx, stop := context.WithCancel(ctx)
	defer stop()
	var left atomic.Int64
	left.Store(int64(len(customers) * jobsPerCustomer))
	settled := func() {
		if left.Add(-1) == 0 {
			stop() // real workers go on and wait for the next job
		}
	}
	var team sync.WaitGroup
	errs := make([]error, workers+1)
	for i := range workers {
		team.Go(func() { errs[i] = work(ctx, broker, settled) })
	}
	team.Go(func() { errs[workers] = review(ctx, broker, settled) })
	team.Wait()
	fmt.Printf("%d jobs left\n", left.Load())
	return errors.Join(errs...)
}

// enqueue sends the jobs. The key keeps the jobs of a customer in order.
func enqueue(ctx context.Context, e mq.Endpoint) error {
	producer, err := mq.NewProducer(e, mq.ProducerConfig{Topic: "jobs"})
	if err != nil {
		return err
	}
	defer producer.Close()
	var jobs []*mq.Record
	for n := range jobsPerCustomer {
		for _, customer := range customers {
			jobs = append(jobs, &mq.Record{Key: []byte(customer), Value: []byte(strconv.Itoa(n))})
		}
	}
	return producer.SendBatch(ctx, jobs...)
}

// work does several jobs at a time until ctx ends. If a job fails or its worker crashes, the broker
// retries the job, and only its customer waits. After the last attempt it becomes a dead letter.
func work(ctx context.Context, e mq.Endpoint, done func()) error {
	consumer, err := mq.NewConsumer(e, mq.ConsumerConfig{
		Topics: []string{"jobs"}, GroupID: "workers", Queue: true,
		Concurrency:     4,
		Retry:           mq.RetryPolicy{MaxAttempts: 3, Backoff: time.Millisecond}, // longer in real life
		DeadLetterTopic: "jobs-failed",
	})
	if err != nil {
		return err
	}
	defer consumer.Close()
	return consumer.Run(ctx, mq.HandlerFunc(func(_ context.Context, job *mq.Record) error {
		if err := do(job); err != nil {
			return err
		}
		done()
		return nil
	}))
}

// do is the work. One job of one customer can't be done.
func do(job *mq.Record) error {
	if string(job.Key) == "ken" && string(job.Value) == "7" {
		return errors.New("out of paper")
	}
	return nil
}

// review looks at the jobs that were given up.
func review(ctx context.Context, e mq.Endpoint, done func()) error {
	consumer, err := mq.NewConsumer(e, mq.ConsumerConfig{Topics: []string{"jobs-failed"}, GroupID: "reviewers"})
	if err != nil {
		return err
	}
	defer consumer.Close()
	for job, err := range consumer.Messages(ctx) {
		if err != nil {
			return err
		}
		fmt.Printf("job %s of %s is given up: %s\n", job.Value, job.Key, job.Header(mq.HeaderDeadLetterError))
		done()
	}
	return nil
}
