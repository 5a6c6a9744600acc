package api

import (
	"context"
	"time"
)

// Queues has the calls of queue groups, whose members share the records of each partition (KIP-932).
// They are for the leader of the partition. Members join with Groups.GroupHeartbeat.
type Queues interface {
	// Acquire acknowledges records, renews locks, and then locks further records for the member. It
	// returns when the changes are committed. It does not wait for records.
	//
	// ErrUnknownMember means that the group has another QueueID, or was deleted.
	Acquire(ctx context.Context, req *AcquireRequest) (*AcquireResponse, error)

	// AwaitRecords waits until Acquire may return records of one of the partitions. It locks nothing,
	// so a member can wait at several brokers, and can cancel the call.
	AwaitRecords(ctx context.Context, req *AwaitRecordsRequest) (*AwaitRecordsResponse, error)

	// DescribeQueue counts and lists the unfinished records of a group in a partition.
	DescribeQueue(ctx context.Context, req *DescribeQueueRequest) (*DescribeQueueResponse, error)

	// AlterQueue retries, skips or rejects records for an operator.
	AlterQueue(ctx context.Context, req *AlterQueueRequest) (*AlterQueueResponse, error)
}

func (h handled) Acquire(ctx context.Context, q *AcquireRequest) (*AcquireResponse, error) {
	return handle(ctx, h, "Acquire", q, Broker.Acquire)
}

func (h handled) AwaitRecords(ctx context.Context, q *AwaitRecordsRequest) (*AwaitRecordsResponse, error) {
	return handle(ctx, h, "AwaitRecords", q, Broker.AwaitRecords)
}

func (h handled) DescribeQueue(ctx context.Context, q *DescribeQueueRequest) (*DescribeQueueResponse, error) {
	return handle(ctx, h, "DescribeQueue", q, Broker.DescribeQueue)
}

func (h handled) AlterQueue(ctx context.Context, q *AlterQueueRequest) (*AlterQueueResponse, error) {
	return handle(ctx, h, "AlterQueue", q, Broker.AlterQueue)
}

// Limits of queue groups.
const (
	MinLockTimeout = time.Second
	MaxLockTimeout = 12 * time.Hour
	MaxRetryDelay  = 365 * 24 * time.Hour // longer delays are shortened
	MaxAcquire     = 4096                 // records in one response
	MaxLocks       = 100_000              // of a group in a partition; also of acknowledgements in a request
	MaxReasonBytes = 4 << 10              // longer reasons are truncated
)

// Queue identifies the delivery state of a group in a partition.
type Queue struct {
	TopicPartition
	Group   string
	QueueID uint64 // from the coordinator: see DescribeGroupResponse.QueueID
}

// QueuePolicy has the settings of a member. They apply to its own deliveries, but a partition has the
// DeadLetterTopic and Unordered of the latest request. Only DeadLetterTopic has a default.
type QueuePolicy struct {
	LockTimeout         time.Duration // Kafka: share.record.lock.duration.ms
	MaxAttempts         int32         // negative: no limit. Kafka: share.delivery.count.limit
	Backoff, MaxBackoff time.Duration // may be 0
	DeadLetterTopic     string        // default: deadletter.DefaultTopic
	Unordered           bool          // records with the same key may be locked at the same time
}

// QueueStart is where a group begins in a partition for which it has no delivery state yet.
type QueueStart struct {
	Committed bool  // at the committed offset of the group, if it has one
	Timestamp int64 // otherwise as in ListOffsets; at the end if all records are older
}

// AcquireRequest is a request of a member for one partition.
type AcquireRequest struct {
	Queue
	MemberID string
	Policy   QueuePolicy
	Start    QueueStart

	// Sequence increases with each request of the member. The leader refuses a request that was
	// overtaken by a later one with ErrStaleMemberEpoch. 0 turns this off.
	Sequence uint64

	Acks []Ack

	// Complete reports that Acks names all records that the member has received and not acknowledged.
	// So its other locks stem from lost responses. They are released like AckReturn.
	Complete bool

	MaxRecords int  // may be 0
	MaxBytes   int  // the last record may exceed it
	NoSuspect  bool // the member has a suspect record already: see Delivery.Suspect

	// Prefetch asks for so many records after the first MaxRecords. If the lock of such a record expires
	// before its AckStart, the delivery does not count. Only records that have neither failed nor
	// expired are prefetched; the response ends before any other record.
	Prefetch int
}

// WantsRecords reports whether the request asks for records. Otherwise it only acknowledges records.
func (r *AcquireRequest) WantsRecords() bool { return r.MaxRecords > 0 || r.Prefetch > 0 }

// AckType is the outcome of a delivery.
type AckType int8

// The outcomes.
const (
	AckAccept  AckType = 1 // the record is finished
	AckRelease AckType = 2 // the attempt has failed; the record is retried, or becomes a dead letter
	AckReject  AckType = 3 // the record becomes a dead letter
	AckRenew   AckType = 4 // the lock gets its full time again
	AckReturn  AckType = 5 // the record is redelivered at once, and the delivery does not count
	AckStart   AckType = 6 // AckRenew for a prefetched record whose handler has begun
)

// Ack acknowledges a locked record.
type Ack struct {
	Offset     int64
	Deliveries int32 // identifies the lock; 0 matches any lock of the member
	Type       AckType
	Delay      time.Duration // of AckRelease; negative for the back-off of the policy
	Reason     string        // of AckRelease and AckReject; valid UTF-8
}

// AcquireResponse has the records that were locked.
type AcquireResponse struct {
	// Lost has the offsets of Acks that were refused because the member does not have the lock.
	Lost []int64

	// Batch is an uncompressed record batch with one record for each of Deliveries, or empty. Its
	// offsets have no meaning. Deliveries are not sorted by offset.
	Batch      []byte
	Deliveries []Delivery

	// Available estimates how many more records could be acquired now. If it is 0, call AwaitRecords.
	Available int
}

// Delivery describes a locked record.
type Delivery struct {
	Offset      int64
	LeaderEpoch int32 // in which the record was appended
	Count       int32 // 1 for the first delivery

	// Suspect marks the last attempt of a record whose previous lock has expired. It may crash its
	// consumer. A response has at most one, so that it does not take other records to the dead-letter
	// topic.
	Suspect bool
}

// AwaitRecordsRequest waits for records of a group.
type AwaitRecordsRequest struct {
	Group      string
	QueueID    uint64
	Partitions []TopicPartition
	NoSuspect  bool
	MaxWait    time.Duration // at most a minute
}

// AwaitRecordsResponse has the partitions for which the member should call Acquire: they have records,
// or Acquire would return an error. It is empty after MaxWait.
type AwaitRecordsResponse struct {
	Partitions []AvailableRecords
}

// AvailableRecords estimates how many records a member could acquire. Available is at least 1.
type AvailableRecords struct {
	TopicPartition // as in the request
	Available      int
}

// DescribeQueueRequest requests the state of a group in a partition. If the group has not read the
// partition yet, all records are due.
type DescribeQueueRequest struct {
	Queue
	MaxRecords int // limits the listed records of each state; at most MaxAcquire
}

// DescribeQueueResponse is the state of a group in a partition.
type DescribeQueueResponse struct {
	QueueCounts
	DeadLetterTopic string
	// Records has due records first, in about the order of their delivery. Then follow waiting records
	// by time, and locked, blocked and rejected records.
	Records []QueuedRecord
}

// QueueCounts counts the records of a group in a partition.
type QueueCounts struct {
	Due, Waiting, Locked, Blocked, Rejected int64 // unfinished records: see RecordState

	NextDue         int64 // of the first waiting record, ms since 1970; 0 if there is none
	FirstUnfinished int64 // offset; the high watermark if all records are finished

	// Totals since the group began to read the partition:
	Accepted    int64
	DeadLetters int64
	Deleted     int64 // by retention or a trim, before they were finished
}

// Unfinished returns the number of unfinished records, which is the lag of the group.
func (c QueueCounts) Unfinished() int64 { return c.Due + c.Waiting + c.Locked + c.Blocked + c.Rejected }

// RecordState is the state of an unfinished record.
type RecordState string

// The states.
const (
	RecordDue      RecordState = "due"      // waits for a member; includes records that the leader has not read yet
	RecordWaiting  RecordState = "waiting"  // for a retry, or for its DeliverAt
	RecordLocked   RecordState = "locked"   // by a member
	RecordBlocked  RecordState = "blocked"  // by an earlier record with the same key
	RecordRejected RecordState = "rejected" // its dead letter is not stored yet
)

// QueuedRecord is an unfinished record.
type QueuedRecord struct {
	Offset     int64
	State      RecordState
	Deliveries int32
	Due        int64  // of a waiting record, ms since 1970
	MemberID   string // of a locked record
	Reason     string // why the last attempt has failed
}

// AlterQueueRequest changes unfinished records, also locked ones. Errors: ErrUnknownGroup if the group
// has not read the partition yet.
type AlterQueueRequest struct {
	Queue
	// Type is AckAccept to skip records, AckReject, or AckRelease to make waiting and locked records due
	// now.
	Type    AckType
	Offsets []int64 // at most MaxAcquire. None means all records that wait for a retry
	Reason  string  // of AckReject
}

// AlterQueueResponse has the number of records that were changed.
type AlterQueueResponse struct {
	Changed int64
}
