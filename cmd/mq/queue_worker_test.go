package main

import (
	"context"
	"encoding/binary"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"os/signal"
	"time"

	"github.com/raftmq/mq"
)

// Settings of the workers of a queue group.
const (
	workerConcurrency = 64
	workerAttempts    = 4
	workerLock        = 3 * time.Second
	workerBackoff     = 20 * time.Millisecond
	workerRetryAfter  = 150 * time.Millisecond
)

func workerConfig() mq.ConsumerConfig {
	return mq.ConsumerConfig{
		Topics: []string{"t"}, GroupID: "g", Queue: true, Concurrency: workerConcurrency, LockTimeout: workerLock,
		Retry: mq.RetryPolicy{MaxAttempts: workerAttempts, Backoff: workerBackoff},
	}
}

// outcome is the result of a handler.
type outcome uint16

const (
	unfinished outcome = iota // the worker was killed, or the ctx of the handler has ended
	succeeded
	failed
	postponed // with RetryAfter
	rejected  // with Permanent
)

func (o outcome) String() string {
	return [...]string{"unfinished", "succeeded", "failed", "postponed", "rejected"}[o]
}

var errJob = errors.New("the job fails as planned")

// jobPlan is the value of a record. It sets the duration and the outcome of each attempt.
type jobPlan struct {
	Job      uint32
	Work     time.Duration
	Outcomes [workerAttempts]outcome // by delivery
}

func randomPlan(job int) jobPlan {
	p := jobPlan{Job: uint32(job)}
	if rand.N(4) == 0 {
		p.Work = rand.N(20 * time.Millisecond)
	}
	if job%10_000 == 9_999 {
		p.Work = workerLock * 3 / 2 // needs renewals
	}
	failures, last := 0, succeeded
	if rand.N(20) == 0 {
		failures = 1 + rand.N(workerAttempts)
	}
	if rand.N(100) == 0 {
		last = rejected
	}
	for i := range p.Outcomes {
		if p.Outcomes[i] = last; i < failures {
			p.Outcomes[i] = []outcome{failed, postponed}[rand.N(2)]
		}
	}
	return p
}

// attempt is a call of a handler. A worker appends it to the journal when the handler begins, and
// again when it ends. Its size divides the page size, so a kill leaves no partial entry.
type attempt struct {
	Job, Worker  uint32
	Deliveries   int32
	Partition    uint16
	Outcome      outcome
	Began, Ended instant // Ended is 0 in the first entry
}

// instant is a time that processes can compare, in nanoseconds since 1970.
type instant int64

func instantNow() instant { return instant(time.Now().UnixNano()) }

func (i instant) add(d time.Duration) instant { return i + instant(d) }

func (i instant) String() string {
	if i == 0 {
		return "-"
	}
	return time.Unix(0, int64(i)).Format("15:04:05.0000")
}

// workerMain is a program with a member of a queue group. Its arguments are the brokers. It writes
// the journal to stdout, and ends with SIGINT.
func workerMain() {
	id := flag.Uint("id", 0, "in the journal")
	flag.Parse()
	if err := workerProgram(*id).run(flag.Args()); err != nil {
		fmt.Fprintln(os.Stderr, "worker:", err)
		os.Exit(1)
	}
}

type workerProgram uint32

func (w workerProgram) run(brokers []string) (err error) {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	client, err := mq.Dial(context.Background(), mq.ClientConfig{Brokers: brokers})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, client.Close()) }()
	cfg := workerConfig()
	cfg.Logger = slog.New(slog.NewTextHandler(os.Stderr, nil))
	c, err := mq.NewConsumer(client, cfg)
	if err != nil {
		return err
	}
	return errors.Join(c.Run(ctx, w), c.Close())
}

func (w workerProgram) Handle(ctx context.Context, r *mq.Record) error {
	var plan jobPlan
	if _, err := binary.Decode(r.Value, binary.BigEndian, &plan); err != nil {
		return mq.Permanent(err)
	}
	a := attempt{Job: plan.Job, Worker: uint32(w), Deliveries: int32(r.Deliveries), Partition: uint16(r.Partition), Began: instantNow()}
	a.write()
	if plan.Work > 0 {
		select {
		case <-time.After(plan.Work):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	a.Outcome, a.Ended = plan.Outcomes[min(r.Deliveries, workerAttempts)-1], instantNow()
	a.write()
	return [...]error{failed: errJob, postponed: mq.RetryAfter(errJob, workerRetryAfter), rejected: mq.Permanent(errJob)}[a.Outcome]
}

func (a attempt) write() {
	if err := binary.Write(os.Stdout, binary.BigEndian, a); err != nil {
		fmt.Fprintln(os.Stderr, "journal:", err)
		os.Exit(1) // Run would recover from a panic
	}
}
