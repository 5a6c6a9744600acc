package mq

import (
	"fmt"
	"hash/maphash"
	"slices"
	"strconv"
	"time"

	"github.com/raftmq/mq/internal/api"
	"github.com/raftmq/mq/internal/mqerr"
	"github.com/raftmq/mq/internal/record"
)

// Record is a message: key, value, headers, and its position in a topic.
type Record struct {
	// Topic is the topic of the record. When you send a record without a topic, the producer fills
	// in ProducerConfig.Topic, also if you send the same record again.
	Topic string

	// Partition, Offset and LeaderEpoch are the position of a stored record. The producer fills
	// them in; it ignores their values when you send a record. To choose a partition, use a
	// Partitioner. Offset is -1 if it is unknown: with AcksNone, and if an old batch was sent
	// again. LeaderEpoch is -1 if it is unknown.
	Partition   int32
	filledTopic uint32 // topicMark of a Topic that a producer filled in, otherwise 0
	Offset      int64
	LeaderEpoch int32
	filledTime  uint32 // the same for Timestamp; here the two fields fill gaps of the struct

	// Key determines the partition, unless the Partitioner ignores it. Records with equal keys stay
	// in order. A nil key is different from an empty one.
	Key []byte
	// Value is the payload. A nil value is different from an empty one: by Kafka's convention, it
	// marks the key as deleted.
	Value []byte
	// Headers are in order, and keys may repeat.
	Headers []Header

	// ID makes it safe to send a record again, also from another producer or after a restart. If
	// the partition has stored a record with this ID within the topic's dedup.window.ms (default 10
	// minutes), the record is not stored. The send succeeds, with the Offset of the first record.
	//
	// IDs are unique per partition. The default Partitioner uses the ID of a record without a key.
	// An ID of more than 128 bytes, or with AcksNone, fails with ErrInvalidRecord. Consumers do not
	// receive the ID. Default "", no deduplication. NATS: Nats-Msg-Id. SQS: MessageDeduplicationId.
	ID string

	// Timestamp has a precision of milliseconds. When you send a record with the zero time, the
	// producer fills in the current time. If the topic has message.timestamp.type=LogAppendTime,
	// the broker sets it.
	Timestamp time.Time

	// DeliverAt is the time before which queue groups do not deliver the record. Other consumers
	// receive the record at once. It is rounded up to milliseconds, and the clock of the partition's
	// leader decides. If the topic's retention.ms would delete the record before this time, the send
	// fails with ErrInvalidRecord. Default zero, no delay. Kafka clients use HeaderDeliverAt.
	DeliverAt time.Time

	// Deliveries is the number of this attempt in a queue group: 1 for the first delivery. Brokers
	// count it, also across crashes. It is 0 for other consumers, and producers ignore it. Kafka:
	// ConsumerRecord.deliveryCount.
	Deliveries int
}

// Headers with a meaning for mq. See also HeaderDeadLetterError.
const (
	// HeaderDeliverAt stores Record.DeliverAt, as decimal milliseconds since 1970. Consumers of this
	// package receive the field instead of the header.
	HeaderDeliverAt = "mq-deliver-at"
	// HeaderRedriveGroup names the only group that receives a record; "mq topic redrive" sets it.
	// Consumers with another GroupID skip the record. Consumers without a group and Kafka's consumers
	// receive it. Only they see the header, and must not copy it to another topic.
	HeaderRedriveGroup = "mq-redrive-group"
)

// Header returns the value of the last header with this key, or nil if there is none. Kafka:
// Headers.lastHeader.
func (r *Record) Header(key string) []byte {
	for _, h := range slices.Backward(r.Headers) {
		if h.Key == key {
			return h.Value
		}
	}
	return nil
}

// topicMark and timeMark are hashes of values that a producer has filled in. If the value differs
// from its hash at the next Send, the program has set it. They are never 0.
func topicMark(topic string) uint32   { return uint32(maphash.String(markSeed, topic)) | 1 }
func timeMark(timestamp int64) uint32 { return uint32(timestamp)<<1 | 1 }

var markSeed = maphash.MakeSeed()

// Header is a key and a value beside the payload of a record. Kafka: KIP-82.
type Header struct {
	Key   string
	Value []byte
}

// String returns key=value, quoted if it is not plain text.
func (h Header) String() string {
	text := h.Key + "=" + string(h.Value)
	if quoted := strconv.Quote(text); quoted[1:len(quoted)-1] != text {
		return quoted
	}
	return text
}

// TopicPartition identifies a partition of a topic. Partitions count from 0.
type TopicPartition struct {
	Topic     string
	Partition int32
}

// String returns topic/partition.
func (tp TopicPartition) String() string {
	return tp.Topic + "/" + strconv.Itoa(int(tp.Partition))
}

// Acks decides when a record counts as stored. In YAML: all or -1, leader or 1, none or 0. Kafka:
// acks.
type Acks int8

const (
	// AcksAll, the default, waits until a majority of the replicas has synced the record to disk.
	AcksAll Acks = iota
	// AcksLeader is the same as AcksAll: a raft leader acknowledges only records that a majority
	// has. It exists for configurations that were written for Kafka.
	AcksLeader
	// AcksNone waits until the broker has received the record. The record can still be lost, and a
	// retry may store it twice.
	AcksNone
)

var acksNames = []string{AcksAll: "all", AcksLeader: "leader", AcksNone: "none"}

// String returns all, leader or none.
func (a Acks) String() string { return nameOf(acksNames, "Acks", a) }

// MarshalText implements encoding.TextMarshaler.
func (a Acks) MarshalText() ([]byte, error) { return marshalName(acksNames, a) }

// UnmarshalText implements encoding.TextUnmarshaler.
func (a *Acks) UnmarshalText(text []byte) error {
	switch string(text) {
	case "all", "-1":
		*a = AcksAll
	case "leader", "1":
		*a = AcksLeader
	case "none", "0":
		*a = AcksNone
	default:
		return fmt.Errorf("%w: acks %q is none of all (-1), none (0), leader (1)", mqerr.ErrInvalidConfig, text)
	}
	return nil
}

// wire returns Kafka's number.
func (a Acks) wire() int16 {
	switch a {
	case AcksLeader:
		return api.AcksLeader
	case AcksNone:
		return api.AcksNone
	default:
		return api.AcksAll
	}
}

// Compression is the codec of record batches. The producer compresses them, brokers store and send
// them as they are, and consumers decompress them. In YAML: the name of the codec. Kafka:
// compression.type.
type Compression int8

// Codecs.
const (
	CompressionNone   = Compression(record.None)
	CompressionGzip   = Compression(record.Gzip)
	CompressionSnappy = Compression(record.Snappy)
	CompressionLZ4    = Compression(record.LZ4)
	CompressionZstd   = Compression(record.Zstd)
)

// String returns the codec's name.
func (c Compression) String() string { return record.Codec(c).String() }

// MarshalText implements encoding.TextMarshaler.
func (c Compression) MarshalText() ([]byte, error) { return record.Codec(c).MarshalText() }

// UnmarshalText implements encoding.TextUnmarshaler.
func (c *Compression) UnmarshalText(text []byte) error {
	return (*record.Codec)(c).UnmarshalText(text)
}
