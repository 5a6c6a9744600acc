// Package consume is mq consume. Its Reader also serves other commands that read ranges of
// topics.
package consume

import (
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/raftmq/mq"
	"github.com/raftmq/mq/cmd/mq/internal/cli"
	"github.com/raftmq/mq/cmd/mq/internal/format"
	"github.com/raftmq/mq/cmd/mq/internal/jsonl"
	"github.com/raftmq/mq/cmd/mq/internal/offsets"
)

// DefaultFormat prints the values, one in each line, as mq produce reads them.
const DefaultFormat = `%v\n`

// Options say which records to read.
type Options struct {
	Config  mq.ConsumerConfig
	Format  Printer
	Offsets *offsets.Range // nil: from Config.Start
	exit    bool           // stop at the current end of the topic
	limit   int            // of printed records; 0: no limit
	Filter  Filter
	time    time.Duration // 0: no limit

	convert bool // --queue=false: the group may have been a queue group
}

// Printer appends the text of a record to a buffer.
type Printer interface {
	Append(dst []byte, r *mq.Record) []byte
}

type jsonLines struct{}

func (jsonLines) Append(dst []byte, r *mq.Record) []byte { return jsonl.Append(dst, r) }

// bounded reports whether the range has an end.
func (o Options) bounded() bool { return o.exit || o.Offsets != nil && o.Offsets.HasTo }

// follows reports whether reading never ends by itself.
func (o Options) follows() bool { return o.limit == 0 && !o.bounded() }

// commits reports whether to commit offsets of a group.
func (o Options) commits() bool { return o.Config.GroupID != "" && o.Config.AutoCommitInterval >= 0 }

// NewCommand returns mq consume.
func NewCommand(app *cli.App) *cobra.Command {
	var flags flags
	cmd := &cobra.Command{
		Use:   "consume TOPIC...",
		Short: "Print records",
		Long: `Print the records of topics, then wait for new ones until ctrl-C. With a range,
print only its records and exit.

--offset FROM[:TO], where FROM and TO are
  start    the oldest record           end    after the newest record
  N        offset N                    -N     N records before the end
  +N       N records after the start (FROM) or after FROM (TO)
  @TIME    the first record since 2006-01-02T15:04 (local time; seconds and Z for
           UTC are optional), 2006-01-02, milliseconds since 1970, or a duration
           ago such as @-1h30m
in each partition. TO itself is not printed; the command exits when it gets there.
--tail N is short for -o -N:end, and with --follow for -o -N. --exit without --offset
prints the records from the group's committed offset to the current end.

--filter-key, --filter-value and --filter-header NAME[=REGEXP] print only records
that match all filters. An expression (https://golang.org/s/re2syntax) can match any
part of the text; use ^ and $ to match all of it. Null counts as empty.

--queue makes the group a queue group, whose members share records instead of
partitions. Printed records are accepted, so no other member gets them. --exit ends
when no record is due or locked. Ranges, --partitions and filters are refused.

--format json prints JSON lines, which mq produce -i json reads without loss.
Any other format is a pattern: %t topic  %p partition  %o offset  %k key  %v value
  %h{ %k=%v } headers  %d timestamp in ms since 1970 (%d{rfc3339})
  %e leader epoch  %T %K %V lengths  %H number of headers  %%
  %D deliveries in a queue group  %w time of a delayed record in ms, or 0
  \n \t \r \\ \xAB;  %k{hex} and %v{base64} encode`,
		Args:              cli.SomeArgs("TOPIC"),
		ValidArgsFunction: app.CompleteTopics(0),
		RunE: func(cmd *cobra.Command, args []string) error {
			f, err := app.LoadConfig()
			if err != nil {
				return err
			}
			opt, err := flags.options(cmd, f.Consumer, args)
			if err != nil {
				return cli.UsageError(err)
			}
			return Run(cmd.Context(), app, f.Client, opt)
		},
	}
	cmd.Flags().StringVarP(&flags.offsets, "offset", "o", "", "`range` to read (default: the committed offset of the group, or start)")
	cmd.Flags().IntVar(&flags.tail, "tail", 0, "print the last `N` records of each partition and exit")
	cmd.Flags().BoolVar(&flags.exit, "exit", false, "exit at the current end of the topic")
	cmd.Flags().BoolVar(&flags.follow, "follow", false, "with --tail: then wait for new records")
	cmd.Flags().IntVarP(&flags.number, "number", "n", 0, "exit after this number of printed records")
	cmd.Flags().DurationVar(&flags.timeout, "timeout", 0, "exit after this `duration`, with code 4 if -n or the end of the range was not reached")
	cmd.Flags().StringVarP(&flags.format, "format", "f", DefaultFormat, "json, or the `pattern` of each record")
	cmd.Flags().StringVarP(&flags.group, "group", "g", "", "join the consumer group of this `name`: share partitions, and commit offsets")
	_ = cmd.RegisterFlagCompletionFunc("group", app.CompleteGroups(0))
	cmd.Flags().BoolVar(&flags.queue, "queue", false, "with --group: take records from a queue group, and accept the printed ones")
	cmd.Flags().Int32SliceVarP(&flags.partitions, "partitions", "p", nil, "read only partitions with these `numbers`, as in 0,2, without joining the group")
	cmd.Flags().TextVar(&flags.from, "read-from", mq.ReadLeader, "`broker` to read from: leader, or nearest, which is one in the same --rack")
	cmd.Flags().StringVar(&flags.rack, "rack", "", "`name` of the rack where this program runs, for --read-from nearest")
	flags.filter.AddTo(cmd)
	return cmd
}

type flags struct {
	offsets, format, group string
	number, tail           int
	exit, follow, queue    bool
	timeout                time.Duration
	partitions             []int32
	filter                 FilterFlags
	from                   mq.ReadFrom
	rack                   string
}

// options applies the flags to the configuration.
func (f *flags) options(cmd *cobra.Command, cfg mq.ConsumerConfig, topics []string) (Options, error) {
	opt := Options{Config: cfg, limit: f.number, exit: f.exit, time: f.timeout}
	opt.Config.Topics, opt.Config.TopicPattern = topics, ""
	changed := cmd.Flags().Changed
	if changed("partitions") {
		opt.Config.Partitions = f.partitions
	}
	if changed("group") {
		opt.Config.GroupID = f.group
	}
	if changed("queue") {
		opt.Config.Queue, opt.convert = f.queue, !f.queue
	}
	if changed("read-from") {
		opt.Config.ReadFrom = f.from
	}
	if changed("rack") {
		opt.Config.Rack = f.rack
	}
	if err := errors.Join(cli.CheckPartitions(f.partitions), cli.CheckGroupID(f.group)); err != nil {
		return opt, err
	}
	if f.number < 0 || changed("number") && f.number == 0 {
		return opt, fmt.Errorf("bad --number %d: want 1 or more", f.number)
	}
	if f.timeout < 0 || changed("timeout") && f.timeout == 0 {
		return opt, fmt.Errorf("bad --timeout %v: want more than nothing", f.timeout)
	}
	switch {
	case f.follow && f.exit:
		return opt, errors.New("--follow and --exit contradict each other")
	case changed("tail") && changed("offset"):
		return opt, errors.New("--tail is a range, leave out --offset")
	case changed("tail") && f.tail <= 0:
		return opt, fmt.Errorf("bad --tail %d: want 1 or more", f.tail)
	}
	span := f.offsets
	if changed("tail") {
		span = fmt.Sprintf("-%d", f.tail)
		opt.exit = !f.follow
	}
	if changed("offset") || changed("tail") {
		r, err := offsets.Parse(span, time.Now())
		if err != nil {
			return opt, err
		}
		if r.HasTo && (f.exit || f.follow) {
			return opt, errors.New("--offset says already where to end: leave out --exit or --follow")
		}
		if opt.exit {
			r.To, r.HasTo = offsets.Point{Kind: offsets.End}, true
		}
		opt.Offsets = &r
	}
	var err error
	if opt.Filter, err = f.filter.Parse(); err != nil {
		return opt, err
	}
	opt.Format, err = ParseFormat(f.format)
	return opt, err
}

// ParseFormat parses a value of --format.
func ParseFormat(text string) (Printer, error) {
	if text == "json" {
		return jsonLines{}, nil
	}
	return format.Parse(text)
}
