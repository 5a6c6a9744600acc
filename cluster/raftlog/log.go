package raftlog

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/lni/vfs"

	"github.com/raftmq/mq/internal/mqerr"
)

// Log is an open log. It implements raftio.ILogDB; its methods are safe for
// concurrent use.
type Log struct {
	opts  Options
	fs    vfs.FS
	dir   string
	id    logID
	index *index
	prep  *preparer
	tail  tail // of the writer

	// ctx ends when the log failed (after failed is closed) or the writer ended
	// for Close. All goroutines end with it.
	ctx    context.Context
	cancel context.CancelFunc
	wg     sync.WaitGroup

	queue struct {
		sync.Mutex
		batches []*batch // wait for the writer; bounded by the number of callers
	}
	spare      sync.Pool     // of *batch, for callers
	wake       chan struct{} // holds one token when the writer has something to do
	flushSoon  chan struct{} // holds one token when there are deferred updates
	compactNow chan struct{} // holds one token when compaction is to start
	shrinkNow  chan struct{} // holds one token after a call of Shrink
	closing    chan struct{} // closed by Close: the writer finishes and ends

	copying atomic.Pointer[chan struct{}] // set during compaction; closed at its end
	overdue atomic.Pointer[chan struct{}] // a compaction that callers wait for

	filled     atomic.Bool // a segment became full since the last call of Shrink
	rotateSoon atomic.Bool // see rotateEarly

	failOnce sync.Once
	failed   chan struct{} // closed when err is set
	err      error

	closeOnce   sync.Once
	releaseOnce sync.Once
	released    chan struct{} // closed by Release: failed calls return

	reread   rereadCache
	opened   openFiles
	counters counters
}

// counters are what Stats reports and nothing else depends on.
type counters struct {
	syncs, groups, copied, readBack atomic.Int64
}

// fail stops the log with an error and calls OnFailure. Later errors are ignored.
func (l *Log) fail(err error) {
	if !l.setFailed(err) {
		return
	}
	l.opts.Logger.Error("raft log failed, nothing is acknowledged any more", "err", err)
	if l.opts.OnFailure != nil {
		l.opts.OnFailure(err)
	}
}

// setFailed stops the log with an error, and reports whether it was the first.
func (l *Log) setFailed(err error) (first bool) {
	l.failOnce.Do(func() {
		l.err, first = err, true
		close(l.failed)
		l.cancel()
	})
	return first
}

// Err returns why the log failed, or nil.
func (l *Log) Err() error {
	select {
	case <-l.failed:
		return l.err
	default:
		return nil
	}
}

// waitForRelease returns err, with OnFailure set only after Release: dragonboat panics on it.
func (l *Log) waitForRelease(err error) error {
	if l.opts.OnFailure != nil {
		<-l.released
	}
	return err
}

// Release makes calls return an error that are blocked by a failure or a full disk, and
// all later ones. A log that has not failed fails with mqerr.ErrClosed.
func (l *Log) Release() {
	l.releaseOnce.Do(func() { close(l.released) })
	l.setFailed(fmt.Errorf("raftlog: released: %w", mqerr.ErrClosed))
}

// save is submit for callers of the log. It waits if compaction is too slow.
func (l *Log) save(b *batch) error {
	l.waitForCompaction()
	return l.submit(b)
}

// submit hands b to the writer and waits until it is on stable storage and
// applied to the index. Its error is the log's: the outcome is unknown.
func (l *Log) submit(b *batch) error {
	if l.ctx.Err() == nil { // otherwise the writer has ended
		l.queue.Lock()
		l.queue.batches = append(l.queue.batches, b)
		l.queue.Unlock()
		l.wakeWriter()
	}
	select {
	case <-b.done:
		return nil
	case <-l.ctx.Done():
	}
	select {
	case <-b.done: // before it ended
		return nil
	case <-l.failed:
		return l.err
	default:
		return fmt.Errorf("raftlog: %w", mqerr.ErrClosed)
	}
}

// wakeWriter makes the writer look at the queue.
func (l *Log) wakeWriter() {
	select {
	case l.wake <- struct{}{}:
	default: // the token is there
	}
}

// Close implements raftio.ILogDB. It writes what is not in the log yet. Its
// error is always nil, because the library panics on others; failures go to
// OnFailure and Err.
func (l *Log) Close() error {
	l.closeOnce.Do(func() {
		close(l.closing)
		l.releaseOnce.Do(func() { close(l.released) })
		l.wg.Wait() // the writer cancels ctx when it has finished
		l.closeFiles()
	})
	return nil
}

// closeFiles closes the files of all segments after the last read has ended.
func (l *Log) closeFiles() {
	l.index.mu.Lock()
	l.index.closed = true
	l.index.mu.Unlock()
	l.tail.seg.closeWhenUnread()
	for _, s := range l.index.sealed {
		s.closeWhenUnread()
	}
	for _, s := range l.index.held {
		s.closeWhenUnread()
	}
	if l.prep.spare != nil {
		l.prep.spare.closeFiles()
	}
	l.prep.mu.Lock()
	defer l.prep.mu.Unlock()
	for _, s := range l.prep.mu.dead {
		s.closeWhenUnread()
	}
}
