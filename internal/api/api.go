// Package api has the interface between clients and brokers: Broker, with its requests and
// responses. Package cluster implements it, package transport sends it over the network, and the
// root package calls it. Each way to reach a broker (in process, gRPC, later the Kafka protocol) is
// an adapter for this interface. Rules about groups, duplicates or offsets do not belong into an
// adapter.
//
// Requests and responses are similar to those of the Kafka protocol, with results by partition,
// topic ids and leader epochs, so that its clients can be served later.
//
// The error of a method means that the whole request has failed. The Err field of a result means
// that only this part has failed. Both wrap a sentinel of package mqerr.
package api

import "github.com/google/uuid"

// Broker is a broker for its clients. All methods are safe for concurrent use. Do not change the
// slices of a request before the response. The response belongs to the caller.
type Broker interface {
	Logs
	Topics
	Groups
	Queues
	Cluster
}

// TopicPartition identifies a partition. TopicID is zero if the caller does not know it. Otherwise
// the request fails with ErrUnknownTopicID if the topic was deleted and created again. Topic may be
// empty if there is a TopicID.
type TopicPartition struct {
	Topic     string
	TopicID   uuid.UUID
	Partition int32
}

// NoEpoch is an unknown leader epoch.
const NoEpoch int32 = -1
