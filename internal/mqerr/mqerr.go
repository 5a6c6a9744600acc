// Package mqerr has the sentinel errors of all packages. The root package exports them as mq.ErrX.
// Packages add context with %w. The class of the sentinel says whether the caller may retry.
//
// Errors of brokers are sent to clients by their reason, and both sides use the same Table.
package mqerr

import (
	"context"
	"errors"
	"fmt"
)

// Class says how a caller should handle an error.
type Class uint8

// The classes, with their letters in the documentation.
const (
	Fatal   Class = iota // F: the same call will fail again
	Retry                // R: no effect; retry after a back-off
	Refresh              // M: no effect; refresh the metadata, then retry
	Rejoin               // J: join the group again
	Unknown              // U: the outcome is unknown; repeat only idempotent calls
)

// String returns the letter of the class.
func (c Class) String() string {
	switch c {
	case Fatal:
		return "F"
	case Retry:
		return "R"
	case Refresh:
		return "M"
	case Rejoin:
		return "J"
	case Unknown:
		return "U"
	}
	return fmt.Sprintf("Class(%d)", uint8(c))
}

// Error is a sentinel error. Compare with errors.Is.
type Error struct {
	reason string // name of the error in the Kafka protocol; "" for local errors
	class  Class
	code   uint32 // gRPC status code, for people and proxies only
	text   string
}

func (e *Error) Error() string { return e.text }

// Reason returns the name of the error in the Kafka protocol, which identifies it in responses. It
// is "" for local errors.
func (e *Error) Reason() string { return e.reason }

// Class returns the class of the error.
func (e *Error) Class() Class { return e.class }

// Code returns the gRPC status code for the error.
func (e *Error) Code() uint32 { return e.code }

// gRPC status codes, as in google.golang.org/grpc/codes, which only package transport may import.
const (
	codeInvalidArgument    = 3
	codeDeadlineExceeded   = 4
	codeNotFound           = 5
	codeAlreadyExists      = 6
	codeResourceExhausted  = 8
	codeFailedPrecondition = 9
	codeAborted            = 10
	codeOutOfRange         = 11
	codeUnimplemented      = 12
	codeInternal           = 13
	codeUnavailable        = 14
	codeDataLoss           = 15
)

var table []*Error

func row(reason string, class Class, code uint32, text string) *Error {
	e := &Error{reason: reason, class: class, code: code, text: "mq: " + text}
	table = append(table, e)
	return e
}

func local(text string) *Error { return &Error{class: Fatal, text: "mq: " + text} }

// Errors that brokers return to clients.
var (
	ErrUnknownTopicOrPartition  = row("UNKNOWN_TOPIC_OR_PARTITION", Refresh, codeNotFound, "unknown topic or partition")
	ErrUnknownTopicID           = row("UNKNOWN_TOPIC_ID", Refresh, codeNotFound, "unknown topic id: the topic was deleted or created anew")
	ErrLeaderNotAvailable       = row("LEADER_NOT_AVAILABLE", Refresh, codeUnavailable, "leader not available")
	ErrNotLeader                = row("NOT_LEADER_OR_FOLLOWER", Refresh, codeFailedPrecondition, "not the leader of the partition")
	ErrNotCoordinator           = row("NOT_COORDINATOR", Refresh, codeFailedPrecondition, "not the coordinator of the group")
	ErrFencedLeaderEpoch        = row("FENCED_LEADER_EPOCH", Refresh, codeAborted, "leader epoch is out of date")
	ErrInconsistentClusterID    = row("INCONSISTENT_CLUSTER_ID", Refresh, codeFailedPrecondition, "the broker belongs to another cluster")
	ErrNoQuorum                 = row("NOT_ENOUGH_REPLICAS", Retry, codeUnavailable, "no quorum")
	ErrCoordinatorLoading       = row("COORDINATOR_LOAD_IN_PROGRESS", Retry, codeUnavailable, "coordinator is loading")
	ErrBusy                     = row("THROTTLING_QUOTA_EXCEEDED", Retry, codeResourceExhausted, "busy: a limit of the broker is reached")
	ErrDiskFull                 = row("DISK_FULL", Retry, codeResourceExhausted, "disk nearly full: the broker refuses writes until space is freed")
	ErrCorruptBatch             = row("CORRUPT_MESSAGE", Retry, codeInvalidArgument, "record batch is corrupt")
	ErrTimeout                  = row("REQUEST_TIMED_OUT", Unknown, codeDeadlineExceeded, "timed out, outcome unknown")
	ErrRebalanceInProgress      = row("REBALANCE_IN_PROGRESS", Rejoin, codeAborted, "group is rebalancing")
	ErrStaleMemberEpoch         = row("STALE_MEMBER_EPOCH", Rejoin, codeAborted, "member epoch is out of date")
	ErrUnknownMember            = row("UNKNOWN_MEMBER_ID", Rejoin, codeAborted, "unknown group member")
	ErrFencedMemberEpoch        = row("FENCED_MEMBER_EPOCH", Rejoin, codeAborted, "group member is fenced: its partitions are others' by now")
	ErrIllegalGeneration        = row("ILLEGAL_GENERATION", Rejoin, codeAborted, "generation of the classic group member is out of date")
	ErrOffsetOutOfRange         = row("OFFSET_OUT_OF_RANGE", Fatal, codeOutOfRange, "offset out of range")
	ErrRecordTooLarge           = row("MESSAGE_TOO_LARGE", Fatal, codeInvalidArgument, "record too large")
	ErrInvalidTopic             = row("INVALID_TOPIC_EXCEPTION", Fatal, codeInvalidArgument, "topic name not allowed")
	ErrInvalidConfig            = row("INVALID_CONFIG", Fatal, codeInvalidArgument, "invalid configuration")
	ErrInvalidPartitions        = row("INVALID_PARTITIONS", Fatal, codeInvalidArgument, "invalid number of partitions")
	ErrInvalidReplicationFactor = row("INVALID_REPLICATION_FACTOR", Fatal, codeInvalidArgument, "invalid replication factor")
	ErrInvalidRecord            = row("INVALID_RECORD", Fatal, codeInvalidArgument, "record batch is not acceptable")
	ErrInvalidGroupID           = row("INVALID_GROUP_ID", Fatal, codeInvalidArgument, "group id not allowed")
	ErrUnknownGroup             = row("GROUP_ID_NOT_FOUND", Fatal, codeNotFound, "unknown group")
	ErrNonEmptyGroup            = row("NON_EMPTY_GROUP", Fatal, codeFailedPrecondition, "group has members")
	ErrGroupSubscribed          = row("GROUP_SUBSCRIBED_TO_TOPIC", Fatal, codeFailedPrecondition, "a member of the group reads the topic")
	ErrGroupMaxSize             = row("GROUP_MAX_SIZE_REACHED", Fatal, codeResourceExhausted, "group has as many members as it may have")
	ErrInstanceInUse            = row("UNRELEASED_INSTANCE_ID", Fatal, codeFailedPrecondition, "another live member has the instance id")
	ErrInstanceFenced           = row("FENCED_INSTANCE_ID", Fatal, codeFailedPrecondition, "another member took over the instance id")
	ErrUnsupportedAssignor      = row("UNSUPPORTED_ASSIGNOR", Fatal, codeInvalidArgument, "unknown assignor")
	ErrInconsistentGroup        = row("INCONSISTENT_GROUP_PROTOCOL", Fatal, codeFailedPrecondition, "the members of the group use another protocol")
	ErrInvalidSessionTimeout    = row("INVALID_SESSION_TIMEOUT", Fatal, codeInvalidArgument, "session timeout of a classic group member not allowed")
	ErrInvalidPattern           = row("INVALID_REGULAR_EXPRESSION", Fatal, codeInvalidArgument, "invalid topic pattern")
	ErrOffsetMetadataTooLarge   = row("OFFSET_METADATA_TOO_LARGE", Fatal, codeInvalidArgument, "commit metadata too large")
	ErrInvalidRequest           = row("INVALID_REQUEST", Fatal, codeInvalidArgument, "invalid request")
	ErrUnsupportedVersion       = row("UNSUPPORTED_VERSION", Fatal, codeUnimplemented, "unsupported version")
	ErrUnsupportedCompression   = row("UNSUPPORTED_COMPRESSION_TYPE", Fatal, codeInvalidArgument, "unsupported compression")
	ErrTopicExists              = row("TOPIC_ALREADY_EXISTS", Fatal, codeAlreadyExists, "topic exists already")
	ErrOutOfOrderSequence       = row("OUT_OF_ORDER_SEQUENCE_NUMBER", Fatal, codeFailedPrecondition, "out of order sequence number")
	ErrProducerFenced           = row("PRODUCER_FENCED", Fatal, codeFailedPrecondition, "producer is fenced by a newer epoch")
	ErrLockLost                 = row("INVALID_RECORD_STATE", Fatal, codeFailedPrecondition, "the consumer does not have the lock of the record")
	ErrCorruptLog               = row("KAFKA_STORAGE_ERROR", Fatal, codeDataLoss, "stored data is corrupt")
	ErrInternal                 = row("UNKNOWN_SERVER_ERROR", Fatal, codeInternal, "internal error")
)

// Errors of this process.
var (
	ErrClosed          = local("closed")
	ErrBufferFull      = local("buffer full")
	ErrDirInUse        = local("data directory is in use by another broker")
	ErrDirLost         = local("data directory or a file in it was removed, moved or replaced while the broker was running")
	ErrNewerFormat     = local("data directory has a newer format than this version of mq reads")
	ErrRemoved         = local("the broker was removed from its cluster: it joins again only with an empty data directory")
	ErrForeignDir      = local("directory holds something else than mq data")
	ErrAddrInUse       = local("listen address is in use")
	ErrHandlerPanicked = local("handler panicked")
	ErrLogTruncated    = local("the log was replaced by an older copy")
	ErrTLSHandshake    = local("TLS handshake failed")
)

// Table returns the errors that brokers return to clients. Do not change it.
func Table() []*Error { return table }

// ByReason returns the error with a reason. For an unknown reason, from a broker with a newer
// version, it returns ErrInternal.
func ByReason(reason string) *Error {
	for _, e := range table {
		if e.reason == reason {
			return e
		}
	}
	return ErrInternal
}

// Of returns the sentinel that err wraps, or nil.
func Of(err error) *Error {
	var e *Error
	if errors.As(err, &e) {
		return e
	}
	return nil
}

// Mark returns err wrapped in kind, unless kind is its sentinel already.
func Mark(kind *Error, err error) error {
	if Of(err) == kind {
		return err
	}
	return fmt.Errorf("%w: %w", kind, err)
}

// ForWire returns the sentinel to send to the client for err.
func ForWire(err error) *Error {
	e := Of(err)
	switch {
	case e == ErrClosed: // the broker is stopping
		return ErrLeaderNotAvailable
	case e != nil && e.reason != "":
		return e
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, context.Canceled):
		return ErrTimeout // of a wait inside the broker
	}
	return ErrInternal
}

// Retriable reports whether the request had no effect and may succeed later.
func Retriable(err error) bool {
	e := Of(err)
	return e != nil && (e.class == Retry || e.class == Refresh)
}

// OutcomeUnknown reports whether the request may or may not have taken effect.
func OutcomeUnknown(err error) bool {
	e := Of(err)
	return e != nil && e.class == Unknown
}

// Detail adds details to an error. Err wraps a sentinel.
type Detail struct {
	Err error

	// Leader is the right broker, for ErrNotLeader and ErrNotCoordinator. LeaderAddr may be empty.
	Leader      int32
	LeaderAddr  string
	LeaderEpoch int32

	// LogStart and HighWatermark are the valid offsets, for ErrOffsetOutOfRange.
	LogStart, HighWatermark int64

	// NotInLog reports, for ErrOutOfOrderSequence, that no attempt to append the batch has
	// succeeded in the last api.ProducerMemory.
	NotInLog bool

	// UnknownProducer reports, for ErrOutOfOrderSequence, that the partition does not know the
	// producer. It is new, or was forgotten. Only for callers in the process of the broker.
	UnknownProducer bool
}

func (d *Detail) Error() string { return d.Err.Error() }
func (d *Detail) Unwrap() error { return d.Err }

// LeaderHint returns the right broker for an ErrNotLeader or ErrNotCoordinator. The address is
// empty if it is unknown.
func LeaderHint(err error) (id int32, addr string, ok bool) {
	var d *Detail
	if !errors.As(err, &d) || d.Leader < 0 ||
		!errors.Is(err, ErrNotLeader) && !errors.Is(err, ErrNotCoordinator) {
		return 0, "", false
	}
	return d.Leader, d.LeaderAddr, true
}

// Ended returns an error if ctx has ended, or nil. The error has the text of context.Cause.
// errors.Is finds both ctx.Err() and the cause. Of returns nil for it: the cause may be the error
// of another call, as with errgroup, whose class does not apply to this call.
func Ended(ctx context.Context) error {
	err := ctx.Err()
	if err == nil {
		return nil
	}
	if cause := context.Cause(ctx); cause != err { //nolint:errorlint // a cause that wraps err may have a class, too
		return &endedError{err, cause}
	}
	return err
}

type endedError struct{ err, cause error }

func (e *endedError) Error() string { return e.cause.Error() }

// Is also finds other results of Ended for the same context.
func (e *endedError) Is(target error) bool {
	if other, ok := target.(*endedError); ok {
		return e.err == other.err && errors.Is(e.cause, other.cause)
	}
	return errors.Is(e.err, target) || errors.Is(e.cause, target)
}

// As finds errors in the cause, except sentinels and Details.
func (e *endedError) As(target any) bool {
	switch target.(type) {
	case **Error, **Detail:
		return false
	}
	return errors.As(e.cause, target) || errors.As(e.err, target)
}
