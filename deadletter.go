package mq

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/raftmq/mq/internal/backoff"
	"github.com/raftmq/mq/internal/consume"
	"github.com/raftmq/mq/internal/deadletter"
	"github.com/raftmq/mq/internal/fetch"
	"github.com/raftmq/mq/internal/record"
	"github.com/raftmq/mq/internal/request"
	"github.com/raftmq/mq/internal/topic"
)

// Headers that are added to a record in a dead-letter topic. All values are text.
const (
	HeaderDeadLetterError     = "mq-dlt-error"     // error of the last attempt, truncated to 4 KiB
	HeaderDeadLetterReason    = "mq-dlt-reason"    // only from queue groups: attempts, rejected, expired or unreadable
	HeaderDeadLetterTopic     = "mq-dlt-topic"     // topic of the original record
	HeaderDeadLetterPartition = "mq-dlt-partition" // partition of the original record
	HeaderDeadLetterOffset    = "mq-dlt-offset"    // offset of the original record
	HeaderDeadLetterTimestamp = "mq-dlt-timestamp" // timestamp of the original record, in milliseconds since 1970
	HeaderDeadLetterGroup     = "mq-dlt-group"     // GroupID of the consumer, if it has one
	HeaderDeadLetterAttempts  = "mq-dlt-attempts"  // number of attempts
	HeaderDeadLetterOmitted   = "mq-dlt-omitted"   // "value", or "key, value, headers": parts that were left out because the record was too large for the topic
)

// deadLetterBackoff is the pause between attempts to send a dead letter.
var deadLetterBackoff = backoff.Policy{Base: 100 * time.Millisecond, Max: 10 * time.Second}

// deadLetters sends records that could not be handled to the DeadLetterTopic.
type deadLetters struct {
	topic, group string
	plain        *Producer
	compressing  *Producer
	log          *slog.Logger
}

func newDeadLetters(e Endpoint, cfg ConsumerConfig) (*deadLetters, error) {
	producer := ProducerConfig{
		Topic:           cfg.DeadLetterTopic,
		BatchSize:       1,                   // a batch of several records could be too large for the topic
		MaxRecordBytes:  topic.MaxBatchBytes, // the limit of the topic decides
		DeliveryTimeout: -1,                  // until ctx ends: a second Send could store a duplicate
		Logger:          cfg.Logger,
	}
	plain, err := NewProducer(e, producer)
	if err != nil {
		return nil, err
	}
	producer.Compression = CompressionGzip // zstd encoders keep channels, which a test in a synctest bubble must not share
	compressing, err := NewProducer(e, producer)
	if err != nil {
		_ = plain.abort()
		return nil, err
	}
	return &deadLetters{cfg.DeadLetterTopic, cfg.GroupID, plain, compressing, cfg.Logger}, nil
}

// close aborts the producers. No caller of send is left.
func (d *deadLetters) close() {
	if d == nil {
		return
	}
	_ = d.plain.abort()
	_ = d.compressing.abort()
}

// send returns when the dead letter is stored, ctx has ended, or the error is final. If the dead
// letter is too large for the topic, send omits parts of it.
func (d *deadLetters) send(ctx context.Context, r *Record, attempts int, why error) error {
	log := d.log.With("topic", r.Topic, "partition", r.Partition, "offset", r.Offset, "to", d.topic)
	late := time.AfterFunc(consume.ReportAfter, func() {
		log.Warn("dead letter is not stored yet", "for", consume.ReportAfter, "err", errors.Join(d.plain.engine.Trouble(), d.compressing.engine.Trouble()))
	})
	defer late.Stop()
	forms := deadletter.Forms
	var tooLarge error
	for failures := 1; ; failures++ {
		producer := d.plain
		if forms[0].Compressed {
			producer = d.compressing
		}
		err := producer.Send(ctx, d.letter(r, attempts, why, forms[0]))
		switch {
		case err == nil && forms[0].Omitted != "":
			log.Error("record given up, and its dead letter is incomplete: raise max.message.bytes of the dead-letter topic. "+
				"The record stays in its own topic until retention deletes it", "omitted", forms[0].Omitted, "attempts", attempts, "err", why, "refused", tooLarge)
			return nil
		case err == nil:
			log.Warn("record given up", "attempts", attempts, "err", why)
			return nil
		case errors.Is(err, ErrRecordTooLarge) && len(forms) > 1:
			forms, tooLarge = forms[1:], err
			continue
		case !fetch.Transient(err):
			return fmt.Errorf("dead letter for %v: %w", positionOf(r), err)
		}
		if request.UnknownTopic(err) && late.Stop() {
			log.Warn("dead letter topic does not exist yet, waiting for it")
		}
		log.Debug("dead letter failed", "err", err) // also when ctx ended
		if err := backoff.Sleep(ctx, deadLetterBackoff.Delay(failures)); err != nil {
			return err
		}
	}
}

// letter returns the dead letter of a record.
func (d *deadLetters) letter(r *Record, attempts int, why error, form deadletter.Form) *Record {
	l := deadletter.Letter{
		Record: record.Record{Offset: r.Offset, Timestamp: r.Timestamp.UnixMilli(), Key: r.Key, Value: r.Value},
		Topic:  r.Topic, Partition: r.Partition, Group: d.group, Attempts: attempts, Error: why.Error(),
	}
	for _, h := range r.Headers {
		l.Headers = append(l.Headers, record.Header(h))
	}
	key, value, headers := l.In(form)
	letter := &Record{Key: key, Value: value}
	for _, h := range headers {
		letter.Headers = append(letter.Headers, Header(h))
	}
	return letter
}
