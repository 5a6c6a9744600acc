package queue

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/google/uuid"

	"github.com/raftmq/mq/internal/deadletter"
	"github.com/raftmq/mq/internal/mqerr"
	"github.com/raftmq/mq/internal/unpack"
	"github.com/raftmq/mq/storage"
)

// version is the first byte of every value, and of a Change.
const version = 1

// First bytes of keys: see the package comment.
const (
	tagBlocked  = 'b'
	tagDelayed  = 'd'
	tagHeader   = 'h'
	tagKey      = 'k'
	tagLocks    = 'l'
	tagRetries  = 'r'
	tagSuspects = 's'
	tagRejected = 'x'
)

func keyOf(tag byte, numbers ...int64) string {
	b := append(make([]byte, 0, 17), tag)
	for _, n := range numbers {
		b = binary.BigEndian.AppendUint64(b, uint64(n))
	}
	return string(b)
}

// store has the pairs of a group, with the changes of the current step. After an error, reads find
// nothing, and the step fails.
type store struct {
	log     *storage.Log
	prefix  []byte
	cleared bool // this step deletes all stored pairs
	changed map[string][]byte
	bytes   int // about the size of changed
	err     error
}

func newStore(log *storage.Log, group string) store {
	return store{log: log, prefix: slices.Clip(prefixOf(group)), changed: make(map[string][]byte)}
}

func (s *store) fail(err error) {
	if s.err == nil {
		s.err = err
	}
}

// get decodes a value, and reports whether it exists.
func (s *store) get(key string, read func(*unpack.Reader)) bool {
	value, ok := s.changed[key]
	if !ok && !s.cleared && s.err == nil {
		value, _, s.err = s.log.Get(append(s.prefix, key...))
	}
	return value != nil && s.decode(value, read)
}

func (s *store) decode(value []byte, read func(*unpack.Reader)) bool {
	s.fail(decode(value, read))
	return s.err == nil
}

// set changes a pair. A nil value deletes it.
func (s *store) set(key string, value []byte) {
	s.changed[key] = value
	s.bytes += len(key) + len(value)
}

var errStop = errors.New("stop")

// scan calls fn for the pairs with a prefix, from a key on, until fn returns false. It does not see the
// changes of the current step. It reports whether it has reached the end.
func (s *store) scan(prefix, from string, fn func(key, value []byte) bool) (complete bool) {
	if s.cleared || s.err != nil {
		return true
	}
	err := s.log.ScanFrom(append(s.prefix, prefix...), append(s.prefix, max(from, prefix)...), func(key, value []byte) error {
		if !fn(key[len(s.prefix):], value) {
			return errStop
		}
		return s.err
	})
	if errors.Is(err, errStop) {
		return false
	}
	s.fail(err)
	return true
}

func decode(value []byte, read func(*unpack.Reader)) error {
	r := unpack.Reader{Rest: value}
	if v := r.Byte(); v > version {
		return fmt.Errorf("%w: state of a queue group, version %d", mqerr.ErrNewerFormat, v)
	}
	if read(&r); !r.Done() {
		return fmt.Errorf("%w: state of a queue group", mqerr.ErrCorruptLog)
	}
	return nil
}

func appendBool(b []byte, v bool) []byte {
	if v {
		return append(b, 1)
	}
	return append(b, 0)
}

func appendNumbers(b []byte, numbers ...int64) []byte {
	for _, n := range numbers {
		b = binary.AppendVarint(b, n)
	}
	return b
}

func readNumbers(r *unpack.Reader, numbers ...*int64) {
	for _, n := range numbers {
		*n = r.Varint()
	}
}

// header is the part of the state that does not grow.
type header struct {
	id     uint64 // the QueueID
	cursor int64  // the first offset that was not read
	keys   int64  // number of pairs with tagKey
	intent Intent

	// From the policy of the latest request:
	configured, unordered bool
	deadLetterTopic       string

	// clock measures the delays of retries, in ms. It follows the monotonic clock of the leader. Only the
	// time between two leaders comes from their wall clocks. wall is the time of the same moment.
	clock, wall int64

	accepted, rejected, deadLetters, deleted int64 // totals
}

// clockAt returns what clock shows at a later time of the wall clock.
func (h *header) clockAt(wall int64) int64 { return h.clock + max(wall-h.wall, 0) }

func (h *header) encode() []byte {
	b := binary.AppendUvarint(append(make([]byte, 0, 128), version), h.id)
	b = appendNumbers(b, h.cursor, h.keys, h.clock, h.wall, h.accepted, h.rejected, h.deadLetters, h.deleted)
	b = unpack.AppendString(appendBool(appendBool(b, h.configured), h.unordered), h.deadLetterTopic)
	b = append(unpack.AppendString(b, h.intent.Topic), h.intent.TopicID[:]...)
	return appendNumbers(b, int64(h.intent.Partition), h.intent.From)
}

func (h *header) read(r *unpack.Reader) {
	h.id = r.Uvarint()
	readNumbers(r, &h.cursor, &h.keys, &h.clock, &h.wall, &h.accepted, &h.rejected, &h.deadLetters, &h.deleted)
	h.configured, h.unordered, h.deadLetterTopic = r.Byte() != 0, r.Byte() != 0, r.Text()
	h.intent.Topic = r.Text()
	copy(h.intent.TopicID[:], r.Bytes(uint64(len(uuid.Nil))))
	h.intent.Partition, h.intent.From = int32(r.Varint()), r.Varint()
}

// entry is an unfinished record.
type entry struct {
	offset     int64
	key        int64 // hash; 0 if the record needs no order
	appended   int64 // stamp of package age
	due        int64 // position in its timeline
	deliveries int32
	suspect    bool
	prefetched bool              // it is locked, and its handler is not known to have begun
	uncounted  bool              // its lock has expired in that state
	failure    string            // of the last attempt
	reason     deadletter.Reason // of a rejected record
}

const minEntryBytes = 10

func (e *entry) append(b []byte) []byte {
	b = appendNumbers(b, e.offset, e.key, e.appended, e.due, int64(e.deliveries))
	b = appendBool(appendBool(appendBool(b, e.suspect), e.prefetched), e.uncounted)
	return unpack.AppendString(unpack.AppendString(b, e.failure), string(e.reason))
}

func (e *entry) encode() []byte { return e.append(append(make([]byte, 0, 40+len(e.failure)), version)) }

func (e *entry) read(r *unpack.Reader) {
	readNumbers(r, &e.offset, &e.key, &e.appended, &e.due)
	e.deliveries, e.suspect, e.prefetched, e.uncounted = int32(r.Varint()), r.Byte() != 0, r.Byte() != 0, r.Byte() != 0
	e.failure, e.reason = r.Text(), deadletter.Reason(r.Text())
}
