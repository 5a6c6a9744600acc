package groups

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/raftmq/mq/cluster/internal/command"
	"github.com/raftmq/mq/cluster/internal/metadata"
	"github.com/raftmq/mq/internal/api"
	"github.com/raftmq/mq/internal/group"
	"github.com/raftmq/mq/internal/group/classic"
	"github.com/raftmq/mq/internal/mqerr"
)

// ListGroups returns the groups of which this broker has a replica. To list all groups, call every
// broker.
func (s Service) ListGroups(_ context.Context, req *api.ListGroupsRequest) (*api.ListGroupsResponse, error) {
	all := make(map[string]api.GroupInfo)
	var errs []error
	s.c.broker.Shards(func(shard *Shard) {
		if leader := shard.Raft.Leader(); req.Coordinated && leader >= 0 && leader != s.c.broker.ID {
			return
		}
		errs = append(errs, shard.Raft.ReadError(shard.list(all)))
	})
	if err := errors.Join(errs...); err != nil {
		return nil, err
	}
	resp := &api.ListGroupsResponse{}
	for _, name := range slices.Sorted(maps.Keys(all)) {
		resp.Groups = append(resp.Groups, all[name])
	}
	return resp, nil
}

// list adds the groups of the shard to out.
func (s *Shard) list(out map[string]api.GroupInfo) error {
	err := s.KV.Scan([]byte{offsetPrefix}, func(key, _ []byte) error {
		if name, _, _, ok := splitOffsetKey(key); ok {
			out[name] = api.GroupInfo{Group: name, State: api.GroupEmpty}
		}
		return nil
	})
	if err != nil {
		return err
	}
	states, err := s.states(nil)
	for name, state := range states {
		out[name] = api.GroupInfo{Group: name, State: kindOfState(state), Members: int32(state.Size()), Type: typeOf(state), ProtocolType: protocolType(state)}
	}
	return err
}

func kindOfState(s *group.State) api.GroupState {
	switch {
	case s.Size() == 0:
		return api.GroupEmpty
	case s.Settled():
		return api.GroupStable
	}
	return api.GroupReconciling
}

func typeOf(s *group.State) api.GroupType {
	switch {
	case s.Classic != nil:
		return api.GroupClassic
	case s.Queue.Active:
		return api.GroupQueue
	case s.Revision > 0:
		return api.GroupConsumer
	}
	return ""
}

func protocolType(s *group.State) string {
	if s.Classic != nil {
		return s.Classic.ProtocolType
	}
	return ""
}

// found is a group that this broker coordinates.
type found struct {
	shard *Shard
	state *group.State // with its live classic members
	live  live
}

// find returns a group that this broker coordinates. If it does not exist, the error is
// ErrUnknownGroup.
func (s Service) find(ctx context.Context, name string) (*found, error) {
	if err := checkGroupID(name); err != nil {
		return nil, err
	}
	shard, err := s.shard(ctx, name, false)
	if err != nil {
		return nil, err
	}
	unknown := fmt.Errorf("%w: %s", mqerr.ErrUnknownGroup, name)
	if shard == nil {
		return nil, unknown
	}
	live, err := s.c.live(ctx, shard.ID.Shard, name)
	if err != nil {
		return nil, err
	}
	state, err := shard.State(name)
	if live.classic != nil {
		state = &group.State{Revision: state.Revision, Epoch: live.classic.Generation, Classic: live.classic, Queue: state.Queue}
	}
	exists := state.Revision > 0 || state.Size() > 0
	if err == nil && !exists {
		exists, err = shard.hasOffsets(name)
	}
	switch {
	case err != nil:
		return nil, fmt.Errorf("group %s: %w", name, shard.Raft.ReadError(err))
	case !exists:
		return nil, unknown
	}
	return &found{shard, state, live}, nil
}

// catchUp waits until this broker has all changes of a group that were committed before the call. It
// returns the shard of the group, or nil if the shard does not exist.
func (s Service) catchUp(ctx context.Context, name string) (*Shard, error) {
	if err := checkGroupID(name); err != nil {
		return nil, err
	}
	shard, err := s.shard(ctx, name, false)
	if err == nil && shard == nil { // the shard may be new
		if err := s.c.broker.Refresh(); err != nil {
			return nil, fmt.Errorf("group %s: %w: %s", name, mqerr.ErrCoordinatorLoading, err.Error())
		}
		shard, err = s.shard(ctx, name, false)
	}
	if err != nil || shard == nil {
		return nil, err
	}
	return shard, shard.Raft.CatchUp(ctx)
}

// DescribeGroup returns the state and the members of a group.
func (s Service) DescribeGroup(ctx context.Context, req *api.DescribeGroupRequest) (*api.DescribeGroupResponse, error) {
	if req.Linearizable {
		if _, err := s.catchUp(ctx, req.Group); err != nil {
			return nil, err
		}
	}
	found, err := s.find(ctx, req.Group)
	if err != nil {
		return nil, err
	}
	state, meta := found.state, s.c.broker.Metadata()
	resp := &api.DescribeGroupResponse{
		Group: req.Group, State: kindOfState(state), Coordinator: s.c.broker.ID,
		Epoch: state.Epoch, AssignmentEpoch: state.Epoch, Assignor: state.Assignor(),
		Type: typeOf(state), ProtocolType: protocolType(state), QueueID: state.Queue.ID,
	}
	for _, id := range state.Queue.Topics {
		if t := meta.TopicsByID[id]; t != nil {
			resp.QueueTopics = append(resp.QueueTopics, t.Name)
		}
	}
	slices.Sort(resp.QueueTopics)
	var topics *group.Topics
	if state.Queue.Active {
		resp.Assignor, topics = "", topicsOf(meta)
	}
	if state.Classic != nil {
		resp.Assignor, resp.Members = state.Classic.Protocol, classicMembers(meta, state.Classic)
	}
	for _, id := range slices.Sorted(maps.Keys(state.Members)) {
		m := state.Members[id]
		described := describeMember(meta, m)
		described.Epoch, described.ClientHost = state.EpochOf(m), found.live.hosts[id]
		if m.Queue {
			described.Assigned = topicPartitions(meta, topics.Partitions(m.Subscription))
			described.Target = described.Assigned
		}
		resp.Members = append(resp.Members, described)
	}
	now := s.c.broker.Clock.Monotonic()
	for i := range resp.Members {
		m := &resp.Members[i]
		if at := found.live.expires[m.MemberID]; !at.IsZero() {
			m.Expires = max(at.Sub(now), time.Nanosecond) // 0 means unknown
			m.Heard = max(m.SessionTimeout-m.Expires, 0)
		}
	}
	return resp, nil
}

// describeMember describes a member without its epoch, which depends on that of the group.
func describeMember(meta *metadata.State, m *group.Member) api.GroupMember {
	return api.GroupMember{
		MemberID: m.ID, InstanceID: m.InstanceID, ClientID: m.ClientID,
		GroupSubscription: api.GroupSubscription{
			Topics: m.Topics, Pattern: m.Pattern, Assignor: m.Assignor,
			SessionTimeout: m.SessionTimeout, RebalanceTimeout: m.RebalanceTimeout, Queue: m.Queue,
		},
		Assigned: topicPartitions(meta, m.Assigned()), Target: topicPartitions(meta, m.Target), Revoking: topicPartitions(meta, m.Revoking()),
	}
}

// DescribeMember implements api.LocalBroker.
func (s Service) DescribeMember(ctx context.Context, req *api.DescribeMemberRequest) (*api.GroupMember, error) {
	if err := checkGroupID(req.Group); err != nil {
		return nil, err
	}
	shard, err := s.shard(ctx, req.Group, false)
	if err != nil {
		return nil, err
	}
	var record []byte
	if shard != nil {
		if record, _, err = shard.KV.Get(memberKey(req.Group, req.MemberID)); err != nil {
			return nil, fmt.Errorf("group %s: %w", req.Group, shard.Raft.ReadError(err))
		}
	}
	if record == nil {
		return nil, fmt.Errorf("group %s: %w: %s", req.Group, mqerr.ErrUnknownMember, req.MemberID)
	}
	m, err := group.DecodeMember(req.MemberID, record)
	if err != nil {
		return nil, fmt.Errorf("group %s: %w", req.Group, shard.Raft.ReadError(err))
	}
	described := describeMember(s.c.broker.Metadata(), m)
	return &described, nil
}

// classicMembers describes the classic members of a group.
func classicMembers(meta *metadata.State, s *classic.State) (members []api.GroupMember) {
	for i := range s.Members {
		m := &s.Members[i]
		var assigned []group.Partition
		for _, tp := range s.Assigned(m) {
			if t := meta.Topics[tp.Topic]; t != nil {
				assigned = append(assigned, group.Partition{Topic: t.ID, Number: tp.Partition})
			}
		}
		members = append(members, api.GroupMember{
			MemberID: m.ID, InstanceID: m.InstanceID, ClientID: m.ClientID, ClientHost: m.ClientHost, Epoch: s.Generation,
			GroupSubscription: api.GroupSubscription{
				Topics: s.Topics(m), Assignor: s.Protocol, SessionTimeout: m.SessionTimeout, RebalanceTimeout: m.RebalanceTimeout,
			},
			Assigned: topicPartitions(meta, assigned), Target: topicPartitions(meta, assigned),
			Metadata: s.Metadata(m), Assignment: m.Assignment,
		})
	}
	return members
}

// DeleteGroup deletes a group without members, with its committed offsets.
func (s Service) DeleteGroup(ctx context.Context, req *api.DeleteGroupRequest) (*api.DeleteGroupResponse, error) {
	found, err := s.find(ctx, req.Group)
	if err != nil {
		return nil, err
	}
	if n := found.state.Size(); n > 0 { // the state machine does not know classic members that have just joined
		return nil, fmt.Errorf("group %s: %w: %d", req.Group, mqerr.ErrNonEmptyGroup, n)
	}
	if _, err := s.c.run(ctx, found.shard, command.DeleteGroup, Delete{Group: req.Group}); err != nil {
		return nil, fmt.Errorf("group %s: %w", req.Group, err)
	}
	return &api.DeleteGroupResponse{}, nil
}

// DeleteOffsets deletes committed offsets of topics that no member of the group subscribes to.
func (s Service) DeleteOffsets(ctx context.Context, req *api.DeleteOffsetsRequest) (*api.DeleteOffsetsResponse, error) {
	for range 10 { // try again if the group has changed during the call
		if resp, err := s.deleteOffsets(ctx, req); !errors.Is(err, errChanged) {
			return resp, err
		}
	}
	return nil, fmt.Errorf("group %s: %w: it changes too often", req.Group, mqerr.ErrBusy)
}

func (s Service) deleteOffsets(ctx context.Context, req *api.DeleteOffsetsRequest) (*api.DeleteOffsetsResponse, error) {
	found, err := s.find(ctx, req.Group)
	if err != nil {
		return nil, err
	}
	state, meta := found.state, s.c.broker.Metadata()
	resp := &api.DeleteOffsetsResponse{}
	cmd := Delete{Group: req.Group, Revision: state.Revision}
	for _, tp := range req.Partitions {
		res := api.CommitResult{TopicPartition: tp}
		if t, err := meta.TopicOf(tp); err != nil {
			res.Err = err
		} else if state.Reads(t.Name) {
			res.Err = fmt.Errorf("%w: %s", mqerr.ErrGroupSubscribed, t.Name)
		} else {
			res.TopicID = t.ID
			cmd.Offsets = append(cmd.Offsets, Offset{TopicID: t.ID, Partition: tp.Partition})
		}
		resp.Results = append(resp.Results, res)
	}
	if len(cmd.Offsets) > 0 {
		if _, err := s.c.run(ctx, found.shard, command.DeleteOffsets, cmd); err != nil {
			return nil, fmt.Errorf("group %s: %w", req.Group, err)
		}
	}
	return resp, nil
}
