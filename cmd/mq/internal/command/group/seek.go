package group

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/raftmq/mq"
	"github.com/raftmq/mq/cmd/mq/internal/cli"
	"github.com/raftmq/mq/cmd/mq/internal/humanize"
	"github.com/raftmq/mq/cmd/mq/internal/offsets"
)

func newSeek(app *cli.App) *cobra.Command {
	var to string
	var selection partitionSelection
	var force bool
	var flags cli.ConfirmFlags
	var out *cli.Output
	cmd := &cobra.Command{
		Use:   "seek GROUP --to OFFSET",
		Short: "Change the committed offsets of a group",
		Long: `Change the committed offsets of a group: in all topics for which it has any, or in
--topic. With --topic, you can set offsets before the first consumer starts. --to is
  start    the oldest record           end    after the newest record
  N        offset N                    -N     N records before the end
  +N       N records after the start
  @TIME    the first record since 2006-01-02T15:04 (local time; seconds and Z for
           UTC are optional), 2006-01-02, milliseconds since 1970, or a duration
           ago such as @-1h30m
in each partition. An offset outside the log becomes the nearest valid offset.

The command fails while the group has members. With --force, it changes the offsets
all the same. Members continue where they are, and their next commit overwrites the
change, so this is useful only for partitions that no member reads.

-o json and -o yaml print the changes.`,
		Example: `  mq group seek printers --to @-1h --dry-run
  mq group seek printers --to 1200 --topic jobs -p 3`,
		Args:              cli.ExactArgs("GROUP"),
		ValidArgsFunction: app.CompleteGroups(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			at, err := cli.ParseTo(to, "start, end, N, +N, -N or @TIME")
			if err != nil {
				return err
			}
			if err := selection.check(); err != nil {
				return err
			}
			return app.ChangeWithAdmin(cmd.Context(), flags, "move a group", func(ctx context.Context, a *mq.Admin) error {
				return seek(ctx, app, a, args[0], at, selection, force, flags, out)
			})
		},
	}
	cmd.Flags().StringVar(&to, "to", "", "the new `offset`")
	selection.addTo(cmd, app, "only the topic with this `name`")
	cmd.Flags().BoolVar(&force, "force", false, "change the offsets although the group has members")
	flags.AddTo(cmd)
	out = cli.OutputFlag(cmd)
	return cmd
}

// seekResult is the output of mq group seek with --output.
type seekResult struct {
	GroupID    string         `json:"group_id"`
	DryRun     bool           `json:"dry_run"`
	Partitions []mq.GroupSeek `json:"partitions"` // with a new offset
}

// seek commits the offsets that the user confirmed.
func seek(ctx context.Context, app *cli.App, a *mq.Admin, groupID string, to offsets.Point, selection partitionSelection, force bool, flags cli.ConfirmFlags, out *cli.Output) error {
	answer := func(seeks []mq.GroupSeek) error {
		return app.Show(out, seekResult{groupID, flags.DryRun, seeks}, func(*cli.Table) {}) // the table is on stderr
	}
	d, err := describeOrEmpty(ctx, a, groupID)
	if err != nil {
		return err
	}
	if d.Type == mq.GroupQueue {
		return fmt.Errorf("group %s is a queue group, which uses committed offsets only when it is new: "+
			"stop its consumers, run mq group delete, seek with --topic, and start the consumers", groupID)
	}
	members := len(d.Members)
	if members > 0 && !force {
		return nonEmptyError(d, ", or say --force")
	}
	ranges, moves, err := planSeek(ctx, a, groupID, to, selection)
	if err != nil {
		return err
	}
	if text := cli.ExplainOutOfRange(ranges); text != "" {
		app.Infof("%s", text)
	}
	if len(moves) == 0 {
		app.Infof("group %s is there already", groupID)
		return answer([]mq.GroupSeek{})
	}
	var seeks []mq.GroupSeek
	var plan []string
	for _, m := range moves {
		seeks = append(seeks, m.GroupSeek)
		plan = append(plan, m.String())
	}
	if members > 0 {
		plan = append(plan, fmt.Sprintf("it has %s: what they store next counts", humanize.Plural(members, "member")))
	}
	what := fmt.Sprintf("group %s in %s%s", groupID, humanize.Plural(len(moves), "partition"), describeEffect(moves...))
	if ok, err := app.Confirm(ctx, flags, "move "+what, plan...); err != nil {
		return err
	} else if !ok {
		return answer(seeks)
	}
	if err := a.SeekGroup(ctx, groupID, seeks, force); err != nil {
		return err
	}
	app.Infof("moved %s", what)
	if flags.Yes { // Confirm has not printed the plan
		for _, line := range plan {
			app.Infof("  %s", line)
		}
	}
	return answer(seeks)
}

// offsetChange is a new committed offset of a partition.
type offsetChange struct {
	mq.GroupSeek
	first int64 // log start offset
}

// planSeek resolves a point in the selected partitions, and returns the offsets that would
// change.
func planSeek(ctx context.Context, a *mq.Admin, groupID string, to offsets.Point, selection partitionSelection) ([]offsets.PartitionRange, []offsetChange, error) {
	stored, err := a.CommittedOffsets(ctx, groupID)
	if err != nil {
		return nil, nil, err
	}
	from := make(map[mq.TopicPartition]int64)
	topics := []string{selection.topic}
	if selection.topic == "" {
		topics = nil
	}
	for _, o := range stored {
		from[mq.TopicPartition{Topic: o.Topic, Partition: o.Partition}] = o.Offset
		if selection.topic == "" && !slices.Contains(topics, o.Topic) {
			topics = append(topics, o.Topic)
		}
	}
	if len(topics) == 0 {
		return nil, nil, fmt.Errorf("seek group %q: %w: it has no offsets stored; name a --topic to begin with", groupID, mq.ErrUnknownGroup)
	}
	var ranges []offsets.PartitionRange
	var moves []offsetChange
	for _, topic := range topics {
		found, err := offsets.Resolve(ctx, a, topic, selection.partitions, offsets.Range{From: to})
		if err != nil {
			return nil, nil, err
		}
		for _, s := range found {
			m := offsetChange{mq.GroupSeek{Topic: topic, Partition: s.Partition, From: -1, To: s.Start}, s.LogStart}
			if at, ok := from[s.TopicPartition]; ok {
				m.From = at
			}
			if m.From != m.To {
				moves = append(moves, m)
			}
		}
		ranges = append(ranges, found...)
	}
	return ranges, moves, nil
}

// describeEffect counts the records that will be processed again and those that will be
// skipped. It ignores partitions without a committed offset, where the configuration of
// the consumers decides.
func describeEffect(moves ...offsetChange) string {
	var again, skipped int64
	for _, m := range moves {
		if m.From < 0 {
			continue
		}
		by := m.To - max(m.From, m.first)
		again, skipped = again+max(-by, 0), skipped+max(by, 0)
	}
	var parts []string
	if again > 0 {
		parts = append(parts, humanize.Plural(again, "record")+" again")
	}
	if skipped > 0 {
		parts = append(parts, humanize.Plural(skipped, "record")+" skipped")
	}
	if len(parts) == 0 {
		return ""
	}
	return ": " + strings.Join(parts, ", ")
}

func (m offsetChange) String() string {
	if m.From < 0 {
		return fmt.Sprintf("%s/%d: to %d, nothing is stored yet", m.Topic, m.Partition, m.To)
	}
	return fmt.Sprintf("%s/%d: from %d to %d%s", m.Topic, m.Partition, m.From, m.To, describeEffect(m))
}
