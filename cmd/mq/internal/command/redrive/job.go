package redrive

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/raftmq/mq"
	"github.com/raftmq/mq/cmd/mq/internal/cli"
	"github.com/raftmq/mq/cmd/mq/internal/command/produce"
	"github.com/raftmq/mq/cmd/mq/internal/humanize"
	"github.com/raftmq/mq/cmd/mq/internal/offsets"
	"github.com/raftmq/mq/internal/deadletter"
	"github.com/raftmq/mq/internal/topic"
)

const (
	batchLetters = 1000
	batchBytes   = 16 << 20
	maxReported  = 20 // letters that can't be redriven; further ones are only counted
)

// letterError is the reason why one letter can't be redriven. The run continues.
type letterError string

func (e letterError) Error() string { return string(e) }

// job is one run of the command.
type job struct {
	cluster
	dryRun, discard bool

	producer   *mq.Producer // nil in a dry run
	journal    *journal
	partitions map[string]int // of each topic of the cluster

	// The next batch. Discarded letters have no records.
	letters []position
	records []*mq.Record
	bytes   int

	done, earlier, failed int // letters
}

func (j *job) run(ctx context.Context, letters selection) (err error) {
	dead, err := j.admin.DescribeTopic(ctx, letters.topic)
	if err != nil {
		return err
	}
	topics, err := j.admin.ListTopics(ctx)
	if err != nil {
		return err
	}
	j.partitions = map[string]int{}
	for _, t := range topics {
		j.partitions[t.Name] = len(t.Partitions)
	}
	if !j.dryRun {
		cfg := j.config.Producer
		cfg.Acks, cfg.Partitioner, cfg.MaxRecordBytes = mq.AcksAll, produce.KeepPartition{}, topic.MaxBatchBytes
		if cfg.Compression == mq.CompressionNone {
			cfg.Compression = mq.CompressionZstd // a record may have fit into its topic only when compressed
		}
		if j.producer, err = mq.NewProducer(j.client, cfg); err != nil {
			return err
		}
		defer func() { _ = j.producer.Close() }() // each send has returned its error
	}
	if j.journal, err = openJournal(ctx, j.cluster, j.producer, dead); err != nil {
		return err
	}
	if err := j.read(ctx, letters, func(letter *mq.Record) error { return j.add(ctx, letter) }); err != nil {
		return err
	}
	return j.flush(ctx)
}

// add adds a letter to the batch, unless it is finished.
func (j *job) add(ctx context.Context, letter *mq.Record) error {
	at := position{int64(letter.Partition), letter.Offset}
	if j.journal.finished[at] {
		j.earlier++
		return nil
	}
	if !j.discard {
		r, err := j.recordOf(ctx, letter, j.journal.id(at))
		if reason, ok := errors.AsType[letterError](err); ok {
			j.fail(at, reason)
			return nil
		} else if err != nil {
			return err
		}
		j.records, j.bytes = append(j.records, r), j.bytes+len(r.Key)+len(r.Value)
		for _, h := range r.Headers {
			j.bytes += len(h.Key) + len(h.Value)
		}
	}
	if j.letters = append(j.letters, at); len(j.letters) < batchLetters && j.bytes < batchBytes {
		return nil
	}
	return j.flush(ctx)
}

// recordOf returns the record to send for a letter.
func (j *job) recordOf(ctx context.Context, letter *mq.Record, id string) (*mq.Record, error) {
	r, err := originOf(letter)
	if err != nil {
		return nil, err
	}
	partitions := j.partitions[r.Topic]
	if partitions == 0 {
		return nil, letterError(fmt.Sprintf("its topic %q does not exist", r.Topic))
	}
	contents := letter
	if letter.Header(mq.HeaderDeadLetterOmitted) != nil {
		if string(letter.Header(deadletter.HeaderReason)) == string(deadletter.Unreadable) { // reading would end the run
			return nil, letterError(fmt.Sprintf("its original %s can't be decoded", nameOf(r)))
		}
		if contents, err = j.original(ctx, r); err != nil {
			return nil, err
		}
	}
	r.ID, r.Key, r.Value = id, contents.Key, contents.Value
	if contents.DeliverAt.After(time.Now()) {
		r.DeliverAt = contents.DeliverAt
	}
	r.Headers = slices.DeleteFunc(slices.Clone(contents.Headers), func(h mq.Header) bool {
		return strings.HasPrefix(h.Key, "mq-dlt-") || h.Key == mq.HeaderRedriveGroup || h.Key == headerID
	})
	if group := letter.Header(mq.HeaderDeadLetterGroup); len(group) > 0 {
		r.Headers = append(r.Headers, mq.Header{Key: mq.HeaderRedriveGroup, Value: group})
	}
	r.Headers = append(r.Headers, mq.Header{Key: headerID, Value: []byte(id)})
	if int(r.Partition) >= partitions { // the topic was created again
		r.Partition = int32(max(mq.HashKeys().Partition(r, partitions), 0))
	}
	return r, nil
}

// originOf returns a record with the position and the timestamp of a letter's original.
func originOf(letter *mq.Record) (r *mq.Record, err error) {
	number := func(header string, bits int) int64 {
		n, bad := strconv.ParseInt(string(letter.Header(header)), 10, bits)
		if err == nil && (bad != nil || n < 0 && header != mq.HeaderDeadLetterTimestamp) {
			err = letterError("it is not a dead letter: it has no valid header " + header)
		}
		return n
	}
	r = &mq.Record{
		Topic:     string(letter.Header(mq.HeaderDeadLetterTopic)),
		Partition: int32(number(mq.HeaderDeadLetterPartition, 32)),
		Offset:    number(mq.HeaderDeadLetterOffset, 64),
		Timestamp: time.UnixMilli(number(mq.HeaderDeadLetterTimestamp, 64)),
	}
	return r, err
}

// original reads the record of an incomplete letter from its topic.
func (j *job) original(ctx context.Context, origin *mq.Record) (found *mq.Record, err error) {
	one := since(origin.Topic, origin.Partition, origin.Offset)
	one.span.To, one.span.HasTo = offsets.Point{Kind: offsets.Plus, N: 1}, true
	err = j.read(ctx, one, func(r *mq.Record) error {
		if r.Timestamp.Equal(origin.Timestamp) { // otherwise the topic was created again
			found = r
		}
		return nil
	})
	if found == nil && (err == nil || errors.Is(err, mq.ErrUnknownTopicOrPartition)) {
		err = letterError(fmt.Sprintf("it is incomplete, and its original %s was deleted", nameOf(origin)))
	}
	return found, err
}

// flush finishes the batch, in the steps that journal describes.
func (j *job) flush(ctx context.Context) (err error) {
	letters, records, batch := j.letters, j.records, rand.Text()
	j.letters, j.records, j.bytes = nil, nil, 0
	if len(letters) == 0 {
		return nil
	}
	if !j.dryRun && !j.discard {
		if err := j.journal.begin(ctx, batch, records); err != nil {
			return err
		}
		if letters, err = j.send(ctx, letters, records); err != nil {
			return err
		}
	}
	if err := j.journal.write(ctx, entry{Batch: batch, Finished: letters}); err != nil {
		return err
	}
	j.done += len(letters)
	return nil
}

// send returns the letters whose records were stored. After an error, any of them may be stored.
func (j *job) send(ctx context.Context, letters []position, records []*mq.Record) (stored []position, err error) {
	err = j.producer.SendBatch(ctx, records...)
	results, ok := errors.AsType[*mq.BatchError](err)
	if !ok {
		return letters, err
	}
	for i, err := range results.Errs {
		switch {
		case err == nil:
			stored = append(stored, letters[i])
		case !mq.OutcomeUnknown(err) && (errors.Is(err, mq.ErrRecordTooLarge) || errors.Is(err, mq.ErrInvalidRecord)):
			j.fail(letters[i], err)
		default:
			return nil, err
		}
	}
	return stored, nil
}

func (j *job) fail(at position, reason error) {
	if j.failed++; j.failed <= maxReported {
		j.app.Infof("%s/%d@%d can't be redriven: %s", j.journal.dead.Name, at[0], at[1], cli.OneLine(reason))
	}
}

// report prints the result of a run that has ended with err, or returns it as an error.
func (j *job) report(err error) error {
	verb := humanize.Ternary(j.discard, "discarded", "redrove")
	if j.dryRun {
		verb = humanize.Ternary(j.discard, "would discard", "would redrive")
	}
	text := verb + " " + humanize.Plural(j.done, "dead letter")
	if j.earlier > 0 {
		text += fmt.Sprintf("; earlier runs finished %d", j.earlier)
	}
	switch {
	case errors.Is(err, context.Canceled), cli.ExitCode(err) == cli.ExitInterrupted:
		return cli.WithExitCode(cli.ExitInterrupted, fmt.Errorf("interrupted: %s; run the command again to continue", text))
	case err != nil && j.done == 0:
		return err
	case err != nil:
		err = fmt.Errorf("%s: %w; run the command again to continue", text, err)
	case j.failed > 0:
		err = fmt.Errorf("%s; %d can't be redriven", text, j.failed)
	default:
		j.app.Infof("%s", text)
	}
	if err != nil && j.done > 0 {
		return cli.WithExitCode(cli.ExitPartly, err)
	}
	return err
}

func nameOf(r *mq.Record) string { return fmt.Sprintf("%s/%d@%d", r.Topic, r.Partition, r.Offset) }
