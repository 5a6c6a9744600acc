// Package deadletter has the format of dead letters. Consumers send them, and brokers do for queue
// groups.
package deadletter

import (
	"fmt"
	"hash/crc32"
	"slices"
	"strconv"
	"strings"

	"github.com/raftmq/mq/internal/record"
	"github.com/raftmq/mq/internal/topic"
)

// The headers of a dead letter. Package mq documents them.
const (
	HeaderError     = "mq-dlt-error"
	HeaderReason    = "mq-dlt-reason"
	HeaderTopic     = "mq-dlt-topic"
	HeaderPartition = "mq-dlt-partition"
	HeaderOffset    = "mq-dlt-offset"
	HeaderTimestamp = "mq-dlt-timestamp"
	HeaderGroup     = "mq-dlt-group"
	HeaderAttempts  = "mq-dlt-attempts"
	HeaderOmitted   = "mq-dlt-omitted"
)

// JournalSuffix follows the name of a dead-letter topic in that of the topic that lists its redriven letters.
const JournalSuffix = ".redriven"

// replaced are the headers that a dead letter does not take from its record. The last two would hide it
// from readers of the dead-letter topic.
var replaced = []string{
	HeaderError, HeaderReason, HeaderTopic, HeaderPartition, HeaderOffset, HeaderTimestamp, HeaderGroup, HeaderAttempts, HeaderOmitted,
	record.HeaderDeliverAt, record.HeaderRedriveGroup,
}

// Reason says why a queue group has given up a record.
type Reason string

// The reasons.
const (
	Attempts   Reason = "attempts"   // the last attempt has failed
	Rejected   Reason = "rejected"   // by a consumer or an operator
	Expired    Reason = "expired"    // retention deletes the record before its next attempt
	Unreadable Reason = "unreadable" // its batch can't be decoded
)

// Form says which parts of a record a dead letter contains.
type Form struct {
	Compressed bool
	MaxError   int    // bytes of the error text, which may include the stack trace of a panic
	Omitted    string // HeaderOmitted
}

// Forms are tried in this order until the topic accepts the size. A record may fit into its own topic
// only because it was compressed.
var Forms = []Form{
	{false, 4 << 10, ""},
	{true, 4 << 10, ""},
	{true, 256, ""},
	{true, 256, "value"},
	{true, 256, "key, value, headers"},
}

// Letter is a record that was given up.
type Letter struct {
	record.Record
	Topic     string
	Partition int32
	Group     string // may be empty
	Attempts  int
	Reason    Reason // may be empty
	Error     string
}

// In returns the contents of the dead letter in a form.
func (l *Letter) In(form Form) (key, value []byte, headers []record.Header) {
	if l.Reason == Unreadable {
		form.Omitted = Forms[len(Forms)-1].Omitted
	}
	key, value, headers = l.Key, l.Value, slices.Clone(l.Headers)
	switch form.Omitted {
	case "":
	case "value":
		value = nil
	default:
		key, value, headers = nil, nil, nil
	}
	headers = slices.DeleteFunc(headers, func(h record.Header) bool { return slices.Contains(replaced, h.Key) })
	add := func(key, value string) {
		if value != "" || key == HeaderError {
			headers = append(headers, record.Header{Key: key, Value: []byte(value)})
		}
	}
	add(HeaderError, Truncate(l.Error, form.MaxError))
	add(HeaderReason, string(l.Reason))
	add(HeaderTopic, l.Topic)
	add(HeaderPartition, strconv.Itoa(int(l.Partition)))
	add(HeaderOffset, strconv.FormatInt(l.Offset, 10))
	add(HeaderTimestamp, strconv.FormatInt(l.Timestamp, 10))
	add(HeaderGroup, l.Group)
	add(HeaderAttempts, strconv.Itoa(l.Attempts))
	add(HeaderOmitted, form.Omitted)
	return key, value, headers
}

// Origin returns the offset of the original record if r is a dead letter of a group for a partition.
func Origin(r *record.Record, group, topic string, partition int32) (offset int64, ok bool) {
	offset, err := strconv.ParseInt(string(r.Header(HeaderOffset)), 10, 64)
	return offset, err == nil && string(r.Header(HeaderGroup)) == group && string(r.Header(HeaderTopic)) == topic &&
		string(r.Header(HeaderPartition)) == strconv.Itoa(int(partition))
}

// Truncate returns at most limit bytes of a text, as valid UTF-8.
func Truncate(text string, limit int) string {
	if len(text) > limit {
		text = strings.Clone(text[:limit])
	}
	return strings.ToValidUTF8(text, "")
}

// DefaultTopic returns the dead-letter topic of a queue group that has configured none: TOPIC.GROUP.dead.
// If that is not a valid name, a checksum replaces the group, and the name of the topic is shortened.
func DefaultTopic(name, group string) string {
	if plain := name + "." + group + ".dead"; topic.CheckName(plain) == nil {
		return plain
	}
	suffix := checksumSuffix(group)
	return name[:min(len(name), topic.MaxNameLength-len(suffix))] + suffix
}

// IsDefaultTopic reports whether a topic may be a DefaultTopic of a group.
func IsDefaultTopic(name, group string) bool {
	return strings.HasSuffix(name, "."+group+".dead") || strings.HasSuffix(name, checksumSuffix(group))
}

// IsNestedTopic reports whether a topic may be the DefaultTopic of another DefaultTopic.
func IsNestedTopic(name string) bool {
	return strings.HasSuffix(name, ".dead") && strings.Contains(name, ".dead.")
}

func checksumSuffix(group string) string {
	return fmt.Sprintf(".%08x.dead", crc32.ChecksumIEEE([]byte(group)))
}
