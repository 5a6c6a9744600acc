//go:build unix

package main

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/raftmq/mq"
)

// measureMQ measures a queue group on one partition, over gRPC.
func measureMQ(concurrency, prefetch int, consume func(context.Context, *mq.Consumer, int) error) measurement {
	return func(ctx context.Context, dir string, jobs int) (time.Duration, error) {
		broker, err := mq.OpenBroker(ctx, mq.BrokerConfig{DataDir: dir, Listen: "127.0.0.1:0"})
		if err != nil {
			return 0, err
		}
		defer broker.Close()
		client, err := mq.Dial(ctx, mq.ClientConfig{Brokers: []string{broker.Addr()}})
		if err != nil {
			return 0, err
		}
		defer client.Close()
		if err := fillTopic(ctx, client, jobs); err != nil {
			return 0, err
		}

		began := time.Now()
		c, err := mq.NewConsumer(client, mq.ConsumerConfig{Topics: []string{"jobs"}, GroupID: "g", Queue: true, Concurrency: concurrency, Prefetch: prefetch})
		if err != nil {
			return 0, err
		}
		defer c.Close()
		if err := consume(ctx, c, jobs); err != nil {
			return 0, err
		}
		err = until(ctx, func() (bool, error) {
			lag, err := c.Lag(ctx)
			return len(lag) == 1 && lag[mq.TopicPartition{Topic: "jobs"}] == 0, err
		})
		return time.Since(began), err
	}
}

func fillTopic(ctx context.Context, client *mq.Client, jobs int) error {
	if _, err := mq.NewAdmin(client).CreateTopic(ctx, mq.TopicSpec{Name: "jobs", Partitions: 1}); err != nil {
		return err
	}
	p, err := mq.NewProducer(client, mq.ProducerConfig{Topic: "jobs"})
	if err != nil {
		return err
	}
	defer p.Close()
	for ; jobs > 0; jobs -= 1000 {
		batch := make([]*mq.Record, min(jobs, 1000))
		for i := range batch {
			batch[i] = &mq.Record{Value: []byte(payload)}
		}
		if err := p.SendBatch(ctx, batch...); err != nil {
			return err
		}
	}
	return nil
}

func runHandlers(ctx context.Context, c *mq.Consumer, jobs int) error {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	var handled atomic.Int64
	return c.Run(ctx, mq.HandlerFunc(func(context.Context, *mq.Record) error {
		if handled.Add(1) == int64(jobs) {
			stop()
		}
		return nil
	}))
}

func pollRecords(ctx context.Context, c *mq.Consumer, jobs int) error {
	for {
		rs, err := c.Poll(ctx, 500) // accepts the records of the last call
		if err != nil {
			return err
		}
		if jobs -= len(rs); jobs <= 0 {
			return c.Commit(ctx, rs...)
		}
	}
}
