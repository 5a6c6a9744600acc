package queue

import (
	"encoding/binary"
	"fmt"
	"maps"
	"slices"

	"github.com/raftmq/mq/cluster/internal/feature"
	"github.com/raftmq/mq/internal/mqerr"
	"github.com/raftmq/mq/internal/unpack"
	"github.com/raftmq/mq/storage"
)

// First bytes of the keys among the pairs of a partition.
const (
	revisionPrefix = 'Q' // then the group
	statePrefix    = 'q' // then length and name of the group, and a key from the package comment
)

func prefixOf(group string) []byte { return unpack.AppendString([]byte{statePrefix}, group) }

// Change is the body of command.ChangeQueue.
type Change struct {
	Group    string
	Revision uint64            // on which it is based: the raft index of the last Change, 0 for none
	Clear    bool              // delete all pairs first. Without Pairs, the group is gone then
	Pairs    map[string][]byte // nil deletes a pair
}

// Encode returns the body of the command.
func (c *Change) Encode() []byte {
	b := unpack.AppendString([]byte{version}, c.Group)
	b = appendBool(binary.AppendUvarint(b, c.Revision), c.Clear)
	for _, key := range slices.Sorted(maps.Keys(c.Pairs)) { // the store inserts sorted keys faster
		value := c.Pairs[key]
		b = append(binary.AppendUvarint(unpack.AppendString(b, key), uint64(len(value))), value...)
	}
	return b
}

// ErrChanged refuses a Change that is based on another revision. That happens after a proposal with an
// unknown outcome.
var ErrChanged = fmt.Errorf("%w: the queue has changed", mqerr.ErrLeaderNotAvailable)

// Revisions has the revision of each group with delivery state in a partition.
type Revisions map[string]uint64

// LoadRevisions reads the revisions of a partition.
func LoadRevisions(log *storage.Log) (Revisions, error) {
	all := make(Revisions)
	err := log.Scan([]byte{revisionPrefix}, func(key, value []byte) error {
		return decode(value, func(r *unpack.Reader) { all[string(key[1:])] = r.Uvarint() })
	})
	return all, err
}

// Apply applies the encoded Change at an index of the raft log, and returns the new revision. After an
// error, nothing has changed.
func (all Revisions) Apply(batch *storage.LogBatch, index uint64, body []byte) (uint64, error) {
	r := unpack.Reader{Rest: body}
	v, group, revision, clears := r.Byte(), r.Text(), r.Uvarint(), r.Byte() != 0
	pairs := r
	for len(r.Rest) > 0 {
		r.Prefixed()
		r.Prefixed()
	}
	if v != version || r.Bad {
		return 0, fmt.Errorf("%w: unknown change of a queue", feature.ErrNewer)
	}
	if revision != all[group] {
		return 0, ErrChanged
	}
	prefix, revisionKey := prefixOf(group), append([]byte{revisionPrefix}, group...)
	if clears && revision != 0 {
		batch.DeletePrefix(prefix)
	}
	if clears && pairs.Done() {
		delete(all, group)
		batch.Delete(revisionKey)
		return 0, nil
	}
	all[group] = index
	batch.Set(revisionKey, binary.AppendUvarint([]byte{version}, index))
	for key := prefix; !pairs.Done(); {
		key = append(key[:len(prefix)], pairs.Prefixed()...)
		if value := pairs.Prefixed(); len(value) > 0 {
			batch.Set(key, value)
		} else {
			batch.Delete(key)
		}
	}
	return index, nil
}
