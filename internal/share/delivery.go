package share

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/raftmq/mq/internal/api"
	"github.com/raftmq/mq/internal/deadletter"
	"github.com/raftmq/mq/internal/fetch"
	"github.com/raftmq/mq/internal/mqerr"
	"github.com/raftmq/mq/internal/record"
)

// Lock identifies a delivery.
type Lock struct {
	fetch.Key
	Offset     int64
	Deliveries int32
}

func (l Lock) lost(why error) error {
	return fmt.Errorf("%v at offset %d: %w: %w", l.Key, l.Offset, mqerr.ErrLockLost, why)
}

// Delivery is a record that is locked for the member. The member holds it until the leader has confirmed its
// outcome, or its lock is lost.
type Delivery struct {
	Lock
	Record      record.Record
	LeaderEpoch int32

	// Guarded by Member.mu:
	partition *partition
	suspect   bool
	started   bool // it was prefetched, and its handler has begun
	arrived   time.Time
	renewed   time.Time               // the lock lasts at least LockTimeout from then
	cancel    context.CancelCauseFunc // of its handler, or nil
	finished  bool                    // by a later Poll; waits for Commit
	ack       api.Ack                 // Type is 0 until it has an outcome
	resent    bool                    // the leader may have applied ack already
	done      bool                    // it is not held any more
	err       error
}

func (d *Delivery) size() int { return len(d.Record.Key) + len(d.Record.Value) }

// heldLocked iterates over the held records.
func (m *Member) heldLocked(yield func(*Delivery) bool) {
	for _, p := range m.mu.partitions {
		for _, d := range p.held {
			if !yield(d) {
				return
			}
		}
	}
}

// ackLocked sets the outcome of a record, unless it has one.
func (m *Member) ackLocked(d *Delivery, ack api.Ack) {
	if d.done || d.ack.Type != 0 {
		return
	}
	ack.Offset, ack.Deliveries, ack.Reason = d.Offset, d.Deliveries, deadletter.Truncate(ack.Reason, api.MaxReasonBytes)
	d.ack, d.partition.acks = ack, append(d.partition.acks, d)
	m.clearSuspectLocked(d)
}

func (m *Member) clearSuspectLocked(d *Delivery) {
	if d.suspect {
		d.suspect = false
		m.mu.suspects--
	}
}

// dropLocked ends a delivery.
func (m *Member) dropLocked(d *Delivery, err error) {
	if !d.done {
		d.done, d.err = true, err
		delete(d.partition.held, d.Offset)
		m.mu.bytes -= d.size()
		m.clearSuspectLocked(d)
	}
}

// loseLocked ends a delivery whose lock is lost, and interrupts its handler.
func (m *Member) loseLocked(d *Delivery, why error) {
	if m.dropLocked(d, d.lost(why)); d.cancel != nil {
		d.cancel(d.err)
	}
	m.noteLostLocked(d)
}

// noteLostLocked keeps the error of a record that the next Commit would have accepted.
func (m *Member) noteLostLocked(d *Delivery) {
	if d.finished && d.ack.Type == 0 && !m.cfg.AutoCommit && m.mu.lost == nil {
		m.mu.lost = d.err
	}
}

// returnInboxLocked returns the records that the reader has not taken.
func (m *Member) returnInboxLocked() {
	for _, d := range m.mu.inbox {
		m.ackLocked(d, api.Ack{Type: api.AckReturn})
		m.work.Notify()
	}
	m.mu.inbox = nil
}

// PartitionError is a final error of the leader of a partition.
type PartitionError struct {
	fetch.Key
	Err error
}

func (e *PartitionError) Error() string { return fmt.Sprintf("%v: %v", e.Key, e.Err) }
func (e *PartitionError) Unwrap() error { return e.Err }

// failureLocked returns why reading fails, or nil.
func (m *Member) failureLocked() error {
	for _, p := range m.mu.partitions {
		if p.err != nil && !p.paused {
			return &PartitionError{p.key, p.err}
		}
	}
	return m.mu.err
}

// setSlotsLocked finishes the records of the last Poll, and asks for records.
func (m *Member) setSlotsLocked(slots int, polling bool) {
	for _, d := range m.mu.polled {
		if d.finished = true; m.cfg.AutoCommit {
			m.ackLocked(d, api.Ack{Type: api.AckAccept})
		}
		m.noteLostLocked(d)
	}
	m.mu.slots, m.mu.polling, m.mu.polled = slots, polling, nil
}

// SetSlots finishes the records of the last Poll, and sets how many handlers may run. Use it with Next.
func (m *Member) SetSlots(slots int) { m.update(func() { m.setSlotsLocked(slots, false) }) }

// Poll finishes the records of the last Poll, and waits for up to limit records.
func (m *Member) Poll(ctx context.Context, limit int) ([]*Delivery, error) {
	if ctx.Err() != nil {
		limit = 0
	}
	m.update(func() { m.setSlotsLocked(limit, true) })
	ds, err := m.Next(ctx)
	if err != nil {
		m.SetSlots(0)
	}
	return ds, err
}

// Next waits for records. Each takes a slot until Handle has returned.
func (m *Member) Next(ctx context.Context) (ds []*Delivery, failure error) {
	err := m.wait(ctx, func() bool {
		if ctx.Err() != nil {
			return false
		}
		if failure = m.failureLocked(); failure == nil {
			ds = m.takeLocked()
		}
		return failure != nil || len(ds) > 0
	})
	if err != nil {
		return nil, err
	}
	return ds, failure
}

// takeLocked empties the inbox. Records that the reader can't begin now are returned. So are records whose
// lock may have expired during a pause of the process: another member may have their key by now.
func (m *Member) takeLocked() []*Delivery {
	ds, expired := m.mu.inbox[:0], time.Now().Add(-m.cfg.Policy.LockTimeout)
	for _, d := range m.mu.inbox {
		if d.done || !d.renewed.After(expired) || d.partition.paused || len(ds) >= m.mu.slots-m.mu.running {
			m.ackLocked(d, api.Ack{Type: api.AckReturn})
			m.work.Notify()
		} else {
			ds = append(ds, d)
		}
	}
	m.mu.inbox = nil
	if !m.mu.polling {
		if m.mu.running += len(ds); len(ds) > 0 {
			m.mu.prefetch.began = time.Now()
		}
		for d := m.startAheadLocked(); d != nil; d = m.startAheadLocked() {
			ds = append(ds, d)
		}
	} else if len(ds) > 0 {
		m.mu.slots, m.mu.polled = 0, ds
	}
	return ds
}

// Handle calls a handler for a record of Next, and has its outcome sent. The ctx of the handler also ends
// when the lock is lost. If a prefetched record takes over the slot, Handle returns it, and the caller must
// handle it next.
func (m *Member) Handle(ctx context.Context, d *Delivery, handler func(context.Context) api.Ack) (next *Delivery) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	m.mu.Lock()
	lost, renewed := d.done, d.renewed
	d.cancel = cancel
	m.mu.Unlock()
	ack := api.Ack{Type: api.AckRelease, Delay: -1, Reason: "the handler called runtime.Goexit"}
	exited := true
	defer m.update(func() {
		m.ackLocked(d, ack)
		m.mu.running--
		if exited {
			m.changed.Notify() // Next fills the slot
		} else {
			next = m.startAheadLocked()
		}
	})
	if lost || time.Since(renewed) >= m.cfg.Policy.LockTimeout {
		ack = api.Ack{Type: api.AckReturn}
	} else {
		ack = handler(ctx)
	}
	exited = false
	return nil
}

// AcknowledgeAsync sends the outcome of a record in the background, unless the record has an outcome.
func (m *Member) AcknowledgeAsync(d *Delivery, ack api.Ack) { m.update(func() { m.ackLocked(d, ack) }) }

var errNotHeld = errors.New("the lock has expired, or the record was acknowledged before")

// Acknowledge sets the outcome of records, and waits until it is committed. If ctx ends first, the member
// continues to send it. With finished, it also accepts the records of earlier Polls, and waits for all
// other outcomes.
func (m *Member) Acknowledge(ctx context.Context, locks []Lock, ack api.Ack, finished bool) error {
	if m.ctx.Err() != nil {
		return mqerr.ErrClosed
	}
	var (
		ds   []*Delivery
		errs []error
	)
	m.update(func() {
		for _, l := range locks {
			var d *Delivery
			if p := m.mu.byKey[l.Key]; p != nil {
				d = p.held[l.Offset]
			}
			if d == nil || d.Lock != l || d.ack.Type != 0 && d.ack.Type != ack.Type {
				errs = append(errs, l.lost(errNotHeld))
				continue
			}
			m.ackLocked(d, ack)
			ds = append(ds, d)
		}
		if finished {
			ds = append(ds, m.acceptFinishedLocked()...)
			errs, m.mu.lost = append(errs, m.mu.lost), nil
		}
	})
	err := m.wait(ctx, func() bool {
		for ; len(ds) > 0 && (ds[0].done || ds[0].partition.err != nil); ds = ds[1:] {
			if !ds[0].done {
				errs = append(errs, ds[0].partition.err)
			} else if ds[0].err != nil {
				errs = append(errs, ds[0].err)
			}
		}
		return len(ds) == 0
	})
	if err != nil {
		err = fmt.Errorf("%w: %w", mqerr.ErrTimeout, err)
	}
	return errors.Join(err, errors.Join(errs...))
}

// acceptFinishedLocked accepts the records of earlier Polls, and returns all held records with an outcome.
func (m *Member) acceptFinishedLocked() (ds []*Delivery) {
	for d := range m.heldLocked {
		if d.finished {
			m.ackLocked(d, api.Ack{Type: api.AckAccept})
		}
		if d.ack.Type != 0 {
			ds = append(ds, d)
		}
	}
	return ds
}

// Drain waits until the leaders have all outcomes, and have got back the records that the reader has not taken.
func (m *Member) Drain(ctx context.Context) error {
	unsent := false
	err := m.wait(ctx, func() bool {
		m.mu.slots = 0
		m.returnInboxLocked()
		m.returnAheadLocked()
		unsent = slices.ContainsFunc(m.mu.partitions, func(p *partition) bool { return len(p.acks) > 0 })
		return !unsent && m.mu.requested+m.mu.prefetch.requested == 0 && !slices.ContainsFunc(m.mu.partitions, func(p *partition) bool { return p.lostResponse })
	})
	if err != nil && unsent {
		return fmt.Errorf("acknowledge records: %w: %w", mqerr.ErrTimeout, err)
	}
	return nil
}
