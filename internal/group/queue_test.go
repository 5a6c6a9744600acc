package group_test

import (
	"encoding/hex"
	"errors"
	"reflect"
	"testing"

	"github.com/google/uuid"

	"github.com/raftmq/mq/internal/group"
	"github.com/raftmq/mq/internal/mqerr"
)

func TestQueueMember_LearnsEachChangeOfItsAssignment(t *testing.T) {
	t.Parallel()
	all := []group.Topic{{Name: "t", ID: uuid.UUID{1}, Partitions: 2}, {Name: "u", ID: uuid.UUID{2}, Partitions: 1}}
	s := &group.State{}
	beat := func(id string, epoch int32, pattern string, partitions int, known bool) int32 {
		t.Helper()
		h := &group.Heartbeat{MemberID: id, Epoch: epoch, Subscription: group.Subscription{Pattern: pattern, Queue: true}}
		var out group.Output
		s, out = s.Next(group.Input{Topics: group.NewTopics(all), Heartbeats: []*group.Heartbeat{h}, MaxMembers: 2, QueueID: 7 + s.Revision})
		if a := out.Answers[0]; a.Err != nil || len(a.Assigned) != partitions || a.Known != known || a.QueueID != 7 {
			t.Fatalf("%+v", a)
		}
		return out.Answers[0].Epoch
	}
	a := beat("a", 0, ".*", 3, false)
	b := beat("b", 0, "t", 2, false)
	beat("a", a, ".*", 3, true)
	beat("b", b, "u", 1, false) // the response is lost
	b = beat("b", b, "u", 1, false)
	beat("b", b, "u", 1, true)
	all[0].Partitions++
	a = beat("a", a, ".*", 4, false)
	beat("a", a, ".*", 4, true)
}

func TestQueue_StoredFormat(t *testing.T) {
	t.Parallel()
	s := &group.State{Revision: 4, Epoch: 5, Members: map[string]*group.Member{}, Queue: group.Queue{ID: 7, Active: true, Changed: 3, Topics: []uuid.UUID{{9}}}}
	b := s.EncodeHeader()
	if got := hex.EncodeToString(b); got != "030405"+"0000000000000000"+"0000"+"070301"+"09000000000000000000000000000000"+"02" {
		t.Errorf("header %s", got)
	}
	if got, _, err := group.DecodeHeader(b); err != nil || !reflect.DeepEqual(got, s) {
		t.Errorf("%+v, %v", got, err)
	}
	for n := range b {
		if _, _, err := group.DecodeHeader(b[:n]); !errors.Is(err, mqerr.ErrCorruptLog) {
			t.Errorf("%d bytes: %v", n, err)
		}
	}
}
