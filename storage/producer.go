package storage

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/raftmq/mq/internal/mqerr"
)

// ProducerEntry describes a batch of an idempotent producer, to detect duplicates. Each producer has a
// number of slots. To forget an old batch, the caller writes a new one to its slot.
type ProducerEntry struct {
	ID                int64 // producer id
	Epoch             int16
	Slot              uint8
	FirstSeq, LastSeq int32 // sequences of the batch
	BaseOffset        int64 // offset its first record got
	Time              int64 // append time of the batch, ms since 1970
}

const producerValueLen = 1 + 2 + 4 + 4 + 8 + 8

func (p ProducerEntry) encode() []byte {
	be := binary.BigEndian
	b := append(make([]byte, 0, producerValueLen), FormatVersion)
	b = be.AppendUint16(b, uint16(p.Epoch))
	b = be.AppendUint32(b, uint32(p.FirstSeq))
	b = be.AppendUint32(b, uint32(p.LastSeq))
	b = be.AppendUint64(b, uint64(p.BaseOffset))
	return be.AppendUint64(b, uint64(p.Time))
}

func decodeProducer(k, v []byte) (ProducerEntry, error) {
	if len(k) != producerLen || len(v) != producerValueLen || v[0] == 0 {
		return ProducerEntry{}, fmt.Errorf("storage: producer entry of %d and %d bytes: %w", len(k), len(v), mqerr.ErrCorruptLog)
	}
	if v[0] > FormatVersion {
		return ProducerEntry{}, fmt.Errorf("storage: producer entry of format %d: %w", v[0], mqerr.ErrNewerFormat)
	}
	be := binary.BigEndian
	return ProducerEntry{
		ID:         fromOrderedInt64(be.Uint64(k[spaceLen:])),
		Slot:       k[spaceLen+8],
		Epoch:      int16(be.Uint16(v[1:])),
		FirstSeq:   int32(be.Uint32(v[3:])),
		LastSeq:    int32(be.Uint32(v[7:])),
		BaseOffset: int64(be.Uint64(v[11:])),
		Time:       int64(be.Uint64(v[19:])),
	}, nil
}

// producerChange is a call of SetProducer or DeleteProducer.
type producerChange struct {
	entry  ProducerEntry
	delete bool
}

// SetProducer stores a batch of a producer in one of its slots.
func (lb *LogBatch) SetProducer(p ProducerEntry) {
	lb.producers = append(lb.producers, producerChange{entry: p})
}

// DeleteProducer deletes all slots of a producer.
func (lb *LogBatch) DeleteProducer(id int64) {
	lb.producers = append(lb.producers, producerChange{entry: ProducerEntry{ID: id}, delete: true})
}

// writeProducers adds the changes of producers to the batch, sorted by producer. The engine finds the
// place of a key faster if it is next to that of the key before.
func (lb *LogBatch) writeProducers() {
	slices.SortStableFunc(lb.producers, func(a, b producerChange) int { return cmp.Compare(a.entry.ID, b.entry.ID) })
	for _, c := range lb.producers {
		if lb.err != nil {
			return
		}
		key := producerKey(lb.l.id, lb.next.gen, c.entry.ID, c.entry.Slot)
		if c.delete {
			last := producerKey(lb.l.id, lb.next.gen, c.entry.ID, 255)
			_ = lb.fail(lb.b.DeleteRange(key, append(last, 0), nil))
		} else {
			_ = lb.fail(lb.b.Set(key, c.entry.encode(), nil))
		}
	}
}

// Producers calls fn for all producer entries, in the order of producer id and slot. It stops at
// the first error of fn and returns it. It may miss entries that are committed during the call.
func (l *Log) Producers(fn func(ProducerEntry) error) error {
	return l.scan(famProducer, nil, nil, func(k, v []byte) error {
		p, err := decodeProducer(k, v)
		if err != nil {
			return err
		}
		return fn(p)
	})
}
