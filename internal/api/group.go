package api

import (
	"context"
	"time"
)

// Groups has the calls about consumer groups and their offsets.
type Groups interface {
	// GroupHeartbeat joins and leaves a group, keeps the session of a member alive, and exchanges
	// its assignment (KIP-848). It waits up to MaxWait for a new assignment.
	GroupHeartbeat(ctx context.Context, req *GroupHeartbeatRequest) (*GroupHeartbeatResponse, error)

	CommitOffsets(ctx context.Context, req *CommitOffsetsRequest) (*CommitOffsetsResponse, error)

	FetchOffsets(ctx context.Context, req *FetchOffsetsRequest) (*FetchOffsetsResponse, error)

	// DeleteOffsets deletes committed offsets of a group. KIP-496.
	DeleteOffsets(ctx context.Context, req *DeleteOffsetsRequest) (*DeleteOffsetsResponse, error)

	ListGroups(ctx context.Context, req *ListGroupsRequest) (*ListGroupsResponse, error)

	DescribeGroup(ctx context.Context, req *DescribeGroupRequest) (*DescribeGroupResponse, error)

	// DeleteGroup deletes a group without members, and its offsets.
	DeleteGroup(ctx context.Context, req *DeleteGroupRequest) (*DeleteGroupResponse, error)

	// ConfigureGroup changes and returns the configs of a group, which only Kafka's share consumers use.
	// The group need not exist, and DeleteGroup does not delete its configs.
	ConfigureGroup(ctx context.Context, req *ConfigureGroupRequest) (*ConfigureGroupResponse, error)
}

func (h handled) GroupHeartbeat(ctx context.Context, q *GroupHeartbeatRequest) (*GroupHeartbeatResponse, error) {
	return handle(ctx, h, "GroupHeartbeat", q, Broker.GroupHeartbeat)
}

func (h handled) CommitOffsets(ctx context.Context, q *CommitOffsetsRequest) (*CommitOffsetsResponse, error) {
	return handle(ctx, h, "CommitOffsets", q, Broker.CommitOffsets)
}

func (h handled) FetchOffsets(ctx context.Context, q *FetchOffsetsRequest) (*FetchOffsetsResponse, error) {
	return handle(ctx, h, "FetchOffsets", q, Broker.FetchOffsets)
}

func (h handled) DeleteOffsets(ctx context.Context, q *DeleteOffsetsRequest) (*DeleteOffsetsResponse, error) {
	return handle(ctx, h, "DeleteOffsets", q, Broker.DeleteOffsets)
}

func (h handled) ListGroups(ctx context.Context, q *ListGroupsRequest) (*ListGroupsResponse, error) {
	return handle(ctx, h, "ListGroups", q, Broker.ListGroups)
}

func (h handled) DescribeGroup(ctx context.Context, q *DescribeGroupRequest) (*DescribeGroupResponse, error) {
	return handle(ctx, h, "DescribeGroup", q, Broker.DescribeGroup)
}

func (h handled) DeleteGroup(ctx context.Context, q *DeleteGroupRequest) (*DeleteGroupResponse, error) {
	return handle(ctx, h, "DeleteGroup", q, Broker.DeleteGroup)
}

func (h handled) ConfigureGroup(ctx context.Context, q *ConfigureGroupRequest) (*ConfigureGroupResponse, error) {
	return handle(ctx, h, "ConfigureGroup", q, Broker.ConfigureGroup)
}

// Limits of the timeouts of a member. A session must be longer than an election.
const (
	MinSession   = time.Second
	MaxSession   = 30 * time.Minute
	MaxRebalance = 24 * time.Hour
)

// Special member epochs. KIP-848.
const (
	JoinEpoch        int32 = 0  // the member is new, or has lost all its partitions
	LeaveEpoch       int32 = -1 // the member leaves
	LeaveStaticEpoch int32 = -2 // a static member leaves, and keeps its partitions until its session expires
	NoMemberEpoch    int32 = -1 // in commits: the consumer is not a member, and has fixed partitions
)

// GroupHeartbeatRequest is a heartbeat of a member. It always has the full state of the member, so
// a lost request or response does no harm.
type GroupHeartbeatRequest struct {
	Group       string
	MemberID    string // chosen by the client, new for each consumer (KIP-1082); see group.MemberPrefix
	MemberEpoch int32  // of the last response, or JoinEpoch, LeaveEpoch, LeaveStaticEpoch
	InstanceID  string // empty if the member is not static
	ClientID    string // for people
	ClientHost  string // for people; set by the server, and not sent to other brokers
	GroupSubscription

	// Owned has all partitions that the member still reads. Revoked partitions that are missing
	// here are released.
	Owned []TopicPartition

	// MaxWait is how long the response may wait for a new assignment. The session is renewed only
	// at the beginning of the wait.
	MaxWait time.Duration
}

// GroupSubscription has the topics and settings of a member.
type GroupSubscription struct {
	Topics  []string
	Pattern string // RE2, matches whole topic names; in addition to Topics
	// Assignor is AssignUniform, the default, or AssignRange. The group uses the most frequent one.
	Assignor string
	// SessionTimeout is the time without a heartbeat after which the member is removed. Default 0:
	// that of the broker. Kafka: group.consumer.session.timeout.ms.
	SessionTimeout time.Duration
	// RebalanceTimeout is the time in which the member must release revoked partitions. Default 0:
	// that of the broker. Kafka: max.poll.interval.ms, as used by KIP-848.
	RebalanceTimeout time.Duration
	// Queue makes the member one of a queue group: see Queues. It is assigned all partitions of its
	// topics, and releases none.
	Queue bool
}

// Assignors.
const (
	AssignUniform = "uniform" // equal numbers of partitions, with as few moves as possible
	AssignRange   = "range"   // equal partition numbers of different topics go to the same member
)

// GroupHeartbeatResponse has the assignment of a member. The member releases all other partitions,
// reports that in its next heartbeat, and may then get more.
type GroupHeartbeatResponse struct {
	MemberEpoch int32
	Interval    time.Duration // until the next heartbeat, at most
	Assignment  []TopicPartition
	QueueID     uint64 // for a member of a queue group: see DescribeGroupResponse.QueueID
}

// CommitOffsetsRequest commits offsets of a group. A consumer with fixed partitions has no
// MemberID, and the epoch NoMemberEpoch. If the group has members, it gets ErrUnknownMember, unless
// Force is set.
type CommitOffsetsRequest struct {
	Group       string
	MemberID    string
	InstanceID  string // only of a static classic member
	MemberEpoch int32  // the generation, if the member is a classic one
	Force       bool
	Offsets     []OffsetCommit
}

// OffsetCommit is the offset of the next record that the group will read in a partition.
type OffsetCommit struct {
	TopicPartition
	Offset      int64
	LeaderEpoch int32
	Metadata    string
}

// CommitOffsetsResponse has a result for each partition, in order.
type CommitOffsetsResponse struct {
	Results []CommitResult
}

// CommitResult is the result of one commit. ErrStaleMemberEpoch means that the partition was
// assigned to another member since MemberEpoch.
type CommitResult struct {
	TopicPartition
	Err error
}

// FetchOffsetsRequest requests committed offsets of a group. Partitions nil means all.
type FetchOffsetsRequest struct {
	Group      string
	Partitions []TopicPartition

	// Elect makes the brokers elect a coordinator if the group has none yet. Otherwise any broker
	// answers for such a group. Only within the process.
	Elect bool
}

// FetchOffsetsResponse lists committed offsets.
type FetchOffsetsResponse struct {
	Offsets []CommittedOffset
}

// CommittedOffset is a committed offset of a group. Offset is -1 if there is none.
type CommittedOffset struct {
	TopicPartition
	Offset      int64
	LeaderEpoch int32
	MemberEpoch int32
	Metadata    string
	CommitTime  int64 // ms since 1970
	Err         error
}

// DeleteOffsetsRequest deletes committed offsets of a group.
type DeleteOffsetsRequest struct {
	Group      string
	Partitions []TopicPartition
}

// DeleteOffsetsResponse has a result for each partition, in order.
// ErrGroupSubscribed means that a member reads the topic.
type DeleteOffsetsResponse struct {
	Results []CommitResult
}

// ListGroupsRequest requests all groups of which the broker has a replica.
type ListGroupsRequest struct {
	Coordinated bool // not those that another broker coordinates; only within the process
}

// ListGroupsResponse lists groups by name.
type ListGroupsResponse struct {
	Groups []GroupInfo
}

// GroupInfo is the summary of a group.
type GroupInfo struct {
	Group        string
	State        GroupState
	Members      int32
	Type         GroupType
	ProtocolType string // of classic members
}

// GroupType is the protocol of the current members of a group, or of the last ones. It is empty if
// the group had none.
type GroupType string

// The types.
const (
	GroupConsumer GroupType = "consumer" // KIP-848: see Groups.GroupHeartbeat
	GroupClassic  GroupType = "classic"  // see ClassicGroups
	GroupQueue    GroupType = "queue"    // see Queues. Kafka: share
)

// GroupState is the state of a group, as in Kafka.
type GroupState string

// The states.
const (
	GroupEmpty       GroupState = "empty"       // no members, only offsets
	GroupReconciling GroupState = "reconciling" // a rebalance is in progress
	GroupStable      GroupState = "stable"      // each member has its target assignment
)

// DescribeGroupRequest requests a group. Errors: ErrUnknownGroup.
type DescribeGroupRequest struct {
	Group string
	// Linearizable makes the response, and ErrUnknownGroup, include all changes of the group that were
	// committed before the call. It costs a round trip to a majority of the replicas.
	Linearizable bool
}

// DescribeGroupResponse is a group with its members, by id.
type DescribeGroupResponse struct {
	Group           string
	State           GroupState
	Coordinator     int32 // broker id
	Epoch           int32 // increases with each change of members, subscriptions or topics
	AssignmentEpoch int32 // epoch of the targets
	Assignor        string
	Members         []GroupMember
	Type            GroupType
	ProtocolType    string // of classic members; others than "consumer" have no topics and partitions

	// QueueID is 0 if the group never was a queue group. If the group is deleted and created again, it
	// gets a larger QueueID, by which partitions know that their delivery state is out of date.
	QueueID uint64
	// QueueTopics has the existing topics that the group has ever read as a queue group, sorted.
	QueueTopics []string
}

// GroupMember is a member of a group.
type GroupMember struct {
	MemberID   string
	InstanceID string
	ClientID   string
	ClientHost string // only of a Kafka client
	Epoch      int32
	GroupSubscription
	Assigned []TopicPartition // partitions that it may read
	Target   []TopicPartition // its assignment when the rebalance is complete
	Revoking []TopicPartition // partitions that it has not released yet

	Heard   time.Duration // since its last heartbeat
	Expires time.Duration // until it is removed if it sends no heartbeat; 0 if unknown

	// Only of a classic member. The formats of Metadata, its subscription, and of Assignment are
	// defined by the protocol type.
	Metadata   []byte
	Assignment []byte
}

// DeleteGroupRequest deletes a group. Errors: ErrNonEmptyGroup if it has members.
type DeleteGroupRequest struct {
	Group string
}

// DeleteGroupResponse is empty.
type DeleteGroupResponse struct{}

// ConfigureGroupRequest changes configs of a group: see group.DefaultConfigs. Without changes, it is a
// linearizable read. Errors: ErrInvalidConfig.
type ConfigureGroupRequest struct {
	Group        string
	Set          map[string]string
	Reset        []string // to their defaults
	ValidateOnly bool
}

// ConfigureGroupResponse has all that a broker needs to acquire records for a share consumer.
type ConfigureGroupResponse struct {
	Configs map[string]string // only those that were set
	QueueID uint64            // see DescribeGroupResponse.QueueID
}
