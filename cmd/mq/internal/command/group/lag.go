package group

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/raftmq/mq"
	"github.com/raftmq/mq/cmd/mq/internal/cli"
	"github.com/raftmq/mq/cmd/mq/internal/term"
)

// groupLag is the output of mq group lag. A lag of -1 is unknown.
type groupLag struct {
	GroupID string     `json:"group_id"`
	Lag     int64      `json:"lag"` // of all topics
	Topics  []topicLag `json:"topics"`
}

type topicLag struct {
	Topic      string            `json:"topic"`
	Lag        int64             `json:"lag"`     // of all partitions
	MaxLag     int64             `json:"max_lag"` // of a single partition
	Partitions []mq.PartitionLag `json:"partitions"`
}

// sumLag adds up the lag of partitions. The sum is unknown if one of them is.
func sumLag(groupID string, partitions []mq.PartitionLag) groupLag {
	g := groupLag{GroupID: groupID}
	for _, part := range partitions {
		if n := len(g.Topics); n == 0 || g.Topics[n-1].Topic != part.Topic {
			g.Topics = append(g.Topics, topicLag{Topic: part.Topic})
		}
		t := &g.Topics[len(g.Topics)-1]
		t.Partitions = append(t.Partitions, part)
		if t.Lag, t.MaxLag = addLag(t.Lag, part.Lag), max(t.MaxLag, part.Lag); t.Lag < 0 {
			t.MaxLag = -1
		}
		g.Lag = addLag(g.Lag, part.Lag)
	}
	return g
}

func addLag(a, b int64) int64 {
	if a < 0 || b < 0 {
		return -1
	}
	return a + b
}

func newLag(app *cli.App) *cobra.Command {
	var out *cli.Output
	var failAbove int64
	cmd := &cobra.Command{
		Use:   "lag [GROUP]",
		Short: "Show the lag of a group, or of all groups",
		Long: `Show the lag of a group: the number of records after its committed offsets, for each
topic that its members read or for which it has offsets. Partitions without a committed
offset count from their oldest record. The lag of a queue group is the number of its
unfinished records, including delayed ones. Without GROUP, show all groups.

With --fail-above N, the exit code is 5 if the total lag is above N, or if a partition
has no leader.`,
		Args:              atMostOneGroup,
		ValidArgsFunction: app.CompleteGroups(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			limited := cmd.Flags().Changed("fail-above")
			if limited && failAbove < 0 {
				return cli.UsageError(fmt.Errorf("--fail-above %d: want 0 or more", failAbove))
			}
			if len(args) == 0 {
				if limited {
					return cli.UsageError(errors.New("--fail-above goes with a GROUP"))
				}
				return app.WithAdmin(cmd.Context(), func(ctx context.Context, a *mq.Admin) error { return showLags(ctx, app, a, out) })
			}
			return app.WithAdmin(cmd.Context(), func(ctx context.Context, a *mq.Admin) error {
				partitions, err := a.GroupLag(ctx, args[0])
				if err != nil {
					return err
				}
				g := sumLag(args[0], partitions)
				written := app.Show(out, g, func(t *cli.Table) { lagTable(t, g) })
				var verdict error
				switch {
				case !limited:
				case g.Lag < 0:
					verdict = cli.WithExitCode(cli.ExitUnhealthy, fmt.Errorf("the lag of group %s is unknown: a partition has no leader", g.GroupID))
				case g.Lag > failAbove:
					verdict = cli.WithExitCode(cli.ExitUnhealthy, fmt.Errorf("group %s lags by %d, more than %d", g.GroupID, g.Lag, failAbove))
				}
				return cli.ResultError(written, verdict)
			})
		},
	}
	cmd.Flags().Int64Var(&failAbove, "fail-above", 0, "exit with code 5 if the total lag is above `N`")
	out = cli.OutputFlags(cmd)
	return cmd
}

func atMostOneGroup(cmd *cobra.Command, args []string) error {
	if len(args) == 0 {
		return nil
	}
	return cli.ExactArgs("GROUP")(cmd, args)
}

func lagTable(t *cli.Table, groups ...groupLag) {
	t.Header("GROUP", "TOPIC", "PARTITIONS", "LAG", "MAX LAG")
	for _, g := range groups {
		for _, topic := range g.Topics {
			t.Row(term.Printable(g.GroupID), topic.Topic, len(topic.Partitions), cli.DashIfUnknown(topic.Lag), cli.DashIfUnknown(topic.MaxLag))
		}
	}
}

// showLags shows the lag of all groups. It leaves out groups that are deleted meanwhile.
func showLags(ctx context.Context, app *cli.App, a *mq.Admin, out *cli.Output) error {
	groups, err := a.ListGroups(ctx)
	if err != nil {
		return err
	}
	lags := []groupLag{}
	for _, g := range groups {
		partitions, err := a.GroupLag(ctx, g.GroupID)
		if errors.Is(err, mq.ErrUnknownGroup) {
			continue
		}
		if err != nil {
			return err
		}
		lags = append(lags, sumLag(g.GroupID, partitions))
	}
	return app.Show(out, lags, func(t *cli.Table) { lagTable(t, lags...) })
}
