package consume

import (
	"context"
	"fmt"
	"slices"

	"github.com/raftmq/mq/internal/api"
	"github.com/raftmq/mq/internal/fetch"
	"github.com/raftmq/mq/internal/mqerr"
	"github.com/raftmq/mq/internal/request"
)

// Seek continues reading the partitions, or all if none is named, at another place. See
// mq.Consumer.Seek.
func (e *Engine) Seek(ctx context.Context, to fetch.Start, partitions []fetch.Key) error {
	bound, cancel := Bind(ctx, e.ctx)
	defer cancel()
	if err := e.seek(bound, to, partitions); err != nil {
		return e.EndedError(ctx, err)
	}
	return nil
}

func (e *Engine) seek(ctx context.Context, to fetch.Start, named []fetch.Key) error {
	tps, err := e.assigned(ctx, named)
	if err != nil {
		return err
	}
	offsets, err := e.find(ctx, to, tps)
	if err != nil {
		return err
	}
	for i, tp := range tps {
		if !e.Set.Seek(tp, offsets[i]) {
			return fmt.Errorf("%s/%d: %w", tp.Topic, tp.Partition, mqerr.ErrUnknownTopicID)
		}
	}
	return nil
}

// assigned waits for an assignment, and returns the named partitions, or all.
func (e *Engine) assigned(ctx context.Context, named []fetch.Key) ([]api.TopicPartition, error) {
	ps, err := e.progress(ctx, false)
	if err != nil || len(named) == 0 {
		return partitionsOf(ps), err
	}
	tps := make([]api.TopicPartition, len(named))
	for i, key := range named {
		at := slices.IndexFunc(ps, func(p fetch.Progress) bool { return p.Topic == key.Topic && p.Partition == key.Partition })
		if at < 0 {
			return nil, fmt.Errorf("%v is not assigned: %w", key, mqerr.ErrUnknownTopicOrPartition)
		}
		tps[i] = ps[at].TopicPartition
	}
	return tps, nil
}

// find returns the offsets of a place, one for each partition.
func (e *Engine) find(ctx context.Context, to fetch.Start, tps []api.TopicPartition) ([]int64, error) {
	switch to.Kind {
	case fetch.AtOffset:
		return slices.Repeat([]int64{to.Value}, len(tps)), nil
	case fetch.AtTime:
		return e.offsetsAt(ctx, tps, to.Value)
	case fetch.AtCommitted:
	}
	offsets, err := e.committed(ctx, tps)
	if err != nil {
		return nil, err
	}
	return fillIn(offsets, tps, func(missing []api.TopicPartition) ([]int64, error) {
		at, ok := e.cfg.Fetch.Reset.Timestamp()
		if !ok {
			return nil, fmt.Errorf("nothing is committed for %s/%d: %w", missing[0].Topic, missing[0].Partition, mqerr.ErrOffsetOutOfRange)
		}
		return e.offsetsAt(ctx, missing, at)
	})
}

// committed returns the committed offsets of the group, -1 where there is none.
func (e *Engine) committed(ctx context.Context, tps []api.TopicPartition) ([]int64, error) {
	offsets := slices.Repeat([]int64{-1}, len(tps))
	if e.group == nil {
		return offsets, nil
	}
	err := request.Retry(ctx, e.cfg.Timeout, fetch.Transient, func(ctx context.Context) error {
		stored, err := e.group.FetchOffsets(ctx, tps)
		if err != nil {
			return err
		}
		for i, o := range stored {
			if o.Err != nil {
				return fmt.Errorf("%s/%d: %w", o.Topic, o.Partition, o.Err)
			}
			offsets[i] = o.Offset
		}
		return nil
	})
	return offsets, err
}

// offsetsAt returns the offsets of a timestamp, which may be a special one. If no record
// is as young, that is the offset of the next record to come.
func (e *Engine) offsetsAt(ctx context.Context, tps []api.TopicPartition, timestamp int64) ([]int64, error) {
	offsets, err := e.listOffsets(ctx, tps, timestamp)
	if err != nil {
		return nil, err
	}
	return fillIn(offsets, tps, func(missing []api.TopicPartition) ([]int64, error) {
		return e.listOffsets(ctx, missing, api.LatestTimestamp)
	})
}

func (e *Engine) listOffsets(ctx context.Context, tps []api.TopicPartition, timestamp int64) ([]int64, error) {
	qs := make([]request.Query, len(tps))
	for i, tp := range tps {
		qs[i] = request.Query{TopicPartition: tp, Value: timestamp}
	}
	results, err := request.Leaders(ctx, e.router, e.cfg.Timeout, fetch.Transient, qs, request.ListOffsets(e.cfg.Fetch.Isolation))
	offsets := make([]int64, len(results))
	for i, r := range results {
		offsets[i] = r.Offset
	}
	return offsets, err
}

// fillIn replaces negative offsets by what find returns for their partitions.
func fillIn(offsets []int64, tps []api.TopicPartition, find func([]api.TopicPartition) ([]int64, error)) ([]int64, error) {
	var missing []api.TopicPartition
	for i, o := range offsets {
		if o < 0 {
			missing = append(missing, tps[i])
		}
	}
	if len(missing) == 0 {
		return offsets, nil
	}
	found, err := find(missing)
	if err != nil {
		return nil, err
	}
	for i, o := range offsets {
		if o < 0 {
			offsets[i], found = found[0], found[1:]
		}
	}
	return offsets, nil
}

// Lag returns how many records of each assigned partition are not finished. See
// mq.Consumer.Lag.
func (e *Engine) Lag(ctx context.Context) (map[fetch.Key]int64, error) {
	if e.cfg.Queue != nil {
		return e.cfg.Queue.Lag(ctx)
	}
	bound, cancel := Bind(ctx, e.ctx)
	defer cancel()
	ps, err := e.progress(bound, true)
	var ends []int64
	if err == nil {
		ends, err = e.offsetsAt(bound, partitionsOf(ps), api.LatestTimestamp)
	}
	if err != nil {
		return nil, e.EndedError(ctx, err)
	}
	lag := make(map[fetch.Key]int64, len(ps))
	for i, p := range ps {
		lag[fetch.Key{Topic: p.Topic, Partition: p.Partition}] = max(ends[i]-p.Finished, 0)
	}
	return lag, nil
}
