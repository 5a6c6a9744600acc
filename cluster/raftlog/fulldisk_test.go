package raftlog_test

import (
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/raftmq/mq/cluster/raftlog"
	"github.com/raftmq/mq/internal/mqerr"
)

// The disk has room for less and less: the log waits for more, and goes on.
func TestDiskFull_AtAnyPointLosesNothing(t *testing.T) {
	t.Parallel()
	steps := workload(4, 120)
	states := models(steps)
	waits := 0
	for limit := int64(17 << 10); limit < 120<<10; limit += 5 << 10 {
		d := newPowerDisk()
		d.limit = limit
		o := cutOptions(d)
		o.Clock = hasty{}
		l, err := raftlog.Open("/log", o)
		if err != nil {
			t.Fatal(err)
		}
		var acked atomic.Int64
		progress := make(chan struct{}, len(steps))
		go func() {
			defer close(progress)
			for i, s := range steps {
				if err := s.call(l); err != nil {
					t.Errorf("step %d, %s: %v", i, s.name, err)
				}
				acked.Add(1)
				progress <- struct{}{}
			}
		}()
		for more := true; more; {
			select {
			case _, more = <-progress:
			case <-time.After(20 * time.Millisecond): // it waits, or is slow
				d.mu.Lock() // and makes no more than one step until the disk is free again
				full, done := l.Stats().DiskFull, int(acked.Load())
				c := d.cut(allLost, nil)
				c.limit = c.used
				if full {
					d.limit = 0
				}
				d.mu.Unlock()
				if !full {
					continue
				}
				waits++
				r, err := recovered(c, states, done)
				if err != nil {
					t.Fatalf("disk full at %d bytes after %d steps: %v", limit, done, err)
				}
				r.Close()
			}
		}
		if err := states[len(steps)].matches(l); err != nil {
			t.Errorf("disk of %d bytes: %v", limit, err)
		}
		l.Close()
	}
	if waits == 0 {
		t.Error("the disk was never full")
	}
	t.Logf("%d times full", waits)
}

// A broker must be able to start on a full disk: it may be what frees it. Each
// opening writes a little.
func TestDiskFull_OpensExistingLog(t *testing.T) {
	t.Parallel()
	d := newPowerDisk()
	o := raftlog.Options{FS: d, SegmentBytes: 16 << 10, FlushInterval: -1, OnFailure: func(error) {}}
	l := open(t, o)
	waitFor(t, d.ready)
	d.mu.Lock()
	d.limit = d.used
	d.mu.Unlock()
	var saved uint64
	done := make(chan struct{})
	go func() {
		defer close(done)
		for l.SaveRaftState(updates(update(1, saved+1, 1, 300)), 1) == nil {
			saved++
		}
	}()
	waitFor(t, func() bool { return l.Stats().DiskFull && l.Waiting() == 0 })
	l.Release()
	<-done
	l.Close()
	if last, _ := l.ReplicaStats(1, 1); last == saved+1 {
		saved++ // the writer finished the call that Release interrupted
	}
	for range 20 {
		l = open(t, o)
		has(t, l, 1, 1, saved, 300)
		l.Close()
	}
	d.limit = 0
	l = open(t, o)
	save(t, l, update(1, saved+1, 1, 300))
	l.Close()
	l = open(t, o)
	has(t, l, 1, 1, saved+1, 300)
}

func TestDiskFull_NewLogReturnsErrDiskFull(t *testing.T) {
	t.Parallel()
	d := newPowerDisk()
	d.limit = 1 << 10
	if _, err := raftlog.Open("/log", raftlog.Options{FS: d, SegmentBytes: 16 << 10}); !errors.Is(err, mqerr.ErrDiskFull) {
		t.Fatalf("got %v", err)
	}
	d.limit = 0
	l := open(t, raftlog.Options{FS: d, SegmentBytes: 16 << 10})
	save(t, l, update(1, 1, 1, 10))
}

// writingToAFullDisk gives a log that waits for room, and what its writer ends with.
func writingToAFullDisk(t *testing.T, o raftlog.Options) (*raftlog.Log, <-chan error) {
	t.Helper()
	d := newPowerDisk()
	o.FS = d
	l := open(t, o)
	waitFor(t, d.ready)
	d.mu.Lock()
	d.limit = d.used
	d.mu.Unlock()
	done := make(chan error, 1)
	go func() {
		for i := uint64(1); ; i++ {
			if err := l.SaveRaftState(updates(update(1, i, 1, 1000)), 1); err != nil {
				done <- err
				return
			}
		}
	}()
	waitFor(t, func() bool { return l.Stats().DiskFull })
	return l, done
}

// Close does not wait for room that only copying wants.
func TestDiskFull_CloseDoesNotWait(t *testing.T) {
	t.Parallel()
	l, done := writingToAFullDisk(t, memory())
	l.Close()
	if err := <-done; !errors.Is(err, mqerr.ErrClosed) {
		t.Errorf("got %v", err)
	}
}
