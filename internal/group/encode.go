package group

import (
	"encoding/binary"
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/raftmq/mq/internal/group/classic"
	"github.com/raftmq/mq/internal/mqerr"
	"github.com/raftmq/mq/internal/unpack"
)

// Stored records begin with a version. Numbers are varints. Strings and lists begin with
// their length.
const recordVersion = 1

// classicVersion is the version of headers with classic members. Only they have it, so that older
// versions of mq can read all other groups.
const classicVersion = 2

// queueVersion is the version of headers with a Queue, and of queue members.
const queueVersion = 3

// The types of members in a header of queueVersion.
const (
	ordinaryMembers = iota
	classicMembers
	queueMembers
)

// EncodeHeader returns the stored record of a state. It has the number of members, and the classic
// ones themselves.
func (s *State) EncodeHeader() []byte {
	b := []byte{recordVersion}
	if s.Classic != nil {
		b[0] = classicVersion
	}
	b = binary.AppendUvarint(b, s.Revision)
	b = binary.AppendUvarint(b, uint64(s.Epoch))
	b = binary.BigEndian.AppendUint64(b, s.TopicsHash)
	b = binary.AppendVarint(b, s.EmptySince)
	b = binary.AppendUvarint(b, uint64(s.Size()))
	if s.Queue.ID != 0 {
		b[0] = queueVersion
		b = s.appendQueue(b)
	}
	if s.Classic != nil {
		b = s.Classic.Append(b)
	}
	return b
}

// appendQueue appends the Queue and the type of the members.
func (s *State) appendQueue(b []byte) []byte {
	b = binary.AppendUvarint(b, s.Queue.ID)
	b = binary.AppendUvarint(b, uint64(s.Queue.Changed))
	b = binary.AppendUvarint(b, uint64(len(s.Queue.Topics)))
	for _, id := range s.Queue.Topics {
		b = append(b, id[:]...)
	}
	switch {
	case s.Classic != nil:
		return append(b, classicMembers)
	case s.Queue.Active:
		return append(b, queueMembers)
	}
	return append(b, ordinaryMembers)
}

// queue reads the rest of a header of queueVersion.
func (d *decoder) queue(s *State) {
	s.Queue.ID, s.Queue.Changed = d.Uvarint(), d.int32()
	if s.Queue.ID == 0 {
		d.Fail()
	}
	for range d.Count(len(uuid.UUID{})) {
		s.Queue.Topics = append(s.Queue.Topics, d.topic())
	}
	switch d.Byte() {
	case ordinaryMembers:
	case classicMembers:
		s.Classic = classic.Decode(&d.Reader, s.Epoch)
	case queueMembers:
		s.Queue.Active = true
	default:
		d.Fail()
	}
}

// DecodeHeader reads the record of EncodeHeader. It returns a state with only the classic members,
// and the number of members.
func DecodeHeader(b []byte) (s *State, members int, err error) {
	d := decoderOf(b)
	version := d.Byte()
	s = &State{Members: make(map[string]*Member)}
	s.Revision = d.Uvarint()
	s.Epoch = d.int32()
	s.TopicsHash = d.Uint64()
	s.EmptySince = d.Varint()
	members = int(d.int32())
	switch version {
	case recordVersion:
	case queueVersion:
		d.queue(s)
	case classicVersion:
		s.Classic = classic.Decode(&d.Reader, s.Epoch)
	default:
		d.Fail()
	}
	return s, members, d.end(b, "header")
}

// Encode returns the stored record of a member, without its id.
func (m *Member) Encode() []byte {
	b := []byte{recordVersion}
	if m.Queue {
		b[0] = queueVersion
	}
	var away byte
	if m.Away {
		away = 1
	}
	b = append(b, away)
	for _, s := range []string{m.InstanceID, m.ClientID, m.Pattern, m.Assignor} {
		b = unpack.AppendString(b, s)
	}
	b = binary.AppendUvarint(b, uint64(len(m.Topics)))
	for _, s := range m.Topics {
		b = unpack.AppendString(b, s)
	}
	b = binary.AppendUvarint(b, uint64(m.SessionTimeout/time.Millisecond))
	b = binary.AppendUvarint(b, uint64(m.RebalanceTimeout/time.Millisecond))
	b = binary.AppendUvarint(b, uint64(m.Seen))
	held := append(m.Assigned(), m.Revoking()...)
	slices.SortFunc(held, comparePartitions)
	b = appendPartitions(b, held, func(b []byte, p Partition) []byte {
		t := m.Held[p]
		return binary.AppendUvarint(binary.AppendUvarint(b, uint64(t.Since)), uint64(t.Revoked))
	})
	return appendPartitions(b, m.Target, func(b []byte, _ Partition) []byte { return b })
}

// appendPartitions appends sorted partitions, with each topic only once. more appends further
// fields of a partition.
func appendPartitions(b []byte, ps []Partition, more func([]byte, Partition) []byte) []byte {
	var topics [][]Partition
	for len(ps) > 0 {
		n := slices.IndexFunc(ps, func(p Partition) bool { return p.Topic != ps[0].Topic })
		if n < 0 {
			n = len(ps)
		}
		topics, ps = append(topics, ps[:n]), ps[n:]
	}
	b = binary.AppendUvarint(b, uint64(len(topics)))
	for _, of := range topics {
		b = append(b, of[0].Topic[:]...)
		b = binary.AppendUvarint(b, uint64(len(of)))
		for _, p := range of {
			b = more(binary.AppendUvarint(b, uint64(p.Number)), p)
		}
	}
	return b
}

// DecodeMember reads the record of a member.
func DecodeMember(id string, b []byte) (*Member, error) {
	d := decoderOf(b)
	version := d.Byte()
	if version != recordVersion && version != queueVersion {
		d.Fail()
	}
	m := &Member{ID: id, Away: d.Byte() != 0, Held: make(map[Partition]Tenure)}
	m.Queue = version == queueVersion
	for _, s := range []*string{&m.InstanceID, &m.ClientID, &m.Pattern, &m.Assignor} {
		*s = d.Text()
	}
	for range d.Count(1) {
		m.Topics = append(m.Topics, d.Text())
	}
	m.SessionTimeout = time.Duration(d.int32()) * time.Millisecond
	m.RebalanceTimeout = time.Duration(d.int32()) * time.Millisecond
	m.Seen = d.int32()
	d.partitions(3, func(p Partition) { m.Held[p] = Tenure{Since: d.int32(), Revoked: d.int32()} })
	d.partitions(1, func(p Partition) { m.Target = append(m.Target, p) })
	return m, d.end(b, "member "+id)
}

// decoder reads a record. After the first error, all values are zero.
type decoder struct{ unpack.Reader }

func decoderOf(b []byte) decoder { return decoder{unpack.Reader{Rest: b}} }

// end returns an error if the record is invalid, or has a newer version.
func (d *decoder) end(record []byte, what string) error {
	if len(record) > 0 && record[0] > queueVersion {
		return fmt.Errorf("%w: record of a group's %s, version %d", mqerr.ErrNewerFormat, what, record[0])
	}
	if !d.Done() {
		return fmt.Errorf("%w: record of a group's %s", mqerr.ErrCorruptLog, what)
	}
	return nil
}

func (d *decoder) topic() (id uuid.UUID) {
	copy(id[:], d.Bytes(uint64(len(id))))
	return id
}

// int32 reads a non-negative number.
func (d *decoder) int32() int32 {
	v := d.Uvarint()
	if v > 1<<31-1 {
		d.Fail()
		return 0
	}
	return int32(v)
}

func (d *decoder) partitions(size int, fn func(Partition)) {
	for range d.Count(len(uuid.UUID{}) + 1) {
		id := d.topic()
		for range d.Count(size) {
			fn(Partition{id, d.int32()})
		}
	}
}
