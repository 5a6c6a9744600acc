package share

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/raftmq/mq/internal/api"
	"github.com/raftmq/mq/internal/notify"
)

// A process that resumes after a pause finds records that other members have handled meanwhile.
func TestMember_ReturnsRecordsWhoseLockMayHaveExpired(t *testing.T) {
	const lock = time.Minute
	for name, c := range map[string]struct {
		beforeNext, beforeHandle time.Duration
		taken                    int
		want                     api.AckType
	}{
		"short pause":         {lock / 3, lock / 3, 1, api.AckAccept},
		"pause before Next":   {lock, 0, 0, api.AckReturn},
		"pause before Handle": {0, lock, 1, api.AckReturn},
	} {
		synctest.Test(t, func(t *testing.T) {
			m := &Member{cfg: Config{Policy: api.QueuePolicy{LockTimeout: lock}}, work: notify.NewSignal()}
			p := &partition{held: make(map[int64]*Delivery)}
			m.SetSlots(1)
			m.receiveLocked(p, []Delivery{{partition: p, renewed: time.Now()}}, 1)
			<-time.After(c.beforeNext)
			ds := m.takeLocked()
			<-time.After(c.beforeHandle)
			for _, d := range ds {
				m.Handle(t.Context(), d, func(context.Context) api.Ack { return api.Ack{Type: api.AckAccept} })
			}
			if got := p.acks[0].ack.Type; len(ds) != c.taken || got != c.want || m.mu.running != 0 {
				t.Errorf("%s: %d records taken, outcome %d, %d running; want %d, %d, 0", name, len(ds), got, m.mu.running, c.taken, c.want)
			}
		})
	}
}

// If younger records went back with the oldest, the partition that refills the prefetch could starve all others.
func TestPrefetch_EachRecordWaitsItsOwnTime(t *testing.T) {
	m := &Member{work: notify.NewSignal()}
	m.SetSlots(1)
	now := time.Now()
	old := &Delivery{partition: &partition{}, arrived: now.Add(-aheadTime)}
	young := &Delivery{partition: &partition{}, arrived: now.Add(-aheadTime / 2)}
	m.mu.prefetch.ahead = []*Delivery{old, young}
	if wait := m.scheduleLocked(now); old.ack.Type != api.AckReturn || young.ack.Type != 0 || wait != aheadTime/2 {
		t.Errorf("outcomes %d and %d, next check in %v", old.ack.Type, young.ack.Type, wait)
	}
	if m.startAheadLocked() != young {
		t.Error("the younger record did not get the free slot")
	}
}

func TestPrefetch_StopsWhileAllHandlersAreSlow(t *testing.T) {
	m := &Member{cfg: Config{Prefetch: 3, MaxBufferedBytes: 1}, work: notify.NewSignal()}
	m.SetSlots(1)
	m.mu.prefetch.ahead = []*Delivery{{partition: &partition{}}}
	m.startAheadLocked()
	began := m.mu.prefetch.began
	if early, late := m.roomAheadLocked(began), m.roomAheadLocked(began.Add(aheadTime)); early != 3 || late != 0 {
		t.Errorf("room for %d records at first, and for %d later", early, late)
	}
}
