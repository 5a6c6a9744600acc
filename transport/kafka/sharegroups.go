package kafka

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/raftmq/mq/internal/api"
	"github.com/raftmq/mq/internal/mqerr"
	routed "github.com/raftmq/mq/internal/request"
)

const (
	shareProtocol = "share"  // Kafka's type and protocol type of a queue group
	shareAssignor = "simple" // the only assignor that Kafka has

	// forwardTimeout limits the calls to other brokers for one request.
	forwardTimeout = 10 * time.Second
)

// shareGroupHeartbeat is the heartbeat of a share consumer, which is a member of a queue group. KIP-932.
func (s *Server) shareGroupHeartbeat(ctx context.Context, from *client, q *kmsg.ShareGroupHeartbeatRequest) kmsg.Response {
	fail := func(err error) kmsg.Response {
		return &kmsg.ShareGroupHeartbeatResponse{ErrorCode: coordinatorCode(err), ErrorMessage: messageOf(err)}
	}
	req := &api.GroupHeartbeatRequest{
		Group: q.GroupID, MemberID: q.MemberID, MemberEpoch: q.MemberEpoch, ClientID: from.id, ClientHost: from.host,
		GroupSubscription: api.GroupSubscription{Topics: q.SubscribedTopicNames, Queue: true},
	}
	if q.MemberEpoch > 0 && q.SubscribedTopicNames == nil { // they have not changed
		m, err := s.broker.DescribeMember(ctx, &api.DescribeMemberRequest{Group: q.GroupID, MemberID: q.MemberID})
		if err != nil {
			return fail(err)
		}
		req.Topics = m.Topics
	}
	res, err := s.broker.GroupHeartbeat(ctx, req)
	if err != nil {
		return fail(err)
	}
	answer := &kmsg.ShareGroupHeartbeatResponse{
		MemberID: &q.MemberID, MemberEpoch: res.MemberEpoch, HeartbeatIntervalMillis: int32(min(heartbeatInterval, res.Interval).Milliseconds()),
	}
	if res.MemberEpoch != q.MemberEpoch || q.SubscribedTopicNames != nil { // each new assignment has a new epoch
		answer.Assignment = &kmsg.ShareGroupHeartbeatResponseAssignment{}
		for _, t := range encodeAssignment(res.Assignment).Topics {
			answer.Assignment.TopicPartitions = append(answer.Assignment.TopicPartitions, kmsg.ShareGroupHeartbeatResponseAssignmentTopicPartition(t))
		}
	}
	return answer
}

func (s *Server) shareGroupDescribe(ctx context.Context, _ *client, q *kmsg.ShareGroupDescribeRequest) kmsg.Response {
	answer := &kmsg.ShareGroupDescribeResponse{}
	for _, name := range unique(q.GroupIDs, itself) {
		out := kmsg.NewShareGroupDescribeResponseGroup()
		out.GroupID = name
		g, err := s.broker.DescribeGroup(ctx, &api.DescribeGroupRequest{Group: name})
		if err == nil && g.Type != api.GroupQueue {
			err = fmt.Errorf("%w: group %s is not a share group", mqerr.ErrUnknownGroup, name)
		}
		if out.ErrorCode, out.ErrorMessage = coordinatorCode(err), messageOf(err); err == nil {
			out.GroupState, out.GroupEpoch, out.AssignmentEpoch, out.Assignor = groupStates[g.State], g.Epoch, g.AssignmentEpoch, shareAssignor
			for _, m := range g.Members {
				part := kmsg.ShareGroupDescribeResponseGroupMember{MemberID: m.MemberID, MemberEpoch: m.Epoch, ClientID: m.ClientID, ClientHost: m.ClientHost, SubscribedTopicNames: m.Topics}
				for _, t := range describeAssignment(m.Assigned).TopicPartitions {
					part.Assignment.TopicPartitions = append(part.Assignment.TopicPartitions, kmsg.ShareGroupDescribeResponseGroupMemberAssignmentTopicPartition(t))
				}
				out.Members = append(out.Members, part)
			}
			if q.IncludeAuthorizedOperations {
				out.AuthorizedOperations = allGroupOperations
			}
		}
		answer.Groups = append(answer.Groups, out)
	}
	return answer
}

// describeShareGroupOffsets reports the first unfinished record of partitions, and the number of
// unfinished records as their lag.
func (s *Server) describeShareGroupOffsets(ctx context.Context, _ *client, q *kmsg.DescribeShareGroupOffsetsRequest) kmsg.Response {
	ctx, cancel := context.WithTimeout(ctx, forwardTimeout)
	defer cancel()
	answer := &kmsg.DescribeShareGroupOffsetsResponse{}
	for _, g := range unique(q.Groups, func(g kmsg.DescribeShareGroupOffsetsRequestGroup) string { return g.GroupID }) {
		topics, err := s.shareOffsets(ctx, g)
		answer.Groups = append(answer.Groups, kmsg.DescribeShareGroupOffsetsResponseGroup{
			GroupID: g.GroupID, Topics: topics, ErrorCode: coordinatorCode(err), ErrorMessage: messageOf(err),
		})
	}
	return answer
}

// shareOffsets returns the offsets of a group. They are -1 for partitions that it has never read.
func (s *Server) shareOffsets(ctx context.Context, q kmsg.DescribeShareGroupOffsetsRequestGroup) (topics []kmsg.DescribeShareGroupOffsetsResponseGroupTopic, _ error) {
	g, err := s.broker.DescribeGroup(ctx, &api.DescribeGroupRequest{Group: q.GroupID})
	if errors.Is(err, mqerr.ErrUnknownGroup) {
		g = &api.DescribeGroupResponse{}
	} else if err != nil {
		return nil, err
	}
	m, err := s.broker.Metadata(ctx, &api.MetadataRequest{Topics: append([]string{}, g.QueueTopics...)})
	if err != nil {
		return nil, err
	}
	read, asked := make(map[string]api.TopicInfo), q.Topics
	for _, t := range m.Topics {
		if read[t.Name] = t; q.Topics == nil {
			all := kmsg.DescribeShareGroupOffsetsRequestGroupTopic{Topic: t.Name}
			for _, p := range t.Partitions {
				all.Partitions = append(all.Partitions, p.Index)
			}
			asked = append(asked, all)
		}
	}
	for _, t := range asked {
		out := kmsg.DescribeShareGroupOffsetsResponseGroupTopic{Topic: t.Topic, TopicID: read[t.Topic].ID}
		for _, p := range unique(t.Partitions, itself) {
			part := kmsg.DescribeShareGroupOffsetsResponseGroupTopicPartition{Partition: p, StartOffset: -1, LeaderEpoch: api.NoEpoch, Lag: -1}
			if p >= 0 && int(p) < len(read[t.Topic].Partitions) {
				c, err := s.describeQueue(ctx, api.Queue{TopicPartition: partitionOf(t.Topic, out.TopicID, p), Group: q.GroupID, QueueID: g.QueueID})
				if part.ErrorCode, part.ErrorMessage = codeOf(err), messageOf(err); err == nil {
					part.StartOffset, part.Lag = c.FirstUnfinished, c.Unfinished()
				}
			}
			out.Partitions = append(out.Partitions, part)
		}
		topics = append(topics, out)
	}
	return topics, nil
}

// describeQueue calls the leader of a partition, until ctx ends.
func (s *Server) describeQueue(ctx context.Context, queue api.Queue) (res *api.DescribeQueueResponse, err error) {
	err = routed.Retry(ctx, forwardTimeout, temporary, func(ctx context.Context) error {
		return routed.Leader(ctx, s.cfg.Router, queue.TopicPartition, func(b api.Broker) (err error) {
			res, err = b.DescribeQueue(ctx, &api.DescribeQueueRequest{Queue: queue})
			return err
		})
	})
	return res, routed.Outcome(err)
}

// configureGroup calls the coordinator of a group, until ctx ends. Clients send requests about configs
// to any broker, and do not repeat them.
func (s *Server) configureGroup(ctx context.Context, req *api.ConfigureGroupRequest) (res *api.ConfigureGroupResponse, err error) {
	ctx, cancel := s.untilDraining(ctx)
	defer cancel()
	err = routed.Retry(ctx, forwardTimeout, temporary, func(ctx context.Context) error {
		return routed.Any(ctx, s.cfg.Router, func(b api.Broker) (err error) {
			res, err = b.ConfigureGroup(ctx, req)
			return err
		})
	})
	return res, routed.Outcome(err)
}

// temporary reports whether an idempotent call should be repeated.
func temporary(err error) bool { return mqerr.Retriable(err) || mqerr.OutcomeUnknown(err) }
