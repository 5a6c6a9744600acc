package storage

import (
	"encoding/binary"
	"errors"
	"fmt"
	"iter"

	"github.com/cockroachdb/pebble/v2"

	"github.com/raftmq/mq/internal/mqerr"
)

// Read appends record batches to dst, and returns the offset of the next read. The first batch is
// the one that contains offset or, if offset is in a gap, the batch after the gap. Read returns at
// most maxBytes, but always at least one batch. At the end of the log it returns no batches. If
// offset is not in [Start, End], the error is mqerr.ErrOffsetOutOfRange with a mqerr.Detail.
func (l *Log) Read(dst []byte, offset int64, maxBytes int) (batches []byte, next int64, err error) {
	err = retryMoved(func() (err error) {
		batches, next, err = l.read(dst, offset, maxBytes, new(int64))
		return err
	})
	return batches, next, err
}

// ReadBatch is Read for one batch, with its append time. offset must be below the end of the log.
func (l *Log) ReadBatch(offset int64) (batch []byte, appendTime int64, err error) {
	err = retryMoved(func() (err error) {
		batch, _, err = l.read(nil, offset, 1, &appendTime)
		return err
	})
	if err == nil && len(batch) == 0 {
		err = fmt.Errorf("offset %d is the end of the log: %w", offset, mqerr.ErrOffsetOutOfRange)
	}
	return batch, appendTime, err
}

// read sets appendTime to that of the last batch that it returns.
func (l *Log) read(dst []byte, offset int64, maxBytes int, appendTime *int64) (batches []byte, next int64, err error) {
	if err := l.enter(); err != nil {
		return dst, offset, err
	}
	defer l.s.gate.leave()
	m, it, err := l.view()
	if err != nil {
		return dst, offset, err
	}
	defer closeIter(it, &err)
	if offset < m.Start || offset > m.End {
		return dst, offset, &mqerr.Detail{
			Err:      fmt.Errorf("offset %d is not in %d to %d: %w", offset, m.Start, m.End, mqerr.ErrOffsetOutOfRange),
			LogStart: m.Start, HighWatermark: m.End,
		}
	}
	next = offset
	taken := 0
	for b, err := range l.batches(it, m, offset) {
		var v dataValue
		if err == nil {
			v, err = l.value(m, b)
		}
		if err != nil {
			return dst, next, fmt.Errorf("storage: log %s: read at offset %d: %w", l.id, next, err)
		}
		if taken > 0 && taken+v.size() > maxBytes {
			return dst, next, nil
		}
		if dst, err = l.s.appendBatch(dst, l.id, &v); err != nil {
			return dst, next, fmt.Errorf("storage: log %s: read at offset %d: %w", l.id, next, err)
		}
		next, *appendTime = b.last+1, v.appendTime
		if taken += v.size(); taken >= maxBytes {
			break
		}
	}
	if taken == 0 && offset < m.End {
		return dst, next, fmt.Errorf("storage: log %s: nothing at offset %d below the end %d: %w", l.id, offset, m.End, mqerr.ErrCorruptLog)
	}
	return dst, next, nil
}

// storedBatch is the batch at the position of an iterator. It is valid until the iterator moves.
type storedBatch struct {
	it   *pebble.Iterator
	last int64
}

// value reads and decodes a batch. It does not read a damaged batch again: the engine searches for the
// flipped bit, which takes 30 s for 1 MiB.
func (l *Log) value(m *spaceMeta, b storedBatch) (dataValue, error) {
	if d := l.damaged.Load(); d != nil && d.gen == m.gen && d.last == b.last {
		return dataValue{}, d.err
	}
	raw, err := b.it.ValueAndErr()
	if err != nil {
		err = engineError(err)
		if errors.Is(err, mqerr.ErrCorruptLog) {
			l.damaged.Store(&damagedBatch{m.gen, b.last, err})
		}
		return dataValue{}, err
	}
	return decodeData(raw)
}

// damagedBatch is the damaged batch that was read last.
type damagedBatch struct {
	gen  uint64
	last int64
	err  error
}

// lastOffset returns the last offset of the batch at the position of it.
func lastOffset(it *pebble.Iterator) int64 {
	return int64(binary.BigEndian.Uint64(it.Key()[spaceLen:]))
}

// size is the length of the batch. It does not read the batch if that is in a blob file.
func (b storedBatch) size() int64 {
	v := b.it.LazyValue()
	if v.Len() == loggedLen {
		if raw, err := b.it.ValueAndErr(); err == nil {
			if v, err := decodeData(raw); err == nil {
				return int64(v.size())
			}
		}
	}
	return int64(v.Len() - dataHeaderLen)
}

// batches iterates over the batches of m that end at from or later.
func (l *Log) batches(it *pebble.Iterator, m *spaceMeta, from int64) iter.Seq2[storedBatch, error] {
	return func(yield func(storedBatch, error) bool) {
		it.SetBounds(dataKey(l.id, m.gen, from), dataKey(l.id, m.gen, m.End))
		for ok := it.First(); ok; ok = it.Next() {
			if len(it.Key()) != dataLen {
				yield(storedBatch{}, fmt.Errorf("storage: batch key of %d bytes: %w", len(it.Key()), mqerr.ErrCorruptLog))
				return
			}
			if !yield(storedBatch{it, lastOffset(it)}, nil) {
				return
			}
		}
		if err := it.Error(); err != nil {
			yield(storedBatch{}, engineError(err))
		}
	}
}

// indexEntries iterates over the sparse index. It starts at the first entry whose maxTimestamp is ts or
// larger.
func (l *Log) indexEntries(it *pebble.Iterator, m *spaceMeta, ts int64) iter.Seq2[indexEntry, error] {
	return func(yield func(indexEntry, error) bool) {
		it.SetBounds(timeKey(l.id, m.gen, ts, 0), after(spaceKey(famTime, l.id, m.gen)))
		for ok := it.First(); ok; ok = it.Next() {
			entry, err := decodeIndexEntryAt(it)
			if !yield(entry, err) || err != nil {
				return
			}
		}
		if err := it.Error(); err != nil {
			yield(indexEntry{}, engineError(err))
		}
	}
}
