package consume

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/raftmq/mq"
	"github.com/raftmq/mq/cmd/mq/internal/assignment"
)

// probeAfter is how long the reader waits for records before it checks whether the brokers
// answer.
const probeAfter = 2 * time.Second

// heartbeatOverdue is the time after which a member has missed a heartbeat.
const heartbeatOverdue = 5 * time.Second

// probe asks the brokers for the end offsets, to tell a topic without new records from
// brokers that are down. It also ends a range whose records were deleted meanwhile.
func (c *Reader) probe(ctx context.Context) error {
	ctx, cancel := context.WithTimeoutCause(ctx, probeAfter, errIdle)
	defer cancel()
	c.reportBlocked(ctx)
	for _, topic := range c.Options.Config.Topics {
		_, err := c.Admin.ListOffsets(ctx, topic, mq.StartLatest, c.Options.Config.Partitions...)
		switch {
		case err == nil:
			delete(c.missing, topic)
			c.reportRecovery()
		case !errors.Is(err, mq.ErrUnknownTopicOrPartition):
			return c.reportOutage(ctx)
		case c.Options.bounded():
			return err
		case !c.missing[topic]:
			c.missing[topic] = true
			c.App.Infof("topic %s is gone, waiting for a new one", topic)
		}
	}
	if len(c.open) > 0 && c.Options.bounded() {
		if err := c.dropFinished(ctx); err != nil {
			return c.reportOutage(ctx)
		}
	}
	return nil
}

// reportBlocked reports once that another member of the group has the partitions. A
// crashed member keeps them until its session expires.
func (c *Reader) reportBlocked(ctx context.Context) {
	group := c.Options.Config.GroupID
	if group == "" || c.Options.Config.Queue || c.blocked || len(c.Options.Config.Partitions) > 0 || len(c.consumer.Assignment()) > 0 {
		return
	}
	d, err := c.Admin.DescribeGroup(ctx, group)
	if err != nil {
		return
	}
	var wanted []mq.TopicPartition
	for _, m := range d.Members {
		wanted = append(wanted, assignment.PendingPartitions(m)...)
	}
	for _, m := range d.Members {
		blocks := func(tp mq.TopicPartition) bool {
			return time.Since(m.LastHeartbeat) > heartbeatOverdue || slices.Contains(wanted, tp)
		}
		if !m.Expires.IsZero() && slices.ContainsFunc(assignment.CurrentPartitions(m), blocks) {
			c.blocked = true
			c.App.Infof("waiting for partitions of group %s: member %s has them, last heard of %v ago; if it stays silent, they are reassigned at %s",
				group, m.MemberID, time.Since(m.LastHeartbeat).Round(time.Second), m.Expires.Format(time.TimeOnly))
			return
		}
	}
}

// reportOutage reports once that no broker answers. It returns an error if ctx has ended
// for another reason.
func (c *Reader) reportOutage(ctx context.Context) error {
	if cause := context.Cause(ctx); cause != nil && !errors.Is(cause, errIdle) {
		return cause
	}
	if !c.outage {
		c.outage = true
		c.App.Infof("nothing can be read from %s now, still trying", strings.Join(c.Brokers, ", "))
	}
	return nil
}

func (c *Reader) reportRecovery() {
	if c.outage {
		c.outage = false
		c.App.Infof("reading again")
	}
}

// reportMissingTopics reports topics that do not exist yet. The consumer reports other
// errors.
func (c *Reader) reportMissingTopics(ctx context.Context) {
	for _, topic := range c.Options.Config.Topics {
		if _, err := c.Admin.DescribeTopic(ctx, topic); errors.Is(err, mq.ErrUnknownTopicOrPartition) {
			c.missing[topic] = true
			c.App.Infof("topic %s does not exist yet, waiting for it", topic)
		}
	}
}
