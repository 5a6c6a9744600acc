package wire

import (
	"fmt"
	"math"
	"time"

	"github.com/google/uuid"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/raftmq/mq/internal/api"
	"github.com/raftmq/mq/internal/mqerr"
	"github.com/raftmq/mq/transport/internal/mqpb"
)

// decodeRequest decodes a request. If it is invalid or has more than MaxEntries entries, the error
// is ErrInvalidRequest.
func decodeRequest[M, Q any](decode func(*checker, *M) *Q, m *M) (*Q, error) {
	if isOverlong(m) {
		return nil, fmt.Errorf("%w: more than %d list entries", mqerr.ErrInvalidRequest, MaxEntries)
	}
	var k checker
	q := decode(&k, m)
	if k.err != nil {
		return nil, fmt.Errorf("%w: %w", mqerr.ErrInvalidRequest, k.err)
	}
	return q, nil
}

// decodeAnswer decodes an answer. If it is invalid, the error is ErrInternal.
func decodeAnswer[M, A any](decode func(*checker, M) A, m M) (none A, _ error) {
	var k checker
	a := decode(&k, m)
	if k.err != nil {
		return none, fmt.Errorf("%w: answer of the broker: %w", mqerr.ErrInternal, k.err)
	}
	return a, nil
}

// checker keeps the first error of a conversion, so that conversions can be struct literals.
type checker struct{ err error }

func (k *checker) fail(format string, args ...any) {
	if k.err == nil {
		k.err = fmt.Errorf(format, args...)
	}
}

func (k *checker) uuid(b []byte) uuid.UUID {
	switch len(b) {
	case 0:
		return uuid.Nil
	case len(uuid.UUID{}):
		return uuid.UUID(b)
	}
	k.fail("topic id of %d bytes", len(b))
	return uuid.Nil
}

func (k *checker) int16(field string, v int32) int16 {
	if v < math.MinInt16 || v > math.MaxInt16 {
		k.fail("%s %d is out of range", field, v)
	}
	return int16(v)
}

func (k *checker) int8(field string, v int32) int8 {
	if v < math.MinInt8 || v > math.MaxInt8 {
		k.fail("%s %d is out of range", field, v)
	}
	return int8(v)
}

func (k *checker) topicPartition(m *mqpb.TopicPartition) api.TopicPartition {
	return api.TopicPartition{Topic: m.GetTopic(), TopicID: k.uuid(m.GetTopicId()), Partition: m.GetPartition()}
}

func encodeTopicPartition(p *api.TopicPartition) *mqpb.TopicPartition {
	return &mqpb.TopicPartition{Topic: p.Topic, TopicId: encodeUUID(&p.TopicID), Partition: p.Partition}
}

func encodeUUID(id *uuid.UUID) []byte {
	if *id == uuid.Nil {
		return nil
	}
	return id[:]
}

func (k *checker) uuids(list [][]byte) (out []uuid.UUID) {
	for _, b := range list {
		out = append(out, k.uuid(b))
	}
	return out
}

func encodeUUIDs(ids []uuid.UUID) (out [][]byte) {
	for i := range ids {
		out = append(out, encodeUUID(&ids[i]))
	}
	return out
}

func encodeDuration(d time.Duration) *durationpb.Duration {
	if d == 0 {
		return nil
	}
	return durationpb.New(d)
}

// present returns nil if v has the value that stands for a missing field.
func present(v *int32, none int32) *int32 {
	if *v == none {
		return nil
	}
	return v
}

func valueOr(v *int32, none int32) int32 {
	if v == nil {
		return none
	}
	return *v
}

// size converts a size to int, which has only 32 bits on some machines.
func size(v int64) int { return int(max(math.MinInt, min(v, math.MaxInt))) }

func encodeList[T, M any](list []T, encode func(*T) *M) []*M {
	if len(list) == 0 {
		return nil
	}
	out := make([]*M, len(list))
	for i := range list {
		out[i] = encode(&list[i])
	}
	return out
}

func decodeList[M, T any](list []*M, decode func(*M) T) []T {
	if len(list) == 0 {
		return nil
	}
	out := make([]T, len(list))
	for i, m := range list {
		out[i] = decode(m)
	}
	return out
}
