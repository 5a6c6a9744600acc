package kafka

import (
	"errors"

	"github.com/raftmq/mq/internal/mqerr"
)

// Error codes of the protocol that no error of package mqerr stands for.
const (
	codeNone                     int16 = 0
	codeUnknown                  int16 = -1
	codeCoordinatorNotAvailable  int16 = 15
	codeIllegalGeneration        int16 = 22
	codeUnsupportedEndpoint      int16 = 115
	codeInvalidAcks              int16 = 21
	codeNotController            int16 = 41
	codeInvalidTransactionalID   int16 = 53
	codeRebootstrapRequired      int16 = 129
	codeDuplicateSequence        int16 = 46
	codeUnknownProducerID        int16 = 59
	codeFetchSessionNotFound     int16 = 70
	codeMemberIDRequired         int16 = 79
	codeShareSessionNotFound     int16 = 122
	codeInvalidShareSessionEpoch int16 = 123
	codeShareSessionLimit        int16 = 133
	codeTransactionsNotSupported       = codeInvalidTransactionalID
)

// codes has the numbers of the errors of package mqerr. Their reasons are the names in Kafka.
var codes = map[*mqerr.Error]int16{
	mqerr.ErrUnknownTopicOrPartition:  3,
	mqerr.ErrUnknownTopicID:           100,
	mqerr.ErrLeaderNotAvailable:       5,
	mqerr.ErrNotLeader:                6,
	mqerr.ErrNotCoordinator:           16,
	mqerr.ErrFencedLeaderEpoch:        74,
	mqerr.ErrInconsistentClusterID:    104,
	mqerr.ErrNoQuorum:                 19,
	mqerr.ErrCoordinatorLoading:       14,
	mqerr.ErrBusy:                     89,
	mqerr.ErrDiskFull:                 56, // Kafka has no such error: KAFKA_STORAGE_ERROR
	mqerr.ErrCorruptBatch:             2,
	mqerr.ErrTimeout:                  7,
	mqerr.ErrRebalanceInProgress:      27,
	mqerr.ErrStaleMemberEpoch:         113,
	mqerr.ErrUnknownMember:            25,
	mqerr.ErrFencedMemberEpoch:        110,
	mqerr.ErrIllegalGeneration:        22,
	mqerr.ErrInconsistentGroup:        23,
	mqerr.ErrInvalidSessionTimeout:    26,
	mqerr.ErrOffsetOutOfRange:         1,
	mqerr.ErrRecordTooLarge:           10,
	mqerr.ErrInvalidTopic:             17,
	mqerr.ErrInvalidConfig:            40,
	mqerr.ErrInvalidPartitions:        37,
	mqerr.ErrInvalidReplicationFactor: 38,
	mqerr.ErrInvalidRecord:            87,
	mqerr.ErrInvalidGroupID:           24,
	mqerr.ErrUnknownGroup:             69,
	mqerr.ErrNonEmptyGroup:            68,
	mqerr.ErrGroupSubscribed:          86,
	mqerr.ErrGroupMaxSize:             81,
	mqerr.ErrInstanceInUse:            111,
	mqerr.ErrInstanceFenced:           82,
	mqerr.ErrUnsupportedAssignor:      112,
	mqerr.ErrInvalidPattern:           128,
	mqerr.ErrOffsetMetadataTooLarge:   12,
	mqerr.ErrInvalidRequest:           42,
	mqerr.ErrUnsupportedVersion:       35,
	mqerr.ErrUnsupportedCompression:   76,
	mqerr.ErrTopicExists:              36,
	mqerr.ErrOutOfOrderSequence:       45,
	mqerr.ErrProducerFenced:           90,
	mqerr.ErrCorruptLog:               56,
	mqerr.ErrLockLost:                 121,
	mqerr.ErrInternal:                 codeUnknown,
}

// codeOf returns the code for an error, 0 for nil.
func codeOf(err error) int16 {
	if err == nil {
		return codeNone
	}
	return codes[mqerr.ForWire(err)]
}

// topicCode is codeOf for requests that name topics by their ids. A missing id is an unknown one.
func topicCode(err error, byID bool, id [16]byte) int16 {
	if byID && id == [16]byte{} && errors.Is(err, mqerr.ErrUnknownTopicOrPartition) {
		err = mqerr.ErrUnknownTopicID
	}
	return codeOf(err)
}

// fetchCode is topicCode for fetches. Java consumers fail after errors that Kafka does not answer to a
// fetch, so all temporary ones are NOT_LEADER_OR_FOLLOWER. Clients then ask for the leader again.
func fetchCode(err error, byID bool, id [16]byte) int16 {
	switch code := topicCode(err, byID, id); code {
	case codes[mqerr.ErrLeaderNotAvailable], codes[mqerr.ErrNoQuorum], codes[mqerr.ErrBusy], codes[mqerr.ErrTimeout]:
		return codes[mqerr.ErrNotLeader]
	default:
		return code
	}
}

// sessionCode returns the code for an error that concerns a whole request of a share session.
func sessionCode(err error) int16 {
	switch {
	case errors.Is(err, errNoSession):
		return codeShareSessionNotFound
	case errors.Is(err, errSessionEpoch):
		return codeInvalidShareSessionEpoch
	case errors.Is(err, errSessionLimit):
		return codeShareSessionLimit
	}
	return codeOf(err)
}

// shareFetchCode returns the code for the error of a partition in a share fetch. Java consumers fail
// after most other codes.
func shareFetchCode(err error) int16 {
	switch code := codeOf(err); code {
	case codeNone, codes[mqerr.ErrUnknownTopicOrPartition], codes[mqerr.ErrUnknownTopicID], codes[mqerr.ErrDiskFull], codes[mqerr.ErrCorruptBatch]:
		return code
	}
	if temporary(mqerr.ForWire(err)) || errors.Is(err, mqerr.ErrUnknownMember) {
		return codes[mqerr.ErrNotLeader]
	}
	return codeUnknown
}

// ackCode returns the code for the error of acknowledgements.
func ackCode(err error) int16 {
	switch code := codeOf(err); code {
	case codes[mqerr.ErrLockLost], codes[mqerr.ErrInvalidRequest], codes[mqerr.ErrTimeout]:
		return code
	case codes[mqerr.ErrUnknownMember]: // the group was deleted
		return codes[mqerr.ErrLockLost]
	}
	return shareFetchCode(err)
}

// coordinatorCode returns the code for an error of a request about a group. Clients do not repeat
// the request after every error that is temporary here.
func coordinatorCode(err error) int16 {
	switch code := codeOf(err); code {
	case codes[mqerr.ErrLeaderNotAvailable], codes[mqerr.ErrNotLeader], codes[mqerr.ErrNoQuorum], codes[mqerr.ErrBusy], codes[mqerr.ErrDiskFull], codes[mqerr.ErrTimeout]:
		return codeCoordinatorNotAvailable
	default:
		return code
	}
}

// notLoading replaces COORDINATOR_LOAD_IN_PROGRESS in answers to requests that do not have it in Kafka.
// Java consumers fail after it.
func notLoading(code int16) int16 {
	if code == codes[mqerr.ErrCoordinatorLoading] {
		return codeCoordinatorNotAvailable
	}
	return code
}

// controllerCode returns the code for an error of a request that creates, extends or deletes a topic.
// Clients repeat it only after NOT_CONTROLLER.
func controllerCode(err error) int16 {
	switch code := codeOf(err); code {
	case codes[mqerr.ErrLeaderNotAvailable], codes[mqerr.ErrNotLeader], codes[mqerr.ErrNoQuorum]:
		return codeNotController
	default:
		return code
	}
}

// metadataCode returns the code for the error of a topic in the metadata. Of the temporary ones, sarama
// asks again only after LEADER_NOT_AVAILABLE and UNKNOWN_TOPIC_OR_PARTITION.
func metadataCode(err error) int16 {
	switch code := codeOf(err); {
	case code == codes[mqerr.ErrUnknownTopicOrPartition], code == codes[mqerr.ErrUnknownTopicID]:
		return code
	case mqerr.Retriable(err), mqerr.OutcomeUnknown(err):
		return codes[mqerr.ErrLeaderNotAvailable]
	default:
		return code
	}
}

// messageOf returns the text of an error, nil for nil.
func messageOf(err error) *string {
	if err == nil {
		return nil
	}
	text := err.Error()
	return &text
}
