package mq

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime"
	"strings"

	"github.com/raftmq/mq/internal/api"
	"github.com/raftmq/mq/internal/consume"
	"github.com/raftmq/mq/internal/fetch"
	"github.com/raftmq/mq/internal/mqerr"
	"github.com/raftmq/mq/internal/share"
)

// Consumer reads records of topics. The records of a partition arrive in the order of their
// offsets. Consumers see only records that a majority of the replicas has stored.
//
// There are three ways to read. Use one at a time:
//
//   - Run calls a Handler for each record, for several records at a time if configured. A record is
//     finished when the handler returns nil, or when it is stored in the dead-letter topic.
//   - Messages is an iterator. A record is finished when the loop asks for the next one.
//   - Poll returns many records at once. They are finished at the next call of Poll, Run or
//     Messages.
//
// Only finished records are committed: their offsets are stored under the GroupID. After a crash,
// or after an error of a handler, unfinished records are redelivered. So a record may be delivered
// more than once, and is never skipped. Commit marks records as finished explicitly.
//
// With a GroupID and without Partitions, the consumer is a member of a group, whose members share
// the partitions. A partition moves to another member only when its delivered records are finished
// and committed; other partitions are not interrupted. See ConsumerConfig.OnAssigned.
//
// With ConsumerConfig.Queue, the members share records instead, and only records with the same key are
// in order. Each record is acknowledged by itself: see Commit, Release and Reject.
//
// The consumer waits for brokers that restart or are down. Reading fails only if waiting can't
// help. The error then contains a *PartitionError, and is returned again by each attempt to read
// until you Seek or Pause that partition. Other partitions are not affected.
//
// The records belong to the caller. Records that were fetched together share memory, so copy a
// record that you keep for long.
//
// All methods are safe for concurrent use. After Close they return ErrClosed.
type Consumer struct {
	cfg    ConsumerConfig
	log    *slog.Logger
	engine *consume.Engine
	reader reader        // only used between engine.BeginRead and EndRead
	dead   *deadLetters  // nil without a DeadLetterTopic, and in a queue group
	queue  *share.Member // nil unless Queue is set
}

// NewConsumer starts a consumer. It does not wait for brokers or topics. The caller must Close the
// consumer. Errors: ErrInvalidConfig; ErrClosed if the endpoint is closed.
func NewConsumer(e Endpoint, cfg ConsumerConfig) (*Consumer, error) {
	cfg = cfg.withDefaults()
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	c := &Consumer{cfg: cfg, log: cfg.Logger}
	if cfg.DeadLetterTopic != "" && !cfg.Queue {
		var err error
		if c.dead, err = newDeadLetters(e, cfg); err != nil {
			return nil, err
		}
	}
	engine := cfg.engine(e.router())
	c.queue = engine.Queue
	engine.InHandler, engine.OnClose = insideHandler, c.dead.close
	var err error
	if c.engine, err = consume.New(engine); err != nil {
		c.dead.close()
		return nil, err
	}
	c.reader.set, c.reader.group = c.engine.Set, cfg.GroupID
	return c, nil
}

// Assignment returns the partitions that this consumer reads, by topic and number. It is empty
// until the consumer has received its partitions.
func (c *Consumer) Assignment() []TopicPartition {
	ps := c.engine.Assignment()
	tps := make([]TopicPartition, len(ps))
	for i, p := range ps {
		tps[i] = TopicPartition(p)
	}
	return tps
}

// Pause stops the delivery of partitions until Resume. Partitions that are not assigned are
// ignored. If a paused partition moves to another member and returns, it is not paused.
func (c *Consumer) Pause(tps ...TopicPartition) { c.engine.SetPaused(keysOf(tps), true) }

// Resume continues the delivery of paused partitions.
func (c *Consumer) Resume(tps ...TopicPartition) { c.engine.SetPaused(keysOf(tps), false) }

func keysOf(tps []TopicPartition) []fetch.Key {
	keys := make([]fetch.Key, len(tps))
	for i, tp := range tps {
		keys[i] = fetch.Key(tp)
	}
	return keys
}

// Lag returns the number of unfinished records of each assigned partition. It waits until the
// leaders have answered.
func (c *Consumer) Lag(ctx context.Context) (map[TopicPartition]int64, error) {
	found, err := c.engine.Lag(ctx)
	if err != nil {
		return nil, fmt.Errorf("lag: %w", err)
	}
	lag := make(map[TopicPartition]int64, len(found))
	for key, n := range found {
		lag[TopicPartition(key)] = n
	}
	return lag, nil
}

// Seek moves the given partitions, or all assigned partitions, to another position, which is also
// the next one to be committed. Records from before the Seek are not delivered after it. If ctx
// ends before the brokers have returned the offsets, nothing changes. If the offset is not in the
// log, the ResetPolicy applies. Errors: ErrUnknownTopicOrPartition for a partition that is not
// assigned; ErrInvalidRequest, also in a queue group; ErrOffsetOutOfRange for StartCommitted if nothing
// is committed and Reset is ResetNone.
func (c *Consumer) Seek(ctx context.Context, to Start, tps ...TopicPartition) error {
	if c.queue != nil {
		return fmt.Errorf("seek: %w: a member of a queue group has no position", ErrInvalidRequest)
	}
	if err := to.check(); err != nil {
		return fmt.Errorf("seek: %w: %w", ErrInvalidRequest, err)
	}
	if err := c.engine.Seek(ctx, to.at, keysOf(tps)); err != nil {
		return fmt.Errorf("seek to %v: %w", to, err)
	}
	return nil
}

// Commit marks the given records, and all records before them in their partitions, as finished, and
// stores the offsets of all finished records under the GroupID. In a Run with Concurrency, Retry or
// DeadLetterTopic, it marks only the given records. Without arguments, it stores what is finished
// already; this does not include the records of the last Poll. Commit retries until ctx ends.
//
// Errors: ErrInvalidGroupID without a GroupID; ErrInvalidRequest for a record that was not
// delivered since the last Seek of its partition; ErrStaleMemberEpoch for a record whose partition
// has moved to another member. The offsets of other records are stored nevertheless.
//
// In a queue group, Commit accepts only the given records, or without arguments the finished records.
// Errors are then those of Release.
func (c *Consumer) Commit(ctx context.Context, rs ...*Record) error {
	if c.cfg.GroupID == "" {
		return fmt.Errorf("commit: %w", errNoGroup)
	}
	if c.queue != nil {
		return c.acknowledge(ctx, "commit", api.Ack{Type: api.AckAccept}, rs)
	}
	var errs []error
	finished := make([]consume.Position, 0, len(rs))
	for _, r := range rs {
		if r == nil {
			errs = append(errs, fmt.Errorf("%w: a nil record", ErrInvalidRequest))
			continue
		}
		finished = append(finished, positionOf(r))
	}
	errs = append(errs, c.engine.Commit(ctx, finished...))
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("commit: %w", err)
	}
	return nil
}

// errNoGroup is the error of a commit without a group.
var errNoGroup = fmt.Errorf("%w: the consumer has no group_id", mqerr.ErrInvalidGroupID)

func positionOf(r *Record) consume.Position {
	return consume.Position{Key: fetch.Key{Topic: r.Topic, Partition: r.Partition}, Offset: r.Offset}
}

// Close is Shutdown within SoftStopTimeout. Handlers that take longer are interrupted, which is not
// an error. Later calls return the result of the first one.
func (c *Consumer) Close() error {
	ctx, cancel := context.WithTimeout(context.Background(), max(c.cfg.SoftStopTimeout, 0))
	defer cancel()
	_, err := c.engine.Stop()(ctx)
	return err
}

// Shutdown stops reading, waits for running handlers, commits unless auto-commit is off, leaves the
// group, and ends the goroutines of the consumer. If ctx ends first, the handlers are interrupted,
// the rest follows within CloseTimeout, and the error says so. Other errors are those of the last
// commit.
//
// A handler, or the body of a loop over Messages, may call it. Shutdown then does not wait for it:
// the consumer leaves the group when Run returns or the loop ends.
func (c *Consumer) Shutdown(ctx context.Context) error {
	late, err := c.engine.Stop()(ctx)
	return errors.Join(late, err)
}

// insideHandler reports whether it was called from a handler or from the body of a loop over
// Messages. Such a call must not wait for the handler or the loop: it would wait for itself.
func insideHandler() bool {
	pcs := make([]uintptr, 64)
	for skip := 0; ; skip += len(pcs) {
		n := runtime.Callers(skip, pcs)
		frames := runtime.CallersFrames(pcs[:n])
		for more := n > 0; more; {
			var f runtime.Frame
			f, more = frames.Next()
			if strings.HasSuffix(f.Function, "/mq.callHandler") || strings.HasSuffix(f.Function, "/mq.(*Consumer).offer") ||
				strings.HasSuffix(f.Function, "/mq.(*Consumer).rangeQueue") {
				return true
			}
		}
		if n < len(pcs) {
			return false
		}
	}
}
