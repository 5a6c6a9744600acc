package queues

import (
	"container/list"
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/raftmq/mq/cluster/internal/records"
	"github.com/raftmq/mq/internal/api"
	"github.com/raftmq/mq/internal/mqerr"
	"github.com/raftmq/mq/internal/notify"
)

const (
	maxWait = time.Minute
	// claimTime is how long a member that was woken has to acquire records, before all members are woken.
	// It may have got records from another partition meanwhile.
	claimTime = 20 * time.Millisecond
)

// AwaitRecords waits until one of the partitions has records for a group.
func (s *Service) AwaitRecords(ctx context.Context, req *api.AwaitRecordsRequest) (*api.AwaitRecordsResponse, error) {
	if len(req.Partitions) > records.MaxFetchPartitions {
		return nil, fmt.Errorf("%w: %d partitions, at most %d", mqerr.ErrInvalidRequest, len(req.Partitions), records.MaxFetchPartitions)
	}
	woken := notify.NewSignal()
	all := make([]waiter, len(req.Partitions))
	for i, tp := range req.Partitions {
		w := &all[i]
		w.id, w.noSuspect, w.woken = req.QueueID, req.NoSuspect, woken
		d, err := s.dispatcherOf(api.Queue{TopicPartition: tp, Group: req.Group, QueueID: req.QueueID})
		if err != nil {
			w.wake(1) // Acquire returns the error
			continue
		}
		d.waiters.add(w)
		defer d.release()
		defer d.waiters.remove(w)
	}
	timer := time.NewTimer(min(req.MaxWait, maxWait))
	defer timer.Stop()
	select {
	case <-woken:
	case <-timer.C:
	case <-ctx.Done():
		return nil, fmt.Errorf("wait for records: %w", mqerr.Ended(ctx))
	case <-s.cfg.Life.Closing().Done():
		return nil, errStopping
	}
	resp := &api.AwaitRecordsResponse{}
	for i := range all {
		if n := all[i].available.Load(); n > 0 {
			resp.Partitions = append(resp.Partitions, api.AvailableRecords{TopicPartition: req.Partitions[i], Available: int(n)})
		}
	}
	return resp, nil
}

// waiter is a member that waits for one partition.
type waiter struct {
	id        uint64 // QueueID
	noSuspect bool
	woken     notify.Signal
	available atomic.Int64
	element   *list.Element
}

func (w *waiter) wake(available int) {
	w.available.Store(int64(available))
	w.woken.Notify()
}

// availability is the state of a queue after a step.
type availability struct {
	id                uint64
	records, suspects int
	arrived           int // members that have asked for records in the step
}

func (a availability) count(noSuspect bool) int {
	if noSuspect {
		return a.records
	}
	return a.records + min(a.suspects, 1)
}

// waiters are the members that wait for records of a queue. A record wakes one of them, not all.
type waiters struct {
	mu struct {
		sync.Mutex
		list  list.List // of *waiter, the oldest first
		state availability
		known bool // there was a step

		expected int // members that were woken, and have not arrived yet
		until    time.Time
	}
}

func (ws *waiters) add(w *waiter) {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	if n := ws.mu.state.count(w.noSuspect); n > 0 || ws.mu.known && w.id != ws.mu.state.id {
		w.wake(max(n, 1))
	} else {
		w.element = ws.mu.list.PushBack(w)
	}
}

func (ws *waiters) remove(w *waiter) {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	if w.element != nil {
		ws.mu.list.Remove(w.element) // does nothing the second time
	}
}

// publish wakes members after a step. It returns when to call it again.
func (ws *waiters) publish(state availability, now time.Time) time.Duration {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	newID := !ws.mu.known || state.id != ws.mu.state.id
	ws.mu.state, ws.mu.known = state, true
	ws.mu.expected -= state.arrived
	late := ws.mu.expected > 0 && !now.Before(ws.mu.until)
	total := state.records + state.suspects
	if ws.mu.expected <= 0 || late || total == 0 {
		ws.mu.expected, ws.mu.until = 0, now.Add(claimTime)
	}
	for e := ws.mu.list.Front(); e != nil && (newID || late && total > 0 || ws.mu.expected < total); {
		w := e.Value.(*waiter)
		e = e.Next()
		if n := state.count(w.noSuspect); n > 0 || w.id != state.id {
			ws.mu.list.Remove(w.element)
			ws.mu.expected++
			w.wake(max(n, 1))
		}
	}
	if total > 0 && ws.mu.expected > 0 && ws.mu.list.Len() > 0 {
		return claimTime
	}
	return tick
}

// close wakes all members, now and later. No member has the QueueID 0.
func (ws *waiters) close() { ws.publish(availability{}, time.Time{}) }
