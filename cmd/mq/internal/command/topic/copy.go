package topic

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/raftmq/mq"
	"github.com/raftmq/mq/cmd/mq/internal/cli"
	"github.com/raftmq/mq/cmd/mq/internal/command/consume"
	"github.com/raftmq/mq/cmd/mq/internal/command/produce"
	"github.com/raftmq/mq/cmd/mq/internal/config"
	"github.com/raftmq/mq/cmd/mq/internal/humanize"
	"github.com/raftmq/mq/cmd/mq/internal/offsets"
	"github.com/raftmq/mq/internal/topic"
)

func newCopy(app *cli.App) *cobra.Command {
	var flags struct {
		offsets       string
		partitions    []int32
		filter        consume.FilterFlags
		byKey, dryRun bool
		groups        []string
	}
	cmd := &cobra.Command{
		Use:   "copy FROM TO",
		Short: "Copy the records of a topic to another topic",
		Long: `Append the current records of topic FROM, or those of a range, to topic TO, with keys,
values, headers and timestamps. Records keep their partition and order. If TO does not
exist, it is created with the partitions and configs of FROM. If TO has another number
of partitions, use --by-key.

--offset and the filters are those of mq consume.

FROM or TO may be a topic of a Kafka cluster, as in kafka://HOST:PORT/TOPIC. Such a copy
has all records of FROM. To continue it, or to copy newer records, run the command again.
--groups also translates the committed offsets of consumer groups, so that they continue
in TO where they were in FROM.`,
		Args:              cli.ExactArgs("FROM", "TO"),
		ValidArgsFunction: app.CompleteTopics(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			f, err := app.LoadConfig()
			if err != nil {
				return err
			}
			if isKafkaAddress(args[0]) || isKafkaAddress(args[1]) {
				return mirrorTopic(cmd, app, f, args, flags.groups, flags.dryRun)
			}
			if len(flags.groups) > 0 {
				return cli.UsageError(errors.New("--groups needs a topic of a Kafka cluster, as in kafka://HOST:PORT/TOPIC"))
			}
			if err := errors.Join(topic.CheckName(args[0]), topic.CheckName(args[1])); err != nil {
				return err
			}
			if args[0] == args[1] {
				return cli.UsageError(fmt.Errorf("a copy of %s onto itself would not end", args[0]))
			}
			job := copyJob{app: app, from: args[0], to: args[1], byKey: flags.byKey, dryRun: flags.dryRun}
			job.opt = consume.Options{Config: mq.ConsumerConfig{
				Topics: args[:1], Partitions: flags.partitions, Isolation: f.Consumer.Isolation, Logger: f.Consumer.Logger,
			}}
			if err := cli.CheckPartitions(flags.partitions); err != nil {
				return err
			}
			r, err := offsets.Parse(flags.offsets, time.Now())
			if err != nil {
				return cli.UsageError(err)
			}
			if !r.HasTo {
				r.To, r.HasTo = offsets.Point{Kind: offsets.End}, true
			}
			job.opt.Offsets = &r
			if job.opt.Filter, err = flags.filter.Parse(); err != nil {
				return cli.UsageError(err)
			}
			return job.run(cmd.Context(), f)
		},
	}
	cmd.Flags().StringVarP(&flags.offsets, "offset", "o", "start", "`range` to copy; by default, it ends at the current end")
	cmd.Flags().Int32SliceVarP(&flags.partitions, "partitions", "p", nil, "copy only partitions with these `numbers`, as in 0,2")
	cmd.Flags().BoolVar(&flags.byKey, "by-key", false, "choose the partition of each record by its key")
	cmd.Flags().StringSliceVar(&flags.groups, "groups", nil, "with Kafka: also translate the committed offsets of these `groups`")
	flags.filter.AddTo(cmd)
	cli.DryRunFlag(cmd, &flags.dryRun)
	return cmd
}

// copyJob is one run of topic copy.
type copyJob struct {
	app           *cli.App
	from, to      string
	opt           consume.Options
	byKey, dryRun bool
	records       int // in the range
}

func (c *copyJob) run(ctx context.Context, f config.File) (err error) {
	client, err := c.app.Dial(ctx, f.Client)
	if err != nil {
		return err
	}
	defer cli.Close(client, &err)
	admin := mq.NewAdmin(client)
	if err := c.prepare(ctx, admin); err != nil {
		return err
	}
	if c.dryRun {
		return c.count(ctx, client, f)
	}
	cfg := f.Producer
	if cfg.MaxRecordBytes == 0 {
		cfg.MaxRecordBytes = topic.MaxBatchBytes // the limit of the topic applies
	}
	cfg.Topic, cfg.Partitioner = c.to, produce.KeepPartition{}
	if c.byKey {
		cfg.Partitioner = mq.HashKeys()
	}
	producer, err := mq.NewProducer(client, cfg)
	if err != nil {
		return err
	}
	defer cli.Close(producer, &err)
	out := &copier{producer: producer}
	defer c.app.ReportSlowExit(ctx, out.waiting)()
	read := &consume.Reader{App: c.app, Admin: admin, Brokers: f.Client.Brokers, Options: c.opt, Out: out, Verb: "copied"}
	readErr := read.Run(ctx, client)
	_ = producer.Flush(context.WithoutCancel(ctx)) // out has the errors
	return c.report(out, readErr)
}

// prepare checks both topics, and creates the second if it does not exist.
func (c *copyJob) prepare(ctx context.Context, admin *mq.Admin) error {
	from, err := admin.DescribeTopic(ctx, c.from)
	if err != nil {
		return err
	}
	ranges, err := offsets.Resolve(ctx, admin, c.from, c.opt.Config.Partitions, *c.opt.Offsets)
	if err != nil {
		return err
	}
	to, err := admin.DescribeTopic(ctx, c.to)
	missing := errors.Is(err, mq.ErrUnknownTopicOrPartition)
	switch {
	case err != nil && !missing:
		return err
	case missing && c.dryRun:
		c.app.Infof("would create %s with %s", c.to, humanize.Plural(len(from.Partitions), "partition"))
	case missing:
		spec := mq.TopicSpec{Name: c.to, Partitions: len(from.Partitions), ReplicationFactor: from.ReplicationFactor, Configs: from.Overrides}
		to, err = admin.CreateTopic(ctx, spec)
		if err != nil {
			return err
		}
		c.app.Infof("created %s with %s", c.to, humanize.Plural(len(to.Partitions), "partition"))
	}
	if !missing && !c.byKey && len(from.Partitions) != len(to.Partitions) {
		return cli.UsageError(fmt.Errorf("%s has %s and %s has %d: say --by-key to let keys choose the partitions",
			c.from, humanize.Plural(len(from.Partitions), "partition"), c.to, len(to.Partitions)))
	}
	if to.Configs[mq.ConfigTimestampType] == "LogAppendTime" {
		c.app.Infof("%s has its records stamped by the broker: timestamps are not kept", c.to)
	}
	for _, s := range ranges {
		c.records += int(max(s.To-s.Start, 0))
	}
	return nil
}

// count prints how many records would be copied. With a filter, it has to read them.
func (c *copyJob) count(ctx context.Context, client *mq.Client, f config.File) error {
	if len(c.opt.Filter) > 0 {
		out := &copier{}
		read := &consume.Reader{App: c.app, Admin: mq.NewAdmin(client), Brokers: f.Client.Brokers, Options: c.opt, Out: out, Verb: "counted"}
		if err := read.Run(ctx, client); err != nil {
			return err
		}
		c.records = out.added
	}
	c.app.Infof("would copy %s from %s to %s", humanize.Plural(c.records, "record"), c.from, c.to)
	return nil
}

// report prints the number of copied records. It returns an error if not all were copied.
func (c *copyJob) report(out *copier, readErr error) error {
	ok, failed, sendErr := out.result()
	if sendErr != nil {
		readErr = sendErr // the cause
	}
	if readErr == nil {
		c.app.Infof("copied %s from %s to %s", humanize.Plural(ok, "record"), c.from, c.to)
		return nil
	}
	err := fmt.Errorf("copied only %s from %s to %s: %w", humanize.Plural(ok, "record"), c.from, c.to, readErr)
	if failed > 0 && ok > 0 {
		return cli.WithExitCode(cli.ExitPartly, err)
	}
	return err
}

// copier is a consume.Sink that sends the records to another topic. Without a producer, it
// only counts them.
type copier struct {
	producer *mq.Producer

	mu                sync.Mutex
	added, ok, failed int
	err               error // the first
}

func (c *copier) Begin() {}

func (c *copier) Skip(*mq.Record) {}

func (c *copier) Flush() error { return nil }

func (c *copier) Handled() []*mq.Record { return nil }

func (c *copier) Count() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.added
}

func (c *copier) waiting() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return produce.WaitingForAcks(c.added - c.ok - c.failed)
}

// Add sends a record, unless an earlier one failed.
func (c *copier) Add(r *mq.Record) error {
	if err := c.accept(); err != nil || c.producer == nil {
		return err
	}
	sent := &mq.Record{Partition: r.Partition, Key: r.Key, Value: r.Value, Headers: r.Headers, Timestamp: r.Timestamp, DeliverAt: r.DeliverAt}
	// Records that were read are sent even if ctx ends; the delivery timeout bounds this.
	c.producer.SendAsync(context.Background(), sent, c.delivered)
	return nil
}

// accept counts a record, unless an earlier one failed.
func (c *copier) accept() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.err == nil {
		c.added++
	}
	return c.err
}

func (c *copier) delivered(_ *mq.Record, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case err == nil:
		c.ok++
	case c.err == nil:
		c.err = err
		fallthrough
	default:
		c.failed++
	}
}

func (c *copier) result() (ok, failed int, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.ok, c.failed, c.err
}
