package kafka

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/raftmq/mq/internal/api"
	"github.com/raftmq/mq/internal/mqerr"
)

const (
	consumerProtocol         = "consumer"
	allGroupOperations int32 = 0xd48 // see allTopicOperations
)

// groupStates has Kafka's names for the states of a group.
var groupStates = map[api.GroupState]string{
	api.GroupEmpty: "Empty", api.GroupReconciling: "Reconciling", api.GroupStable: "Stable",
}

func (s *Server) listGroups(ctx context.Context, _ *client, q *kmsg.ListGroupsRequest) kmsg.Response {
	res, err := s.broker.ListGroups(ctx, &api.ListGroupsRequest{Coordinated: true}) // clients ask every broker, and keep any answer about a group
	answer := &kmsg.ListGroupsResponse{ErrorCode: coordinatorCode(err)}
	if err != nil {
		return answer
	}
	for _, g := range res.Groups {
		out := kmsg.ListGroupsResponseGroup{Group: g.Group, ProtocolType: protocolType(g.Type, g.ProtocolType), GroupState: stateOf(g.State, g.Type), GroupType: string(cmp.Or(g.Type, api.GroupClassic))}
		if g.Type == api.GroupQueue {
			out.GroupType = shareProtocol
		}
		if matches(q.StatesFilter, out.GroupState) && matches(q.TypesFilter, out.GroupType) {
			answer.Groups = append(answer.Groups, out)
		}
	}
	return answer
}

// matches reports whether a filter has a name, or is empty. Clients write the names in different ways.
func matches(filter []string, name string) bool {
	return len(filter) == 0 || slices.ContainsFunc(filter, func(s string) bool { return strings.EqualFold(s, name) })
}

// stateOf returns Kafka's name for the state of a group. Classic groups have their own names.
func stateOf(state api.GroupState, kind api.GroupType) string {
	if state == api.GroupReconciling && kind == api.GroupClassic {
		return "PreparingRebalance"
	}
	return groupStates[state]
}

// protocolType returns the protocol type of a group. It is empty if the group never had members.
func protocolType(kind api.GroupType, classic string) string {
	if kind == api.GroupConsumer {
		return consumerProtocol
	}
	if kind == api.GroupQueue {
		return shareProtocol
	}
	return classic
}

// describeGroups describes groups for tools that do not know ConsumerGroupDescribe.
func (s *Server) describeGroups(ctx context.Context, _ *client, q *kmsg.DescribeGroupsRequest) kmsg.Response {
	answer := &kmsg.DescribeGroupsResponse{}
	for _, name := range unique(q.Groups, itself) {
		out := kmsg.NewDescribeGroupsResponseGroup()
		out.Group, out.State = name, "Dead"
		g, err := s.broker.DescribeGroup(ctx, &api.DescribeGroupRequest{Group: name})
		switch {
		case errors.Is(err, mqerr.ErrUnknownGroup) && q.Version < 6: // reported only by the state
		case err != nil:
			out.ErrorCode, out.ErrorMessage = coordinatorCode(err), messageOf(err)
		default:
			out.State, out.ProtocolType = stateOf(g.State, api.GroupClassic), protocolType(g.Type, g.ProtocolType) // these tools know no other states
			if len(g.Members) > 0 {
				out.Protocol = g.Assignor
			}
			for _, m := range g.Members {
				out.Members = append(out.Members, describeMember(&m, g.Type))
			}
		}
		if q.IncludeAuthorizedOperations && err == nil {
			out.AuthorizedOperations = allGroupOperations
		}
		answer.Groups = append(answer.Groups, out)
	}
	return answer
}

func describeMember(m *api.GroupMember, kind api.GroupType) kmsg.DescribeGroupsResponseGroupMember {
	out := kmsg.DescribeGroupsResponseGroupMember{MemberID: m.MemberID, InstanceID: orNil(m.InstanceID), ClientID: m.ClientID, ClientHost: m.ClientHost}
	if kind == api.GroupClassic {
		out.MemberAssignment, out.ProtocolMetadata = m.Assignment, m.Metadata
		return out
	}
	assigned := kmsg.NewConsumerMemberAssignment()
	for _, tp := range sorted(m.Assigned) {
		if n := len(assigned.Topics); n == 0 || assigned.Topics[n-1].Topic != tp.Topic {
			assigned.Topics = append(assigned.Topics, kmsg.ConsumerMemberAssignmentTopic{Topic: tp.Topic})
		}
		t := &assigned.Topics[len(assigned.Topics)-1]
		t.Partitions = append(t.Partitions, tp.Partition)
	}
	subscribed := kmsg.NewConsumerMemberMetadata()
	subscribed.Topics = m.Topics
	out.MemberAssignment, out.ProtocolMetadata = assigned.AppendTo(nil), subscribed.AppendTo(nil)
	return out
}

func sorted(list []api.TopicPartition) []api.TopicPartition {
	list = slices.Clone(list)
	slices.SortFunc(list, func(a, b api.TopicPartition) int {
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
	})
	return list
}

func (s *Server) consumerGroupDescribe(ctx context.Context, _ *client, q *kmsg.ConsumerGroupDescribeRequest) kmsg.Response {
	answer := &kmsg.ConsumerGroupDescribeResponse{}
	for _, name := range unique(q.Groups, itself) {
		out := kmsg.NewConsumerGroupDescribeResponseGroup()
		out.Group = name
		g, err := s.broker.DescribeGroup(ctx, &api.DescribeGroupRequest{Group: name})
		if err == nil && g.Type != api.GroupConsumer { // tools then use DescribeGroups
			err = fmt.Errorf("%w: group %s is not a consumer group", mqerr.ErrUnknownGroup, name)
		}
		if out.ErrorCode, out.ErrorMessage = coordinatorCode(err), messageOf(err); err == nil {
			out.State, out.Epoch, out.AssignmentEpoch, out.AssignorName = groupStates[g.State], g.Epoch, g.AssignmentEpoch, g.Assignor
			for _, m := range g.Members {
				part := kmsg.NewConsumerGroupDescribeResponseGroupMember()
				part.MemberID, part.MemberEpoch, part.ClientID, part.ClientHost, part.SubscribedTopics, part.MemberType = m.MemberID, m.Epoch, m.ClientID, m.ClientHost, m.Topics, 1
				if m.InstanceID != "" {
					part.InstanceID = &m.InstanceID
				}
				if m.Pattern != "" {
					part.SubscribedTopicRegex = &m.Pattern
				}
				part.Assignment, part.TargetAssignment = describeAssignment(m.Assigned), describeAssignment(m.Target)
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

func describeAssignment(list []api.TopicPartition) (out kmsg.Assignment) {
	for _, tp := range sorted(list) {
		if n := len(out.TopicPartitions); n == 0 || out.TopicPartitions[n-1].Topic != tp.Topic {
			out.TopicPartitions = append(out.TopicPartitions, kmsg.AssignmentTopicPartition{TopicID: tp.TopicID, Topic: tp.Topic})
		}
		t := &out.TopicPartitions[len(out.TopicPartitions)-1]
		t.Partitions = append(t.Partitions, tp.Partition)
	}
	return out
}

func (s *Server) deleteGroups(ctx context.Context, _ *client, q *kmsg.DeleteGroupsRequest) kmsg.Response {
	answer := &kmsg.DeleteGroupsResponse{}
	for _, name := range q.Groups {
		_, err := s.broker.DeleteGroup(ctx, &api.DeleteGroupRequest{Group: name})
		answer.Groups = append(answer.Groups, kmsg.DeleteGroupsResponseGroup{Group: name, ErrorCode: coordinatorCode(err), ErrorMessage: messageOf(err)})
	}
	return answer
}
