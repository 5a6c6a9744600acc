// Package redrive sends dead letters back to their topics: mq topic redrive.
package redrive

import (
	"errors"
	"time"

	"github.com/spf13/cobra"

	"github.com/raftmq/mq"
	"github.com/raftmq/mq/cmd/mq/internal/cli"
	"github.com/raftmq/mq/cmd/mq/internal/command/consume"
	"github.com/raftmq/mq/cmd/mq/internal/offsets"
	"github.com/raftmq/mq/internal/topic"
)

// NewCommand returns mq topic redrive.
func NewCommand(app *cli.App) *cobra.Command {
	var (
		span       string
		partitions []int32
		filter     consume.FilterFlags
		confirm    cli.ConfirmFlags
		discard    bool
	)
	cmd := &cobra.Command{
		Use:   "redrive TOPIC",
		Short: "Send dead letters back to their topics",
		Long: `Append the dead letters in TOPIC to their original topics and partitions, without the
headers mq-dlt-*. Among mq's groups, only the group of the letter receives it. Kafka's
consumers and consumers without a group receive it again.

The letters stay in TOPIC. The topic TOPIC.redriven lists those that were sent, so you
can repeat the command, also after a crash or with other filters.

--offset and the filters are those of mq consume.`,
		Example: `  mq topic redrive jobs.workers.dead --filter-header mq-dlt-error=timeout --dry-run
  mq topic redrive jobs.workers.dead -p 0 -o 7:8 --discard --yes`,
		Args:              cli.ExactArgs("TOPIC"),
		ValidArgsFunction: app.CompleteTopics(1),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			f, err := app.LoadConfig()
			if err := errors.Join(err, topic.CheckName(args[0]), cli.CheckPartitions(partitions)); err != nil {
				return err
			}
			letters := selection{topic: args[0], partitions: partitions}
			if letters.span, err = offsets.Parse(span, time.Now()); err != nil {
				return cli.UsageError(err)
			}
			if letters.filter, err = filter.Parse(); err != nil {
				return cli.UsageError(err)
			}
			if discard && !confirm.Yes && !confirm.DryRun {
				return cli.UsageError(errors.New("discarded letters can't be redriven: count them with --dry-run, then say --yes"))
			}
			client, err := app.Dial(cmd.Context(), f.Client)
			if err != nil {
				return err
			}
			defer cli.Close(client, &err)
			j := job{cluster: cluster{app, client, mq.NewAdmin(client), f}, dryRun: confirm.DryRun, discard: discard}
			return j.report(j.run(cmd.Context(), letters))
		},
	}
	cmd.Flags().StringVarP(&span, "offset", "o", "start", "`range` of letters; by default, it ends at the current end")
	cmd.Flags().Int32SliceVarP(&partitions, "partitions", "p", nil, "only letters in partitions with these `numbers`, as in 0,2")
	cmd.Flags().BoolVar(&discard, "discard", false, "send nothing, and exclude the letters from later runs; needs --yes")
	filter.AddTo(cmd)
	confirm.AddTo(cmd)
	return cmd
}
