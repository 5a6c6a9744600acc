package mq

import (
	"errors"

	"github.com/raftmq/mq/internal/mqerr"
)

// Errors of requests. The letter is the class of the error:
//
//   - R and M are Retriable: the call had no effect. Producers and consumers retry by themselves, M
//     after refreshing their metadata.
//   - U is OutcomeUnknown.
//   - J means that a consumer must join its group again, which it does by itself.
//   - F is final: the same call will fail again.
var (
	ErrUnknownTopicOrPartition  error = mqerr.ErrUnknownTopicOrPartition  // M
	ErrUnknownTopicID           error = mqerr.ErrUnknownTopicID           // M: the topic was deleted, or deleted and created again
	ErrLeaderNotAvailable       error = mqerr.ErrLeaderNotAvailable       // M: also if a broker can't be reached or shuts down
	ErrNotLeader                error = mqerr.ErrNotLeader                // M: LeaderHint may return the leader
	ErrNotCoordinator           error = mqerr.ErrNotCoordinator           // M
	ErrFencedLeaderEpoch        error = mqerr.ErrFencedLeaderEpoch        // M
	ErrInconsistentClusterID    error = mqerr.ErrInconsistentClusterID    // M: an address belongs to a broker of another cluster
	ErrNoQuorum                 error = mqerr.ErrNoQuorum                 // R: refused before anything was replicated
	ErrCoordinatorLoading       error = mqerr.ErrCoordinatorLoading       // R
	ErrBusy                     error = mqerr.ErrBusy                     // R: a limit of the broker is reached
	ErrDiskFull                 error = mqerr.ErrDiskFull                 // R: the broker refuses writes until there is free space
	ErrCorruptBatch             error = mqerr.ErrCorruptBatch             // R: damaged in transit
	ErrTimeout                  error = mqerr.ErrTimeout                  // U
	ErrRebalanceInProgress      error = mqerr.ErrRebalanceInProgress      // J
	ErrStaleMemberEpoch         error = mqerr.ErrStaleMemberEpoch         // J
	ErrUnknownMember            error = mqerr.ErrUnknownMember            // J
	ErrFencedMemberEpoch        error = mqerr.ErrFencedMemberEpoch        // J
	ErrIllegalGeneration        error = mqerr.ErrIllegalGeneration        // J: only for classic members, which are Kafka clients
	ErrOffsetOutOfRange         error = mqerr.ErrOffsetOutOfRange         // F: OffsetRange returns the valid offsets
	ErrRecordTooLarge           error = mqerr.ErrRecordTooLarge           // F
	ErrInvalidTopic             error = mqerr.ErrInvalidTopic             // F
	ErrInvalidConfig            error = mqerr.ErrInvalidConfig            // F
	ErrInvalidPartitions        error = mqerr.ErrInvalidPartitions        // F
	ErrInvalidReplicationFactor error = mqerr.ErrInvalidReplicationFactor // F
	ErrInvalidRecord            error = mqerr.ErrInvalidRecord            // F
	ErrInvalidGroupID           error = mqerr.ErrInvalidGroupID           // F
	ErrUnknownGroup             error = mqerr.ErrUnknownGroup             // F: the group has no members and no offsets
	ErrNonEmptyGroup            error = mqerr.ErrNonEmptyGroup            // F: the group has members
	ErrGroupSubscribed          error = mqerr.ErrGroupSubscribed          // F: a member reads the topic
	ErrGroupMaxSize             error = mqerr.ErrGroupMaxSize             // F: a limit of the broker
	ErrInstanceInUse            error = mqerr.ErrInstanceInUse            // F: two running consumers have the same InstanceID
	ErrInstanceFenced           error = mqerr.ErrInstanceFenced           // F: another consumer has taken over the InstanceID
	ErrUnsupportedAssignor      error = mqerr.ErrUnsupportedAssignor      // F
	ErrInconsistentGroup        error = mqerr.ErrInconsistentGroup        // F: the members of the group have another GroupType
	ErrInvalidSessionTimeout    error = mqerr.ErrInvalidSessionTimeout    // F: only for classic members
	ErrInvalidPattern           error = mqerr.ErrInvalidPattern           // F
	ErrOffsetMetadataTooLarge   error = mqerr.ErrOffsetMetadataTooLarge   // F
	ErrInvalidRequest           error = mqerr.ErrInvalidRequest           // F
	ErrUnsupportedVersion       error = mqerr.ErrUnsupportedVersion       // F
	ErrUnsupportedCompression   error = mqerr.ErrUnsupportedCompression   // F
	ErrTopicExists              error = mqerr.ErrTopicExists              // F
	ErrOutOfOrderSequence       error = mqerr.ErrOutOfOrderSequence       // F: the library handles it
	ErrProducerFenced           error = mqerr.ErrProducerFenced           // F
	ErrLockLost                 error = mqerr.ErrLockLost                 // F: in a queue group, the lock has expired, or the record was acknowledged before
	ErrCorruptLog               error = mqerr.ErrCorruptLog               // F: a broker found damaged data on its disk
	ErrInternal                 error = mqerr.ErrInternal                 // F: a fault of the broker, or an error that this client is too old to know
)

// Errors of this process, not of a remote broker.
var (
	ErrClosed          error = mqerr.ErrClosed          // the method was called after Close
	ErrBufferFull      error = mqerr.ErrBufferFull      // Producer.TrySend: the buffer is full
	ErrDirInUse        error = mqerr.ErrDirInUse        // OpenBroker: another broker uses the data directory
	ErrDirLost         error = mqerr.ErrDirLost         // Broker.Err: the data directory was removed, moved or replaced
	ErrNewerFormat     error = mqerr.ErrNewerFormat     // OpenBroker: a newer version has written the data
	ErrRemoved         error = mqerr.ErrRemoved         // Broker.Err: the broker was removed from the cluster
	ErrForeignDir      error = mqerr.ErrForeignDir      // OpenBroker: the directory contains other files
	ErrTLSHandshake    error = mqerr.ErrTLSHandshake    // a certificate was refused, or only one side uses TLS; a retry does not help
	ErrAddrInUse       error = mqerr.ErrAddrInUse       // OpenBroker: another program uses the listen address
	ErrHandlerPanicked error = mqerr.ErrHandlerPanicked // Consumer.Run: the handler panicked
	ErrLogTruncated    error = mqerr.ErrLogTruncated    // a consumer with ResetNone: the log was replaced by an older copy
)

// Retriable reports whether the call had no effect and may succeed later. Producers and consumers
// have already retried such errors until their deadlines.
func Retriable(err error) bool { return mqerr.Retriable(err) }

// OutcomeUnknown reports whether the call may or may not have taken effect: the request was sent,
// and no answer came. Repeating the call may do it twice.
func OutcomeUnknown(err error) bool { return mqerr.OutcomeUnknown(err) }

// LeaderHint returns the broker that an ErrNotLeader or ErrNotCoordinator names as the right one.
// The address is empty if it is not known.
func LeaderHint(err error) (id int32, addr string, ok bool) { return mqerr.LeaderHint(err) }

// OffsetRange returns the valid offsets that an ErrOffsetOutOfRange contains: start inclusive, end
// exclusive.
func OffsetRange(err error) (start, end int64, ok bool) {
	var d *mqerr.Detail
	if !errors.As(err, &d) || !errors.Is(err, ErrOffsetOutOfRange) {
		return 0, 0, false
	}
	return d.LogStart, d.HighWatermark, true
}
