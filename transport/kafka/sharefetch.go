package kafka

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/raftmq/mq/internal/api"
	"github.com/raftmq/mq/internal/backoff"
	"github.com/raftmq/mq/internal/mqerr"
	"github.com/raftmq/mq/internal/record"
	"github.com/raftmq/mq/transport/internal/answers"
)

const shareFetchKey = 78

// shareFetchResponse is an answer whose memory counts until it is sent.
type shareFetchResponse struct {
	*kmsg.ShareFetchResponse
	memory *answers.Answer
}

// shareFetch acknowledges records, and then acquires further records. It never returns more than
// MaxRecords, which is valid for both acquire modes (KIP-1206).
func (s *Server) shareFetch(ctx context.Context, from *client, q *kmsg.ShareFetchRequest) kmsg.Response {
	ctx, cancel := s.untilDraining(ctx)
	var watching sync.WaitGroup
	defer watching.Wait()
	defer cancel()
	session, parts, err := updateShareSession(ctx, s, from, q)
	watching.Go(func() { // as in fetch, another request ends the wait
		select {
		case <-from.next:
			cancel()
		case <-ctx.Done():
		}
	})
	limits := shareLimits{
		records: min(int(q.MaxRecords), api.MaxAcquire), bytes: min(max(int(q.MaxBytes), 1), maxShareBytes, s.answers.Share()),
		wait: min(time.Duration(q.MaxWaitMillis)*time.Millisecond, maxShareWait),
	}
	if err != nil {
		if q.ShareSessionEpoch == openEpoch { // clients try again without a pause
			_ = backoff.Sleep(ctx, min(limits.wait, electionWait))
		}
		return &kmsg.ShareFetchResponse{ErrorCode: sessionCode(err), ErrorMessage: messageOf(err)}
	}
	session.acknowledge(parts)
	memory := from.answers.Answer()
	if q.ShareSessionEpoch == closeEpoch {
		from.shares.close(session)
	} else if limits.records > 0 && !q.IsRenewAck && len(session.partitions) > 0 {
		session.fetch(ctx, limits, memory, parts)
	}
	answer := &kmsg.ShareFetchResponse{AcquisitionLockTimeoutMillis: int32(session.config.Policy.LockTimeout.Milliseconds())}
	for _, tp := range parts.sorted() {
		if n := len(answer.Topics); n == 0 || answer.Topics[n-1].TopicID != tp.TopicID {
			answer.Topics = append(answer.Topics, kmsg.ShareFetchResponseTopic{TopicID: tp.TopicID})
		}
		t, p := &answer.Topics[len(answer.Topics)-1], parts[tp]
		t.Partitions = append(t.Partitions, kmsg.ShareFetchResponseTopicPartition{
			Partition: tp.Partition, Records: p.batches, AcquiredRecords: p.acquired,
			ErrorCode: shareFetchCode(p.fetchErr), ErrorMessage: messageOf(p.fetchErr),
			AcknowledgeErrorCode: ackCode(p.ackErr), AcknowledgeErrorMessage: messageOf(p.ackErr),
			CurrentLeader: kmsg.ShareFetchResponseTopicPartitionCurrentLeader{LeaderID: -1, LeaderEpoch: api.NoEpoch},
		})
	}
	memory.Send()
	return &shareFetchResponse{answer, memory}
}

// updateShareSession applies a fetch to its session. It returns the partitions of the request.
func updateShareSession(ctx context.Context, s *Server, from *client, q *kmsg.ShareFetchRequest) (*shareSession, shareParts, error) {
	member, err := shareMemberOf(q.GroupID, q.MemberID)
	if err != nil {
		return nil, nil, err
	}
	parts, room := make(shareParts), api.MaxLocks
	for _, t := range q.Topics {
		for _, p := range t.Partitions {
			part := parts.of(partitionOf("", t.TopicID, p.Partition))
			for _, b := range p.AcknowledgementBatches {
				if q.ShareSessionEpoch == openEpoch {
					return nil, nil, fmt.Errorf("%w: the first request of a share session can't acknowledge records", mqerr.ErrInvalidRequest)
				}
				room -= part.addAcks(b.FirstOffset, b.LastOffset, b.AcknowledgeTypes, room)
			}
		}
	}
	var forgotten []api.TopicPartition
	for _, t := range q.ForgottenTopicsData {
		for _, p := range t.Partitions {
			forgotten = append(forgotten, partitionOf("", t.TopicID, p))
		}
	}
	session, err := from.shares.find(ctx, s, member, q.ShareSessionEpoch)
	if err != nil {
		return nil, nil, err
	}
	if err := session.update(parts, forgotten); err != nil {
		from.shares.close(session)
		return nil, nil, err
	}
	return session, parts, nil
}

func (s *Server) shareAcknowledge(ctx context.Context, from *client, q *kmsg.ShareAcknowledgeRequest) kmsg.Response {
	member, err := shareMemberOf(q.GroupID, q.MemberID)
	if err == nil && q.ShareSessionEpoch == openEpoch {
		err = fmt.Errorf("%w: only a fetch can open a session", errSessionEpoch)
	}
	var session *shareSession
	if err == nil {
		session, err = from.shares.find(ctx, s, member, q.ShareSessionEpoch)
	}
	if err != nil {
		return &kmsg.ShareAcknowledgeResponse{ErrorCode: sessionCode(err), ErrorMessage: messageOf(err)}
	}
	parts, room := make(shareParts), api.MaxLocks
	for _, t := range q.Topics {
		for _, p := range t.Partitions {
			part := parts.of(partitionOf("", t.TopicID, p.Partition))
			for _, b := range p.AcknowledgementBatches {
				room -= part.addAcks(b.FirstOffset, b.LastOffset, b.AcknowledgeTypes, room)
			}
		}
	}
	session.acknowledge(parts)
	if q.ShareSessionEpoch == closeEpoch {
		from.shares.close(session)
	}
	answer := &kmsg.ShareAcknowledgeResponse{AcquisitionLockTimeoutMillis: int32(session.config.Policy.LockTimeout.Milliseconds())}
	for _, tp := range parts.sorted() {
		if n := len(answer.Topics); n == 0 || answer.Topics[n-1].TopicID != tp.TopicID {
			answer.Topics = append(answer.Topics, kmsg.ShareAcknowledgeResponseTopic{TopicID: tp.TopicID})
		}
		t, p := &answer.Topics[len(answer.Topics)-1], parts[tp]
		t.Partitions = append(t.Partitions, kmsg.ShareAcknowledgeResponseTopicPartition{
			Partition: tp.Partition, ErrorCode: ackCode(p.ackErr), ErrorMessage: messageOf(p.ackErr),
			CurrentLeader: kmsg.ShareAcknowledgeResponseTopicPartitionCurrentLeader{LeaderID: -1, LeaderEpoch: api.NoEpoch},
		})
	}
	return answer
}

// shareParts has the partitions of a request and of its answer.
type shareParts map[api.TopicPartition]*sharePart

type sharePart struct {
	acks   []api.Ack // by offset
	ackErr error

	batches  []byte
	acquired []kmsg.ShareFetchResponseTopicPartitionAcquiredRecord
	fetchErr error
}

// of returns a partition, which it adds if necessary.
func (parts shareParts) of(tp api.TopicPartition) *sharePart {
	if parts[tp] == nil {
		parts[tp] = &sharePart{batches: []byte{}} // Java fails to read null
	}
	return parts[tp]
}

func (parts shareParts) sorted() []api.TopicPartition {
	return slices.SortedFunc(maps.Keys(parts), func(a, b api.TopicPartition) int {
		return cmp.Or(slices.Compare(a.TopicID[:], b.TopicID[:]), cmp.Compare(a.Partition, b.Partition))
	})
}

// ackGap acknowledges an offset without a record. Such offsets are never acquired here.
const ackGap = 0

// shareAcks has the acknowledgements by their numbers in Kafka.
var shareAcks = []api.Ack{
	1: {Type: api.AckAccept},
	2: {Type: api.AckRelease, Reason: "released by a share consumer"},
	3: {Type: api.AckReject, Reason: "rejected by a share consumer"},
	4: {Type: api.AckRenew},
}

// addAcks adds the acknowledgements of a range of offsets, with one type for all or for each. It returns
// the number of offsets, at most room. An invalid range sets ackErr.
func (p *sharePart) addAcks(first, last int64, types []int8, room int) int {
	var fault string
	switch {
	case p.ackErr != nil:
		return 0
	case first < 0 || last < first || len(p.acks) > 0 && first <= p.acks[len(p.acks)-1].Offset:
		fault = "offsets must ascend from 0"
	case last-first >= int64(room):
		fault = fmt.Sprintf("a request can have %d offsets", api.MaxLocks)
	case len(types) != 1 && int64(len(types)) != last-first+1:
		fault = "wrong number of types"
	case slices.Min(types) < ackGap || int(slices.Max(types)) >= len(shareAcks):
		fault = "unknown type"
	}
	if fault != "" {
		p.ackErr = fmt.Errorf("%w: acknowledgement of offsets %d to %d: %s", mqerr.ErrInvalidRequest, first, last, fault)
		return 0
	}
	n := int(last-first) + 1
	for i := range n {
		if kind := types[i%len(types)]; kind != ackGap {
			ack := shareAcks[kind]
			ack.Offset = first + int64(i)
			p.acks = append(p.acks, ack)
		}
	}
	return n
}

// setRecords encodes acquired records. Clients need them in ascending order and with their offsets, so
// each run of consecutive offsets becomes a batch.
func (p *sharePart) setRecords(res *api.AcquireResponse) error {
	if len(res.Deliveries) == 0 {
		return nil
	}
	records := make(map[int64]record.Record, len(res.Deliveries))
	for r, err := range record.Records(res.Batch, record.ReadOptions{SkipCRC: true}) {
		if err != nil {
			return err
		}
		records[res.Deliveries[len(records)].Offset] = r
	}
	all := slices.SortedFunc(slices.Values(res.Deliveries), func(a, b api.Delivery) int { return cmp.Compare(a.Offset, b.Offset) })
	var run record.Builder
	for i, d := range all {
		r := records[d.Offset]
		run.Append(r.Key, r.Value, r.Headers, r.Timestamp)
		if i+1 < len(all) && all[i+1].Offset == d.Offset+1 && all[i+1].LeaderEpoch == d.LeaderEpoch && all[i+1].Count == d.Count {
			continue
		}
		batches, err := run.Build(p.batches, record.BuildOptions{ProducerID: record.NoProducerID})
		if err != nil {
			return err
		}
		first := d.Offset - int64(run.Len()-1)
		record.Patch(batches[len(p.batches):], first, d.LeaderEpoch)
		p.batches = batches
		p.acquired = append(p.acquired, kmsg.ShareFetchResponseTopicPartitionAcquiredRecord{FirstOffset: first, LastOffset: d.Offset, DeliveryCount: int16(min(d.Count, math.MaxInt16))})
		run.Reset()
	}
	return nil
}
