package raftlog

// scheduleFlush has deferred updates written after FlushInterval.
func (l *Log) scheduleFlush() {
	select {
	case l.flushSoon <- struct{}{}:
	default: // the token is there
	}
}

// flush writes deferred updates that no commit has written.
func (l *Log) flush() {
	for {
		select {
		case <-l.flushSoon:
			if l.opts.FlushInterval < 0 {
				continue
			}
			if l.opts.Clock.Sleep(l.ctx, l.opts.FlushInterval) != nil {
				return
			}
			l.wakeWriter()
		case <-l.ctx.Done():
			return
		}
	}
}

// excess is by how many bytes the log is too large. The limit is well below MaxBytes,
// because compaction frees segments only with the next checkpoint, or the one after that
// if it takes long. Up to three segments are added meanwhile.
//
// If the live entries alone exceed MaxBytes, compaction can't reach the limit. It would
// never end, and copy entries again and again that busy replicas are about to remove. So
// the limit is then three times the live entries. Brokers truncate their logs a little
// later than at MaxBytes, which does not count as this case.
func (l *Log) excess() int64 {
	room := min(l.opts.MaxBytes/4*3, l.opts.MaxBytes-3*l.opts.SegmentBytes)
	l.index.mu.Lock()
	defer l.index.mu.Unlock()
	if l.opts.SoftMaxBytes || l.index.live/5 > l.opts.MaxBytes/4 {
		room = max(room, 3*l.index.live)
	}
	return l.prep.bytes.Load() - room
}

// startCompaction starts compaction if the log is too large. The writer calls it for
// each new segment. If the previous compaction still runs, callers of the log wait for it.
func (l *Log) startCompaction() {
	if l.excess() <= 0 {
		return
	}
	done := make(chan struct{})
	if l.copying.CompareAndSwap(nil, &done) {
		l.compactNow <- struct{}{} // it has room: the last one was taken before copying was nil
	} else {
		l.overdue.Store(l.copying.Load())
	}
}

// waitForCompaction waits if compaction is slower than the writer.
func (l *Log) waitForCompaction() {
	if done := l.overdue.Load(); done != nil {
		select {
		case <-*done:
		case <-l.ctx.Done():
		}
	}
}

// compactor copies entries out of mostly dead segments. One goroutine runs it.
type compactor struct{ *Log }

// run compacts the log whenever compactNow or shrinkNow says so, until ctx ends.
func (c compactor) run() {
	for {
		select {
		case <-c.compactNow:
			if err := c.compact(); err != nil {
				c.fail(err)
				return
			}
			close(*c.copying.Swap(nil))
		case <-c.shrinkNow:
			if err := c.shrink(); err != nil {
				c.fail(err)
				return
			}
		case <-c.ctx.Done():
			return
		}
	}
}

// compact copies the entries of mostly dead segments to the end of the log, until
// it has no excess without the files that then can go. They go with the next
// checkpoint. It does not touch what it makes itself: where the checkpoints take
// half of each segment, that would never end.
func (c compactor) compact() error {
	newest := c.index.newest()
	for {
		s := c.index.victim(c.excess(), newest)
		if s == nil {
			return nil
		}
		if err := c.copyAll(s); err != nil || c.ctx.Err() != nil {
			return err
		}
	}
}

// copyAll copies the live entries of s to the end of the log. It stops without an error when ctx ends.
func (c compactor) copyAll(s *segment) error {
	for {
		var b *batch
		err := RetryEMFILE(c.ctx, c.opts.Clock, func() (err error) {
			b, err = c.copyOf(s)
			return err
		})
		if err != nil {
			return err
		}
		if b == nil {
			return nil
		}
		if b.size == 0 {
			continue // now it is known where the entries are
		}
		c.counters.copied.Add(int64(len(b.ops)))
		if err := c.submit(b); err != nil {
			return nil //nolint:nilerr // the log has failed already
		}
	}
}

// newest is the number of the segment that was sealed last, 0 for none.
func (x *index) newest() (number uint64) {
	x.mu.Lock()
	defer x.mu.Unlock()
	for _, s := range x.sealed {
		number = max(number, s.number)
	}
	return number
}

// victim is the segment up to number newest with the least live bytes, if these
// are at most half of it and the dead segments do not yet have excess bytes.
func (x *index) victim(excess int64, newest uint64) *segment {
	x.mu.Lock()
	defer x.mu.Unlock()
	var best *segment
	for _, s := range x.sealed {
		switch {
		case s.runs == 0:
			excess -= s.size
		case s.number <= newest && s.live <= s.size/2 && (best == nil || s.live < best.live):
			best = s
		}
	}
	if excess <= 0 {
		return nil
	}
	return best
}

// copyOf copies some of the live entries of s. It returns nil if there are none, and an
// empty batch if it had to locate them first.
func (c compactor) copyOf(s *segment) (*batch, error) {
	live := c.index.liveEntries(s, min(readBytes, c.opts.SegmentBytes/8))
	if live == nil {
		return nil, nil
	}
	defer s.use.RUnlock()
	if live[0].at.size == 0 {
		if err := c.locateAll(s); err != nil {
			return nil, err
		}
		return newBatch(), nil
	}
	b := newBatch()
	for _, w := range live {
		frame := make([]byte, w.at.size)
		if err := s.readAt(frame, int64(w.at.off)); err != nil {
			return nil, err
		}
		e, err := entryAt(frame, w.id, w.index)
		if err != nil {
			return nil, damaged(s.path, int64(w.at.off), "%v", err)
		}
		b.addCopied(w.id, s.number, &e)
	}
	return b, nil
}

// liveEntry is an entry that was not removed or overwritten.
type liveEntry struct {
	id    nodeID
	index uint64
	at    loc
}

// liveEntries returns about limit bytes of the live entries in s, in the order of each
// replica's log. If there are any, s.use is held for reading. A single entry whose place has
// no size means that locateAll must find them first.
func (x *index) liveEntries(s *segment, limit int64) []liveEntry {
	x.mu.Lock()
	defer x.mu.Unlock()
	var out []liveEntry
	bytes := int64(0)
	for id, r := range x.replicas {
		for _, t := range r.runs {
			if t.seg != s {
				continue
			}
			if out == nil {
				s.use.RLock() // a segment with runs is not taken away, so this does not wait
			}
			if t.locs == nil {
				return []liveEntry{{id: id, index: t.first}}
			}
			for i, at := range t.locs {
				out = append(out, liveEntry{id, t.first + uint64(i), at})
				if bytes += int64(at.size); bytes >= limit {
					return out
				}
			}
		}
	}
	return out
}
