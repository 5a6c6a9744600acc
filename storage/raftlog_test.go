package storage_test

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/raftmq/mq/internal/mqerr"
	"github.com/raftmq/mq/storage"
)

// entryLog is a raft log in memory. It detects reads of segments that were freed.
type entryLog struct {
	mu       sync.Mutex
	segments map[uint64][]byte
	last     uint64 // newest segment
	places   map[entryID]storage.Place
	pins     map[uint64]int
	freed    map[uint64]bool
}

type entryID struct {
	id    storage.ReplicaID
	index uint64
}

const entrySegmentBytes = 1 << 20

func newEntryLog() *entryLog {
	return &entryLog{
		segments: map[uint64][]byte{1: nil}, last: 1, places: map[entryID]storage.Place{},
		pins: map[uint64]int{}, freed: map[uint64]bool{},
	}
}

// add adds an entry that ends with a batch. Its first bytes are not those that the store should return.
func (l *entryLog) add(id storage.ReplicaID, index uint64, batch []byte) []byte {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.segments[l.last]) >= entrySegmentBytes {
		l.last++
	}
	payload := slices.Clone(batch)
	for i := range min(16, len(payload)) {
		payload[i] = '?'
	}
	entry := append([]byte("header"), payload...)
	l.places[entryID{id, index}] = storage.Place{Segment: l.last, Offset: uint32(len(l.segments[l.last])), Size: uint32(len(entry))}
	l.segments[l.last] = append(l.segments[l.last], entry...)
	return payload
}

func (l *entryLog) Locate(id storage.ReplicaID, index uint64) (storage.Place, bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	at, ok := l.places[entryID{id, index}]
	if ok {
		l.pins[at.Segment]++
	}
	return at, ok
}

func (l *entryLog) Unpin(segment uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.pins[segment]--
}

func (l *entryLog) ReadEnd(_ storage.ReplicaID, at storage.Place, b []byte) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.freed[at.Segment] {
		return fmt.Errorf("%w: segment %d", storage.ErrNoSegment, at.Segment)
	}
	end := at.Offset + at.Size
	copy(b, l.segments[at.Segment][end-uint32(len(b)):end])
	return nil
}

// after returns the log as it is after a crash, if its segments were freed.
func (l *entryLog) after(freed map[uint64]bool) *entryLog {
	return &entryLog{segments: l.segments, freed: freed, pins: map[uint64]int{}}
}

func (l *entryLog) freedSegments() map[uint64]bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return maps.Clone(l.freed)
}

// free frees all segments that s does not need, except the newest.
func (l *entryLog) free(t testing.TB, s *storage.Store) {
	t.Helper()
	var held []uint64
	l.mu.Lock()
	for n := range l.segments {
		if n < l.last && l.pins[n] == 0 && !l.freed[n] {
			held = append(held, n)
		}
	}
	l.mu.Unlock()
	use, err := s.SegmentUse()
	must(t, err)
	held = slices.DeleteFunc(held, func(n uint64) bool { _, used := use[n]; return used })
	must(t, s.SyncUnused(held))
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, n := range held {
		l.freed[n] = true
	}
}

// append appends a batch, which is in the raft log if l is not nil.
func (l *entryLog) append(lb *storage.LogBatch, id storage.ReplicaID, index uint64, batch []byte, first, last, maxTimestamp, appendTime int64) error {
	if l == nil {
		return lb.Append(batch, first, last, maxTimestamp, appendTime)
	}
	return lb.AppendEntry(index, batch[:min(16, len(batch))], l.add(id, index, batch), first, last, maxTimestamp, appendTime)
}

func (l *entryLog) use(s *storage.Store) {
	if l != nil {
		s.SetRaftLog(l)
		s.KeepInRaftLog()
	}
}

func TestRaftLog_TrimOfSmallLogFreesSegment(t *testing.T) {
	t.Parallel()
	s := mustOpen(t, storage.NewMemFS(), storage.Options{})
	defer func() { must(t, s.Close()) }()
	entries := newEntryLog()
	entries.use(s)
	l := mustOpenLog(t, s, crashLogs[0])
	for i := range int64(8) {
		lb := l.NewBatch()
		must(t, entries.append(lb, l.ID(), l.Applied()+1, make([]byte, entrySegmentBytes), i, i, 1, 1))
		must(t, lb.Commit(l.Applied()+1))
	}
	lb := l.NewBatch()
	lb.Trim(1)
	must(t, lb.Commit(l.Applied()+1))
	if use, err := s.SegmentUse(); err != nil || len(use) != 7 {
		t.Errorf("needed segments: %v, %v; want 7", use, err)
	}
}

func TestRaftLog_SegmentIsNeededUntilItsBatchesAreDeletedOrAbsorbed(t *testing.T) {
	t.Parallel()
	s := mustOpen(t, storage.NewMemFS(), storage.Options{})
	defer func() { must(t, s.Close()) }()
	entries := newEntryLog()
	entries.use(s)
	l := mustOpenLog(t, s, crashLogs[0])
	index := uint64(0)
	add := func(size int) {
		lb := l.NewBatch()
		index++
		end := lb.State().End
		must(t, entries.append(lb, l.ID(), index, make([]byte, size), end, end, 1, 1))
		must(t, lb.Commit(index))
	}
	want := func(segments ...uint64) {
		t.Helper()
		use, err := s.SegmentUse()
		must(t, err)
		if got := slices.Sorted(maps.Keys(use)); !slices.Equal(got, segments) {
			t.Fatalf("segments %v are needed, want %v", got, segments)
		}
	}
	trim := func(start int64) {
		lb := l.NewBatch()
		lb.Trim(start)
		index++
		must(t, lb.Commit(index))
	}
	add(storage.MinLoggedBytes - 1)
	want()
	add(entrySegmentBytes) // the end of segment 1
	add(entrySegmentBytes)
	add(entrySegmentBytes)
	add(100)
	want(1, 2, 3)
	trim(3)
	want(3)
	sn, err := l.Snapshot()
	must(t, err)
	must(t, s.Absorb(3, nil))
	want(3) // for the snapshot
	must(t, sn.Close())
	want()
	entries.free(t, s)
	if data, _, err := l.Read(nil, 3, 1); err != nil || len(data) != entrySegmentBytes {
		t.Fatalf("read %d bytes after the segment was freed: %v", len(data), err)
	}
	add(entrySegmentBytes)
	want(4)
	trim(6)
	want()
}

func TestRaftLog_MissingSegmentIsDamage(t *testing.T) {
	t.Parallel()
	s := mustOpen(t, storage.NewMemFS(), storage.Options{})
	defer func() { must(t, s.Close()) }()
	entries := newEntryLog()
	entries.use(s)
	l := mustOpenLog(t, s, crashLogs[0])
	lb := l.NewBatch()
	must(t, entries.append(lb, l.ID(), 1, make([]byte, storage.MinLoggedBytes), 0, 0, 1, 1))
	must(t, lb.Commit(1))
	entries.freed[1] = true
	if _, _, err := l.Read(nil, 0, 1); !errors.Is(err, mqerr.ErrCorruptLog) {
		t.Errorf("read: %v", err)
	}
}

// The memtable that refers to a segment is being flushed when the batch is copied into the store.
func TestRaftLog_SegmentIsNotFreedDuringFlush(t *testing.T) {
	t.Parallel()
	fs := vfs.NewCrashableMem()
	var block atomic.Bool
	flushing, resume := make(chan struct{}), make(chan struct{})
	s := mustOpen(t, errorfs.Wrap(fs, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpCreate && strings.HasSuffix(op.Path, ".sst") && block.CompareAndSwap(true, false) {
			flushing <- struct{}{}
			<-resume
		}
		return nil
	})), storage.Options{})
	entries := newEntryLog()
	entries.use(s)
	l := mustOpenLog(t, s, crashLogs[0])
	lb := l.NewBatch()
	must(t, entries.append(lb, l.ID(), 1, make([]byte, entrySegmentBytes), 0, 0, 1, 1))
	must(t, lb.Commit(1))
	entries.add(l.ID(), 2, nil) // in the next segment
	block.Store(true)
	synced := make(chan error, 1)
	go func() { synced <- l.Sync() }()
	<-flushing
	must(t, s.Absorb(1, nil))
	freed := make(chan struct{})
	go func() { // ends after resume is closed
		entries.free(t, s)
		close(freed)
	}()
	close(resume)
	must(t, <-synced) // the memtable with the copied batch is not flushed yet
	gone := entries.freedSegments()
	after := mustOpen(t, fs.CrashClone(vfs.CrashCloneCfg{}), storage.Options{})
	entries.after(gone).use(after)
	if _, _, err := mustOpenLog(t, after, crashLogs[0]).Read(nil, 0, 1); err != nil {
		t.Errorf("segments %v were freed: %v", gone, err)
	}
	<-freed
	must(t, after.Close())
	must(t, s.Close())
}

// A rebuilt store refers to the same batches in the raft log.
func TestRebuild_KeepsBatchesInRaftLog(t *testing.T) {
	t.Parallel()
	fs := storage.NewMemFS()
	s := mustOpen(t, fs, storage.Options{})
	entries := newEntryLog()
	entries.use(s)
	l := mustOpenLog(t, s, crashLogs[0])
	for i := range int64(5) {
		lb := l.NewBatch()
		data := bytes.Repeat([]byte{byte(i)}, storage.MinLoggedBytes+int(i%2)-1)
		must(t, entries.append(lb, l.ID(), uint64(i+1), data, i, i, 1, 1))
		must(t, lb.Commit(uint64(i+1)))
	}
	want := logFingerprint(t, l)
	used, err := s.SegmentUse()
	must(t, err)
	must(t, s.Close())
	if lost, err := storage.Rebuild("store", smallStore(fs)); err != nil || len(lost) > 0 {
		t.Fatalf("lost %v, %v", lost, err)
	}
	s = mustOpen(t, fs, storage.Options{})
	defer func() { must(t, s.Close()) }()
	entries.use(s)
	if got := logFingerprint(t, mustOpenLog(t, s, crashLogs[0])); got != want {
		t.Errorf("%.100q, want %.100q", got, want)
	}
	if now, err := s.SegmentUse(); err != nil || !maps.Equal(now, used) {
		t.Errorf("segments in use: %v, want %v; %v", now, used, err)
	}
}
