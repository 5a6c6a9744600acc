package fetch

import (
	"cmp"
	"sort"
	"strings"

	"github.com/raftmq/mq/internal/api"
)

// Compare orders keys by topic, then partition.
func (k Key) Compare(o Key) int {
	return cmp.Or(strings.Compare(k.Topic, o.Topic), cmp.Compare(k.Partition, o.Partition))
}

// Failure is the reason why a partition can't be read. A Seek clears it.
type Failure struct {
	Key
	Offset int64 // first offset that can't be read; -1 if unknown
	Next   int64 // offset after the unreadable batch; -1 if unknown
	Err    error
}

// Chunk is a batch that the reader is decoding.
type Chunk struct {
	P     *Partition
	Data  []byte // one RecordBatch, CRC checked
	From  int64  // skip records before this offset
	Next  int64  // offset after the batch
	Epoch int32

	buffers uint64
}

// News returns a channel that receives a value when Take may return a batch or a failure.
func (s *Set) News() <-chan struct{} { return s.news }

// Finished returns a channel that receives a value when records were finished, and there
// may be something to commit.
func (s *Set) Finished() <-chan struct{} { return s.finished }

// Take returns the next batch, from each partition in turn, and releases the memory of the
// previous batch. ok is false if there is none. A failure is returned again in each turn of
// its partition, until a Seek or a Pause.
func (s *Set) Take() (c Chunk, failure *Failure, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.taken > 0 {
		s.mu.used -= s.mu.taken
		s.mu.taken = 0
		s.unblockLocked()
	}
	for len(s.mu.ready) > 0 && !s.mu.suspended {
		p := s.mu.ready[0]
		s.mu.ready = s.mu.ready[1:]
		p.ready = false
		if p.paused || p.held || p.full || p.drained != nil {
			continue
		}
		if len(p.queue) == 0 {
			if p.state != failed {
				continue
			}
			s.readyLocked(p)
			return Chunk{}, p.failure, false
		}
		b := p.queue[0]
		p.queue[0] = batch{} // for the garbage collector
		p.queue = p.queue[1:]
		p.queued -= b.cost()
		s.readyLocked(p)
		s.requestLocked(p)
		if b.data == nil {
			s.mu.used -= b.cost()
			s.skipLocked(p, b.next)
			continue
		}
		s.mu.taken = b.cost()
		return Chunk{P: p, Data: b.data, From: p.position, Next: b.next, Epoch: b.epoch, buffers: p.buffers}, nil, true
	}
	return Chunk{}, nil, false
}

// readyLocked appends a partition to the list of those that have something for the reader.
func (s *Set) readyLocked(p *Partition) {
	if p.ready || len(p.queue) == 0 && p.state != failed {
		return
	}
	p.ready = true
	s.mu.ready = append(s.mu.ready, p)
	notify(s.news)
}

func (s *Set) enqueueLocked(p *Partition, b batch) {
	p.queue = append(p.queue, b)
	p.queued += b.cost()
	s.mu.used += b.cost()
	s.readyLocked(p)
}

// Skip skips the rest of a chunk, which has no records for the reader.
func (s *Set) Skip(c *Chunk) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if c.P.buffers == c.buffers && c.P.position < c.Next {
		s.skipLocked(c.P, c.Next)
	}
}

// Fail reports that the next record of a chunk can't be read.
func (s *Set) Fail(c *Chunk, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	p := c.P
	if p.buffers != c.buffers {
		return
	}
	s.dropLocked(p)
	p.fail(p.position, c.Next, err)
	s.readyLocked(p)
}

// Commit is an offset to commit for the group.
type Commit struct {
	api.OffsetCommit
	p *Partition
}

// Of returns the partition of the offset.
func (c Commit) Of() *Partition { return c.p }

// Commits returns the offsets that are finished and not committed yet.
func (s *Set) Commits() (cs []Commit) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, p := range s.mu.order {
		if p.finished != unknown && p.finished != p.committed {
			cs = append(cs, Commit{api.OffsetCommit{
				TopicPartition: p.tp(), Offset: p.finished, LeaderEpoch: p.finishedEpoch,
			}, p})
		}
	}
	return cs
}

// Committed reports that the coordinator has stored a commit.
func (s *Set) Committed(c Commit) {
	s.mu.Lock()
	defer s.mu.Unlock()
	c.p.committed = c.Offset
}

// Progress is the position of the consumer in a partition.
type Progress struct {
	api.TopicPartition
	Finished int64 // next offset to commit; -1 if unknown
}

// Progress returns the position in each partition, by topic and number.
func (s *Set) Progress() (ps []Progress) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, p := range s.mu.order {
		ps = append(ps, Progress{p.tp(), p.finished})
	}
	sort.Slice(ps, func(i, j int) bool {
		return Key{ps[i].Topic, ps[i].Partition}.Compare(Key{ps[j].Topic, ps[j].Partition}) < 0
	})
	return ps
}
