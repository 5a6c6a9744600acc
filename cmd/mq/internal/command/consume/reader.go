package consume

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"syscall"
	"time"

	"github.com/raftmq/mq"
	"github.com/raftmq/mq/cmd/mq/internal/cli"
	"github.com/raftmq/mq/cmd/mq/internal/humanize"
	"github.com/raftmq/mq/cmd/mq/internal/offsets"
	"github.com/raftmq/mq/cmd/mq/internal/term"
)

const (
	// pollRecords is the maximum number of records between two flushes of stdout.
	pollRecords = 4096
	// commitTime bounds the last commit, unless consumer.close_timeout is set.
	commitTime = 5 * time.Second
)

// Causes of the end of a context.
var (
	errTimeUp = errors.New("time is up") // --timeout
	errIdle   = errors.New("no answer")
)

// Run prints records until the range or the limit is reached, ctx ends, or the reader of
// stdout is gone.
func Run(ctx context.Context, app *cli.App, client mq.ClientConfig, opt Options) (err error) {
	if err := opt.checkQueue(); err != nil {
		return cli.UsageError(err)
	}
	if opt.commits() && term.ClosedAtStart(app.Out) {
		return errors.New("stdout is closed, or a null device that can be read: what nobody gets must not be stored as read (to throw it away, say >/dev/null)")
	}
	ctx, cancel := term.CancelOnClosedPipe(ctx, app.Out)
	defer cancel()
	if opt.time > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, opt.time, errTimeUp)
		defer cancel()
	}
	c, err := app.Dial(ctx, client)
	switch {
	case err != nil && errors.Is(context.Cause(ctx), errTimeUp):
		return cli.WithExitCode(cli.ExitConnect, err)
	case err != nil:
		return err
	}
	defer cli.Close(c, &err)
	run := &Reader{
		App: app, Admin: mq.NewAdmin(c), Brokers: client.Brokers, Options: opt,
		Out: &RecordWriter{W: term.InterruptibleWriter{W: app.Out, Stop: ctx.Done()}, Format: opt.Format}, Verb: "printed",
	}
	if err := run.checkGroupType(ctx); err != nil {
		return err
	}
	return run.Run(ctx, c)
}

// Sink receives the records that a Reader reads.
type Sink interface {
	Begin()            // starts a batch; the last one is finished
	Skip(r *mq.Record) // r does not match the filter or the range
	Add(r *mq.Record) error
	Flush() error
	Handled() []*mq.Record // records of this batch that were written or skipped
	Count() int            // records written in all
}

// Reader reads a range of topics into a Sink, and commits the offsets of what the sink has
// handled.
type Reader struct {
	App      *cli.App
	Admin    *mq.Admin
	Brokers  []string
	Options  Options
	consumer *mq.Consumer
	Out      Sink
	Verb     string // what Out does to records, for messages: "printed"
	failed   bool   // whether Out returned an error

	ranges map[mq.TopicPartition]offsets.PartitionRange // nil: everything
	open   map[mq.TopicPartition]bool                   // partitions that are not finished

	outage  bool            // reported that no broker answers
	blocked bool            // reported that another member has the partitions
	missing map[string]bool // topics that were reported as missing
}

// Run reads until the range is finished or ctx ends, and commits at the end.
func (c *Reader) Run(ctx context.Context, e mq.Endpoint) error {
	c.missing = map[string]bool{}
	if c.Options.Config.Queue {
		return c.runQueue(ctx, e)
	}
	ranges, err := c.plan(ctx)
	if err != nil || c.finished() {
		return c.result(ctx, err)
	}
	cfg := c.Options.Config
	within := cfg.CloseTimeout
	if within == 0 {
		within = commitTime
	}
	cfg.CloseTimeout = time.Millisecond // nothing is left to commit
	if cfg.GroupID != "" && len(cfg.Partitions) == 0 {
		cfg.CloseTimeout = time.Second // to leave the group
	}
	if c.consumer, err = mq.NewConsumer(e, cfg); err != nil {
		return err
	}
	if err = c.seek(ctx, ranges); err == nil {
		err = c.readAll(ctx)
	}
	err = errors.Join(c.result(ctx, err), c.commit(ctx, within))
	if closeErr := c.consumer.Close(); err == nil {
		err = closeErr
	}
	return err
}

// result returns the error of the command when ctx has ended or the reader of the output
// is gone. It returns other errors unchanged.
func (c *Reader) result(ctx context.Context, err error) error {
	switch cause := context.Cause(ctx); {
	case err == nil, errors.Is(err, syscall.EPIPE):
		return nil // as in mq consume t | head
	case errors.Is(err, term.ErrStalled):
		code, why := cli.ExitInterrupted, "interrupted"
		if errors.Is(cause, errTimeUp) {
			code, why = cli.ExitTimeout, "time is up"
		}
		return cli.WithExitCode(code, fmt.Errorf("%s: %w, and may end within a record", why, err))
	case c.failed, cause == nil:
		return err
	case errors.Is(cause, syscall.EPIPE), c.Options.follows():
		return nil // the normal end of a command that follows a topic
	case errors.Is(cause, errTimeUp) && c.Options.limit > 0:
		return cli.WithExitCode(cli.ExitTimeout, fmt.Errorf("time is up: %d of %s came in %v", c.Out.Count(), humanize.Plural(c.Options.limit, "record"), c.Options.time))
	case errors.Is(cause, errTimeUp):
		return cli.WithExitCode(cli.ExitTimeout, fmt.Errorf("time is up: not all that was asked for came in %v", c.Options.time))
	}
	return cli.WithExitCode(cli.ExitInterrupted, fmt.Errorf("interrupted: not all that was asked for is %s", c.Verb))
}

// finished reports whether all partitions of a range with an end are read.
func (c *Reader) finished() bool { return c.Options.bounded() && len(c.open) == 0 }

// plan resolves the range, and configures the consumer for it. It returns nothing if the
// consumer can find the start itself.
func (c *Reader) plan(ctx context.Context) ([]offsets.PartitionRange, error) {
	cfg := &c.Options.Config
	r := offsets.Range{To: offsets.Point{Kind: offsets.End}, HasTo: true} // for --exit without --offset
	if c.Options.Offsets != nil {
		r = *c.Options.Offsets
	}
	// A consumer would apply its reset policy to an offset outside the log.
	start, simple := offsets.ToStart(r.From)
	simple = simple && r.From.Kind != offsets.Offset
	if c.Options.Offsets != nil && simple {
		cfg.Start = start
	}
	if !c.Options.bounded() && (c.Options.Offsets == nil || simple) { // works for topics that do not exist yet
		c.reportMissingTopics(ctx)
		return nil, nil
	}
	var ranges []offsets.PartitionRange
	for _, topic := range cfg.Topics {
		found, err := offsets.Resolve(ctx, c.Admin, topic, cfg.Partitions, r)
		if err != nil {
			return nil, err
		}
		ranges = append(ranges, found...)
	}
	if text := cli.ExplainOutOfRange(ranges); text != "" && c.Options.Offsets != nil {
		c.App.Infof("%s", text)
	}
	c.ranges, c.open = map[mq.TopicPartition]offsets.PartitionRange{}, map[mq.TopicPartition]bool{}
	var partitions []int32
	for _, s := range ranges {
		c.ranges[s.TopicPartition] = s
		if !s.Empty() {
			c.open[s.TopicPartition] = true
			partitions = append(partitions, s.Partition)
		}
	}
	if len(cfg.Topics) == 1 && (c.Options.bounded() || cfg.GroupID != "") { // a range is read without joining the group
		cfg.Partitions = partitions
	}
	return ranges, nil
}

// seek moves the consumer to the start of each range.
func (c *Reader) seek(ctx context.Context, ranges []offsets.PartitionRange) error {
	if c.Options.Offsets == nil && c.Options.exit { // the committed offset of the group may be the end
		ctx, cancel := context.WithTimeout(ctx, probeAfter)
		defer cancel()
		_ = c.dropFinished(ctx) // reading returns the error too
		return nil
	}
	for _, s := range ranges {
		if c.open[s.TopicPartition] {
			if err := c.consumer.Seek(ctx, mq.StartAt(s.Start), s.TopicPartition); err != nil {
				return err
			}
		}
	}
	for _, s := range ranges { // Seek has assigned the partitions
		if !c.open[s.TopicPartition] {
			c.consumer.Pause(s.TopicPartition)
		}
	}
	return nil
}

// dropFinished removes the partitions without unread records from open.
func (c *Reader) dropFinished(ctx context.Context) error {
	lag, err := c.consumer.Lag(ctx)
	maps.DeleteFunc(c.open, func(tp mq.TopicPartition, _ bool) bool {
		n, known := lag[tp]
		return known && n == 0
	})
	return err
}

// readAll writes records until ctx ends, the limit is reached, or all partitions are
// finished.
func (c *Reader) readAll(ctx context.Context) error {
	for !c.finished() {
		left := math.MaxInt
		if c.Options.limit > 0 {
			left = c.Options.limit - c.Out.Count()
		}
		if left == 0 {
			return nil
		}
		limit := pollRecords
		if len(c.Options.Filter) == 0 {
			limit = min(limit, left)
		}
		waiting, cancel := context.WithTimeoutCause(ctx, probeAfter, errIdle)
		records, err := c.consumer.Poll(waiting, limit)
		cancel()
		if ctx.Err() == nil && errors.Is(err, errIdle) {
			err = c.probe(ctx)
		}
		if err != nil {
			return err
		}
		if len(records) > 0 {
			c.reportRecovery()
			if err := c.write(ctx, records, left); err != nil {
				return err
			}
		}
	}
	return nil
}

// write writes up to left matching records, and pauses the partitions that are finished.
func (c *Reader) write(ctx context.Context, records []*mq.Record, left int) error {
	c.Out.Begin()
	var ended []mq.TopicPartition
	beyond := map[mq.TopicPartition]int64{} // first offsets after the range
	for _, r := range records {
		tp := mq.TopicPartition{Topic: r.Topic, Partition: r.Partition}
		s, planned := c.ranges[tp]
		isOpen := c.open[tp] || !c.Options.bounded() // false for a partition that was added meanwhile
		switch {
		case !isOpen || planned && r.Offset >= s.To:
			if _, known := beyond[tp]; !known {
				beyond[tp] = r.Offset
			}
		case planned && r.Offset < s.From || !c.Options.Filter.match(r):
			c.Out.Skip(r)
		default:
			if err := c.Out.Add(r); err != nil {
				c.failed = true
				return err
			}
			left--
		}
		if left == 0 {
			break
		}
		if isOpen && planned && r.Offset >= s.To-1 {
			delete(c.open, tp)
			ended = append(ended, tp)
		}
	}
	if err := c.Out.Flush(); err != nil {
		c.failed = true
		return err
	}
	for tp, offset := range beyond { // the next Poll would count these records as processed
		if err := c.consumer.Seek(ctx, mq.StartAt(offset), tp); err != nil {
			return err
		}
		ended = append(ended, tp)
	}
	c.consumer.Pause(ended...)
	return nil
}

// commit commits the offsets of the last batch. Earlier batches are committed by the
// consumer.
func (c *Reader) commit(ctx context.Context, within time.Duration) error {
	if !c.Options.commits() {
		return nil
	}
	defer c.App.ReportSlowExit(ctx, func() string { return fmt.Sprintf("waiting up to %v for offsets to be stored", within) })()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), within)
	defer cancel()
	if err := c.consumer.Commit(ctx, c.Out.Handled()...); err != nil {
		return fmt.Errorf("the last offsets are not stored: %w", err)
	}
	return nil
}
