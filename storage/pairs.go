package storage

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/raftmq/mq/internal/mqerr"
)

// Every key space has ordered pairs of keys and values. A KV has nothing else.

// Get returns a copy of the value of a key. ok is false if the key does not exist.
func (sp *Keyspace) Get(key []byte) (value []byte, ok bool, err error) {
	if err := sp.enter(); err != nil {
		return nil, false, err
	}
	defer sp.s.gate.leave()
	for {
		gen := sp.meta.Load().gen
		v, closer, err := sp.s.db.Get(pairKey(sp.id, gen, key))
		switch {
		case err == nil:
			value = slices.Clone(v)
			return value, true, engineError(closer.Close())
		case !errors.Is(err, pebble.ErrNotFound):
			return nil, false, engineError(err)
		case sp.meta.Load().gen == gen: // otherwise a Restore has replaced the pairs
			return nil, false, nil
		}
	}
}

// Scan calls fn for all pairs whose key begins with prefix, in the order of the keys. It does not see
// later changes. It stops at the first error of fn and returns it. fn must not keep the slices.
func (sp *Keyspace) Scan(prefix []byte, fn func(key, value []byte) error) error {
	return sp.ScanFrom(prefix, prefix, fn)
}

// ScanFrom is Scan without the keys below from, which must begin with prefix.
func (sp *Keyspace) ScanFrom(prefix, from []byte, fn func(key, value []byte) error) error {
	return sp.scan(famPair, prefix, from, func(k, v []byte) error { return fn(k[spaceLen:], v) })
}

// Set sets the value of a key. It copies both. Together they must not exceed 64 MiB.
func (c *changes) Set(key, value []byte) {
	if c.err == nil && len(key)+len(value) > maxValue {
		_ = c.fail(fmt.Errorf("pair of %d bytes: %w", len(key)+len(value), mqerr.ErrRecordTooLarge))
	}
	if c.err == nil {
		_ = c.fail(c.b.Set(pairKey(c.sp.id, c.base.gen, key), value, nil))
	}
}

// Delete deletes a key, if it exists.
func (c *changes) Delete(key []byte) {
	if c.err == nil {
		_ = c.fail(c.b.Delete(pairKey(c.sp.id, c.base.gen, key), nil))
	}
}

// DeletePrefix deletes all pairs whose key begins with prefix.
func (c *changes) DeletePrefix(prefix []byte) {
	if c.err == nil {
		from := pairKey(c.sp.id, c.base.gen, prefix)
		_ = c.fail(c.b.DeleteRange(from, after(slices.Clone(from)), nil))
	}
}

// Lookup calls found for each name for which the key prefix+name exists. It is fastest if the names are
// sorted. It does not see the changes of this batch. found must not keep the value. After an error, also
// of found, Commit fails.
func (c *changes) Lookup(prefix []byte, names []string, found func(name string, value []byte) error) error {
	if c.err != nil {
		return c.err
	}
	return c.fail(c.sp.lookup(pairKey(c.sp.id, c.base.gen, prefix), names, found))
}

func (sp *Keyspace) lookup(prefix []byte, names []string, found func(string, []byte) error) (err error) {
	if err := sp.enter(); err != nil {
		return err
	}
	defer sp.s.gate.leave()
	it, err := sp.s.db.NewIter(&pebble.IterOptions{LowerBound: prefix, UpperBound: after(slices.Clone(prefix))})
	if err != nil {
		return err
	}
	defer closeIter(it, &err)
	key := slices.Clone(prefix)
	for _, name := range names {
		key = append(key[:len(prefix)], name...)
		if !it.SeekGE(key) || !bytes.Equal(it.Key(), key) {
			if err := it.Error(); err != nil { // the next seek would clear it
				return err
			}
			continue
		}
		value, err := it.ValueAndErr()
		if err != nil {
			return err
		}
		if err := found(name, value); err != nil {
			return err
		}
	}
	return nil
}
