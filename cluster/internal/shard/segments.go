package shard

import (
	"errors"
	"fmt"
	"time"

	"github.com/raftmq/mq/cluster/raftlog"
	"github.com/raftmq/mq/internal/backoff"
	"github.com/raftmq/mq/internal/clock"
	"github.com/raftmq/mq/internal/mqerr"
	"github.com/raftmq/mq/storage"
)

// Large record batches stay in the raft log, and the store only has their places: see package
// storage. So a segment of the raft log is kept until neither raft nor the store needs it.

// raftEntries gives the store access to the raft log.
type raftEntries struct{ *raftlog.Log }

var _ storage.RaftLog = raftEntries{}

func (l raftEntries) Locate(id storage.ReplicaID, index uint64) (storage.Place, bool) {
	at, ok := l.Log.Locate(id.Shard, id.Replica, index)
	return storage.Place(at), ok
}

func (l raftEntries) ReadEnd(id storage.ReplicaID, at storage.Place, b []byte) error {
	err := l.Log.ReadEnd(id.Shard, id.Replica, raftlog.Place(at), b)
	if errors.Is(err, raftlog.ErrNoSegment) {
		return fmt.Errorf("%w: %w", storage.ErrNoSegment, err)
	}
	return err
}

const (
	// segmentInterval is the time between two searches for unneeded segments, if raft gives up none.
	segmentInterval = time.Second
	// segmentPause is the minimum time after a search, as a multiple of its duration. Flushes and
	// copies do not count: a slow disk would fill up during the pause.
	segmentPause = 4
	// shrinkIntervals is for how many intervals the raft log shrinks after the removal of a replica.
	shrinkIntervals = 30
)

// FreeSegments allows Run to free segments of the raft log. Call it when the store is final: if a rebuilt
// store is replaced by the damaged one again, that needs more segments.
func (h *Host) FreeSegments() { h.mayFree.Store(true) }

// segmentLoop frees segments of the raft log.
func (h *Host) segmentLoop() {
	every := time.NewTicker(segmentInterval)
	defer every.Stop()
	for {
		select {
		case <-h.cfg.Life.Closing().Done():
			return
		case <-every.C:
			h.shrinkLog()
		case <-h.held:
		}
		f := h.freer.Load()
		if f == nil || !h.mayFree.Load() {
			continue
		}
		again, err := f.run()
		if err != nil && !errors.Is(err, mqerr.ErrClosed) && !errors.Is(err, storage.ErrStopped) {
			h.cfg.Log.Warn("segments of the raft log were not freed", "error", err)
		}
		if again {
			h.held.Notify()
		}
		if backoff.Sleep(h.cfg.Life.Closing(), segmentPause*f.searchTime) != nil {
			return
		}
	}
}

// shrinkLog shrinks the raft log while the disk is full, and after the removal of a replica.
func (h *Host) shrinkLog() {
	if f := h.freer.Load(); f != nil && (h.shrinksLeft.Add(-1) >= 0 || f.diskFull()) {
		f.log.Shrink()
	}
}

// segmentFreer frees the segments that raft does not need.
type segmentFreer struct {
	store    *storage.Store
	log      *raftlog.Log
	stop     <-chan struct{}
	diskFull func() bool
	maxWaste int64           // see Storage
	tried    map[uint64]bool // segments from which all batches were copied that could be

	searchTime time.Duration // of the last run
}

// run frees the segments that the store does not need. If there is too much waste in the others, it
// copies the batches of one of them into the store. again asks for another call.
func (f *segmentFreer) run() (again bool, err error) {
	f.searchTime = 0
	held := f.log.Held()
	if len(held) == 0 {
		return false, nil
	}
	start := clock.System{}.Now()
	use, err := f.store.SegmentUse()
	f.searchTime = clock.System{}.Now().Sub(start)
	if err != nil {
		return false, err
	}
	var unused []uint64
	for _, s := range held {
		if _, used := use[s.Number]; !used {
			unused = append(unused, s.Number)
			delete(f.tried, s.Number)
		}
	}
	if err := f.store.SyncUnused(unused); err != nil {
		return false, err
	}
	f.log.Free(unused)
	victim, ok := f.victim(held, use)
	if disk := f.store.FlushError(); !ok || disk != nil {
		return false, disk
	}
	if err := f.store.Absorb(victim, f.stop); err != nil {
		return false, err
	}
	f.tried[victim] = true
	return true, nil
}

// victim returns the held segment with the largest unneeded part, if there is too much waste. On a
// full disk, all waste is too much.
func (f *segmentFreer) victim(held []raftlog.HeldSegment, use map[uint64]int64) (number uint64, ok bool) {
	limit, best := f.maxWaste, 0.7 // copying a larger part would cost more than it frees
	full := f.diskFull()
	if full {
		limit, best = 0, 0.95
	}
	var total, waste int64
	for _, s := range held {
		needed, used := use[s.Number]
		if !used || f.tried[s.Number] {
			continue
		}
		needed = min(needed, s.Bytes)
		total += s.Bytes
		waste += s.Bytes - needed
		if part := float64(needed) / float64(s.Bytes); part < best {
			number, ok, best = s.Number, true, part
		}
	}
	if !full {
		limit = max(limit, total/8)
	}
	return number, ok && waste > limit
}
