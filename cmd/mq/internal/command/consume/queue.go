package consume

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/raftmq/mq"
)

const (
	// queueRecords limits the records that are locked at a time. If stdout fails, each of them loses an
	// attempt.
	queueRecords = 256
	// drainedAfter is how long --exit waits for records before it checks whether any are due.
	drainedAfter = 100 * time.Millisecond
)

// checkQueue returns an error for options that a queue group can't have.
func (o Options) checkQueue() error {
	switch {
	case !o.Config.Queue:
	case o.Config.GroupID == "":
		return errors.New("--queue needs a --group")
	case o.Offsets != nil:
		return errors.New("a queue group has no range: leave out --offset and --tail; -X consumer.start=latest sets where a new group begins")
	case len(o.Config.Partitions) > 0:
		return errors.New("a member of a queue group reads all partitions: leave out --partitions")
	case len(o.Filter) > 0:
		return errors.New("a filter would take records from the queue group without printing them: to search the topic, leave out --queue and --group")
	case !o.commits():
		return errors.New("without auto_commit, printed records of a queue group would become dead letters: to look at them, use mq group peek")
	}
	return nil
}

// checkGroupType returns an error if --queue is missing for a queue group. The command would print
// finished records again, and change the type of the group. Reading reports other errors.
func (c *Reader) checkGroupType(ctx context.Context) error {
	group := c.Options.Config.GroupID
	if group == "" || c.Options.Config.Queue || c.Options.convert {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, probeAfter)
	defer cancel()
	if d, err := c.Admin.DescribeGroup(ctx, group); err == nil && d.Type == mq.GroupQueue {
		return fmt.Errorf("group %s is a queue group: add --queue; --queue=false reads as an ordinary group, which gets finished records again", group)
	}
	return nil
}

// runQueue is Run for a member of a queue group.
func (c *Reader) runQueue(ctx context.Context, e mq.Endpoint) (err error) {
	cfg := c.Options.Config
	cfg.AutoCommitInterval = -1 // only written records are accepted
	cfg.CloseTimeout = cmp.Or(cfg.CloseTimeout, commitTime)
	if c.consumer, err = mq.NewConsumer(e, cfg); err != nil {
		return err
	}
	defer func() { err = cmp.Or(err, c.consumer.Close()) }()
	if !c.Options.exit {
		c.reportMissingTopics(ctx)
	}
	for c.Options.limit == 0 || c.Out.Count() < c.Options.limit {
		records, err := c.pollQueue(ctx)
		if len(records) == 0 {
			return c.result(ctx, err)
		}
		c.reportRecovery()
		written := c.writeAll(records)
		c.failed = written != nil
		if err := c.accept(ctx, cfg.CloseTimeout); err != nil || c.failed {
			return errors.Join(c.result(ctx, written), err)
		}
	}
	return nil
}

// pollQueue returns no more records than will be printed. With --exit, it returns none if none is due.
func (c *Reader) pollQueue(ctx context.Context) ([]*mq.Record, error) {
	limit, wait := queueRecords, probeAfter
	if c.Options.limit > 0 {
		limit = min(limit, c.Options.limit-c.Out.Count())
	}
	if c.Options.exit {
		wait = drainedAfter
	}
	for ; ; wait = min(2*wait, probeAfter) {
		waiting, cancel := context.WithTimeoutCause(ctx, wait, errIdle)
		records, err := c.consumer.Poll(waiting, limit)
		cancel()
		if ctx.Err() != nil || !errors.Is(err, errIdle) {
			return records, err
		}
		if err := c.probe(ctx); err != nil || c.Options.exit && c.drained(ctx) {
			return nil, err
		}
	}
}

// drained reports whether the topics are known to have no record for this member. Locked records
// count, because they may be on their way to the Poll that has just timed out.
func (c *Reader) drained(ctx context.Context) bool {
	queues, err := c.Admin.DescribeQueue(ctx, c.Options.Config.GroupID, 0)
	for _, topic := range c.Options.Config.Topics {
		joined := slices.ContainsFunc(queues, func(q mq.QueuePartition) bool { return q.Topic == topic })
		if !joined || slices.ContainsFunc(queues, func(q mq.QueuePartition) bool { return q.Topic == topic && (q.Unknown || q.Due+q.Locked > 0) }) {
			return false
		}
	}
	return err == nil
}

func (c *Reader) writeAll(records []*mq.Record) error {
	c.Out.Begin()
	for _, r := range records {
		if err := c.Out.Add(r); err != nil {
			return err
		}
	}
	return c.Out.Flush()
}

// accept accepts the written records. It waits through an outage, but only for grace after ctx has
// ended.
func (c *Reader) accept(ctx context.Context, grace time.Duration) error {
	written := c.Out.Handled()
	if len(written) == 0 {
		return nil
	}
	defer c.App.ReportSlowExit(ctx, func() string { return fmt.Sprintf("waiting up to %v for records to be accepted", grace) })()
	late, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	defer context.AfterFunc(ctx, func() { time.AfterFunc(grace, cancel) })()
	switch err := c.consumer.Commit(late, written...); {
	case errors.Is(err, mq.ErrLockLost):
		c.App.Infof("the locks of printed records were lost, so they may be delivered again")
	case err != nil:
		return fmt.Errorf("the last printed records may be delivered again: %w", err)
	}
	return nil
}
