package share

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/raftmq/mq/internal/api"
	"github.com/raftmq/mq/internal/mqerr"
	"github.com/raftmq/mq/internal/record"
)

// maxReasonBytes limits the reasons of all outcomes in a call.
const maxReasonBytes = 256 << 10

// call is a call of Acquire.
type call struct {
	api.AcquireRequest
	partition *partition
	named     []*Delivery // one for each of Acks
	sent      time.Time
	probe     bool
}

// renews reports whether Acks[i] keeps the lock.
func (c *call) renews(i int) bool {
	return c.Acks[i].Type == api.AckRenew || c.Acks[i].Type == api.AckStart
}

// acquireLocked starts a call that sends outcomes, and asks for up to want records, and ahead more.
func (m *Member) acquireLocked(p *partition, want, ahead int, renew bool, now time.Time) {
	m.mu.sequence++
	c := &call{partition: p, sent: now, probe: p.needsProbe(), AcquireRequest: api.AcquireRequest{
		Queue: p.queue, MemberID: m.id, Policy: m.cfg.Policy, Start: p.start, Sequence: m.mu.sequence, Complete: renew,
		MaxRecords: want, Prefetch: ahead, MaxBytes: m.cfg.MaxBytes, NoSuspect: m.mu.suspects > 0,
	}}
	c.addAcks()
	if renew || len(p.held) == len(c.Acks) {
		p.renewAt = now.Add(m.cfg.Policy.LockTimeout / 3)
	}
	p.calling = true
	if c.probe {
		m.mu.probes++
	}
	m.mu.requested += want
	m.mu.prefetch.requested += ahead
	timeout := m.timeout(p.failures / 8)
	if c.WantsRecords() {
		timeout = m.timeout(p.slow)
	}
	m.loops.Go(func() { // ends with ctx
		ctx, cancel := context.WithTimeout(m.ctx, timeout)
		defer cancel()
		m.send(ctx, c)
	})
}

// addAcks adds the oldest outcomes, and the starts. If the call is Complete, it renews all other locks.
func (c *call) addAcks() {
	p := c.partition
	n, reasons := 0, 0
	for ; n < min(len(p.acks), api.MaxAcquire) && reasons < maxReasonBytes; n++ {
		reasons += len(p.acks[n].ack.Reason)
	}
	c.named = slices.Clone(p.acks[:n])
	if c.Complete {
		c.named = append(c.named, p.acks[n:]...)
		for _, d := range p.held {
			if d.ack.Type == 0 {
				c.named = append(c.named, d)
			}
		}
	} else {
		c.named = append(c.named, slices.DeleteFunc(p.starts, func(d *Delivery) bool { return d.done || d.ack.Type != 0 })...)
	}
	p.starts = nil // after a failure, the next call is Complete
	c.Acks = make([]api.Ack, len(c.named))
	for i, d := range c.named {
		if c.Acks[i] = d.ack; i >= n {
			c.Acks[i] = api.Ack{Offset: d.Offset, Deliveries: d.Deliveries, Type: api.AckRenew}
			if d.started {
				c.Acks[i].Type = api.AckStart
			}
		}
	}
}

func (m *Member) send(ctx context.Context, c *call) {
	var (
		p              = c.partition
		resp           *api.AcquireResponse
		ds             []Delivery
		lost, failures int
	)
	leader, err := m.atLeader(ctx, p, func(b api.Broker) (err error) {
		resp, err = b.Acquire(ctx, &c.AcquireRequest)
		return err
	})
	if err == nil {
		ds, err = c.decode(resp)
	}
	m.update(func() {
		p.calling = false
		if c.probe {
			m.mu.probes--
		}
		m.notePaceLocked(c, err)
		m.mu.requested -= c.MaxRecords
		m.mu.prefetch.requested -= c.Prefetch
		switch {
		case m.mu.byKey[p.key] != p: // its topic or group was deleted
		case err != nil:
			m.failedLocked(p, err)
			c.markUncertainLocked(leader.Broker != nil)
			failures = p.failures
		default:
			p.leader, p.available, p.failures, p.err, p.unsure, p.lostResponse = leader, resp.Available, 0, nil, false, false
			lost = m.confirmLocked(c, resp.Lost) + m.receiveLocked(p, ds, c.MaxRecords)
			if c.WantsRecords() {
				p.noPrefetch = c.Prefetch > 0 && len(ds) <= c.MaxRecords && resp.Available > 0
			}
			p.acks = slices.DeleteFunc(p.acks, func(d *Delivery) bool { return d.done })
		}
	})
	m.changed.Notify()
	if lost > 0 {
		m.log.Warn("locks are lost, their records may be redelivered", "topic", p.key.Topic, "partition", p.key.Partition, "records", lost)
	}
	if failures == warnAfter {
		m.log.Warn("partition can't be read, will try again", "topic", p.key.Topic, "partition", p.key.Partition, "err", err)
	}
}

// notePaceLocked counts slow calls for records. partition.failures can't count them: the call after a failure
// needs no commit, and succeeds.
func (m *Member) notePaceLocked(c *call, err error) {
	if !c.WantsRecords() {
		return
	}
	// Half of the timeout, because a broker may give up before the deadline.
	if slow := time.Since(c.sent) >= m.timeout(0)/2; slow && err != nil {
		c.partition.slow++
	} else if !slow && err == nil {
		c.partition.slow = 0
	}
}

// markUncertainLocked records that the leader may have applied a failed call. A broken connection can look like
// a refusal, so the kind of error does not matter.
func (c *call) markUncertainLocked(sent bool) {
	if !sent {
		return
	}
	c.partition.lostResponse = c.partition.lostResponse || c.WantsRecords()
	for i, d := range c.named {
		d.resent = d.resent || !c.renews(i)
	}
}

func (c *call) decode(resp *api.AcquireResponse) ([]Delivery, error) {
	if len(resp.Deliveries) == 0 {
		return nil, nil
	}
	ds := make([]Delivery, 0, len(resp.Deliveries))
	for r, err := range record.Records(resp.Batch, record.ReadOptions{MaxDecodedBytes: 1 << 30}) {
		if err != nil {
			return nil, err
		}
		d := resp.Deliveries[len(ds)]
		r.Offset = d.Offset
		ds = append(ds, Delivery{
			Lock: Lock{c.partition.key, d.Offset, d.Count}, Record: r, LeaderEpoch: d.LeaderEpoch,
			partition: c.partition, suspect: d.Suspect, renewed: c.sent,
		})
		if len(ds) == len(resp.Deliveries) {
			return ds, nil
		}
	}
	return nil, fmt.Errorf("%w: %d records for %d deliveries", mqerr.ErrInternal, len(ds), len(resp.Deliveries))
}

var errExpired = errors.New("the lock has expired, or an operator has ended it")

// confirmLocked applies the answers to the Acks of a call, and returns the number of lost locks.
func (m *Member) confirmLocked(c *call, offsets []int64) (lost int) {
	refused := make(map[int64]bool, len(offsets))
	for _, offset := range offsets {
		refused[offset] = true
	}
	for i, d := range c.named {
		switch isRefused := refused[d.Offset]; {
		case !isRefused && c.renews(i):
			d.renewed = c.sent
		case !isRefused:
			m.dropLocked(d, nil)
		case d.resent && time.Since(d.renewed) < m.cfg.Policy.LockTimeout:
			m.dropLocked(d, nil) // the lock can't have expired, so an earlier attempt has ended it
		case d.resent:
			m.dropLocked(d, fmt.Errorf("%w: %w", mqerr.ErrTimeout, d.lost(errNotHeld)))
		default:
			m.loseLocked(d, errExpired)
			lost++
		}
	}
	return lost
}

// receiveLocked adds the first want records to the inbox. The others are prefetched. It returns the number of lost locks.
func (m *Member) receiveLocked(p *partition, ds []Delivery, want int) (lost int) {
	now := time.Now()
	for i := range ds {
		d := &ds[i]
		if old := p.held[d.Offset]; old != nil {
			m.loseLocked(old, errExpired)
			lost++
		}
		p.held[d.Offset] = d
		m.mu.bytes += d.size()
		if d.suspect {
			if m.mu.suspects++; m.mu.suspects > 1 { // from another partition at the same time
				m.ackLocked(d, api.Ack{Type: api.AckReturn})
				continue
			}
		}
		if d.arrived = now; i < want {
			m.mu.inbox = append(m.mu.inbox, d)
		} else {
			m.mu.prefetch.ahead = append(m.mu.prefetch.ahead, d)
		}
	}
	return lost
}
