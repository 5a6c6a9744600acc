package storage

import (
	"math"

	"github.com/cockroachdb/pebble/v2"
)

// freeStep is how many trimmed bytes a log may have before they are deleted. Each deletion writes a
// tombstone, so small trims are combined.
const freeStep = 4 << 20

// freePart limits the trimmed bytes of a small log to this fraction of its size. Otherwise many small
// logs together would keep up to twice their size.
const freePart = 16

// Trim makes newStart the log start offset, or the log end offset if that is smaller. It does
// nothing if the log start offset is larger already. Batches that have no readable record are
// deleted later, many at a time.
func (lb *LogBatch) Trim(newStart int64) {
	n := &lb.next
	newStart = min(newStart, n.End)
	if lb.err != nil || newStart <= n.Start {
		return
	}
	if err := lb.l.enter(); err != nil {
		lb.err = err
		return
	}
	defer lb.l.s.gate.leave()
	_ = lb.fail(lb.trim(newStart))
}

func (lb *LogBatch) trim(newStart int64) (err error) {
	l, n := lb.l, &lb.next
	it, err := l.s.db.NewIter(nil)
	if err != nil {
		return err
	}
	defer closeIter(it, &err)

	cut, err := l.advance(it, lb.base, point{n.Start, n.written - n.Bytes},
		func(entry indexEntry) bool { return entry.last < newStart },
		func(b storedBatch, _ point) (bool, error) { return b.last < newStart, nil })
	if err != nil {
		return err
	}
	for _, sb := range lb.staged {
		if sb.last >= cut.offset && sb.last < newStart {
			cut.bytes += sb.size
		}
	}
	n.Start, n.Bytes = newStart, n.written-cut.bytes
	if pending := cut.bytes - n.freedBytes; pending < min(freeStep, n.Bytes/freePart) {
		return nil
	}
	return lb.free(it, cut.bytes)
}

// free deletes the batches, index entries and epochs before the log start offset.
func (lb *LogBatch) free(it *pebble.Iterator, bytes int64) error {
	l, n := lb.l, &lb.next
	if err := lb.b.DeleteRange(dataKey(l.id, n.gen, n.freed), dataKey(l.id, n.gen, n.Start), nil); err != nil {
		return err
	}
	var end []byte // key after the last index entry before the start
	for entry, err := range l.indexEntries(it, lb.base, math.MinInt64) {
		if err != nil {
			return err
		}
		if entry.last >= n.Start {
			break
		}
		end = timeKey(l.id, n.gen, entry.maxTimestamp, entry.last+1)
	}
	for _, sb := range lb.staged {
		if sb.indexed && sb.last < n.Start {
			end = timeKey(l.id, n.gen, sb.indexTimestamp, sb.last+1)
		}
	}
	if end != nil {
		if err := lb.b.DeleteRange(spaceKey(famTime, l.id, n.gen), end, nil); err != nil {
			return err
		}
	}
	n.freed, n.freedBytes = n.Start, bytes
	if err := lb.freeRuns(it); err != nil {
		return err
	}
	return lb.freeEpochs(it)
}

// freeEpochs deletes epochs that end at the log start offset or before it.
func (lb *LogBatch) freeEpochs(it *pebble.Iterator) error {
	l, n := lb.l, &lb.next
	it.SetBounds(spaceKey(famEpoch, l.id, n.gen), after(spaceKey(famEpoch, l.id, n.gen)))
	keep, seen := NoEpoch, 0
	for ok := it.First(); ok; ok = it.Next() {
		epoch, start, err := decodeEpoch(it)
		if err != nil {
			return err
		}
		if start > n.Start {
			break
		}
		keep = epoch
		seen++
	}
	if err := it.Error(); err != nil || seen < 2 {
		return err
	}
	return lb.b.DeleteRange(spaceKey(famEpoch, l.id, n.gen), epochKey(l.id, n.gen, keep), nil)
}

// point is a boundary between two batches. bytes is the size of all batches before offset,
// including deleted ones.
type point struct{ offset, bytes int64 }

// advance moves a boundary forward: to the next index entry as long as skipEntry returns true, then
// over single batches as long as skipBatch returns true.
func (l *Log) advance(it *pebble.Iterator, m *spaceMeta, p point, skipEntry func(indexEntry) bool, skipBatch func(storedBatch, point) (bool, error)) (point, error) {
	for entry, err := range l.indexEntries(it, m, math.MinInt64) {
		if err != nil {
			return p, err
		}
		if entry.last < p.offset {
			continue
		}
		if entry.last >= m.End || !skipEntry(entry) {
			break
		}
		p = point{entry.last + 1, entry.bytes}
	}
	for b, err := range l.batches(it, m, p.offset) {
		if err != nil {
			return p, err
		}
		skip, err := skipBatch(b, p)
		if err != nil || !skip {
			return p, err
		}
		p = point{b.last + 1, p.bytes + b.size()}
	}
	return p, nil
}

// TrimPoint returns the smallest log start offset with which the log has at most retentionBytes,
// and no batch that was appended before olderThan, in ms since 1970. A negative value means no
// limit. The result is a boundary between batches. It is never smaller than the current log start
// offset, and can be the log end offset.
func (l *Log) TrimPoint(retentionBytes, olderThan int64) (start int64, err error) {
	if err := l.enter(); err != nil {
		return 0, err
	}
	defer l.s.gate.leave()
	m, it, err := l.view()
	if err != nil {
		return 0, err
	}
	defer closeIter(it, &err)
	tooMuch := func(bytesBelow int64) bool { return retentionBytes >= 0 && m.written-bytesBelow > retentionBytes }
	tooOld := func(appendTime int64) bool { return olderThan >= 0 && appendTime < olderThan }
	p, err := l.advance(it, m, point{m.Start, m.written - m.Bytes},
		func(entry indexEntry) bool { return tooMuch(entry.bytes) || tooOld(entry.appendTime) },
		func(b storedBatch, p point) (bool, error) {
			if tooMuch(p.bytes) {
				return true, nil
			}
			if olderThan < 0 {
				return false, nil
			}
			v, err := l.value(m, b)
			return tooOld(v.appendTime), err
		})
	return p.offset, err
}
