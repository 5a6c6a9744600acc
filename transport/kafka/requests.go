package kafka

import (
	"context"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/raftmq/mq/internal/api"
	"github.com/raftmq/mq/transport/internal/answers"
)

// requests is the table of all requests that the listener serves. ApiVersions lists it, and
// docs/KAFKA.md explains it. To add a request, add a row with its handler: no other place needs a
// change.
func requests() []request {
	return []request{
		later(0, 13, "s@3+ 2 4 [s@0-12 16@13+ [4 b]]", kmsg.NewPtrProduceRequest, (*Server).produce).from(3),
		now(4, 18, "4@0-14 4 4 4@3+ 1@4+ 4@7+ 4@7+ [s@0-12 16@13+ [4 4@9+ 8 4@12+ 8@5+ 4]] [s@7-12 16@13+ 4*]@7+ s@11+ #1", kmsg.NewPtrFetchRequest, (*Server).fetch),
		now(1, 11, "4 1@2+ [s [4 4@4+ 8]] 4@10+", kmsg.NewPtrListOffsetsRequest, (*Server).listOffsets),
		later(0, 13, "[16@10+ s] 1@4+ 1@8-10 1@8+", kmsg.NewPtrMetadataRequest, (*Server).metadata),
		now(0, 6, "s@0-3 1@1+ s*@4+", kmsg.NewPtrFindCoordinatorRequest, (*Server).findCoordinator),
		now(0, 5, "s@3+ s@3+ s@5+ 4@5+", kmsg.NewPtrApiVersionsRequest, (*Server).apiVersions),
		now(0, 5, "s 4 8@3+ 2@3+", kmsg.NewPtrInitProducerIDRequest, (*Server).initProducer),
		now(2, 4, "4@3+ [s [4 4@2+ 4]]", kmsg.NewPtrOffsetForLeaderEpochRequest, (*Server).epochEnds),

		now(2, 10, "s 4@1+ s@1+ s@7+ 8@2-4 [s@0-9 16@10+ [4 8 4@6+ s]]", kmsg.NewPtrOffsetCommitRequest, (*Server).commitOffsets),
		now(1, 10, "s@0-7 [s 4*]@0-7 [s s@9+ 4@9+ [s@8-9 16@10+ 4*]]@8+ 1@7+", kmsg.NewPtrOffsetFetchRequest, (*Server).fetchOffsets),
		now(0, 0, "s [s [4]]", kmsg.NewPtrOffsetDeleteRequest, (*Server).deleteOffsets),
		now(0, 6, "s* 1@3+", kmsg.NewPtrDescribeGroupsRequest, (*Server).describeGroups),
		now(0, 5, "s*@4+ s*@5+", kmsg.NewPtrListGroupsRequest, (*Server).listGroups),
		now(0, 3, "s*", kmsg.NewPtrDeleteGroupsRequest, (*Server).deleteGroups),
		now(0, 1, "s s 4 s s 4 s* s@1+ s [16 4*]", kmsg.NewPtrConsumerGroupHeartbeatRequest, (*Server).consumerGroupHeartbeat),
		now(0, 1, "s* 1", kmsg.NewPtrConsumerGroupDescribeRequest, (*Server).consumerGroupDescribe),

		now(2, 7, "[s 4 2 [4 4*] [s s]] 4 1@1+", kmsg.NewPtrCreateTopicsRequest, (*Server).createTopics),
		now(1, 6, "s*@0-5 [s 16]@6+ 4", kmsg.NewPtrDeleteTopicsRequest, (*Server).deleteTopics),
		now(0, 3, "[s 4 [4*]] 4 1", kmsg.NewPtrCreatePartitionsRequest, (*Server).createPartitions),
		now(0, 2, "[s [4 8]] 4", kmsg.NewPtrDeleteRecordsRequest, (*Server).deleteRecords),
		now(1, 4, "[1 s s*] 1@1+ 1@3+", kmsg.NewPtrDescribeConfigsRequest, (*Server).describeConfigs),
		now(0, 2, "[1 s [s s]] 1", kmsg.NewPtrAlterConfigsRequest, (*Server).alterConfigs),
		now(0, 1, "[1 s [s 1 s]] 1", kmsg.NewPtrIncrementalAlterConfigsRequest, (*Server).incrementalAlterConfigs),
		now(0, 0, "[s] 4 ?s 4!", kmsg.NewPtrDescribeTopicPartitionsRequest, (*Server).describeTopicPartitions),
		now(0, 2, "1 1@1+ 1@2+", kmsg.NewPtrDescribeClusterRequest, (*Server).describeCluster),
		now(1, 5, "[s 4*]", kmsg.NewPtrDescribeLogDirsRequest, (*Server).describeLogDirs),

		now(0, 9, "s 4 4@1+ s s@5+ s [s b] s@8+", kmsg.NewPtrJoinGroupRequest, (*Server).joinGroup),
		now(0, 5, "s 4 s s@3+ s@5+ s@5+ [s b]", kmsg.NewPtrSyncGroupRequest, (*Server).syncGroup),
		now(0, 4, "s 4 s s@3+", kmsg.NewPtrHeartbeatRequest, (*Server).heartbeat),
		now(0, 5, "s s@0-2 [s s s@5+]@3+", kmsg.NewPtrLeaveGroupRequest, (*Server).leaveGroup),

		now(1, 1, "s s 4 s s*", kmsg.NewPtrShareGroupHeartbeatRequest, (*Server).shareGroupHeartbeat),
		now(1, 1, "s* 1", kmsg.NewPtrShareGroupDescribeRequest, (*Server).shareGroupDescribe),
		now(1, 2, "s s 4 4 4 4 4 4 1@2+ 1@2+ [16 [4 [8 8 1*]]] [16 4*]", kmsg.NewPtrShareFetchRequest, (*Server).shareFetch),
		now(1, 2, "s s 4 1@2+ [16 [4 [8 8 1*]]]", kmsg.NewPtrShareAcknowledgeRequest, (*Server).shareAcknowledge),
		now(0, 1, "[s [s 4*]]", kmsg.NewPtrDescribeShareGroupOffsetsRequest, (*Server).describeShareGroupOffsets),
	}
}

// request is a kind of request.
type request struct {
	key      int16
	min, max int16 // versions that ApiVersions lists
	served   int16 // the first version that is served; the connection is closed for those before it
	layout   layout
	decoded  func() kmsg.Request // returns an empty one

	// serve handles a request, and then calls done once, possibly before it returns. A nil answer
	// means that the client expects none. After an error, the connection is closed.
	serve func(s *Server, ctx context.Context, from *client, q kmsg.Request, done func(kmsg.Response, error))
}

// client is the sender of a request.
type client struct {
	id   string // chosen by the client
	host string // its address, without the port

	answers *answers.Connection

	// preferred has the partitions for which preferredReplicas has made a choice, and until when it
	// applies. Only fetch uses it.
	preferred map[api.TopicPartition]time.Time

	// next is nil unless the request is a fetch. It is closed when the client has sent another request
	// than a fetch after it.
	next <-chan struct{}

	refused *refusals
	shares  shareSessions
}

// now is a request whose handler returns the answer. The handler may wait; the next request of the
// connection waits, too, as in Kafka.
func now[Q kmsg.Request](
	first, last int16, fields string, decoded func() Q, serve func(*Server, context.Context, *client, Q) kmsg.Response,
) request {
	return later(first, last, fields, decoded, func(s *Server, ctx context.Context, from *client, q Q, done func(kmsg.Response, error)) {
		done(serve(s, ctx, from, q), nil)
	})
}

// later is a request that is answered after its handler has returned. Meanwhile, the next request
// is handled. Answers are sent in the order of the requests.
func later[Q kmsg.Request](
	first, last int16, fields string, decoded func() Q, serve func(*Server, context.Context, *client, Q, func(kmsg.Response, error)),
) request {
	return request{
		key: decoded().Key(), min: first, max: last, served: first, layout: parseLayout(fields),
		decoded: func() kmsg.Request { return decoded() },
		serve: func(s *Server, ctx context.Context, from *client, q kmsg.Request, done func(kmsg.Response, error)) {
			serve(s, ctx, from, q.(Q), done)
		},
	}
}

// from sets the first version that is served, above the first one that is listed.
func (r request) from(version int16) request {
	r.served = version
	return r
}

// unique removes repeated entries from a list. A small request could otherwise get an answer that
// needs all memory, for example with the same large topic 100 000 times.
func unique[E any, K comparable](list []E, key func(E) K) []E {
	seen := make(map[K]bool, len(list))
	return slices.DeleteFunc(list, func(e E) bool {
		k := key(e)
		repeated := seen[k]
		seen[k] = true
		return repeated
	})
}

// itself is the key for unique in a list of names or ids.
func itself[K any](k K) K { return k }
