package share

import (
	"slices"
	"time"

	"github.com/raftmq/mq/internal/api"
)

// aheadTime is how long a prefetched record waits for a handler. Then it is returned, for other members.
const aheadTime = time.Second

// busyTime is how long after the start of its latest handler a member without a free slot still prefetches.
// So members with slow handlers leave new records to idle members.
const busyTime = 100 * time.Millisecond

// prefetch has the records that a member has acquired for handlers that are still busy.
type prefetch struct {
	ahead     []*Delivery
	requested int       // by calls in flight
	began     time.Time // the latest handler
}

// roomAheadLocked returns how many records the member may prefetch.
func (m *Member) roomAheadLocked(now time.Time) int {
	f := &m.mu.prefetch
	room := m.cfg.Prefetch - len(f.ahead) - f.requested
	slow := m.mu.running >= m.mu.slots && now.Sub(f.began) > busyTime
	if room <= 0 || slow || m.mu.slots == 0 || m.mu.polling || !m.mayAcquireLocked() || slices.ContainsFunc(m.mu.partitions, (*partition).waitsForSlot) {
		return 0
	}
	return room
}

// waitsForSlot reports whether the next record can't be prefetched. The member then prefetches no other
// records either, so that a slot becomes free.
func (p *partition) waitsForSlot() bool {
	return p.noPrefetch && p.available > 0 && !p.paused && !p.unsure
}

// startAheadLocked gives a free slot to a prefetched record. It returns nil if there is no slot or no record.
func (m *Member) startAheadLocked() *Delivery {
	f := &m.mu.prefetch
	for len(f.ahead) > 0 && !m.mu.polling && m.mu.running+m.mu.requested+len(m.mu.inbox) < m.mu.slots {
		d := f.ahead[0]
		f.ahead[0], f.ahead = nil, f.ahead[1:]
		m.work.Notify()
		if d.done || d.partition.paused {
			m.ackLocked(d, api.Ack{Type: api.AckReturn})
			continue
		}
		d.started, d.partition.starts = true, append(d.partition.starts, d)
		m.mu.running++
		f.began = time.Now()
		return d
	}
	return nil
}

// returnAheadLocked returns all prefetched records.
func (m *Member) returnAheadLocked() {
	for _, d := range m.mu.prefetch.ahead {
		m.ackLocked(d, api.Ack{Type: api.AckReturn})
		m.work.Notify()
	}
	m.mu.prefetch.ahead = nil
}
