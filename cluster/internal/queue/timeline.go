package queue

import (
	"cmp"
	"container/heap"
	"slices"
)

// cachedEntries is about how many entries of a timeline are in memory.
const cachedEntries = 2048

// timeline has stored entries in the order of their due times.
type timeline struct {
	store *store
	tag   byte

	// cache has all entries whose keys are below horizon, and all entries if complete is set. Scans
	// begin at horizon, so they do not have to skip deleted pairs.
	cache    entryHeap
	horizon  string
	complete bool
}

func (t *timeline) keyOf(e *entry) string { return keyOf(t.tag, e.due, e.offset) }

// resize fills or shrinks the cache. The current step must have no changes yet.
func (t *timeline) resize() {
	if len(t.cache) > 2*cachedEntries {
		slices.SortFunc(t.cache, compareEntries)
		t.horizon, t.complete = t.keyOf(t.cache[cachedEntries]), false
		t.cache = slices.Clone(t.cache[:cachedEntries])
	}
	if t.complete || len(t.cache) >= cachedEntries/2 {
		return
	}
	t.complete = t.store.scan(keyOf(t.tag), t.horizon, func(key, value []byte) bool {
		if len(t.cache) == cachedEntries {
			t.horizon = string(key)
			return false
		}
		e := new(entry)
		t.store.decode(value, e.read)
		heap.Push(&t.cache, e)
		return true
	})
}

// invalidate drops the cache after pairs were deleted by their keys.
func (t *timeline) invalidate() { t.cache, t.horizon, t.complete = nil, "", false }

// exhausted reports whether the first entry is unknown until the next resize.
func (t *timeline) exhausted() bool { return len(t.cache) == 0 && !t.complete }

func (t *timeline) add(e entry, due int64) {
	e.due = due
	key := t.keyOf(&e)
	t.store.set(key, e.encode())
	if t.complete || key < t.horizon {
		heap.Push(&t.cache, &e)
	}
}

// due returns the first entry if it is due, otherwise nil.
func (t *timeline) due(now int64) *entry {
	if len(t.cache) == 0 || t.cache[0].due > now {
		return nil
	}
	return t.cache[0]
}

// countDue counts the due entries in the part of the heap that begins at index i.
func (t *timeline) countDue(i int, now int64) int {
	if i >= len(t.cache) || t.cache[i].due > now {
		return 0
	}
	return 1 + t.countDue(2*i+1, now) + t.countDue(2*i+2, now)
}

func (t *timeline) removeFirst() { t.store.set(t.keyOf(heap.Pop(&t.cache).(*entry)), nil) }

// removeFunc removes the cached entries for which remove returns true.
func (t *timeline) removeFunc(remove func(*entry) bool) {
	t.cache = slices.DeleteFunc(t.cache, func(e *entry) bool {
		if !remove(e) {
			return false
		}
		t.store.set(t.keyOf(e), nil)
		return true
	})
	heap.Init(&t.cache)
}

func compareEntries(a, b *entry) int {
	return cmp.Or(cmp.Compare(a.due, b.due), cmp.Compare(a.offset, b.offset))
}

type entryHeap []*entry

func (h *entryHeap) Len() int           { return len(*h) }
func (h *entryHeap) Less(i, j int) bool { return compareEntries((*h)[i], (*h)[j]) < 0 }
func (h *entryHeap) Swap(i, j int)      { (*h)[i], (*h)[j] = (*h)[j], (*h)[i] }
func (h *entryHeap) Push(e any)         { *h = append(*h, e.(*entry)) }

func (h *entryHeap) Pop() any {
	last := len(*h) - 1
	e := (*h)[last]
	*h = slices.Delete(*h, last, last+1)
	return e
}
