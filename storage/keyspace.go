package storage

import (
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"

	"github.com/raftmq/mq/internal/mqerr"
)

// Keyspace is the common part of Log and KV: the key space of one replica.
type Keyspace struct {
	s    *Store
	id   ReplicaID
	kind kind

	// meta is the newest state that readers see. For a batch that deletes data, it changes
	// before the commit; for one that adds data, after it. So if meta did not change while a
	// reader opened an iterator, the iterator has all data of meta.
	meta atomic.Pointer[spaceMeta]

	durable atomic.Uint64 // the newest value of meta.writes that was flushed

	closed    atomic.Bool
	writing   sync.Mutex // held during each write, so that shut waits for it
	restoring atomic.Bool
}

// openKeyspace reads the state of a key space, and deletes the data of incomplete restores.
func (s *Store) openKeyspace(sp *Keyspace, id ReplicaID, k kind) error {
	if err := s.gate.enter(); err != nil {
		return err
	}
	defer s.gate.leave()
	live, stale, err := readMeta(s.db, id, false)
	if err != nil {
		return fmt.Errorf("storage: open %s %s: %w", k, id, err)
	}
	if live == nil {
		live = &spaceMeta{gen: 1, kind: k, State: emptyState(), tailMax: NoTimestamp}
	}
	if live.kind != k {
		return fmt.Errorf("storage: open %s %s: it is a %s", k, id, live.kind)
	}
	for _, gen := range stale {
		if err := s.discard(k, id, gen); err != nil {
			return fmt.Errorf("storage: open %s %s: %w", k, id, err)
		}
	}
	sp.s, sp.id, sp.kind = s, id, k
	sp.meta.Store(live)
	sp.durable.Store(live.writes)
	return s.attach(sp)
}

// readMeta returns the state of the current generation, nil if the key space does not exist yet,
// and the generations of incomplete restores. If durable is set, it reads only flushed data.
func readMeta(r pebble.Reader, id ReplicaID, durable bool) (live *spaceMeta, stale []uint64, err error) {
	it, err := r.NewIter(&pebble.IterOptions{
		LowerBound:                replicaKey(famMeta, id),
		UpperBound:                after(replicaKey(famMeta, id)),
		OnlyReadGuaranteedDurable: durable,
	})
	if err != nil {
		return nil, nil, engineError(err)
	}
	defer closeIter(it, &err)
	for ok := it.First(); ok; ok = it.Next() {
		if len(it.Key()) != spaceLen {
			return nil, nil, fmt.Errorf("state key of %d bytes: %w", len(it.Key()), mqerr.ErrCorruptLog)
		}
		v, err := it.ValueAndErr()
		if err != nil {
			return nil, nil, engineError(err)
		}
		m, err := decodeMeta(v)
		if err != nil {
			return nil, nil, err
		}
		m.gen = generationOf(it.Key())
		if m.restoring {
			stale = append(stale, m.gen)
			continue
		}
		live = &m
	}
	return live, stale, engineError(it.Error())
}

// deleteGeneration adds the deletion of a generation to b.
func deleteGeneration(b *pebble.Batch, k kind, id ReplicaID, gen uint64) error {
	for _, f := range k.localFamilies() {
		if err := b.DeleteRange(spaceKey(f, id, gen), after(spaceKey(f, id, gen)), nil); err != nil {
			return err
		}
	}
	return b.Delete(metaKey(id, gen), nil)
}

// discard deletes the generation of an incomplete restore. The caller is inside the gate.
func (s *Store) discard(k kind, id ReplicaID, gen uint64) error {
	size, err := s.db.EstimateDiskUsage(spaceKey(famData, id, gen), after(spaceKey(famData, id, gen)))
	if err != nil {
		return engineError(err)
	}
	if err := s.writeBatch(func(b *pebble.Batch) error { return deleteGeneration(b, k, id, gen) }); err != nil {
		return err
	}
	s.noteDeleted(int64(size))
	return nil
}

// enter fails if the handle or the store is closed. If it succeeds, call s.gate.leave later.
func (sp *Keyspace) enter() error {
	if err := sp.s.gate.enter(); err != nil {
		return err
	}
	if sp.closed.Load() {
		sp.s.gate.leave()
		return mqerr.ErrClosed
	}
	return nil
}

// ID is the replica of the key space.
func (sp *Keyspace) ID() ReplicaID { return sp.id }

// Applied is the applied index of the newest committed batch, 0 before the first.
func (sp *Keyspace) Applied() uint64 { return sp.meta.Load().Applied }

// Close closes the handle, but deletes no data. A second Close does nothing.
func (sp *Keyspace) Close() error {
	sp.s.mu.Lock()
	if sp.s.mu.open[sp.id] == sp {
		delete(sp.s.mu.open, sp.id)
	}
	sp.s.mu.Unlock()
	sp.shut()
	return nil
}

func (sp *Keyspace) shut() {
	sp.writing.Lock()
	defer sp.writing.Unlock()
	sp.closed.Store(true)
}

// Sync makes all committed batches durable. If they are durable already, it returns at once.
// Otherwise it waits for a flush of the store, which it shares with concurrent calls. If the engine
// can't write, it waits until the engine succeeds or the store is closed.
func (sp *Keyspace) Sync() error {
	want := sp.meta.Load().writes
	if ok, err := sp.isDurable(want); ok || err != nil {
		return err
	}
	if err := sp.s.flush(); err != nil {
		return fmt.Errorf("storage: sync %s: %w", sp.id, err)
	}
	sp.setDurable(want)
	return nil
}

// Unsynced reports whether a committed batch is not durable yet. It does not write. So a caller can
// wait for a flush that happens for other reasons.
func (sp *Keyspace) Unsynced() (bool, error) {
	ok, err := sp.isDurable(sp.meta.Load().writes)
	return !ok, err
}

func (sp *Keyspace) isDurable(writes uint64) (bool, error) {
	if err := sp.enter(); err != nil {
		return false, err
	}
	defer sp.s.gate.leave()
	if sp.durable.Load() >= writes {
		return true, nil
	}
	m, _, err := readMeta(sp.s.db, sp.id, true)
	if err != nil {
		return false, fmt.Errorf("storage: sync %s: %w", sp.id, err)
	}
	if m != nil {
		sp.setDurable(m.writes)
	}
	return m != nil && m.writes >= writes, nil
}

func (sp *Keyspace) setDurable(writes uint64) {
	for {
		old := sp.durable.Load()
		if old >= writes || sp.durable.CompareAndSwap(old, writes) {
			return
		}
	}
}

// view returns the newest state, and an iterator that has all data of that state and maybe newer
// data. It has no bounds. The caller closes it before it leaves the gate.
func (sp *Keyspace) view() (*spaceMeta, *pebble.Iterator, error) {
	for {
		m := sp.meta.Load()
		it, err := sp.s.db.NewIter(nil)
		if err != nil {
			return nil, nil, engineError(err)
		}
		// If the state differs, a batch has deleted data: try again.
		if now := sp.meta.Load(); now.gen == m.gen && now.Start == m.Start {
			return m, it, nil
		}
		if err := it.Close(); err != nil {
			return nil, nil, engineError(err)
		}
	}
}

// scan calls fn for the pairs of a family whose key continues with prefix. fn must not keep the slices.
func (sp *Keyspace) scan(f family, prefix, from []byte, fn func(key, value []byte) error) (err error) {
	if err := sp.enter(); err != nil {
		return err
	}
	defer sp.s.gate.leave()
	m, it, err := sp.view()
	if err != nil {
		return err
	}
	defer closeIter(it, &err)
	it.SetBounds(append(spaceKey(f, sp.id, m.gen), from...), after(append(spaceKey(f, sp.id, m.gen), prefix...)))
	for ok := it.First(); ok; ok = it.Next() {
		v, err := it.ValueAndErr()
		if err != nil {
			return engineError(err)
		}
		if err := fn(it.Key(), v); err != nil {
			return err
		}
	}
	return engineError(it.Error())
}

// commit writes b together with next, the state after it. base is the state before it. If that is
// not the current state, there is a second writer, and commit fails.
func (sp *Keyspace) commit(b *pebble.Batch, base, next *spaceMeta) error {
	return sp.write(func() error {
		if sp.meta.Load() != base {
			return fmt.Errorf("storage: %s %s: another batch was committed since this one began", sp.kind, sp.id)
		}
		if next.gen == base.gen && next.Applied < base.Applied {
			return fmt.Errorf("storage: %s %s: applied index decreases from %d to %d", sp.kind, sp.id, base.Applied, next.Applied)
		}
		next.writes = base.writes + 1
		if err := b.Set(metaKey(sp.id, next.gen), next.encode(), nil); err != nil {
			return engineError(err)
		}
		switch {
		case next.gen != base.gen:
			sp.meta.Store(next)
		case next.Start > base.Start:
			shrunk := *base
			shrunk.Start = min(next.Start, base.End)
			shrunk.Bytes = max(base.written-(next.written-next.Bytes), 0)
			sp.meta.Store(&shrunk)
		}
		if err := b.Commit(pebble.NoSync); err != nil {
			return engineError(err)
		}
		sp.meta.Store(next)
		switch {
		case next.gen != base.gen:
			sp.s.noteDeleted(base.written - base.freedBytes)
		case next.freed > base.freed:
			sp.s.noteDeleted(next.freedBytes - base.freedBytes)
		}
		return nil
	})
}

// write calls fn, which writes to the key space, unless the handle is closed.
func (sp *Keyspace) write(fn func() error) error {
	if err := sp.enter(); err != nil {
		return err
	}
	defer sp.s.gate.leave()
	sp.writing.Lock()
	defer sp.writing.Unlock()
	if sp.closed.Load() {
		return mqerr.ErrClosed
	}
	return fn()
}
