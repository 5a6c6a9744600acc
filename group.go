package mq

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/raftmq/mq/internal/api"
	"github.com/raftmq/mq/internal/deadletter"
	"github.com/raftmq/mq/internal/fetch"
	"github.com/raftmq/mq/internal/mqerr"
	"github.com/raftmq/mq/internal/request"
)

// GroupState is the state of a consumer group.
type GroupState string

// States of a group.
const (
	GroupEmpty       = GroupState(api.GroupEmpty)       // the group has offsets, but no members
	GroupReconciling = GroupState(api.GroupReconciling) // a rebalance is in progress
	GroupStable      = GroupState(api.GroupStable)      // each member has its target assignment
)

// GroupType is the protocol of the members of a group, or of the last ones.
type GroupType string

// Types of groups. Members of different types can't be in a group at the same time. An empty group
// keeps its offsets when its type changes.
const (
	GroupConsumer = GroupType(api.GroupConsumer) // Consumer, and Kafka clients with group.protocol=consumer (KIP-848)
	GroupClassic  = GroupType(api.GroupClassic)  // other Kafka clients
	GroupQueue    = GroupType(api.GroupQueue)    // Consumer with Queue, and Kafka's share consumers
)

// GroupDescription is a consumer group with its members.
type GroupDescription struct {
	GroupID     string     `json:"group_id"`
	State       GroupState `json:"state"`
	Type        GroupType  `json:"type"`        // empty if the group never had members
	Coordinator int32      `json:"coordinator"` // broker id
	// Epoch increases with each change of members, subscriptions or topics. AssignmentEpoch is the
	// epoch of the current assignment.
	Epoch           int32         `json:"epoch"`
	AssignmentEpoch int32         `json:"assignment_epoch"`
	Assignor        string        `json:"assignor"`
	Members         []GroupMember `json:"members"` // by id
}

// GroupMember is a consumer of a group. It reads the Assigned partitions, and those in Revoking
// until it has given them up. Target is its assignment when the rebalance is complete.
type GroupMember struct {
	MemberID         string           `json:"member_id"` // new for each consumer
	InstanceID       string           `json:"instance_id,omitempty"`
	ClientID         string           `json:"client_id,omitempty"`
	Epoch            int32            `json:"epoch"`
	Topics           []string         `json:"topics"`
	TopicPattern     string           `json:"topic_pattern,omitempty"`
	Assignor         string           `json:"assignor,omitempty"`
	SessionTimeout   time.Duration    `json:"session_timeout"`
	RebalanceTimeout time.Duration    `json:"rebalance_timeout"`
	Assigned         []TopicPartition `json:"assigned"`
	Target           []TopicPartition `json:"target"`
	Revoking         []TopicPartition `json:"revoking"`

	// LastHeartbeat is the time of the last heartbeat. At Expires the coordinator removes the
	// member and reassigns its partitions, unless a heartbeat arrives before. Both are by the clock
	// of this process, and zero if the coordinator is an older version.
	LastHeartbeat time.Time `json:"last_heartbeat,omitzero"`
	Expires       time.Time `json:"expires,omitzero"`
}

// DescribeGroup returns the members of a group and their partitions. Errors: ErrUnknownGroup,
// ErrInvalidGroupID.
func (a *Admin) DescribeGroup(ctx context.Context, groupID string) (GroupDescription, error) {
	ctx, cancel := adminContext(ctx)
	defer cancel()
	resp, err := a.group(ctx, groupID)
	if err != nil {
		return GroupDescription{}, fmt.Errorf("describe group %q: %w", groupID, err)
	}
	now := time.Now()
	d := GroupDescription{
		GroupID: resp.Group, State: GroupState(resp.State), Type: GroupType(resp.Type), Coordinator: resp.Coordinator,
		Epoch: resp.Epoch, AssignmentEpoch: resp.AssignmentEpoch, Assignor: resp.Assignor,
		Members: make([]GroupMember, len(resp.Members)),
	}
	for i, m := range resp.Members {
		d.Members[i] = GroupMember{
			MemberID: m.MemberID, InstanceID: m.InstanceID, ClientID: m.ClientID, Epoch: m.Epoch,
			Topics: m.Topics, TopicPattern: m.Pattern, Assignor: m.Assignor,
			SessionTimeout: m.SessionTimeout, RebalanceTimeout: m.RebalanceTimeout,
			Assigned: namesOf(m.Assigned), Target: namesOf(m.Target), Revoking: namesOf(m.Revoking),
		}
		if m.Expires > 0 {
			d.Members[i].LastHeartbeat, d.Members[i].Expires = now.Add(-m.Heard), now.Add(m.Expires)
		}
	}
	return d, nil
}

func (a *Admin) group(ctx context.Context, groupID string) (*api.DescribeGroupResponse, error) {
	var resp *api.DescribeGroupResponse
	err := a.coordinator(ctx, groupID, mayReadAgain, func(ctx context.Context, b api.Broker) (err error) {
		resp, err = b.DescribeGroup(ctx, &api.DescribeGroupRequest{Group: groupID})
		return err
	})
	return resp, err
}

func namesOf(tps []api.TopicPartition) []TopicPartition {
	names := make([]TopicPartition, len(tps))
	for i, tp := range tps {
		names[i] = TopicPartition{tp.Topic, tp.Partition}
	}
	slices.SortFunc(names, func(a, b TopicPartition) int { return fetch.Key(a).Compare(fetch.Key(b)) })
	return names
}

// coordinator calls fn with the coordinator of a group, and retries errors for which again is true.
func (a *Admin) coordinator(ctx context.Context, groupID string, again func(error) bool, fn func(context.Context, api.Broker) error) error {
	store := request.NewCoordinator(a.router, groupID)
	return request.Retry(ctx, adminAttempt, again, func(ctx context.Context) error {
		return store.Call(ctx, func(b api.Broker) error { return fn(ctx, b) })
	})
}

// DeleteGroup deletes a group without members, and its offsets. Errors: ErrUnknownGroup,
// ErrNonEmptyGroup, ErrInvalidGroupID.
func (a *Admin) DeleteGroup(ctx context.Context, groupID string) error {
	ctx, cancel := adminContext(ctx)
	defer cancel()
	err := a.coordinator(ctx, groupID, mayChangeAgain, func(ctx context.Context, b api.Broker) error {
		_, err := b.DeleteGroup(ctx, &api.DeleteGroupRequest{Group: groupID})
		return request.Outcome(err)
	})
	if err != nil {
		return fmt.Errorf("delete group %q: %w", groupID, err)
	}
	return nil
}

// DeleteOffsets deletes the committed offsets of a group for some partitions. Errors:
// ErrUnknownGroup; ErrGroupSubscribed if a member reads the topic; ErrInvalidRequest if no
// partition is given.
func (a *Admin) DeleteOffsets(ctx context.Context, groupID string, tps ...TopicPartition) error {
	ctx, cancel := adminContext(ctx)
	defer cancel()
	if err := a.deleteOffsets(ctx, groupID, tps); err != nil {
		return fmt.Errorf("delete offsets of group %q: %w", groupID, err)
	}
	return nil
}

func (a *Admin) deleteOffsets(ctx context.Context, groupID string, tps []TopicPartition) error {
	if len(tps) == 0 {
		return fmt.Errorf("%w: no partition is named", ErrInvalidRequest)
	}
	req := &api.DeleteOffsetsRequest{Group: groupID}
	for _, tp := range tps {
		req.Partitions = append(req.Partitions, api.TopicPartition{Topic: tp.Topic, Partition: tp.Partition})
	}
	return a.coordinator(ctx, groupID, mayChangeAgain, func(ctx context.Context, b api.Broker) error {
		resp, err := b.DeleteOffsets(ctx, req)
		if err != nil {
			return request.Outcome(err)
		}
		return errorsOf(resp.Results)
	})
}

func errorsOf(results []api.CommitResult) error {
	var errs []error
	for _, r := range results {
		if r.Err != nil {
			errs = append(errs, fmt.Errorf("%s/%d: %w", r.Topic, r.Partition, r.Err))
		}
	}
	return errors.Join(errs...)
}

// GroupSeek is a change of the committed offset of a group for a partition.
type GroupSeek struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	From      int64  `json:"from"` // the committed offset; -1 if there is none
	To        int64  `json:"to"`
}

// PlanGroupSeek calculates new offsets of a group for SeekGroup, and changes nothing. The position
// is StartEarliest, StartLatest, StartAt or StartAtTime. It applies to the given partitions, or to
// all topics for which the group has offsets. An offset outside the log becomes the nearest valid
// one. Errors: ErrUnknownGroup if no partition is given and the group has no offsets;
// ErrUnknownTopicOrPartition; ErrInvalidRequest for StartCommitted.
func (a *Admin) PlanGroupSeek(ctx context.Context, groupID string, to Start, tps ...TopicPartition) ([]GroupSeek, error) {
	ctx, cancel := adminContext(ctx)
	defer cancel()
	plan, err := a.planGroupSeek(ctx, groupID, to, tps)
	if err != nil {
		return nil, fmt.Errorf("plan a seek of group %q to %v: %w", groupID, to, err)
	}
	return plan, nil
}

func (a *Admin) planGroupSeek(ctx context.Context, groupID string, to Start, tps []TopicPartition) ([]GroupSeek, error) {
	if err := to.check(); err != nil || to == StartCommitted {
		return nil, fmt.Errorf("%w: %v is no place to go to: %w", ErrInvalidRequest, to, err)
	}
	stored, err := a.CommittedOffsets(ctx, groupID)
	if err != nil {
		return nil, err
	}
	partitions := make(map[string][]int32) // by topic; an empty list means all partitions
	for _, tp := range tps {
		partitions[tp.Topic] = append(partitions[tp.Topic], tp.Partition)
	}
	if len(tps) == 0 {
		for _, o := range stored {
			partitions[o.Topic] = nil
		}
	}
	if len(partitions) == 0 {
		return nil, fmt.Errorf("%w: it has no offsets stored", ErrUnknownGroup)
	}
	var plan []GroupSeek
	for name, ns := range partitions {
		seeks, err := a.seeksIn(ctx, name, to, ns)
		if err != nil {
			return nil, err
		}
		plan = append(plan, seeks...)
	}
	for i := range plan {
		s := &plan[i]
		at := slices.IndexFunc(stored, func(o CommittedOffset) bool { return o.Topic == s.Topic && o.Partition == s.Partition })
		if at >= 0 {
			s.From = stored[at].Offset
		}
	}
	slices.SortFunc(plan, func(a, b GroupSeek) int {
		return fetch.Key{Topic: a.Topic, Partition: a.Partition}.Compare(fetch.Key{Topic: b.Topic, Partition: b.Partition})
	})
	return plan, nil
}

// seeksIn returns the seeks to a position in the partitions of a topic.
func (a *Admin) seeksIn(ctx context.Context, name string, to Start, partitions []int32) ([]GroupSeek, error) {
	starts, err := a.listOffsets(ctx, name, StartEarliest, partitions)
	if err != nil {
		return nil, err
	}
	ends, err := a.listOffsets(ctx, name, StartLatest, partitions)
	if err != nil {
		return nil, err
	}
	var found []PartitionOffset
	if to.at.Kind == fetch.AtTime {
		if found, err = a.listOffsets(ctx, name, to, partitions); err != nil {
			return nil, err
		}
	}
	if len(ends) != len(starts) || found != nil && len(found) != len(starts) { // partitions were just added
		return nil, fmt.Errorf("%w: %s has other partitions now", mqerr.ErrUnknownTopicOrPartition, name)
	}
	seeks := make([]GroupSeek, len(starts))
	for i, start := range starts {
		offset := to.at.Value
		if found != nil {
			offset = found[i].Offset
		}
		if offset < 0 { // all records are older
			offset = ends[i].Offset
		}
		seeks[i] = GroupSeek{Topic: name, Partition: start.Partition, From: -1, To: min(max(offset, start.Offset), ends[i].Offset)}
	}
	return seeks, nil
}

// SeekGroup stores the To of each seek as the committed offset of the group. If the group has
// members, it fails with ErrNonEmptyGroup. With force it stores the offsets anyway, but running
// members continue at their own positions, and their next commit overwrites the offsets. Errors:
// ErrUnknownTopicOrPartition, ErrInvalidGroupID.
//
// A queue group uses a committed offset only when it first reads a partition. So without force,
// SeekGroup refuses it with ErrInvalidRequest. Delete the group, seek, and start its consumers.
func (a *Admin) SeekGroup(ctx context.Context, groupID string, seeks []GroupSeek, force bool) error {
	ctx, cancel := adminContext(ctx)
	defer cancel()
	if err := a.seekGroup(ctx, groupID, seeks, force); err != nil {
		return fmt.Errorf("seek group %q: %w", groupID, err)
	}
	return nil
}

func (a *Admin) seekGroup(ctx context.Context, groupID string, seeks []GroupSeek, force bool) error {
	req := &api.CommitOffsetsRequest{Group: groupID, MemberEpoch: api.NoMemberEpoch, Force: force}
	ids := make(map[string]uuid.UUID)
	for _, s := range seeks {
		if s.To < 0 {
			return fmt.Errorf("%w: offset %d of %s/%d is negative", ErrInvalidRequest, s.To, s.Topic, s.Partition)
		}
		if _, known := ids[s.Topic]; !known {
			t, err := a.topic(ctx, s.Topic)
			if err != nil {
				return err
			}
			ids[s.Topic] = t.ID
		}
		req.Offsets = append(req.Offsets, api.OffsetCommit{
			TopicPartition: api.TopicPartition{Topic: s.Topic, TopicID: ids[s.Topic], Partition: s.Partition},
			Offset:         s.To, LeaderEpoch: api.NoEpoch,
		})
	}
	if !force {
		switch d, err := a.group(ctx, groupID); {
		case errors.Is(err, ErrUnknownGroup):
		case err != nil:
			return err
		case d.Type == api.GroupQueue:
			return fmt.Errorf("%w: a queue group uses committed offsets only when it is new: delete the group, seek, and start its consumers", ErrInvalidRequest)
		}
	}
	err := a.coordinator(ctx, groupID, mayChangeAgain, func(ctx context.Context, b api.Broker) error {
		resp, err := b.CommitOffsets(ctx, req)
		if err != nil {
			return request.Outcome(err)
		}
		return errorsOf(resp.Results)
	})
	if errors.Is(err, ErrUnknownMember) {
		return fmt.Errorf("%w: stop its consumers first: %w", ErrNonEmptyGroup, err)
	}
	return err
}

// GroupInfo is the summary of a consumer group.
type GroupInfo struct {
	GroupID string     `json:"group_id"`
	State   GroupState `json:"state"`
	Members int        `json:"members"`
	Type    GroupType  `json:"type"` // empty if the group never had members
}

// ListGroups returns all groups that have members or offsets, by name.
func (a *Admin) ListGroups(ctx context.Context) ([]GroupInfo, error) {
	ctx, cancel := adminContext(ctx)
	defer cancel()
	found := make(map[string]GroupInfo)
	err := request.Retry(ctx, adminAttempt, mayReadAgain, func(ctx context.Context) error { return a.groupsOfAll(ctx, found) })
	if err != nil {
		return nil, fmt.Errorf("list groups: %w", err)
	}
	groups := make([]GroupInfo, 0, len(found))
	for _, name := range slices.Sorted(maps.Keys(found)) {
		groups = append(groups, found[name])
	}
	return groups, nil
}

// groupsOfAll asks each broker for the groups of which it has a replica. One answer is enough,
// because groups have several replicas. If answers differ, the one with more members counts.
func (a *Admin) groupsOfAll(ctx context.Context, found map[string]GroupInfo) error {
	brokers, err := a.router.Brokers(ctx)
	if err != nil {
		return err
	}
	var errs []error
	for _, info := range brokers {
		resp, err := a.groupsOf(ctx, info.ID)
		if err != nil {
			errs = append(errs, fmt.Errorf("broker %d: %w", info.ID, err))
			continue
		}
		for _, g := range resp.Groups {
			if had, ok := found[g.Group]; !ok || int(g.Members) > had.Members {
				found[g.Group] = GroupInfo{GroupID: g.Group, State: GroupState(g.State), Members: int(g.Members), Type: GroupType(g.Type)}
			}
		}
	}
	if len(errs) == len(brokers) {
		return errors.Join(errs...)
	}
	return nil
}

func (a *Admin) groupsOf(ctx context.Context, broker int32) (*api.ListGroupsResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, describePatience)
	defer cancel()
	b, err := a.router.Broker(ctx, broker)
	if err != nil {
		return nil, err
	}
	return b.ListGroups(ctx, &api.ListGroupsRequest{})
}

// CommittedOffset is the offset that a group has committed for a partition.
type CommittedOffset struct {
	Topic       string    `json:"topic"`
	TopicID     string    `json:"topic_id"` // UUID; a topic that is created again has a new one, and no offsets
	Partition   int32     `json:"partition"`
	Offset      int64     `json:"offset"`       // offset of the next record that the group reads
	LeaderEpoch int32     `json:"leader_epoch"` // leader epoch of the last record that the group has read; -1 if unknown
	Metadata    string    `json:"metadata,omitempty"`
	CommitTime  time.Time `json:"commit_time"`
}

// CommittedOffsets returns the committed offsets of a group, by topic and partition. For an unknown
// group, the result is empty. Errors: ErrInvalidGroupID.
func (a *Admin) CommittedOffsets(ctx context.Context, groupID string) ([]CommittedOffset, error) {
	ctx, cancel := adminContext(ctx)
	defer cancel()
	store := request.NewCoordinator(a.router, groupID)
	var stored []api.CommittedOffset
	err := request.Retry(ctx, adminAttempt, mayReadAgain, func(ctx context.Context) (err error) {
		stored, err = store.FetchOffsets(ctx, nil)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("committed offsets of %q: %w", groupID, err)
	}
	offsets := make([]CommittedOffset, 0, len(stored))
	for _, o := range stored {
		if o.Err != nil {
			return nil, fmt.Errorf("committed offsets of %q: %s/%d: %w", groupID, o.Topic, o.Partition, o.Err)
		}
		offsets = append(offsets, CommittedOffset{
			Topic: o.Topic, TopicID: o.TopicID.String(), Partition: o.Partition, Offset: o.Offset,
			LeaderEpoch: o.LeaderEpoch, Metadata: o.Metadata, CommitTime: time.UnixMilli(o.CommitTime),
		})
	}
	return offsets, nil
}

// PartitionLag is the progress of a group in a partition.
type PartitionLag struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	// CommittedOffset is the offset of the next record that the group reads; -1 if nothing is
	// committed.
	CommittedOffset int64     `json:"committed_offset"`
	CommitTime      time.Time `json:"commit_time,omitzero"`
	LogStart        int64     `json:"log_start"`      // -1 when unknown
	HighWatermark   int64     `json:"high_watermark"` // -1 when unknown
	// Lag is the number of records between the committed offset and the high watermark; -1 if
	// unknown. If nothing is committed, or if the committed offset was deleted, Lag counts from the
	// start of the log.
	Lag int64 `json:"lag"`
}

// GroupLag returns the lag of a group for each partition that its members read or for which it has
// committed offsets, by topic and partition. Values of leaders that do not answer within two
// seconds are unknown. Errors: ErrUnknownGroup, ErrInvalidGroupID.
//
// For a queue group, Lag is the number of unfinished records, including delayed ones, and
// CommittedOffset is the offset of the first of them.
func (a *Admin) GroupLag(ctx context.Context, groupID string) ([]PartitionLag, error) {
	ctx, cancel := adminContext(ctx)
	defer cancel()
	lags, err := a.groupLag(ctx, groupID)
	if err == nil && len(lags) == 0 {
		err = fmt.Errorf("%w: it reads nothing and has no offsets stored", ErrUnknownGroup)
	}
	if err != nil {
		return nil, fmt.Errorf("lag of group %q: %w", groupID, err)
	}
	return lags, nil
}

func (a *Admin) groupLag(ctx context.Context, groupID string) ([]PartitionLag, error) {
	committed, err := a.CommittedOffsets(ctx, groupID)
	if err != nil {
		return nil, err
	}
	topics := make(map[string][]CommittedOffset)
	for _, c := range committed {
		topics[c.Topic] = append(topics[c.Topic], c)
	}
	d, err := a.DescribeGroup(ctx, groupID)
	if err != nil && !errors.Is(err, ErrUnknownGroup) {
		return nil, err
	}
	if d.Type == GroupQueue {
		return a.queueLag(ctx, groupID)
	}
	for _, m := range d.Members {
		for _, tp := range slices.Concat(m.Assigned, m.Target) {
			if _, known := topics[tp.Topic]; !known {
				topics[tp.Topic] = nil
			}
		}
	}
	var lags []PartitionLag
	for _, name := range slices.Sorted(maps.Keys(topics)) {
		info, err := a.DescribeTopic(ctx, name)
		switch {
		case err == nil:
			lags = append(lags, lagsOf(info, topics[name])...)
		case !errors.Is(err, ErrUnknownTopicOrPartition): // the topic may just have been deleted
			return nil, err
		}
	}
	return lags, nil
}

// lagsOf calculates the lag in each partition of a topic from the committed offsets.
func lagsOf(t TopicInfo, committed []CommittedOffset) []PartitionLag {
	lags := make([]PartitionLag, len(t.Partitions))
	for i, p := range t.Partitions {
		lags[i] = PartitionLag{
			Topic: t.Name, Partition: p.Partition, CommittedOffset: -1,
			LogStart: p.LogStart, HighWatermark: p.HighWatermark, Lag: -1,
		}
	}
	for _, c := range committed {
		if c.TopicID == t.ID && c.Partition >= 0 && int(c.Partition) < len(lags) {
			lags[c.Partition].CommittedOffset, lags[c.Partition].CommitTime = c.Offset, c.CommitTime
		}
	}
	for i := range lags {
		if l := &lags[i]; l.HighWatermark >= 0 {
			l.Lag = max(l.HighWatermark-max(l.CommittedOffset, l.LogStart), 0)
		}
	}
	return lags
}

func (a *Admin) queueLag(ctx context.Context, groupID string) ([]PartitionLag, error) {
	queues, err := a.describeQueue(ctx, groupID, 0, nil)
	if err != nil {
		return nil, err
	}
	var info TopicInfo
	lags := make([]PartitionLag, len(queues))
	for i, q := range queues {
		if i == 0 || q.Topic != queues[i-1].Topic {
			if info, err = a.DescribeTopic(ctx, q.Topic); err != nil && !request.UnknownTopic(err) {
				return nil, err
			}
		}
		l := PartitionLag{Topic: q.Topic, Partition: q.Partition, CommittedOffset: -1, LogStart: -1, HighWatermark: -1, Lag: -1}
		if int(q.Partition) < len(info.Partitions) {
			l.LogStart, l.HighWatermark = info.Partitions[q.Partition].LogStart, info.Partitions[q.Partition].HighWatermark
		}
		if !q.Unknown {
			l.CommittedOffset, l.Lag = q.FirstUnfinished, q.Unfinished()
		}
		lags[i] = l
	}
	return lags, nil
}

// RecordState is the state of an unfinished record in a queue group.
type RecordState string

// States of unfinished records.
const (
	RecordDue      = RecordState(api.RecordDue)      // waits for a member; includes records that the leader has not examined yet
	RecordWaiting  = RecordState(api.RecordWaiting)  // waits for a retry, or for its DeliverAt
	RecordLocked   = RecordState(api.RecordLocked)   // a member has received it
	RecordBlocked  = RecordState(api.RecordBlocked)  // waits for an earlier record with the same key
	RecordRejected = RecordState(api.RecordRejected) // its dead letter is not stored yet
)

// QueueCounts counts the records of a queue group in a partition.
type QueueCounts struct {
	// Unfinished records, by RecordState.
	Due      int64 `json:"due"`
	Waiting  int64 `json:"waiting"`
	Locked   int64 `json:"locked"`
	Blocked  int64 `json:"blocked"`
	Rejected int64 `json:"rejected"`

	NextDue         time.Time `json:"next_due,omitzero"` // of the first waiting record; zero if there is none
	FirstUnfinished int64     `json:"first_unfinished"`  // an offset; the high watermark if all records are finished

	// Totals since the group began to read the partition.
	Accepted    int64 `json:"accepted"`
	DeadLetters int64 `json:"dead_letters"`
	Deleted     int64 `json:"deleted"` // by retention or a trim, before they were finished
}

// Unfinished returns the number of records in all states.
func (c QueueCounts) Unfinished() int64 { return c.Due + c.Waiting + c.Locked + c.Blocked + c.Rejected }

func queueCounts(c api.QueueCounts) QueueCounts {
	return QueueCounts{
		Due: c.Due, Waiting: c.Waiting, Locked: c.Locked, Blocked: c.Blocked, Rejected: c.Rejected,
		NextDue: dueTime(c.NextDue), FirstUnfinished: c.FirstUnfinished,
		Accepted: c.Accepted, DeadLetters: c.DeadLetters, Deleted: c.Deleted,
	}
}

func dueTime(ms int64) time.Time {
	if ms <= 0 {
		return time.Time{}
	}
	// A Kafka client can set any time, but JSON has no years after 9999.
	return time.UnixMilli(min(ms, time.Date(9999, 1, 1, 0, 0, 0, 0, time.UTC).UnixMilli()))
}

// QueuePartition is the state of a queue group in a partition.
type QueuePartition struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Unknown   bool   `json:"unknown,omitempty"` // no leader has answered, so the fields below are zero
	QueueCounts
	DeadLetterTopic string `json:"dead_letter_topic"`
	// Records has due records first, in about the order of their delivery. Then follow waiting records
	// by time, and locked, blocked and rejected records.
	Records []QueuedRecord `json:"records,omitempty"`
}

// QueuedRecord is an unfinished record of a queue group.
type QueuedRecord struct {
	Offset     int64       `json:"offset"`
	State      RecordState `json:"state"`
	Deliveries int         `json:"deliveries"`          // so far
	Due        time.Time   `json:"due,omitzero"`        // of a waiting record
	MemberID   string      `json:"member_id,omitempty"` // of a locked record
	Reason     string      `json:"reason,omitempty"`    // why the last attempt has failed
}

// DescribeQueue returns the state of a queue group in the given partitions, or in all partitions of the
// topics that it has read, by topic and partition. For each partition and RecordState, it lists up to
// maxRecords records, which is 0 to 4096. A partition is Unknown if its leader does not answer within
// two seconds. Errors: ErrUnknownGroup, ErrInvalidGroupID; ErrInvalidRequest for another type of
// group; ErrUnknownTopicOrPartition if the group does not read a given partition.
func (a *Admin) DescribeQueue(ctx context.Context, groupID string, maxRecords int, tps ...TopicPartition) ([]QueuePartition, error) {
	ctx, cancel := adminContext(ctx)
	defer cancel()
	queues, err := a.describeQueue(ctx, groupID, maxRecords, tps)
	if err != nil {
		return nil, fmt.Errorf("describe queue group %q: %w", groupID, err)
	}
	return queues, nil
}

// maxQueueRequests limits the concurrent requests of a DescribeQueue.
const maxQueueRequests = 64

func (a *Admin) describeQueue(ctx context.Context, groupID string, maxRecords int, tps []TopicPartition) ([]QueuePartition, error) {
	if maxRecords < 0 || maxRecords > api.MaxAcquire {
		return nil, fmt.Errorf("%w: %d records: want 0 to %d", ErrInvalidRequest, maxRecords, api.MaxAcquire)
	}
	queues, err := a.queues(ctx, groupID, tps)
	if err != nil {
		return nil, err
	}
	found, errs := make([]QueuePartition, len(queues)), make([]error, len(queues))
	var all sync.WaitGroup
	for first := range min(len(queues), maxQueueRequests) {
		all.Go(func() {
			for i := first; i < len(queues); i += maxQueueRequests {
				found[i], errs[i] = a.queuePartition(ctx, &api.DescribeQueueRequest{Queue: queues[i], MaxRecords: maxRecords})
			}
		})
	}
	all.Wait()
	return found, cmp.Or(errs...)
}

// queues returns the given partitions of a queue group, or all of them.
func (a *Admin) queues(ctx context.Context, groupID string, tps []TopicPartition) ([]api.Queue, error) {
	d, err := a.group(ctx, groupID)
	if err != nil {
		return nil, err
	}
	if d.Type != api.GroupQueue {
		return nil, fmt.Errorf("%w: it is not a queue group", ErrInvalidRequest)
	}
	var queues []api.Queue
	for _, name := range d.QueueTopics {
		t, err := a.topic(ctx, name)
		if err != nil && !request.UnknownTopic(err) { // the topic may just have been deleted
			return nil, err
		}
		for p := range int32(len(t.Partitions)) {
			if len(tps) == 0 || slices.Contains(tps, TopicPartition{name, p}) {
				tp := api.TopicPartition{Topic: name, TopicID: t.ID, Partition: p}
				queues = append(queues, api.Queue{TopicPartition: tp, Group: groupID, QueueID: d.QueueID})
			}
		}
	}
	for _, tp := range tps {
		if !slices.ContainsFunc(queues, func(q api.Queue) bool { return tp == TopicPartition{q.Topic, q.Partition} }) {
			return nil, fmt.Errorf("%w: the group does not read %v", ErrUnknownTopicOrPartition, tp)
		}
	}
	return queues, nil
}

func (a *Admin) queuePartition(ctx context.Context, req *api.DescribeQueueRequest) (QueuePartition, error) {
	q := QueuePartition{Topic: req.Topic, Partition: req.Partition}
	patient, cancel := context.WithTimeout(ctx, describePatience)
	defer cancel()
	var resp *api.DescribeQueueResponse
	err := request.Retry(patient, describePatience, fetch.Transient, func(ctx context.Context) error {
		return request.Leader(ctx, a.router, req.TopicPartition, func(b api.Broker) (err error) {
			resp, err = b.DescribeQueue(ctx, req)
			return err
		})
	})
	if err != nil {
		if q.Unknown = true; patient.Err() != nil && ctx.Err() == nil {
			return q, nil
		}
		return q, fmt.Errorf("%s/%d: %w", q.Topic, q.Partition, err)
	}
	q.QueueCounts, q.DeadLetterTopic = queueCounts(resp.QueueCounts), resp.DeadLetterTopic
	for _, r := range resp.Records {
		q.Records = append(q.Records, QueuedRecord{
			Offset: r.Offset, State: RecordState(r.State), Deliveries: int(r.Deliveries), Due: dueTime(r.Due), MemberID: r.MemberID, Reason: r.Reason,
		})
	}
	return q, nil
}

// QueueAction is a change that an operator makes to records of a queue group.
type QueueAction string

// Actions for AlterQueue.
const (
	QueueRetry  QueueAction = "retry"  // waiting and locked records become due now
	QueueSkip   QueueAction = "skip"   // the records are finished, without a dead letter
	QueueReject QueueAction = "reject" // the records become dead letters
)

// QueueChange is an action for unfinished records of a partition. Set either Offsets or AllRetries.
type QueueChange struct {
	Topic      string
	Partition  int32
	Action     QueueAction
	Offsets    []int64
	AllRetries bool   // all records that wait for a retry; not those that wait for their DeliverAt
	Reason     string // of QueueReject, for HeaderDeadLetterError. Default "rejected by an operator"
}

// AlterQueue retries, skips or rejects records of a queue group, also while its members run. A member
// loses its lock on a changed record. Finished records are ignored. AlterQueue returns the number of
// changed records, also after an error. Errors: those of DescribeQueue; ErrUnknownGroup if no member
// has read the partition yet.
func (a *Admin) AlterQueue(ctx context.Context, groupID string, change QueueChange) (int64, error) {
	ctx, cancel := adminContext(ctx)
	defer cancel()
	changed, err := a.alterQueue(ctx, groupID, change)
	if err != nil {
		err = fmt.Errorf("alter queue group %q in %s/%d: %w", groupID, change.Topic, change.Partition, err)
	}
	return changed, err
}

func (a *Admin) alterQueue(ctx context.Context, groupID string, c QueueChange) (changed int64, err error) {
	ack, known := map[QueueAction]api.AckType{QueueRetry: api.AckRelease, QueueSkip: api.AckAccept, QueueReject: api.AckReject}[c.Action]
	switch {
	case !known:
		return 0, fmt.Errorf("%w: action %q is none of retry, skip, reject", ErrInvalidRequest, c.Action)
	case c.AllRetries == (len(c.Offsets) > 0):
		return 0, fmt.Errorf("%w: set either Offsets or AllRetries", ErrInvalidRequest)
	case !c.AllRetries && slices.Min(c.Offsets) < 0:
		return 0, fmt.Errorf("%w: offset %d is negative", ErrInvalidRequest, slices.Min(c.Offsets))
	}
	queues, err := a.queues(ctx, groupID, []TopicPartition{{c.Topic, c.Partition}})
	if err != nil {
		return 0, err
	}
	req := &api.AlterQueueRequest{Queue: queues[0], Type: ack}
	if c.Action == QueueReject {
		req.Reason = cmp.Or(deadletter.Truncate(c.Reason, api.MaxReasonBytes), "rejected by an operator")
	}
	for rest := c.Offsets; ; {
		n := min(len(rest), api.MaxAcquire)
		req.Offsets, rest = rest[:n], rest[n:]
		err := request.Retry(ctx, adminDeadline, mayChangeAgain, func(ctx context.Context) error {
			return request.Leader(ctx, a.router, req.TopicPartition, func(b api.Broker) error {
				resp, err := b.AlterQueue(ctx, req)
				if err == nil {
					changed += resp.Changed
				}
				return request.Outcome(err)
			})
		})
		if err != nil || len(rest) == 0 {
			return changed, err
		}
	}
}
