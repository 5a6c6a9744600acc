package queues

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/raftmq/mq/cluster/internal/metadata"
	"github.com/raftmq/mq/cluster/internal/queue"
	"github.com/raftmq/mq/internal/api"
	"github.com/raftmq/mq/internal/backoff"
	"github.com/raftmq/mq/internal/deadletter"
	"github.com/raftmq/mq/internal/mqerr"
	"github.com/raftmq/mq/internal/record"
	"github.com/raftmq/mq/internal/request"
	"github.com/raftmq/mq/internal/route"
	"github.com/raftmq/mq/internal/topic"
)

var senderBackoff = backoff.Policy{Base: 20 * time.Millisecond, Max: 5 * time.Second}

const (
	warnEvery   = 10       // failed rounds
	letterSlack = 16 << 10 // bytes that the headers add to a record, at most
	letterBytes = 1 << 20  // of a batch of several letters, and of a fetch
)

// sender sends the dead letters of a queue exactly once, although they belong to another shard. A round
// has three commits:
//
//  1. The queue stores an intent: the dead-letter partition, and where it ends.
//  2. The letters are appended there.
//  3. The queue finishes their records, and deletes the intent.
//
// A round that finds an intent first reads the partition from there, and sends only the missing letters.
// A request of an earlier leader may still be in flight then. So each letter also has a record id.
type sender struct {
	d        *dispatcher
	busy     atomic.Bool
	rounds   sync.WaitGroup
	failures int // of successive rounds
}

// start starts a round if there are letters, unless one is running. The dispatcher calls it between steps.
func (s *sender) start(ctx context.Context) {
	d := s.d
	router := d.svc.router.Load()
	if s.busy.Load() || router == nil {
		return
	}
	letters := d.queue.Letters()
	if len(letters.List) == 0 {
		return
	}
	letters.Topic = cmp.Or(letters.Topic, deadletter.DefaultTopic(d.tp.Topic, d.group))
	r := &round{Letters: letters, d: d, router: router, id: d.queue.ID(), stored: make(map[int64]bool)}
	r.log = d.svc.cfg.Log.With("group", d.group, "topic", d.tp.Topic, "partition", d.tp.Partition, "to", r.Topic)
	s.busy.Store(true)
	s.rounds.Go(func() { // ends with ctx
		defer d.wake.Notify()
		defer s.busy.Store(false)
		err := r.run(ctx)
		if err == nil {
			s.failures = 0
			return
		}
		if s.failures++; s.failures%warnEvery == 0 {
			r.log.Warn("dead letters are not stored yet, will try again", "error", err)
		}
		_ = backoff.Sleep(ctx, senderBackoff.Delay(s.failures))
	})
}

func (s *sender) wait() { s.rounds.Wait() }

// round sends some dead letters.
type round struct {
	queue.Letters
	d      *dispatcher
	router *route.Router
	log    *slog.Logger
	id     uint64         // QueueID
	stored map[int64]bool // see queue.FinishLetters
}

func (r *round) run(ctx context.Context) error {
	prepare := r.findSent
	if r.Intent.Topic == "" {
		prepare = r.storeIntent
	}
	t, err := prepare(ctx)
	if err != nil {
		return err
	}
	if t != nil && t.Name == r.Topic { // otherwise the next round stores another intent
		err = r.send(ctx, t.Config.MaxMessageBytes)
	}
	if err != nil {
		return errors.Join(err, r.commit(ctx, r.Intent))
	}
	return r.commit(ctx, queue.Intent{})
}

func (r *round) commit(ctx context.Context, next queue.Intent) error {
	return r.d.do(ctx, &call{task: func() (bool, error) {
		if r.d.queue.ID() != r.id {
			return true, groupDeleted(r.d.group)
		}
		r.d.queue.FinishLetters(r.stored, next)
		return true, nil
	}})
}

// storeIntent stores where the dead-letter partition ends, and returns its topic.
func (r *round) storeIntent(ctx context.Context) (*metadata.Topic, error) {
	t := r.d.svc.cfg.Partitions.Metadata().Topics[r.Topic]
	if t == nil {
		err := r.createTopic(ctx)
		if t = r.d.svc.cfg.Partitions.Metadata().Topics[r.Topic]; t == nil {
			return nil, cmp.Or(err, error(mqerr.ErrUnknownTopicOrPartition))
		}
	}
	r.Intent.TopicPartition = t.TopicPartition(int(r.d.tp.Partition) % len(t.Partitions))
	err := r.atLeader(ctx, func(ctx context.Context, b api.Broker) error {
		ends, err := request.ListOffsets(api.ReadUncommitted)(ctx, b, []request.Query{{TopicPartition: r.Intent.TopicPartition, Value: api.LatestTimestamp}})
		if err != nil {
			return err
		}
		r.Intent.From = ends[0].Offset
		return ends[0].Err
	})
	if err != nil {
		return nil, err
	}
	return t, r.commit(ctx, r.Intent)
}

// createTopic creates the dead-letter topic. A topic that the user has named is created as for a producer.
// The default topic is always created. It has room for the largest record, and keeps its records.
func (r *round) createTopic(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	source, err := r.d.svc.cfg.Partitions.Metadata().TopicOf(r.d.tp)
	if err != nil {
		return err
	}
	return request.Any(ctx, r.router, func(b api.Broker) (err error) {
		if r.Topic != deadletter.DefaultTopic(source.Name, r.d.group) {
			_, err = b.Metadata(ctx, &api.MetadataRequest{Topics: []string{r.Topic}, AutoCreate: true})
			return err
		}
		_, err = b.CreateTopic(ctx, &api.CreateTopicRequest{Name: r.Topic, Partitions: 1, Configs: map[string]string{
			topic.RetentionMs:     "-1",
			topic.MaxMessageBytes: strconv.Itoa(min(source.Config.MaxMessageBytes+letterSlack, topic.MaxBatchBytes)),
		}})
		return err
	})
}

// atLeader calls fn with the leader of the dead-letter partition.
func (r *round) atLeader(ctx context.Context, fn func(context.Context, api.Broker) error) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	return request.Leader(ctx, r.router, r.Intent.TopicPartition, func(b api.Broker) error { return fn(ctx, b) })
}

// findSent finds the letters that earlier rounds have sent. It returns the topic of the intent, or nil if
// that was deleted.
func (r *round) findSent(ctx context.Context) (*metadata.Topic, error) {
	cfg := &r.d.svc.cfg
	bounded, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	if err := cfg.Refresh(bounded); err != nil {
		return nil, err
	}
	t := cfg.Partitions.Metadata().TopicsByID[r.Intent.TopicID]
	if t == nil {
		return nil, nil
	}
	pending := make(map[int64]bool)
	for _, l := range r.List {
		pending[l.Offset] = true
	}
	for end := int64(math.MaxInt64); r.Intent.From < end; {
		res, err := r.fetch(ctx)
		if err != nil {
			return nil, err
		}
		end, r.Intent.From = min(end, res.HighWatermark), max(r.Intent.From, res.LogStart)
		for rest := res.Batches; len(rest) > 0; {
			info, err := record.Parse(rest)
			if err != nil {
				return nil, err
			}
			for rec, err := range record.Records(rest[:info.Size], record.ReadOptions{}) {
				if err != nil {
					break // an invalid batch of another producer
				}
				if offset, ok := deadletter.Origin(&rec, r.d.group, r.d.tp.Topic, r.d.tp.Partition); ok && pending[offset] {
					r.stored[offset] = true
				}
			}
			r.Intent.From, rest = info.LastOffset()+1, rest[info.Size:]
		}
	}
	return t, nil
}

// fetch reads at Intent.From. If that is not in the log, the result has no batches.
func (r *round) fetch(ctx context.Context) (res api.FetchResult, err error) {
	err = r.atLeader(ctx, func(ctx context.Context, b api.Broker) error {
		resp, err := b.Fetch(ctx, &api.FetchRequest{MaxBytes: letterBytes, Partitions: []api.FetchPartition{
			{TopicPartition: r.Intent.TopicPartition, Offset: r.Intent.From, LeaderEpoch: api.NoEpoch},
		}})
		if err != nil {
			return err
		}
		if res = resp.Partitions[0]; errors.Is(res.Err, mqerr.ErrOffsetOutOfRange) {
			return nil
		}
		return res.Err
	})
	return res, err
}

// send sends the letters that are not stored yet, in batches of at most maxBytes.
func (r *round) send(ctx context.Context, maxBytes int) error {
	var (
		reader = r.d.reader()
		batch  []deadletter.Letter
		size   = record.HeaderSize
	)
	for _, l := range r.List {
		if r.stored[l.Offset] {
			continue
		}
		rec, err := reader.Record(l.Offset)
		if errors.Is(err, mqerr.ErrOffsetOutOfRange) {
			r.stored[l.Offset] = false
			continue
		} else if err != nil {
			return readError(r.d.replica, err)
		}
		letter := deadletter.Letter{
			Record: rec.Record, Topic: r.d.tp.Topic, Partition: r.d.tp.Partition, Group: r.d.group,
			Attempts: int(l.Attempts), Reason: l.Reason, Error: l.Failure,
		}
		letter.Offset = l.Offset
		key, value, headers := letter.In(deadletter.Forms[0])
		alone := record.HeaderSize + new(record.Builder).SizeOf(key, value, headers, 0) // as its own batch
		if size += alone; size > min(maxBytes, letterBytes) && len(batch) > 0 {
			if err := r.produce(ctx, batch, maxBytes); err != nil {
				return err
			}
			batch, size = nil, alone
		}
		// A copy, so that the letter does not keep the whole batch of its record in memory.
		letter.Key, letter.Value, letter.Headers = bytes.Clone(letter.Key), bytes.Clone(letter.Value), slices.Clone(letter.Headers)
		for i := range letter.Headers {
			letter.Headers[i].Value = bytes.Clone(letter.Headers[i].Value)
		}
		batch = append(batch, letter)
	}
	if len(batch) == 0 {
		return nil
	}
	return r.produce(ctx, batch, maxBytes)
}

func (r *round) encode(letters []deadletter.Letter, form deadletter.Form) ([]byte, error) {
	var b record.Builder
	now := r.d.svc.cfg.Clock.Now().UnixMilli()
	for i := range letters {
		key, value, headers := letters[i].In(form)
		b.Append(key, value, headers, now)
	}
	options := record.BuildOptions{ProducerID: record.NoProducerID}
	if form.Compressed {
		options.Codec = record.Gzip
	}
	return b.Seal(options)
}

// produce appends letters as one batch. Only a single letter can be too large, and loses parts then.
func (r *round) produce(ctx context.Context, letters []deadletter.Letter, maxBytes int) (err error) {
	p := api.ProducePartition{TopicPartition: r.Intent.TopicPartition}
	var form deadletter.Form
	for _, form = range deadletter.Forms {
		if p.Batch, err = r.encode(letters, form); err != nil {
			return err
		} else if len(p.Batch) <= maxBytes {
			break
		}
	}
	for i := range letters {
		id := sha256.Sum256(fmt.Appendf(nil, "%v %d %d %d %s", r.d.tp.TopicID, r.d.tp.Partition, r.id, letters[i].Offset, r.d.group))
		p.IDs = record.AppendID(p.IDs, string(id[:16]))
	}
	res, err := r.append(ctx, p)
	for _, duplicate := range res.Duplicates {
		r.stored[letters[duplicate.Index].Offset] = true
	}
	if err != nil {
		return err
	}
	for i := range letters {
		r.stored[letters[i].Offset] = true
	}
	if form.Omitted != "" {
		r.log.Error("a dead letter is incomplete: raise max.message.bytes of the dead-letter topic", "offset", letters[0].Offset, "omitted", form.Omitted)
	}
	return nil
}

func (r *round) append(ctx context.Context, p api.ProducePartition) (res api.ProduceResult, err error) {
	err = r.atLeader(ctx, func(ctx context.Context, b api.Broker) error {
		done := make(chan api.ProduceResult, 1) // buffered: the result may arrive after ctx has ended
		b.Produce(ctx, &api.ProduceRequest{Acks: api.AcksAll, Timeout: callTimeout, Partitions: []api.ProducePartition{p}}, func(resp *api.ProduceResponse, err error) {
			if err != nil {
				done <- api.ProduceResult{Err: err}
			} else {
				done <- resp.Partitions[0]
			}
		})
		select {
		case res = <-done:
			return res.Err
		case <-ctx.Done():
			return mqerr.Ended(ctx)
		}
	})
	return res, err
}
