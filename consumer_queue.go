package mq

import (
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"time"

	"github.com/raftmq/mq/internal/api"
	"github.com/raftmq/mq/internal/fetch"
	"github.com/raftmq/mq/internal/route"
	"github.com/raftmq/mq/internal/share"
)

const (
	defaultLockTimeout   = 30 * time.Second
	defaultQueueAttempts = 5
)

// Release gives records of a queue group back after a failed attempt. They are redelivered after delay, and
// their keys wait meanwhile. A negative delay means the back-off of the RetryPolicy. After its last attempt,
// a record becomes a dead letter. Release returns when the brokers have stored the outcome.
//
// Errors: ErrLockLost for a record whose lock has expired or that was acknowledged before; the other records
// are released nevertheless. ErrTimeout if ctx ends first; the consumer continues to send the outcome.
// ErrInvalidRequest if the consumer is not in a queue group. Kafka: AcknowledgeType.RELEASE.
func (c *Consumer) Release(ctx context.Context, delay time.Duration, rs ...*Record) error {
	return c.acknowledge(ctx, "release", api.Ack{Type: api.AckRelease, Delay: delay, Reason: "the consumer has released the record"}, rs)
}

// Reject gives records of a queue group up, without further attempts. They become dead letters, with reason
// as HeaderDeadLetterError. Errors are those of Release. Kafka: AcknowledgeType.REJECT.
func (c *Consumer) Reject(ctx context.Context, reason string, rs ...*Record) error {
	return c.acknowledge(ctx, "reject", api.Ack{Type: api.AckReject, Reason: reason}, rs)
}

func (c *Consumer) acknowledge(ctx context.Context, verb string, ack api.Ack, rs []*Record) error {
	if c.queue == nil {
		return fmt.Errorf("%s: %w: the consumer is not in a queue group", verb, ErrInvalidRequest)
	}
	locks := make([]share.Lock, len(rs))
	for i, r := range rs {
		if r == nil {
			return fmt.Errorf("%s: %w: a nil record", verb, ErrInvalidRequest)
		}
		locks[i] = share.Lock{Key: positionOf(r).Key, Offset: r.Offset, Deliveries: int32(r.Deliveries)}
	}
	if err := c.queue.Acknowledge(ctx, locks, ack, ack.Type == api.AckAccept && len(rs) == 0); err != nil {
		return fmt.Errorf("%s: %w", verb, err)
	}
	return nil
}

// runQueue replaces handleAll in a queue group.
func (c *Consumer) runQueue(ctx, calls context.Context, h Handler) error {
	var handlers sync.WaitGroup
	defer handlers.Wait()
	c.queue.SetSlots(c.cfg.Concurrency)
	defer c.queue.SetSlots(0)
	for {
		ds, err := c.queue.Next(ctx)
		if err != nil && c.stopping(ctx) {
			return nil
		} else if err != nil {
			return queueError(err)
		}
		for i, r := range c.recordsOf(ds) {
			handlers.Go(func() {
				attempt := func(calls context.Context) api.Ack { return c.attempt(ctx, calls, h, r) }
				own := reader{group: c.cfg.GroupID}
				for d := c.queue.Handle(calls, ds[i], attempt); d != nil; d = c.queue.Handle(calls, d, attempt) {
					r = own.delivered(new(Record), d)
				}
			})
		}
	}
}

// attempt calls the handler, and returns the outcome. ctx is that of Run.
func (c *Consumer) attempt(ctx, calls context.Context, h Handler, r *Record) api.Ack {
	if c.stopping(ctx) {
		return api.Ack{Type: api.AckReturn}
	}
	err := callHandler(calls, h, r)
	if err == nil {
		return api.Ack{Type: api.AckAccept}
	}
	if c.interrupted(ctx, r, err) {
		return api.Ack{Type: api.AckReturn}
	}
	attrs := []any{"topic", r.Topic, "partition", r.Partition, "offset", r.Offset, "attempts", r.Deliveries, "err", err}
	if c.cfg.Retry.allows(r.Deliveries, err) {
		c.log.Debug("handler failed", attrs...)
	} else {
		c.log.Warn("record given up", attrs...)
	}
	if isPermanent(err) {
		return api.Ack{Type: api.AckReject, Reason: err.Error()}
	}
	return api.Ack{Type: api.AckRelease, Delay: retryDelay(err, -1), Reason: err.Error()}
}

// rangeQueue implements Messages in a queue group.
func (c *Consumer) rangeQueue(ctx context.Context, yield func(*Record, error) bool) {
	var last *share.Delivery
	defer func() {
		if last != nil {
			c.queue.AcknowledgeAsync(last, api.Ack{Type: api.AckRelease, Reason: "the loop over Messages has ended before the record was acknowledged"})
		}
	}()
	for {
		ds, err := c.queue.Poll(ctx, 1)
		if err != nil {
			if !c.stopping(ctx) {
				yield(nil, queueError(err))
			}
			return
		}
		if last = ds[0]; !yield(c.recordsOf(ds)[0], nil) {
			return
		}
		last = nil
	}
}

func (c *Consumer) recordsOf(ds []*share.Delivery) []*Record {
	records, rs := make([]Record, len(ds)), make([]*Record, len(ds))
	for i, d := range ds {
		rs[i] = c.reader.delivered(&records[i], d)
	}
	return rs
}

// delivered fills in a record of a queue group, and returns it.
func (r *reader) delivered(to *Record, d *share.Delivery) *Record {
	to.Topic, to.Partition, to.Offset, to.LeaderEpoch, to.Deliveries = d.Topic, d.Partition, d.Offset, d.LeaderEpoch, int(d.Deliveries)
	r.fill(to, &d.Record)
	return to
}

func queueError(err error) error {
	if p, ok := errors.AsType[*share.PartitionError](err); ok {
		return &PartitionError{TopicPartition(p.Key), -1, -1, p.Err}
	}
	return err
}

// validateQueue checks the settings that depend on Queue.
func (c ConsumerConfig) validateQueue(faults *configFaults) {
	if !c.Queue {
		faults.add(c.LockTimeout != 0, "lock_timeout: only for a queue group")
		faults.add(c.Prefetch != 0, "prefetch: only for a queue group")
		faults.add(c.Unordered, "unordered: only for a queue group")
		return
	}
	const shared = "not in a queue group, whose members share all partitions"
	faults.add(c.GroupID == "", "queue: needs a group_id")
	faults.add(c.Prefetch < 0 || c.Prefetch > api.MaxLocks, "prefetch: %d is not within 0 and %d", c.Prefetch, api.MaxLocks)
	faults.add(len(c.Partitions) > 0, "partitions: %s", shared)
	faults.add(c.InstanceID != "", "instance_id: %s", shared)
	faults.add(c.Assignor != "", "assignor: %s", shared)
	faults.add(c.OnAssigned != nil || c.OnRevoked != nil || c.OnLost != nil, "OnAssigned, OnRevoked, OnLost: %s", shared)
	faults.add(c.ReadFrom != ReadLeader, "read_from: a queue group reads from leaders")
	faults.add(c.Start.at.Kind == fetch.AtOffset, "start: a queue group can't start at an offset; seek the group before its first use")
	faults.add(c.Reset == ResetNone, "reset: a queue group needs another policy than none")
	faults.add(c.LockTimeout < api.MinLockTimeout || c.LockTimeout > api.MaxLockTimeout,
		"lock_timeout: %v is not within %v and %v", c.LockTimeout, api.MinLockTimeout, api.MaxLockTimeout)
}

// queueMember returns the configuration of a member of a queue group.
func (c ConsumerConfig) queueMember(r *route.Router) share.Config {
	start := api.QueueStart{Committed: c.Start == StartCommitted, Timestamp: c.Start.at.Value}
	if start.Committed {
		start.Timestamp, _ = fetch.Reset(c.Reset).Timestamp()
	}
	return share.Config{
		Router: r, Logger: c.Logger, GroupID: c.GroupID, ClientID: c.ClientID, Start: start, AutoCommit: c.AutoCommitInterval > 0,
		Subscription: api.GroupSubscription{Topics: c.Topics, Pattern: c.TopicPattern, SessionTimeout: c.SessionTimeout, Queue: true},
		Policy: api.QueuePolicy{
			LockTimeout: c.LockTimeout, MaxAttempts: int32(max(min(c.Retry.MaxAttempts, math.MaxInt32), -1)),
			Backoff: c.Retry.Backoff, MaxBackoff: c.Retry.MaxBackoff, DeadLetterTopic: c.DeadLetterTopic, Unordered: c.Unordered,
		},
		Prefetch: c.Prefetch, MaxBytes: min(c.MaxBytes, c.MaxBufferedBytes), MaxBufferedBytes: c.MaxBufferedBytes,
		MaxWait: c.MaxWait, Timeout: c.Timeout, CloseTimeout: c.CloseTimeout,
	}
}
