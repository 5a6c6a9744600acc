package group

import (
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/raftmq/mq"
	"github.com/raftmq/mq/cmd/mq/internal/cli"
	"github.com/raftmq/mq/cmd/mq/internal/humanize"
)

func newDelete(app *cli.App) *cobra.Command {
	var flags cli.ConfirmFlags
	var ifExists bool
	cmd := &cobra.Command{
		Use:   "delete GROUP...",
		Short: "Delete groups with their offsets",
		Long: `Delete groups with their committed offsets. Records are not deleted. If one of the
groups has members, none is deleted. A queue group forgets its retries, and which
records it has finished.

GROUP can be a pattern with * and ?, as in 'load-*'.`,
		Args:              someGroups,
		ValidArgsFunction: app.CompleteGroups(0),
		RunE: func(cmd *cobra.Command, args []string) error {
			return app.ChangeWithAdmin(cmd.Context(), flags, "delete a group", func(ctx context.Context, a *mq.Admin) error {
				ids, err := matchingGroups(ctx, a, args)
				if err != nil {
					return err
				}
				return deleteGroups(ctx, app, a, ids, ifExists, flags)
			})
		},
	}
	cmd.Flags().BoolVar(&ifExists, "if-exists", false, "ignore groups that do not exist")
	flags.AddTo(cmd)
	return cmd
}

// someGroups requires ids of groups, each once.
func someGroups(cmd *cobra.Command, args []string) error {
	if err := cli.SomeArgs("GROUP")(cmd, args); err != nil {
		return err
	}
	for i, id := range args {
		if err := cli.CheckGroupID(id); err != nil {
			return err
		}
		if slices.Contains(args[:i], id) {
			return cli.UsageError(fmt.Errorf("group %s is given twice", id))
		}
	}
	return nil
}

// matchingGroups replaces each pattern by the groups that match. It keeps a pattern that
// matches none, so that the command reports it as unknown.
func matchingGroups(ctx context.Context, a *mq.Admin, patterns []string) (ids []string, err error) {
	var groups []mq.GroupInfo
	for _, pattern := range patterns {
		found := []string{pattern}
		if strings.ContainsAny(pattern, "*?") {
			if groups == nil {
				if groups, err = a.ListGroups(ctx); err != nil {
					return nil, err
				}
			}
			found = nil
			for _, g := range groups {
				if matches, err := path.Match(pattern, g.GroupID); err != nil {
					return nil, cli.UsageError(fmt.Errorf("%q: %w", pattern, err))
				} else if matches {
					found = append(found, g.GroupID)
				}
			}
			if len(found) == 0 {
				found = []string{pattern}
			}
		}
		for _, id := range found {
			if !slices.Contains(ids, id) {
				ids = append(ids, id)
			}
		}
	}
	return ids, nil
}

// deleteGroups deletes no group if one of them has members.
func deleteGroups(ctx context.Context, app *cli.App, a *mq.Admin, groupIDs []string, ifExists bool, flags cli.ConfirmFlags) error {
	var ids, plan []string
	for _, id := range groupIDs {
		d, err := a.DescribeGroup(ctx, id)
		switch {
		case ifExists && errors.Is(err, mq.ErrUnknownGroup):
			app.Infof("there is no group %s", id)
			continue
		case err != nil:
			return err
		case len(d.Members) > 0:
			return nonEmptyError(d, "")
		}
		stored, err := a.CommittedOffsets(ctx, id)
		if err != nil {
			return err
		}
		lost := "offsets of " + humanize.Plural(len(stored), "partition")
		if d.Type == mq.GroupQueue {
			lost = "the state of its queue; by default, its next consumer gets finished records again"
		}
		ids, plan = append(ids, id), append(plan, fmt.Sprintf("group %s: %s", id, lost))
	}
	if len(ids) == 0 {
		return nil
	}
	if ok, err := app.Confirm(ctx, flags, "delete "+humanize.Plural(len(ids), "group"), plan...); !ok || err != nil {
		return err
	}
	for i, id := range ids {
		err := a.DeleteGroup(ctx, id)
		switch {
		case err == nil:
			app.Infof("deleted %s", id)
		case ifExists && errors.Is(err, mq.ErrUnknownGroup): // deleted meanwhile
		case i > 0:
			return cli.WithExitCode(cli.ExitPartly, fmt.Errorf("%d of %s %s deleted: %w", i, humanize.Plural(len(ids), "group"), humanize.WasOrWere(i), err))
		default:
			return err
		}
	}
	return nil
}

func newDeleteOffsets(app *cli.App) *cobra.Command {
	var flags cli.ConfirmFlags
	var selection partitionSelection
	cmd := &cobra.Command{
		Use:   "delete-offsets GROUP --topic TOPIC",
		Short: "Delete the committed offsets of a group for a topic",
		Long: `Delete the committed offsets of a group for a topic, or for some of its partitions.
Use this to read the topic from the beginning, or to remove the lag of a topic that the
group no longer reads. The command fails while a member reads the topic.`,
		Args:              cli.ExactArgs("GROUP"),
		ValidArgsFunction: app.CompleteGroups(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if selection.topic == "" {
				return cli.UsageError(errors.New("say of which --topic"))
			}
			if err := selection.check(); err != nil {
				return err
			}
			return app.ChangeWithAdmin(cmd.Context(), flags, "delete offsets", func(ctx context.Context, a *mq.Admin) error {
				return deleteOffsets(ctx, app, a, args[0], selection, flags)
			})
		},
	}
	selection.addTo(cmd, app, "the topic's `name`")
	flags.AddTo(cmd)
	return cmd
}

func deleteOffsets(ctx context.Context, app *cli.App, a *mq.Admin, groupID string, selection partitionSelection, flags cli.ConfirmFlags) error {
	d, err := a.DescribeGroup(ctx, groupID)
	if err != nil {
		return err
	}
	if slices.ContainsFunc(d.Members, func(m mq.GroupMember) bool { return readsTopic(m, selection.topic) }) {
		return fmt.Errorf("group %s: %w: stop its consumers of %s first", groupID, mq.ErrGroupSubscribed, selection.topic)
	}
	stored, err := a.CommittedOffsets(ctx, groupID)
	if err != nil {
		return err
	}
	var tps []mq.TopicPartition
	var plan []string
	for _, o := range stored {
		if selection.has(o.Topic, o.Partition) {
			tps = append(tps, mq.TopicPartition{Topic: o.Topic, Partition: o.Partition})
			plan = append(plan, fmt.Sprintf("%s/%d: %d", o.Topic, o.Partition, o.Offset))
		}
	}
	if what, missing := selection.missing(tps); missing {
		return fmt.Errorf("group %s has no offset stored for %s", groupID, what)
	}
	what := fmt.Sprintf("%s of group %s", humanize.Plural(len(tps), "offset"), groupID)
	if ok, err := app.Confirm(ctx, flags, "delete "+what, plan...); !ok || err != nil {
		return err
	}
	return app.Done(a.DeleteOffsets(ctx, groupID, tps...), "deleted %s", what)
}

// readsTopic reports whether a member subscribes to a topic by name or pattern.
func readsTopic(m mq.GroupMember, topic string) bool {
	return slices.Contains(m.Topics, topic) ||
		slices.ContainsFunc(slices.Concat(m.Assigned, m.Target), func(tp mq.TopicPartition) bool { return tp.Topic == topic })
}
