package wire

import (
	"context"

	"github.com/raftmq/mq/internal/api"
	"github.com/raftmq/mq/transport/internal/mqpb"
)

func memberMethods() []Method {
	return []Method{
		serve("GroupHeartbeat", api.Broker.GroupHeartbeat, decodeGroupHeartbeatRequest, encodeGroupHeartbeatResponse),
		serve("DescribeGroup", api.Broker.DescribeGroup, decodeDescribeGroupRequest, encodeDescribeGroupResponse),
		serve("ConfigureGroup", api.Broker.ConfigureGroup, decodeConfigureGroupRequest, encodeConfigureGroupResponse),
		serve("DeleteGroup", api.Broker.DeleteGroup, decodeDeleteGroupRequest, encodeEmpty[api.DeleteGroupResponse, mqpb.DeleteGroupResponse]),
	}
}

// GroupHeartbeat has the effect Reads, because a heartbeat can be repeated: it contains the
// complete state of the member.
func (c *Calls) GroupHeartbeat(ctx context.Context, q *api.GroupHeartbeatRequest) (*api.GroupHeartbeatResponse, error) {
	return call(ctx, c, "GroupHeartbeat", Reads, q, encodeGroupHeartbeatRequest, decodeGroupHeartbeatResponse)
}

func encodeGroupHeartbeatRequest(q *api.GroupHeartbeatRequest) *mqpb.GroupHeartbeatRequest {
	return &mqpb.GroupHeartbeatRequest{
		Group:        q.Group,
		MemberId:     q.MemberID,
		MemberEpoch:  q.MemberEpoch,
		InstanceId:   q.InstanceID,
		ClientId:     q.ClientID,
		Subscription: encodeSubscription(&q.GroupSubscription),
		Owned:        encodePartitions(q.Owned),
		MaxWait:      encodeDuration(q.MaxWait),
	}
}

func decodeGroupHeartbeatRequest(k *checker, m *mqpb.GroupHeartbeatRequest) *api.GroupHeartbeatRequest {
	return &api.GroupHeartbeatRequest{
		Group:             m.GetGroup(),
		MemberID:          m.GetMemberId(),
		MemberEpoch:       m.GetMemberEpoch(),
		InstanceID:        m.GetInstanceId(),
		ClientID:          m.GetClientId(),
		GroupSubscription: decodeSubscription(m.GetSubscription()),
		Owned:             k.partitions(m.GetOwned()),
		MaxWait:           m.GetMaxWait().AsDuration(),
	}
}

func encodeGroupHeartbeatResponse(a *api.GroupHeartbeatResponse) *mqpb.GroupHeartbeatResponse {
	return &mqpb.GroupHeartbeatResponse{
		MemberEpoch: a.MemberEpoch,
		Interval:    encodeDuration(a.Interval),
		Assignment:  encodePartitions(a.Assignment),
		QueueId:     a.QueueID,
	}
}

func decodeGroupHeartbeatResponse(k *checker, m *mqpb.GroupHeartbeatResponse) *api.GroupHeartbeatResponse {
	return &api.GroupHeartbeatResponse{
		MemberEpoch: m.GetMemberEpoch(),
		Interval:    m.GetInterval().AsDuration(),
		Assignment:  k.partitions(m.GetAssignment()),
		QueueID:     m.GetQueueId(),
	}
}

func (c *Calls) DescribeGroup(ctx context.Context, q *api.DescribeGroupRequest) (*api.DescribeGroupResponse, error) {
	return call(ctx, c, "DescribeGroup", Reads, q, encodeDescribeGroupRequest, decodeDescribeGroupResponse)
}

func encodeDescribeGroupRequest(q *api.DescribeGroupRequest) *mqpb.DescribeGroupRequest {
	return &mqpb.DescribeGroupRequest{Group: q.Group, Linearizable: q.Linearizable}
}

func decodeDescribeGroupRequest(_ *checker, m *mqpb.DescribeGroupRequest) *api.DescribeGroupRequest {
	return &api.DescribeGroupRequest{Group: m.GetGroup(), Linearizable: m.GetLinearizable()}
}

func encodeDescribeGroupResponse(a *api.DescribeGroupResponse) *mqpb.DescribeGroupResponse {
	return &mqpb.DescribeGroupResponse{
		Group:           a.Group,
		State:           string(a.State),
		Coordinator:     a.Coordinator,
		Epoch:           a.Epoch,
		AssignmentEpoch: a.AssignmentEpoch,
		Assignor:        a.Assignor,
		Members:         encodeList(a.Members, encodeMember),
		Type:            string(a.Type),
		ProtocolType:    a.ProtocolType,
		QueueId:         a.QueueID,
		QueueTopics:     a.QueueTopics,
	}
}

func decodeDescribeGroupResponse(k *checker, m *mqpb.DescribeGroupResponse) *api.DescribeGroupResponse {
	return &api.DescribeGroupResponse{
		Group:           m.GetGroup(),
		State:           api.GroupState(m.GetState()),
		Coordinator:     m.GetCoordinator(),
		Epoch:           m.GetEpoch(),
		AssignmentEpoch: m.GetAssignmentEpoch(),
		Assignor:        m.GetAssignor(),
		Members:         decodeList(m.GetMembers(), k.member),
		Type:            api.GroupType(m.GetType()),
		ProtocolType:    m.GetProtocolType(),
		QueueID:         m.GetQueueId(),
		QueueTopics:     m.GetQueueTopics(),
	}
}

func (c *Calls) DeleteGroup(ctx context.Context, q *api.DeleteGroupRequest) (*api.DeleteGroupResponse, error) {
	return call(ctx, c, "DeleteGroup", Admin, q, encodeDeleteGroupRequest, decodeEmpty[mqpb.DeleteGroupResponse, api.DeleteGroupResponse])
}

func encodeDeleteGroupRequest(q *api.DeleteGroupRequest) *mqpb.DeleteGroupRequest {
	return &mqpb.DeleteGroupRequest{Group: q.Group}
}

func decodeDeleteGroupRequest(_ *checker, m *mqpb.DeleteGroupRequest) *api.DeleteGroupRequest {
	return &api.DeleteGroupRequest{Group: m.GetGroup()}
}

func (c *Calls) ConfigureGroup(ctx context.Context, q *api.ConfigureGroupRequest) (*api.ConfigureGroupResponse, error) {
	return call(ctx, c, "ConfigureGroup", Admin, q, encodeConfigureGroupRequest, decodeConfigureGroupResponse)
}

func encodeConfigureGroupRequest(q *api.ConfigureGroupRequest) *mqpb.ConfigureGroupRequest {
	return &mqpb.ConfigureGroupRequest{Group: q.Group, Set: q.Set, Reset_: q.Reset, ValidateOnly: q.ValidateOnly}
}

func decodeConfigureGroupRequest(_ *checker, m *mqpb.ConfigureGroupRequest) *api.ConfigureGroupRequest {
	return &api.ConfigureGroupRequest{Group: m.GetGroup(), Set: m.GetSet(), Reset: m.GetReset_(), ValidateOnly: m.GetValidateOnly()}
}

func encodeConfigureGroupResponse(a *api.ConfigureGroupResponse) *mqpb.ConfigureGroupResponse {
	return &mqpb.ConfigureGroupResponse{Configs: a.Configs, QueueId: a.QueueID}
}

func decodeConfigureGroupResponse(_ *checker, m *mqpb.ConfigureGroupResponse) *api.ConfigureGroupResponse {
	return &api.ConfigureGroupResponse{Configs: m.GetConfigs(), QueueID: m.GetQueueId()}
}

func encodeSubscription(s *api.GroupSubscription) *mqpb.GroupSubscription {
	return &mqpb.GroupSubscription{
		Topics:           s.Topics,
		Pattern:          s.Pattern,
		Assignor:         s.Assignor,
		SessionTimeout:   encodeDuration(s.SessionTimeout),
		RebalanceTimeout: encodeDuration(s.RebalanceTimeout),
		Queue:            s.Queue,
	}
}

func decodeSubscription(m *mqpb.GroupSubscription) api.GroupSubscription {
	return api.GroupSubscription{
		Topics:           m.GetTopics(),
		Pattern:          m.GetPattern(),
		Assignor:         m.GetAssignor(),
		SessionTimeout:   m.GetSessionTimeout().AsDuration(),
		RebalanceTimeout: m.GetRebalanceTimeout().AsDuration(),
		Queue:            m.GetQueue(),
	}
}

func encodeMember(m *api.GroupMember) *mqpb.GroupMember {
	return &mqpb.GroupMember{
		MemberId:     m.MemberID,
		InstanceId:   m.InstanceID,
		ClientId:     m.ClientID,
		Epoch:        m.Epoch,
		Subscription: encodeSubscription(&m.GroupSubscription),
		Assigned:     encodePartitions(m.Assigned),
		Target:       encodePartitions(m.Target),
		Revoking:     encodePartitions(m.Revoking),
		Heard:        encodeDuration(m.Heard),
		Expires:      encodeDuration(m.Expires),
		ClientHost:   m.ClientHost,
		Metadata:     m.Metadata,
		Assignment:   m.Assignment,
	}
}

func (k *checker) member(m *mqpb.GroupMember) api.GroupMember {
	return api.GroupMember{
		MemberID:          m.GetMemberId(),
		InstanceID:        m.GetInstanceId(),
		ClientID:          m.GetClientId(),
		Epoch:             m.GetEpoch(),
		GroupSubscription: decodeSubscription(m.GetSubscription()),
		Assigned:          k.partitions(m.GetAssigned()),
		Target:            k.partitions(m.GetTarget()),
		Revoking:          k.partitions(m.GetRevoking()),
		Heard:             m.GetHeard().AsDuration(),
		Expires:           m.GetExpires().AsDuration(),
		ClientHost:        m.GetClientHost(),
		Metadata:          m.GetMetadata(),
		Assignment:        m.GetAssignment(),
	}
}

// encodePartitions combines consecutive partitions of the same topic.
func encodePartitions(tps []api.TopicPartition) (out []*mqpb.PartitionsOfTopic) {
	for i := range tps {
		p := &tps[i]
		if i == 0 || p.Topic != tps[i-1].Topic || p.TopicID != tps[i-1].TopicID {
			out = append(out, &mqpb.PartitionsOfTopic{Topic: p.Topic, TopicId: encodeUUID(&p.TopicID)})
		}
		last := out[len(out)-1]
		last.Partitions = append(last.Partitions, p.Partition)
	}
	return out
}

// partitions decodes a list of partitions. It limits their number, because a partition takes only
// one byte on the wire.
func (k *checker) partitions(list []*mqpb.PartitionsOfTopic) (tps []api.TopicPartition) {
	n := 0
	for _, m := range list {
		n += len(m.GetPartitions())
	}
	if n > MaxEntries {
		k.fail("%d partitions, at most %d", n, MaxEntries)
		return nil
	}
	for _, m := range list {
		id := k.uuid(m.GetTopicId())
		for _, p := range m.GetPartitions() {
			tps = append(tps, api.TopicPartition{Topic: m.GetTopic(), TopicID: id, Partition: p})
		}
	}
	return tps
}
