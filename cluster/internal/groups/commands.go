package groups

import (
	"errors"

	"github.com/google/uuid"
)

// CommitOffsets is the body of command.CommitOffsets.
type CommitOffsets struct {
	Group       string   `json:"group"`
	MemberID    string   `json:"member_id,omitempty"`
	MemberEpoch int32    `json:"member_epoch"`
	Force       bool     `json:"force,omitempty"` // allow a commit without MemberID if the group has members
	Offsets     []Offset `json:"offsets"`
}

// Offset is an offset to commit or to delete. A deletion uses only TopicID and Partition.
type Offset struct {
	TopicID     uuid.UUID `json:"topic_id"`
	Partition   int32     `json:"partition"`
	Offset      int64     `json:"offset"`
	LeaderEpoch int32     `json:"leader_epoch"`
	Metadata    string    `json:"metadata,omitempty"`
}

// ChangeGroup is the body of command.ChangeGroup: it replaces a revision of a group by the next
// one.
type ChangeGroup struct {
	Group    string   `json:"group"`
	Revision uint64   `json:"revision"` // the revision to replace; 0 for a new group
	Header   []byte   `json:"header"`
	Classic  bool     `json:"classic,omitempty"` // Header has classic members, for which all brokers need a newer version
	Queue    bool     `json:"queue,omitempty"`   // Header has a group.Queue, which needs a newer version too
	Put      []Member `json:"put,omitempty"`
	Deleted  []string `json:"deleted,omitempty"`
}

// Member is a new or changed member.
type Member struct {
	ID     string `json:"id"`
	Record []byte `json:"record"`
}

// Delete is the body of command.DeleteGroup, DeleteOffsets and ExpireGroup. DeleteOffsets and
// ExpireGroup change nothing if the group has another revision.
type Delete struct {
	Group    string   `json:"group"`
	Revision uint64   `json:"revision,omitempty"`
	Offsets  []Offset `json:"offsets,omitempty"`
	Before   int64    `json:"before,omitempty"` // for ExpireGroup: offsets with a smaller stamp are too old
}

// Configure is the body of command.ConfigureGroup.
type Configure struct {
	Group string            `json:"group"`
	Set   map[string]string `json:"set,omitempty"`
	Reset []string          `json:"reset,omitempty"`
}

// errChanged is the error for a command that was computed from an older revision. The coordinator
// computes it again, so clients do not see this error.
var errChanged = errors.New("mq: the group has changed since the command was computed")
