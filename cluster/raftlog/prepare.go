package raftlog

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/lni/vfs"

	"github.com/raftmq/mq/internal/backoff"
	"github.com/raftmq/mq/internal/clock"
)

// diskFullRetry is the wait between two tries to prepare a segment on a full
// disk.
const diskFullRetry = 500 * time.Millisecond

// prepareTries is how often in a row preparing a segment may fail for other
// reasons, which with the waits of prepareRetry takes about a minute.
const prepareTries = 20

var prepareRetry = backoff.Policy{Base: 10 * time.Millisecond, Max: 5 * time.Second}

// firstSegmentBytes is the size of the first segment. Each further one is twice
// as large, up to Options.SegmentBytes, so that a broker with little to do
// does not take much of the disk.
const firstSegmentBytes = 1 << 20

// zeroChunk is how much of a new file is written at a time, if its blocks can't be allocated. A whole
// segment of a log in memory has this size: if a file there grows in steps, it takes a quarter more.
const zeroChunk = 4 << 20

// preparer has the next segment ready before the writer needs it, made of a
// segment that was retired or of new blocks, and removes retired segments. One
// goroutine runs it.
type preparer struct {
	fs     vfs.FS
	dir    string
	log    logID
	limit  int64 // Options.SegmentBytes
	room   int64 // up to so many bytes of files retired segments stay to be used again
	clock  clock.Clock
	logger *slog.Logger
	fail   func(error) // the log is broken

	want    chan int64    // the writer asks for a segment of at least so many bytes
	give    chan *segment // and gets it
	retired chan struct{} // holds one token when the writer went on to another segment

	spare *segment // the prepared segment, nil while there is none

	mu struct {
		sync.Mutex
		dead []*segment // nothing in them counts any more
	}

	bytes atomic.Int64 // size of all files of the log
	files atomic.Int64 // number of files of the log
	full  atomic.Bool  // the disk is too full for the next segment
	ready atomic.Int64 // size of the prepared segment, 0 while there is none

	noReuse atomic.Bool // retired files are removed: from Shrink until a segment is full
}

// run prepares segment number next and those after it until ctx ends.
func (p *preparer) run(ctx context.Context, next uint64, size int64) {
	for {
		if !p.prepareWithRetries(ctx, next, size) {
			return
		}
		p.ready.Store(p.spare.size)
		p.removeRetired(size)
		select {
		case <-ctx.Done():
			return
		case <-p.retired:
		case n := <-p.want:
			p.ready.Store(0)
			if !p.prepareWithRetries(ctx, next, n) {
				return
			}
			select {
			case p.give <- p.spare:
			case <-ctx.Done():
				return
			}
			size = min(max(size, 2*p.spare.size), p.limit)
			p.spare, next = nil, next+1
			select {
			case <-p.retired: // what the writer went on from may be used again
			case <-ctx.Done():
				return
			}
		}
	}
}

// next takes the prepared segment, which holds at least n bytes. It returns nil
// when ctx ends or closing is closed first.
func (p *preparer) next(ctx context.Context, closing <-chan struct{}, n int64) *segment {
	select {
	case p.want <- n:
	case <-ctx.Done():
		return nil
	case <-closing:
		return nil
	}
	select {
	case s := <-p.give:
		return s
	case <-ctx.Done():
		return nil
	case <-closing:
		return nil
	}
}

// retire hands over segments in which nothing counts any more, perhaps none.
func (p *preparer) retire(segments []*segment) {
	p.mu.Lock()
	p.mu.dead = append(p.mu.dead, segments...)
	p.mu.Unlock()
	select {
	case p.retired <- struct{}{}:
	default: // the token is there
	}
}

// prepareWithRetries makes spare a segment of at least size bytes, however long the disk
// stays full. It retries after other errors for about a minute, because the segment
// is not in use yet, and file descriptors, for example, may become free. It returns
// false when ctx ends or the log has failed.
func (p *preparer) prepareWithRetries(ctx context.Context, number uint64, size int64) bool {
	for failures := 0; ; {
		s, err := p.replaceIfSmaller(ctx, p.spare, number, size)
		p.spare = s
		if err == nil {
			p.full.Store(false)
			return true
		}
		if ctx.Err() != nil {
			return false
		}
		wait := diskFullRetry
		if isDiskFull(err) {
			failures = 0
			if !p.full.Swap(true) {
				p.logger.Warn("raft log: disk full, no room for the next segment", "segment", number, "bytes", size, "err", err)
			}
			p.removeRetired(0) // free space for it
		} else {
			p.full.Store(false)
			if failures++; failures == prepareTries {
				p.fail(fmt.Errorf("raftlog: prepare segment %d: %w", number, err))
				return false
			}
			p.logger.Warn("raft log: the next segment can't be prepared yet", "segment", number, "bytes", size, "err", err)
			wait = prepareRetry.Delay(failures)
		}
		if p.clock.Sleep(ctx, wait) != nil {
			return false
		}
	}
}

// replaceIfSmaller returns s, open for writing, or a new segment if s is nil or has less
// than size bytes. After an error, s can't be used any more.
func (p *preparer) replaceIfSmaller(ctx context.Context, s *segment, number uint64, size int64) (*segment, error) {
	if s != nil && s.size < size {
		s.closeFiles()
		p.uncount(s)
		s = nil
	}
	if s == nil {
		return p.prepare(ctx, number, size)
	}
	if s.w == nil {
		if err := s.writable(); err != nil {
			s.closeFiles()
			p.uncount(s)
			return nil, err
		}
	}
	s.located = true
	return s, nil
}

func isDiskFull(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}

// prepare makes a segment: first under a name that recovery throws away, with
// size and header on stable storage before it gets its own.
func (p *preparer) prepare(ctx context.Context, number uint64, size int64) (*segment, error) {
	size = max(size, minSegmentBytes)
	if size > maxSegmentBytes {
		return nil, fmt.Errorf("raftlog: a segment of %d bytes is too large", size)
	}
	s := &segment{fs: p.fs, number: number, log: p.log, size: size, located: true}
	s.path = p.fs.PathJoin(p.dir, segmentName(number))
	tmp := p.fs.PathJoin(p.dir, fmt.Sprintf("%010d.tmp", number))
	f, written, err := p.takeFile(ctx, tmp, size)
	if err != nil {
		return nil, err
	}
	header, chain := putSegmentHeader(p.log, number, size)
	s.chain, s.written = chain, written
	_, err = f.WriteAt(header, 0)
	if err == nil {
		err = f.Sync()
	}
	if cerr := f.Close(); err == nil {
		err = cerr
	}
	if err == nil {
		s.w, err = p.fs.ReuseForWrite(tmp, s.path)
	}
	if err == nil {
		err = syncDir(p.fs, p.dir)
	}
	if err != nil {
		s.closeFiles()
		p.removeFile(tmp)
		p.uncount(s)
		return nil, err
	}
	return s, nil
}

// takeFile gives a file of size bytes under the name tmp, open for writing: a retired
// one or a new one. The file has its blocks, so that a commit does not find the disk
// full. Those below written were written before.
func (p *preparer) takeFile(ctx context.Context, tmp string, size int64) (f vfs.File, written int64, err error) {
	old := p.recycle(size)
	if old != nil {
		if f, err = p.fs.ReuseForWrite(old.path, tmp); err != nil {
			p.uncount(old)
			return nil, 0, err
		}
		written = size
		err = syncDir(p.fs, p.dir) // under its old name the file must not be seen with what comes now
	} else {
		if f, err = p.fs.Create(tmp); err != nil {
			return nil, 0, err
		}
		p.bytes.Add(size)
		p.files.Add(1)
	}
	if err == nil {
		err = preallocate(f, size)
	}
	if errors.Is(err, errors.ErrUnsupported) {
		if err = nil; old == nil {
			written, err = size, zero(ctx, f, size)
		}
	}
	if err != nil {
		_ = f.Close()
		p.removeFile(tmp)
		p.uncount(&segment{size: size})
		return nil, 0, err
	}
	return f, written, nil
}

// preallocate gives f so many bytes and blocks for all of them, without writing any.
// What the file has already stays. The error is errors.ErrUnsupported where that can't
// be done.
func preallocate(f vfs.File, size int64) error {
	if p, ok := f.(interface{ Preallocate(off, length int64) error }); ok { // as files of pebble's vfs have
		return p.Preallocate(0, size)
	}
	return fallocate(f, size)
}

// zero writes size zeros. It syncs as it goes, because one sync of everything
// at the end would hold up those of the writer.
func zero(ctx context.Context, f vfs.File, size int64) error {
	b := make([]byte, min(zeroChunk, size))
	for off := int64(0); off < size; off += int64(len(b)) {
		if err := context.Cause(ctx); err != nil {
			return err
		}
		b = b[:min(int64(len(b)), size-off)]
		if _, err := f.WriteAt(b, off); err != nil {
			return err
		}
		if err := datasync(f); err != nil {
			return err
		}
	}
	return nil
}

// recycle returns a retired segment of exactly this size that is not read any more, nil for none.
func (p *preparer) recycle(size int64) *segment {
	p.mu.Lock()
	i := slices.IndexFunc(p.mu.dead, func(s *segment) bool { return s.size == size && !s.damaged })
	if i < 0 {
		p.mu.Unlock()
		return nil
	}
	s := p.mu.dead[i]
	p.mu.dead = slices.Delete(p.mu.dead, i, i+1)
	p.mu.Unlock()
	s.closeWhenUnread()
	return s
}

// removeRetired removes retired segments that won't be used again: those of another size
// than keep, and all but one while the files take more than there is room for.
// Several retire at once where replicas with as much to do are cut together.
func (p *preparer) removeRetired(keep int64) {
	p.mu.Lock()
	var gone []*segment
	bytes := p.bytes.Load()
	kept := p.mu.dead[:0]
	for _, s := range p.mu.dead {
		if s.size != keep || s.damaged || p.noReuse.Load() || len(kept) > 0 && bytes > p.room {
			gone = append(gone, s)
			bytes -= s.size
		} else {
			kept = append(kept, s)
		}
	}
	clear(p.mu.dead[len(kept):])
	p.mu.dead = kept
	p.mu.Unlock()
	for _, s := range gone {
		s.closeWhenUnread()
		p.removeFile(s.path)
		p.uncount(s)
	}
}

// removeFile removes a file. What can't be removed is tried again when the log is
// opened.
func (p *preparer) removeFile(path string) {
	if err := p.fs.Remove(path); err != nil {
		p.logger.Debug("raft log: file not removed", "file", path, "err", err)
	}
}

// count adds a file to the totals.
func (p *preparer) count(s *segment) {
	p.bytes.Add(s.size)
	p.files.Add(1)
}

// uncount subtracts a file from the totals.
func (p *preparer) uncount(s *segment) {
	p.bytes.Add(-s.size)
	p.files.Add(-1)
}

// closeWhenUnread waits for readers of the segment and closes its files.
func (s *segment) closeWhenUnread() {
	s.use.Lock()
	defer s.use.Unlock()
	s.closeFiles()
}

func syncDir(fs vfs.FS, dir string) error {
	d, err := fs.OpenDir(dir)
	if err != nil {
		return err
	}
	err = d.Sync()
	if cerr := d.Close(); err == nil {
		err = cerr
	}
	return err
}
