// Package group shows consumer groups and changes their offsets: mq group.
package group

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/raftmq/mq"
	"github.com/raftmq/mq/cmd/mq/internal/cli"
	"github.com/raftmq/mq/cmd/mq/internal/humanize"
	"github.com/raftmq/mq/cmd/mq/internal/term"
	"github.com/raftmq/mq/internal/topic"
)

// NewCommand returns mq group.
func NewCommand(app *cli.App) *cobra.Command {
	return cli.CommandGroup(&cobra.Command{
		Use:   "group",
		Short: "Show consumer groups and change their offsets",
	}, newList(app), newDescribe(app), newLag(app), newPeek(app), newSeek(app),
		newRetry(app), newSkip(app), newDelete(app), newDeleteOffsets(app))
}

func newList(app *cli.App) *cobra.Command {
	return cli.ShowCommand(app, &cobra.Command{
		Use:     "list",
		Aliases: []string{"ls"},
		Short:   "List groups with members or committed offsets",
		Args:    cli.NoArgs,
	}, func(ctx context.Context, a *mq.Admin, _ []string) ([]mq.GroupInfo, error) {
		return a.ListGroups(ctx)
	}, func(t *cli.Table, groups []mq.GroupInfo) {
		t.Header("GROUP", "STATE", "MEMBERS", "TYPE")
		for _, g := range groups {
			t.Row(term.Printable(g.GroupID), g.State, g.Members, cli.DashIfEmpty(string(g.Type)))
		}
	})
}

// partitionSelection are the flags --topic and --partitions.
type partitionSelection struct {
	topic      string // "": all
	partitions []int32
}

func (s *partitionSelection) addTo(cmd *cobra.Command, app *cli.App, usage string) {
	cmd.Flags().StringVar(&s.topic, "topic", "", usage)
	cmd.Flags().Int32SliceVarP(&s.partitions, "partitions", "p", nil, "only partitions with these `numbers`, as in 0,2")
	_ = cmd.RegisterFlagCompletionFunc("topic", func(cmd *cobra.Command, _ []string, typed string) ([]string, cobra.ShellCompDirective) {
		return app.CompleteTopics(0)(cmd, nil, typed) // without args, since a group may have the name of a topic
	})
}

func (s partitionSelection) check() error {
	switch {
	case s.topic != "":
		return errors.Join(topic.CheckName(s.topic), cli.CheckPartitions(s.partitions))
	case len(s.partitions) > 0:
		return cli.UsageError(errors.New("--partitions are those of a --topic: name it"))
	}
	return nil
}

func (s partitionSelection) has(topic string, partition int32) bool {
	return (s.topic == "" || s.topic == topic) && (len(s.partitions) == 0 || slices.Contains(s.partitions, partition))
}

// missing returns the first selected partition that is not in found, or the topic if found
// is empty.
func (s partitionSelection) missing(found []mq.TopicPartition) (what string, is bool) {
	for _, n := range s.partitions {
		if tp := (mq.TopicPartition{Topic: s.topic, Partition: n}); !slices.Contains(found, tp) {
			return tp.String(), true
		}
	}
	return s.topic, len(found) == 0
}

// describeOrEmpty describes a group. If it does not exist, it has no members.
func describeOrEmpty(ctx context.Context, a *mq.Admin, groupID string) (mq.GroupDescription, error) {
	d, err := a.DescribeGroup(ctx, groupID)
	if errors.Is(err, mq.ErrUnknownGroup) {
		return mq.GroupDescription{GroupID: groupID}, nil
	}
	return d, err
}

// nonEmptyError is the error for changing a group that has members.
func nonEmptyError(d mq.GroupDescription, otherwise string) error {
	return fmt.Errorf("group %s: %w: stop its %s first%s", d.GroupID, mq.ErrNonEmptyGroup, humanize.Plural(len(d.Members), "consumer"), otherwise)
}
