package group

import (
	"context"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/raftmq/mq"
	"github.com/raftmq/mq/cmd/mq/internal/cli"
	"github.com/raftmq/mq/cmd/mq/internal/command/consume"
	"github.com/raftmq/mq/cmd/mq/internal/config"
	"github.com/raftmq/mq/cmd/mq/internal/humanize"
	"github.com/raftmq/mq/cmd/mq/internal/offsets"
	"github.com/raftmq/mq/cmd/mq/internal/term"
)

// peekFormat is the default of --format. It begins with the offset, to find the record
// again.
const peekFormat = `%t/%p@%o\t%v\n`

func newPeek(app *cli.App) *cobra.Command {
	var selection partitionSelection
	var number int
	var pattern string
	cmd := &cobra.Command{
		Use:   "peek GROUP",
		Short: "Print the next records of a group",
		Long: `Print the records after the committed offset of each partition of a group, or the
oldest ones if there is no committed offset. This changes no offset. A member may
already be processing these records. --format is that of mq consume.

For a queue group, print the due records, and then the waiting ones. This locks no
record and counts no delivery. mq group describe --records lists all states.`,
		Example: `  mq group peek printers --topic jobs -p 3 -n 5
  mq group peek printers -f json`,
		Args:              cli.ExactArgs("GROUP"),
		ValidArgsFunction: app.CompleteGroups(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if number < 1 {
				return cli.UsageError(fmt.Errorf("bad --number %d: want 1 or more", number))
			}
			if err := selection.check(); err != nil {
				return err
			}
			format, err := consume.ParseFormat(pattern)
			if err != nil {
				return cli.UsageError(err)
			}
			f, err := app.LoadConfig()
			if err != nil {
				return err
			}
			return peek(cmd.Context(), app, f, args[0], selection, int64(number), format)
		},
	}
	cmd.Flags().IntVarP(&number, "number", "n", 1, "maximum number of records of each partition")
	cmd.Flags().StringVarP(&pattern, "format", "f", peekFormat, "json, or the `pattern` of each record")
	selection.addTo(cmd, app, "only the topic with this `name`")
	return cmd
}

// peek prints the next records of each partition.
func peek(ctx context.Context, app *cli.App, f config.File, groupID string, selection partitionSelection, number int64, format consume.Printer) (err error) {
	ctx, cancel := term.CancelOnClosedPipe(ctx, app.Out)
	defer cancel()
	c, err := app.Dial(ctx, f.Client)
	if err != nil {
		return err
	}
	defer cli.Close(c, &err)
	a := mq.NewAdmin(c)
	lags, err := a.GroupLag(ctx, groupID)
	if err != nil {
		return err
	}
	d, err := describeOrEmpty(ctx, a, groupID)
	if err != nil {
		return err
	}
	var known []mq.TopicPartition
	unknown, left := 0, false
	for _, l := range lags {
		if !selection.has(l.Topic, l.Partition) {
			continue
		}
		tp := mq.TopicPartition{Topic: l.Topic, Partition: l.Partition}
		known = append(known, tp)
		switch {
		case l.Lag < 0:
			unknown++
		case l.Lag > 0 && d.Type == mq.GroupQueue:
			left = true
			if err := peekQueue(ctx, app, c, f, groupID, tp, number, format); err != nil {
				return err
			}
		case l.Lag > 0:
			left = true
			if err := peekAt(ctx, app, c, f, tp, max(l.CommittedOffset, l.LogStart), number, format); err != nil {
				return err
			}
		}
	}
	what, missing := selection.missing(known)
	switch {
	case missing:
		return fmt.Errorf("%s is not read by group %s", what, groupID)
	case unknown > 0:
		return cli.WithExitCode(cli.ExitPartly, fmt.Errorf("%s %s no leader to tell what comes next", humanize.Plural(unknown, "partition"), humanize.Ternary(unknown == 1, "has", "have")))
	case !left:
		app.Infof("group %s has read everything", groupID)
	}
	return nil
}

// peekQueue prints the due and waiting records of a queue group in a partition.
func peekQueue(ctx context.Context, app *cli.App, c *mq.Client, f config.File, groupID string, tp mq.TopicPartition, number int64, format consume.Printer) error {
	if number > maxListed {
		return cli.UsageError(fmt.Errorf("bad --number %d: want at most %d for a queue group", number, maxListed))
	}
	found, err := mq.NewAdmin(c).DescribeQueue(ctx, groupID, int(number), tp)
	if err != nil {
		return err
	}
	if found[0].Unknown {
		return cli.WithExitCode(cli.ExitPartly, fmt.Errorf("%v has no leader to tell what comes next", tp))
	}
	next := slices.DeleteFunc(found[0].Records, func(r mq.QueuedRecord) bool { return r.State != mq.RecordDue && r.State != mq.RecordWaiting })
	if len(next) == 0 {
		app.Infof("%v has no due or waiting record", tp)
	}
	for next = next[:min(len(next), int(number))]; len(next) > 0; {
		n := 1 // records that can be read as one range
		for n < len(next) && next[n].Offset == next[n-1].Offset+1 && next[n].Deliveries == next[0].Deliveries {
			n++
		}
		if err := peekAt(ctx, app, c, f, tp, next[0].Offset, int64(n), withDeliveries{format, next[0].Deliveries}); err != nil {
			return err
		}
		next = next[n:]
	}
	return nil
}

// withDeliveries prints records with a delivery count.
type withDeliveries struct {
	consume.Printer
	count int
}

func (p withDeliveries) Append(dst []byte, r *mq.Record) []byte {
	r.Deliveries = p.count
	return p.Printer.Append(dst, r)
}

// peekAt prints records of a partition without joining the group.
func peekAt(ctx context.Context, app *cli.App, c *mq.Client, f config.File, tp mq.TopicPartition, from, number int64, format consume.Printer) error {
	run := &consume.Reader{
		App: app, Admin: mq.NewAdmin(c), Brokers: f.Client.Brokers, Verb: "printed",
		Options: consume.Options{
			Config: mq.ConsumerConfig{
				Topics: []string{tp.Topic}, Partitions: []int32{tp.Partition},
				Timeout: f.Consumer.Timeout, Logger: f.Consumer.Logger,
			},
			Offsets: &offsets.Range{
				From:  offsets.Point{Kind: offsets.Offset, N: from},
				To:    offsets.Point{Kind: offsets.Plus, N: number},
				HasTo: true,
			},
		},
		Out: &consume.RecordWriter{W: term.InterruptibleWriter{W: app.Out, Stop: ctx.Done()}, Format: format},
	}
	return run.Run(ctx, c)
}
