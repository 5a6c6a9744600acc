package group

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/raftmq/mq"
	"github.com/raftmq/mq/cmd/mq/internal/assignment"
	"github.com/raftmq/mq/cmd/mq/internal/cli"
	"github.com/raftmq/mq/cmd/mq/internal/term"
)

// description is the output of mq group describe.
type description struct {
	mq.GroupDescription
	Lag    int64      `json:"lag"` // of all topics; -1: unknown
	Topics []topicLag `json:"topics"`

	Queue []mq.QueuePartition `json:"queue,omitempty"` // of a queue group
}

func newDescribe(app *cli.App) *cobra.Command {
	var records int
	cmd := cli.ShowCommand(app, &cobra.Command{
		Use:   "describe GROUP",
		Short: "Show the members and offsets of a group",
		Long: `Show the coordinator of a group, its members, and the offset in each partition.

For each member:
  READS      partitions that it reads
  GIVES UP   those of them that move to other members in a rebalance
  GETS       partitions that it gets when other members have given them up
  HEARD      time since its last heartbeat
  EXPIRES    when it is removed from the group if there is no other heartbeat

For each partition of a queue group, the number of records that:
  DUE        wait for a member
  LOCKED     members are working on
  WAITING    wait for a retry or are delayed; the first of them until NEXT DUE
  BLOCKED    wait for an earlier record with the same key
  REJECTED   are on their way to the dead-letter topic
  ACCEPTED   were finished
  DEAD       became dead letters
  DELETED    retention or a trim deleted before they were finished`,
		Args:              cli.ExactArgs("GROUP"),
		ValidArgsFunction: app.CompleteGroups(1),
	}, func(ctx context.Context, a *mq.Admin, args []string) (description, error) {
		return describeGroup(ctx, a, args[0], records)
	}, func(t *cli.Table, d description) { d.table(t) })
	cmd.Flags().IntVar(&records, "records", 0, "of a queue group: list up to `N` unfinished records for each partition and state")
	return cmd
}

func describeGroup(ctx context.Context, a *mq.Admin, groupID string, records int) (description, error) {
	if records < 0 || records > maxListed {
		return description{}, cli.UsageError(fmt.Errorf("bad --records %d: want 0 to %d", records, maxListed))
	}
	d, err := a.DescribeGroup(ctx, groupID)
	if err != nil {
		return description{}, err
	}
	lags, err := a.GroupLag(ctx, groupID)
	if err != nil && !errors.Is(err, mq.ErrUnknownGroup) {
		return description{}, err
	}
	sum := sumLag(groupID, lags)
	var queue []mq.QueuePartition
	if d.Type == mq.GroupQueue || records > 0 {
		if queue, err = a.DescribeQueue(ctx, groupID, records); err != nil {
			return description{}, err
		}
	}
	return description{d, sum.Lag, append([]topicLag{}, sum.Topics...), queue}, nil
}

func (d description) table(t *cli.Table) {
	t.Row("group", term.Printable(d.GroupID))
	t.Row("state", d.State)
	t.Row("type", cli.DashIfEmpty(string(d.Type)))
	t.Row("coordinator", d.Coordinator)
	t.Row("epoch", d.Epoch)
	t.Row("lag", cli.DashIfUnknown(d.Lag))
	if len(d.Members) > 0 {
		t.Row()
		t.Header("MEMBER", "INSTANCE", "CLIENT", "EPOCH", "READS", "GIVES UP", "GETS", "HEARD", "EXPIRES")
		for _, m := range d.Members {
			t.Row(cli.DashIfEmpty(m.MemberID), cli.DashIfEmpty(m.InstanceID), cli.DashIfEmpty(m.ClientID), m.Epoch,
				formatPartitions(assignment.CurrentPartitions(m)), formatPartitions(m.Revoking), formatPartitions(assignment.PendingPartitions(m)), sinceHeartbeat(m), expiry(m))
		}
	}
	if len(d.Queue) > 0 {
		queueTables(t, d.Queue)
		return
	}
	if len(d.Topics) == 0 {
		return
	}
	t.Row()
	t.Header("TOPIC", "PARTITION", "COMMITTED", "START", "END", "LAG", "COMMITTED AT")
	for _, topic := range d.Topics {
		for _, part := range topic.Partitions {
			at := "-"
			if !part.CommitTime.IsZero() {
				at = part.CommitTime.UTC().Format(time.RFC3339)
			}
			t.Row(part.Topic, part.Partition, cli.DashIfUnknown(part.CommittedOffset),
				cli.DashIfUnknown(part.LogStart), cli.DashIfUnknown(part.HighWatermark), cli.DashIfUnknown(part.Lag), at)
		}
	}
}

func sinceHeartbeat(m mq.GroupMember) string {
	if m.LastHeartbeat.IsZero() {
		return "-"
	}
	return max(time.Since(m.LastHeartbeat), 0).Round(time.Second).String()
}

// expiry is when a member is removed from the group without another heartbeat.
func expiry(m mq.GroupMember) string {
	if m.Expires.IsZero() {
		return "-"
	}
	return m.Expires.UTC().Format(time.RFC3339)
}

// formatPartitions formats sorted partitions with ranges: orders/0-3,7 users/1.
func formatPartitions(tps []mq.TopicPartition) string {
	var b strings.Builder
	for i := 0; i < len(tps); {
		first, last := tps[i], tps[i].Partition
		continues := i > 0 && tps[i-1].Topic == first.Topic
		for i++; i < len(tps) && tps[i] == (mq.TopicPartition{Topic: first.Topic, Partition: last + 1}); i++ {
			last++
		}
		switch {
		case continues:
			fmt.Fprintf(&b, ",%d", first.Partition)
		case b.Len() > 0:
			fmt.Fprintf(&b, " %v", first)
		default:
			fmt.Fprint(&b, first)
		}
		if last > first.Partition {
			fmt.Fprintf(&b, "-%d", last)
		}
	}
	return cli.DashIfEmpty(b.String())
}
