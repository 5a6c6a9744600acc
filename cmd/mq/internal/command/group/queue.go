package group

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/raftmq/mq"
	"github.com/raftmq/mq/cmd/mq/internal/cli"
	"github.com/raftmq/mq/cmd/mq/internal/humanize"
)

// maxListed is the limit of Admin.DescribeQueue.
const maxListed = 4096

// queueTables shows the counts of a queue group, and its listed records.
func queueTables(t *cli.Table, queues []mq.QueuePartition) {
	t.Row()
	t.Header("TOPIC", "PARTITION", "DUE", "LOCKED", "WAITING", "NEXT DUE", "BLOCKED", "REJECTED", "ACCEPTED", "DEAD", "DELETED", "DEAD-LETTER TOPIC")
	listed := false
	for _, q := range queues {
		cells := []any{q.Due, q.Locked, q.Waiting, timeOrDash(q.NextDue), q.Blocked, q.Rejected, q.Accepted, q.DeadLetters, q.Deleted, cli.DashIfEmpty(q.DeadLetterTopic)}
		if q.Unknown {
			cells = slices.Repeat([]any{"-"}, len(cells))
		}
		t.Row(append([]any{q.Topic, q.Partition}, cells...)...)
		listed = listed || len(q.Records) > 0
	}
	if !listed {
		return
	}
	t.Row()
	t.Header("RECORD", "STATE", "DELIVERIES", "UNTIL", "MEMBER", "LAST ERROR")
	for _, q := range queues {
		for _, r := range q.Records {
			reason, _, _ := strings.Cut(r.Reason, "\n") // without the stack trace of a panic
			t.Row(fmt.Sprintf("%s/%d@%d", q.Topic, q.Partition, r.Offset), r.State, r.Deliveries, timeOrDash(r.Due), cli.DashIfEmpty(r.MemberID), cli.DashIfEmpty(reason))
		}
	}
}

func timeOrDash(at time.Time) string {
	if at.IsZero() {
		return "-"
	}
	return at.UTC().Format(time.RFC3339)
}

const recordsHelp = `

A RECORD is TOPIC/PARTITION@OFFSET, as mq group peek and mq group describe --records
print it. A member that is working on the record loses its lock. --all selects the
records that wait for a retry, but no delayed records.`

func newRetry(app *cli.App) *cobra.Command {
	change := alteration{app: app, action: mq.QueueRetry, confirm: cli.ConfirmFlags{Yes: true}}
	cmd := change.command(&cobra.Command{
		Use:   "retry GROUP [RECORD...]",
		Short: "Deliver waiting records of a queue group now",
		Long: `Make waiting or locked records of a queue group due now. For dead letters, use
mq topic redrive.` + recordsHelp,
		Example: `  mq group retry workers jobs/0@17
  mq group retry workers --all --topic jobs`,
	})
	cli.DryRunFlag(cmd, &change.confirm.DryRun)
	return cmd
}

func newSkip(app *cli.App) *cobra.Command {
	change := alteration{app: app, action: mq.QueueSkip}
	var reject bool
	cmd := change.command(&cobra.Command{
		Use:   "skip GROUP [RECORD...]",
		Short: "Finish records of a queue group without handling them",
		Long: `Finish records of a queue group, so that it does not deliver them again. With
--reject, they become dead letters, which you can redrive later.` + recordsHelp,
		Example: `  mq group skip workers jobs/0@17
  mq group skip workers --all --reject --reason 'the mail server is down'`,
		PreRunE: func(*cobra.Command, []string) error {
			if reject {
				change.action = mq.QueueReject
			} else if change.reason != "" {
				return cli.UsageError(errors.New("--reason needs --reject"))
			}
			return nil
		},
	})
	cmd.Flags().BoolVar(&reject, "reject", false, "store the records in the dead-letter topic")
	cmd.Flags().StringVar(&change.reason, "reason", "", "with --reject: `text` for the header mq-dlt-error")
	change.confirm.AddTo(cmd)
	return cmd
}

// alteration is a run of mq group retry or mq group skip.
type alteration struct {
	app       *cli.App
	action    mq.QueueAction
	reason    string
	all       bool
	selection partitionSelection
	confirm   cli.ConfirmFlags
}

// command adds the parts that both commands share.
func (c *alteration) command(cmd *cobra.Command) *cobra.Command {
	cmd.Args, cmd.ValidArgsFunction = cli.SomeArgs("GROUP"), c.app.CompleteGroups(1)
	cmd.Flags().BoolVar(&c.all, "all", false, "all records that wait for a retry")
	c.selection.addTo(cmd, c.app, "with --all: only the topic with this `name`")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		changes, err := parseRecords(args[1:])
		switch {
		case err != nil:
			return cli.UsageError(err)
		case c.all == (len(changes) > 0):
			return cli.UsageError(errors.New("either name records, as in jobs/0@17, or say --all"))
		case !c.all && c.selection.topic != "":
			return cli.UsageError(errors.New("--topic needs --all"))
		}
		if err := c.selection.check(); err != nil {
			return err
		}
		return c.app.ChangeWithAdmin(cmd.Context(), c.confirm, string(c.action)+" records", func(ctx context.Context, a *mq.Admin) error {
			return c.run(ctx, a, args[0], changes)
		})
	}
	return cmd
}

var recordName = regexp.MustCompile(`^([^/]+)/(\d{1,9})@(\d{1,18})$`)

// parseRecords returns one change for each partition.
func parseRecords(names []string) (changes []mq.QueueChange, err error) {
	for _, name := range names {
		m := recordName.FindStringSubmatch(name)
		if m == nil {
			return nil, fmt.Errorf("bad record %q: want TOPIC/PARTITION@OFFSET, as in jobs/0@17", name)
		}
		partition, _ := strconv.ParseInt(m[2], 10, 32) // recordName limits the digits
		offset, _ := strconv.ParseInt(m[3], 10, 64)
		i := slices.IndexFunc(changes, func(c mq.QueueChange) bool { return c.Topic == m[1] && c.Partition == int32(partition) })
		if i < 0 {
			i, changes = len(changes), append(changes, mq.QueueChange{Topic: m[1], Partition: int32(partition)})
		}
		if !slices.Contains(changes[i].Offsets, offset) {
			changes[i].Offsets = append(changes[i].Offsets, offset)
		}
	}
	return changes, nil
}

// plan checks the named records, or finds the partitions for --all. It also returns the number of
// records, which is an upper limit for --all.
func (c *alteration) plan(ctx context.Context, a *mq.Admin, groupID string, changes []mq.QueueChange) (_ []mq.QueueChange, records int64, err error) {
	var tps []mq.TopicPartition
	for _, change := range changes {
		tps = append(tps, mq.TopicPartition{Topic: change.Topic, Partition: change.Partition})
		records += int64(len(change.Offsets))
	}
	queues, err := a.DescribeQueue(ctx, groupID, 0, tps...)
	if err != nil || !c.all {
		return changes, records, err
	}
	for _, q := range queues {
		if !c.selection.has(q.Topic, q.Partition) {
			continue
		}
		tps = append(tps, mq.TopicPartition{Topic: q.Topic, Partition: q.Partition})
		if records += q.Waiting; q.Waiting > 0 || q.Unknown {
			changes = append(changes, mq.QueueChange{Topic: q.Topic, Partition: q.Partition, AllRetries: true})
		}
	}
	if what, missing := c.selection.missing(tps); missing && what != "" {
		return nil, 0, fmt.Errorf("%s is not read by group %s", what, groupID)
	}
	return changes, records, nil
}

func (c *alteration) run(ctx context.Context, a *mq.Admin, groupID string, named []mq.QueueChange) error {
	changes, records, err := c.plan(ctx, a, groupID, named)
	if err != nil {
		return err
	}
	what := fmt.Sprintf("%s %s%s of group %s", c.action, humanize.Ternary(c.all, "up to ", ""), humanize.Plural(records, "record"), groupID)
	if ok, err := c.app.Confirm(ctx, c.confirm, what); !ok {
		return err
	}
	var changed int64
	for _, change := range changes {
		change.Action, change.Reason = c.action, c.reason
		n, failed := a.AlterQueue(ctx, groupID, change)
		changed, err = changed+n, errors.Join(err, failed)
	}
	if err == nil && !c.all && changed < records {
		err = errors.New(humanize.Ternary(c.action == mq.QueueRetry,
			"only waiting and locked records can be retried; for dead letters, use mq topic redrive", "the others are finished or do not exist"))
	}
	done := map[mq.QueueAction]string{mq.QueueRetry: "retried", mq.QueueSkip: "skipped", mq.QueueReject: "rejected"}[c.action]
	if err == nil {
		c.app.Infof("%s %s of group %s", done, humanize.Plural(changed, "record"), groupID)
		return nil
	}
	err = fmt.Errorf("%s %d of %s: %w", done, changed, humanize.Plural(records, "record"), err)
	if changed > 0 {
		return cli.WithExitCode(cli.ExitPartly, err)
	}
	return err
}
