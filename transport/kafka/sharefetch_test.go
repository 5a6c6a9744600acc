package kafka

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/raftmq/mq/internal/api"
	"github.com/raftmq/mq/internal/mqerr"
	"github.com/raftmq/mq/internal/record"
)

type ackBatch = kmsg.ShareAcknowledgeRequestTopicPartitionAcknowledgementBatch

// fakeQueue is a broker whose partitions always have the records 7, 2, 8 and 9. Record 2 is a suspect.
// The lock of record 9 is lost.
type fakeQueue struct {
	*peer
	server   *Server
	id       atomic.Uint64
	requests chan *api.AcquireRequest
}

func newFakeQueue(t *testing.T, methods ...any) *fakeQueue {
	t.Helper()
	f := &fakeQueue{requests: make(chan *api.AcquireRequest, 100)}
	f.id.Store(1)
	f.server = serve(t, Config{}, append([]any{f.acquire, func(context.Context, *api.ConfigureGroupRequest) (*api.ConfigureGroupResponse, error) {
		return &api.ConfigureGroupResponse{QueueID: f.id.Load()}, nil
	}, func(_ context.Context, q *api.AwaitRecordsRequest) (*api.AwaitRecordsResponse, error) {
		res := &api.AwaitRecordsResponse{}
		for _, tp := range q.Partitions {
			res.Partitions = append(res.Partitions, api.AvailableRecords{TopicPartition: tp, Available: 4})
		}
		return res, nil
	}}, methods...)...)
	f.peer = connect(t, f.server)
	return f
}

func (f *fakeQueue) acquire(_ context.Context, q *api.AcquireRequest) (res *api.AcquireResponse, err error) {
	if q.QueueID != f.id.Load() {
		return nil, mqerr.ErrUnknownMember
	}
	f.requests <- q
	res = &api.AcquireResponse{Deliveries: []api.Delivery{{Offset: 7, Count: 1}, {Offset: 2, Count: 5, Suspect: true}, {Offset: 8, Count: 1}, {Offset: 9, Count: 2}}[:min(q.MaxRecords, 4)]}
	if slices.ContainsFunc(q.Acks, func(a api.Ack) bool { return a.Offset == 9 }) {
		res.Lost = []int64{9}
	}
	var b record.Builder
	for _, d := range res.Deliveries {
		b.Append(nil, fmt.Append(nil, d.Offset), nil, 1)
	}
	if b.Len() > 0 {
		res.Batch, err = b.Seal(record.BuildOptions{ProducerID: record.NoProducerID})
	}
	return res, err
}

// next returns the next request that the broker has received.
func (f *fakeQueue) next() *api.AcquireRequest {
	f.t.Helper()
	select {
	case q := <-f.requests:
		return q
	case <-time.After(30 * time.Second):
		f.t.Fatal("no request")
		return nil
	}
}

func shareFetchRequest(member string, epoch, partitions, records int32) *kmsg.ShareFetchRequest {
	topic := kmsg.ShareFetchRequestTopic{TopicID: [16]byte{1}}
	for p := range partitions {
		topic.Partitions = append(topic.Partitions, kmsg.ShareFetchRequestTopicPartition{Partition: p})
	}
	return &kmsg.ShareFetchRequest{Version: 2, GroupID: new("g"), MemberID: &member, ShareSessionEpoch: epoch, MaxRecords: records, MaxBytes: 1000, Topics: []kmsg.ShareFetchRequestTopic{topic}}
}

func (f *fakeQueue) fetch(member string, epoch, partitions, records int32) *kmsg.ShareFetchResponse {
	f.t.Helper()
	return ask[*kmsg.ShareFetchResponse](f.peer, shareFetchRequest(member, epoch, partitions, records), 2)
}

// ack returns the error code of the request, or else of the partition.
func (f *fakeQueue) ack(epoch int32, batches ...ackBatch) int16 {
	f.t.Helper()
	a := ask[*kmsg.ShareAcknowledgeResponse](f.peer, &kmsg.ShareAcknowledgeRequest{GroupID: new("g"), MemberID: new("m"), ShareSessionEpoch: epoch, Topics: []kmsg.ShareAcknowledgeRequestTopic{
		{TopicID: [16]byte{1}, Partitions: []kmsg.ShareAcknowledgeRequestTopicPartition{{AcknowledgementBatches: batches}}},
	}}, 2)
	if a.ErrorCode != 0 {
		return a.ErrorCode
	}
	return a.Topics[0].Partitions[0].ErrorCode
}

func acks(first, last int64, types ...int8) ackBatch {
	return ackBatch{FirstOffset: first, LastOffset: last, AcknowledgeTypes: types}
}

func TestShareFetch_ReturnsRecordsByOffset(t *testing.T) {
	t.Parallel()
	f := newFakeQueue(t)
	p := f.fetch("m", 0, 1, 10).Topics[0].Partitions[0]
	var got []string
	for _, a := range p.AcquiredRecords {
		batch, rest, _ := record.Next(p.Records)
		p.Records = rest
		got = append(got, fmt.Sprintf("%d-%dx%d", a.FirstOffset, a.LastOffset, a.DeliveryCount))
		for r, err := range record.Records(batch, record.ReadOptions{}) {
			if err != nil {
				t.Fatal(err)
			}
			got = append(got, fmt.Sprintf("%d=%s", r.Offset, r.Value))
		}
	}
	if fmt.Sprint(got) != "[2-2x5 2=2 7-8x1 7=7 8=8 9-9x2 9=9]" {
		t.Error(got)
	}
	if q := f.next(); q.NoSuspect || q.Start.Timestamp != api.LatestTimestamp || q.Policy != (api.QueuePolicy{LockTimeout: 30 * time.Second, MaxAttempts: 5, Unordered: true}) {
		t.Errorf("%+v", q)
	}
	f.fetch("m", 1, 5, 6)
	if a, b := f.next(), f.next(); a.MaxRecords+b.MaxRecords != 6 || !a.NoSuspect || !b.NoSuspect || len(f.requests) > 0 {
		t.Errorf("6 records of 5 partitions, with a suspect: %+v, %+v", a, b)
	}
}

func TestShareSession_ReleasesRecordsAtItsEnd(t *testing.T) {
	t.Parallel()
	for name, end := range map[string]func(*fakeQueue){
		"fetch":       func(f *fakeQueue) { f.fetch("m", closeEpoch, 0, 10) },
		"acknowledge": func(f *fakeQueue) { f.ack(closeEpoch) },
		"disconnect":  func(f *fakeQueue) { _ = f.Close() },
	} {
		f := newFakeQueue(t)
		f.fetch("m", 0, 1, 3)
		f.next()
		f.ack(1, acks(2, 2, 4), acks(7, 8, 1, 3))
		f.next()
		end(f)
		if a := f.next().Acks; len(a) != 1 || a[0].Offset != 2 || a[0].Deliveries != 5 || a[0].Type != api.AckRelease {
			t.Errorf("%s: %+v", name, a)
		}
		if n := f.server.sharePartitions.Load(); n != 0 {
			t.Errorf("%s: %d partitions remain", name, n)
		}
	}
}

func TestShareSession_RefusesBadRequests(t *testing.T) {
	t.Parallel()
	f := newFakeQueue(t)
	check := func(what string, got, want int16) {
		t.Helper()
		if got != want {
			t.Errorf("%s: code %d, want %d", what, got, want)
		}
	}
	check("no ids", ask[*kmsg.ShareFetchResponse](f.peer, &kmsg.ShareFetchRequest{}, 1).ErrorCode, 42)
	check("too many partitions", f.fetch("m", 0, maxSessionSize+1, 0).ErrorCode, 133)
	check("no session", f.ack(1), 122)
	check("acknowledgement opens", f.ack(0), 123)
	check("negative limit", f.fetch("m", 0, 1, -1).ErrorCode, 0)
	check("skipped epoch", f.ack(2), 123)
	epoch := int32(1)
	for what, batches := range map[string][]ackBatch{
		"negative offset": {acks(-1, 0, 1)}, "reversed": {acks(2, 1, 1)}, "overlap": {acks(0, 2, 1), acks(2, 3, 1)},
		"all offsets": {acks(0, math.MaxInt64, 1)}, "too many": {acks(1, api.MaxLocks, 1), acks(1e9, 1e9, 1)},
		"no type": {acks(0, 0)}, "few types": {acks(0, 2, 1, 1)}, "type 5": {acks(0, 0, 5)}, "type -1": {acks(0, 0, -1)},
	} {
		check(what, f.ack(epoch, batches...), 42)
		epoch++
	}
	if len(f.requests) > 0 {
		t.Errorf("the broker received %+v", f.next())
	}
	check("lost lock", f.ack(epoch, acks(8, 9, 1)), 121)
	for i := range maxShareSessions - 1 {
		check("further session", f.fetch(fmt.Sprint(i), 0, 1, 0).ErrorCode, 0)
	}
	check("too many sessions", f.fetch("last", 0, 1, 0).ErrorCode, 133)
}

func TestShareSession_FollowsGroupThatWasCreatedAgain(t *testing.T) {
	t.Parallel()
	f := newFakeQueue(t)
	f.id.Store(0)
	if a := f.fetch("m", 0, 1, 1); a.ErrorCode != 122 {
		t.Errorf("without a group: %+v", a)
	}
	for epoch, want := range []int16{0, 6, 0} {
		f.id.Store(uint64(min(epoch+1, 2)))
		if p := f.fetch("m", int32(epoch), 1, 1).Topics[0].Partitions[0]; p.ErrorCode != want {
			t.Errorf("epoch %d: %+v", epoch, p)
		}
	}
}

func TestShareFetch_OtherRequestEndsWait(t *testing.T) {
	t.Parallel()
	f := newFakeQueue(t, func(ctx context.Context, _ *api.AwaitRecordsRequest) (*api.AwaitRecordsResponse, error) {
		<-ctx.Done()
		return nil, ctx.Err()
	})
	f.send(encode(shareFetchRequest("m", 0, 1, 1), 1))
	f.send(encode(kmsg.NewPtrMetadataRequest(), 2))
	a := &kmsg.ShareFetchResponse{Version: 2}
	if err := a.ReadFrom(f.receive(1, true)); err != nil || a.ErrorCode != 0 || a.Topics[0].Partitions[0].ErrorCode != 0 {
		t.Errorf("%+v, %v", a, err)
	}
}

func TestShareFetch_ErrorsDoNotStopJavaConsumers(t *testing.T) {
	t.Parallel()
	for err, want := range map[error]int16{
		mqerr.ErrCoordinatorLoading: 6, mqerr.ErrBusy: 6, mqerr.ErrClosed: 6, context.DeadlineExceeded: 6,
		mqerr.ErrUnknownTopicID: 100, mqerr.ErrInvalidConfig: -1, errors.New("unexpected"): -1,
	} {
		f := newFakeQueue(t, func(context.Context, *api.AcquireRequest) (*api.AcquireResponse, error) { return nil, err })
		if p := f.fetch("m", 0, 1, 1).Topics[0].Partitions[0]; p.ErrorCode != want {
			t.Errorf("%v: code %d, want %d", err, p.ErrorCode, want)
		}
	}
}
