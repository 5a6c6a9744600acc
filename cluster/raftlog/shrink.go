package raftlog

// Segments are retired only when the writer begins a new one, and some retired files are kept for reuse.
// So without Shrink, a log with few writes keeps the space of removed entries for an unlimited time.

// Shrink asks the log to give unneeded files back to the file system, and does not wait for that. Call it
// repeatedly while space is wanted. It does nothing if the log has filled a segment since the last call,
// because a busy log reuses its files.
func (l *Log) Shrink() {
	if l.filled.Swap(false) {
		return
	}
	l.prep.noReuse.Store(true)
	l.prep.retire(nil)
	select {
	case l.shrinkNow <- struct{}{}:
	default: // the token is there
	}
}

// shrink empties nearly dead segments, and begins a new segment so that they are retired. It needs
// a prepared segment: otherwise the writer could have to wait for a full disk.
func (c compactor) shrink() error {
	segments, gain := c.index.nearlyDead(c.prep.ready.Load() / 2)
	if gain <= c.opts.SegmentBytes { // the new segment costs as much
		return nil
	}
	for _, s := range segments {
		if err := c.copyAll(s); err != nil {
			return err
		}
	}
	c.rotateSoon.Store(true)
	c.wakeWriter()
	return nil
}

// nearlyDead returns sealed segments of which at most an eighth is live, with less than limit live
// bytes in all. gain is the size of the rest of these segments.
func (x *index) nearlyDead(limit int64) (segments []*segment, gain int64) {
	x.mu.Lock()
	defer x.mu.Unlock()
	for _, s := range x.sealed {
		if s.live <= s.size/8 && s.live < limit {
			segments = append(segments, s)
			limit -= s.live
			gain += s.size - s.live
		}
	}
	return segments, gain
}

// rotateEarly begins a new segment if shrink has asked for one and it is prepared. The writer calls it.
func (l *Log) rotateEarly() error {
	if !l.rotateSoon.Swap(false) {
		return nil
	}
	cp, dead, live := l.nextCheckpoint()
	if len(dead) == 0 || roomFor(cp, 0) > l.prep.ready.Load() {
		return nil
	}
	return l.rotateWith(cp, dead, live, 0)
}
