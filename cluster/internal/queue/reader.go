package queue

import (
	"cmp"
	"container/list"
	"fmt"
	"slices"
	"sync"

	"github.com/raftmq/mq/internal/mqerr"
	"github.com/raftmq/mq/internal/record"
	"github.com/raftmq/mq/storage"
)

// Record is a record of the log. Do not change it.
type Record struct {
	record.Record
	Appended    int64 // stamp of package age
	Next        int64 // offset
	LeaderEpoch int32
	Err         error // the records from Offset to Next can't be decoded; only Offset is set in Record
}

// Sizes of pages.
const (
	pageRecords    = 1 << 14 // a small compressed batch may have millions of records
	recordOverhead = 128     // bytes of a Record
	headerOverhead = 40      // bytes of a record.Header
	minPageBytes   = 8 << 10 // a smaller page is read again rather than cached
)

// page has successive records of a batch.
type page struct {
	shard   uint64
	records []Record // at least one
	bytes   int
	used    *list.Element
}

func (p *page) next() int64 { return p.records[len(p.records)-1].Next }

func (p *page) has(offset int64) bool { return p.records[0].Offset <= offset && offset < p.next() }

// Reader reads single records of a partition. Not safe for concurrent use.
type Reader struct {
	log     *storage.Log
	shard   uint64
	cache   *Cache
	last    *page
	decoded int // bytes
}

// NewReader returns a reader for the log of a shard.
func NewReader(log *storage.Log, shard uint64, cache *Cache) *Reader {
	return &Reader{log: log, shard: shard, cache: cache}
}

// Release drops the memory that the reader holds besides the cache.
func (r *Reader) Release() {
	if r.last != nil && r.last.bytes >= minPageBytes {
		r.last = nil
	}
}

// Record returns the record at an offset, or the next record if the offset is in a gap. Errors: those of
// storage.Log.ReadBatch.
func (r *Reader) Record(offset int64) (_ *Record, err error) {
	if r.last == nil || !r.last.has(offset) {
		if r.last = r.cache.get(r.shard, offset); r.last == nil {
			if r.last, err = r.read(offset); err != nil {
				return nil, err
			}
			r.decoded += r.last.bytes
			r.cache.add(r.last)
		}
	}
	records := r.last.records
	if i := offset - records[0].Offset; i >= 0 && i < int64(len(records)) && records[i].Offset == offset {
		return &records[i], nil
	}
	return &records[slices.IndexFunc(records, func(r Record) bool { return r.Next > offset })], nil
}

// read decodes the page that ends after an offset.
func (r *Reader) read(offset int64) (*page, error) {
	batch, appended, err := r.log.ReadBatch(offset)
	if err != nil {
		return nil, err
	}
	info, err := record.Parse(batch)
	if err != nil {
		return nil, fmt.Errorf("%w: offset %d: %w", mqerr.ErrCorruptLog, offset, err)
	}
	p := &page{shard: r.shard, records: make([]Record, 0, min(max(info.Count, 1), pageRecords))}
	next, failure := info.BaseOffset, error(mqerr.ErrCorruptBatch)
	add := func(rec Record) {
		rec.Appended, rec.LeaderEpoch, next = appended, info.LeaderEpoch, rec.Next
		if len(p.records) == pageRecords && p.next() <= offset {
			p.records = p.records[:0]
		}
		if len(p.records) < pageRecords {
			p.records = append(p.records, rec)
		}
	}
	for rec, err := range record.Records(batch, record.ReadOptions{SkipCRC: true}) {
		if err != nil || rec.Offset > info.LastOffset() {
			failure = cmp.Or(err, failure)
			break
		}
		add(Record{Record: rec, Next: rec.Offset + 1})
		p.bytes += 8 + len(rec.Key) + len(rec.Value) // a page keeps the whole decompressed batch alive
		for _, h := range rec.Headers {
			p.bytes += headerOverhead + len(h.Key) + len(h.Value)
		}
	}
	if last := info.LastOffset(); next <= last {
		add(Record{Record: record.Record{Offset: next}, Next: last + 1, Err: fmt.Errorf("offsets %d to %d: %w", next, last, failure)})
	}
	if len(p.records) == 0 || p.next() <= offset {
		return nil, fmt.Errorf("%w: the batch at offset %d ends at %d", mqerr.ErrCorruptLog, offset, next)
	}
	p.bytes = max(p.bytes, len(batch)) + recordOverhead*cap(p.records)
	return p, nil
}

// Cache has recently decoded records of all partitions. Without it, each retry would decode a whole
// batch. Safe for concurrent use.
type Cache struct {
	MaxBytes int // the newest page may exceed it

	mu struct {
		sync.Mutex
		pages []*page   // by shard and offset
		used  list.List // the most recently used page first
		bytes int
	}
}

// searchLocked returns the index of the first page of a shard that ends after an offset.
func (c *Cache) searchLocked(shard uint64, offset int64) (i int, found bool) {
	i, _ = slices.BinarySearchFunc(c.mu.pages, offset, func(p *page, offset int64) int {
		return cmp.Or(cmp.Compare(p.shard, shard), cmp.Compare(p.next()-1, offset))
	})
	return i, i < len(c.mu.pages) && c.mu.pages[i].shard == shard && c.mu.pages[i].has(offset)
}

func (c *Cache) get(shard uint64, offset int64) *page {
	c.mu.Lock()
	defer c.mu.Unlock()
	i, found := c.searchLocked(shard, offset)
	if !found {
		return nil
	}
	c.mu.used.MoveToFront(c.mu.pages[i].used)
	return c.mu.pages[i]
}

func (c *Cache) add(p *page) {
	if p.bytes < minPageBytes {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	i, found := c.searchLocked(p.shard, p.next()-1)
	if found {
		return
	}
	c.mu.pages, p.used = slices.Insert(c.mu.pages, i, p), c.mu.used.PushFront(p)
	for c.mu.bytes += p.bytes; c.mu.bytes > c.MaxBytes && len(c.mu.pages) > 1; {
		old := c.mu.used.Remove(c.mu.used.Back()).(*page)
		i, _ := c.searchLocked(old.shard, old.next()-1)
		c.mu.pages = slices.Delete(c.mu.pages, i, i+1)
		c.mu.bytes -= old.bytes
	}
}
