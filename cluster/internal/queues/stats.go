package queues

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"github.com/raftmq/mq/internal/api"
)

// Stats has the counts of a group in a partition.
type Stats struct {
	api.Queue
	api.QueueCounts
}

// Counting reads every indexed record. If there are more than manyRecords, the result is kept for
// statsReuse times as long as it took.
const (
	manyRecords = 10_000
	statsReuse  = 20
)

type statsCache struct {
	sync.Mutex
	stats []Stats
	until time.Time
}

// QueueStats counts the records of the queue groups in all partitions that this broker leads.
// The result is sorted by group, topic and partition.
func (s *Service) QueueStats() []Stats {
	s.stats.Lock()
	defer s.stats.Unlock()
	began := s.cfg.Clock.Monotonic()
	if began.Before(s.stats.until) {
		return slices.Clone(s.stats.stats)
	}
	var all []Stats
	unfinished := int64(0)
	for k, p := range s.led() {
		q := storedQueue(p, k.group)
		if d, err := s.DescribeQueue(s.cfg.Life.Closing(), &api.DescribeQueueRequest{Queue: q}); err == nil {
			all = append(all, Stats{q, d.QueueCounts})
			unfinished += d.Due + d.Waiting + d.Blocked + d.Rejected
		}
	}
	slices.SortFunc(all, func(a, b Stats) int {
		return cmp.Or(cmp.Compare(a.Group, b.Group), cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
	})
	if unfinished > manyRecords {
		s.stats.stats, s.stats.until = slices.Clone(all), began.Add(statsReuse*s.cfg.Clock.Monotonic().Sub(began))
	}
	return all
}
