package wire

import (
	"context"
	"time"
	"unicode/utf8"

	"github.com/raftmq/mq/internal/api"
	"github.com/raftmq/mq/internal/deadletter"
	"github.com/raftmq/mq/transport/internal/mqpb"
)

func queueMethods() []Method {
	return []Method{
		serve("Acquire", api.Broker.Acquire, decodeAcquireRequest, encodeAcquireResponse),
		serve("AwaitRecords", api.Broker.AwaitRecords, decodeAwaitRecordsRequest, encodeAwaitRecordsResponse),
		serve("DescribeQueue", api.Broker.DescribeQueue, decodeDescribeQueueRequest, encodeDescribeQueueResponse),
		serve("AlterQueue", api.Broker.AlterQueue, decodeAlterQueueRequest, encodeAlterQueueResponse),
	}
}

func (c *Calls) Acquire(ctx context.Context, q *api.AcquireRequest) (*api.AcquireResponse, error) {
	return call(ctx, c, "Acquire", Writes, q, encodeAcquireRequest, decodeAcquireResponse)
}

func encodeAcquireRequest(q *api.AcquireRequest) *mqpb.AcquireRequest {
	return &mqpb.AcquireRequest{
		Queue:          encodeQueue(&q.Queue),
		MemberId:       q.MemberID,
		Policy:         encodeQueuePolicy(&q.Policy),
		StartCommitted: q.Start.Committed,
		StartTimestamp: q.Start.Timestamp,
		Sequence:       q.Sequence,
		Acks:           encodeAcks(q.Acks),
		Complete:       q.Complete,
		MaxRecords:     int64(q.MaxRecords),
		MaxBytes:       int64(q.MaxBytes),
		NoSuspect:      q.NoSuspect,
		Prefetch:       int64(q.Prefetch),
	}
}

func decodeAcquireRequest(k *checker, m *mqpb.AcquireRequest) *api.AcquireRequest {
	return &api.AcquireRequest{
		Queue:      k.queue(m.GetQueue()),
		MemberID:   m.GetMemberId(),
		Policy:     decodeQueuePolicy(m.GetPolicy()),
		Start:      api.QueueStart{Committed: m.GetStartCommitted(), Timestamp: m.GetStartTimestamp()},
		Sequence:   m.GetSequence(),
		Acks:       k.acks(m.GetAcks()),
		Complete:   m.GetComplete(),
		MaxRecords: size(m.GetMaxRecords()),
		MaxBytes:   size(m.GetMaxBytes()),
		NoSuspect:  m.GetNoSuspect(),
		Prefetch:   size(m.GetPrefetch()),
	}
}

// maxReasons limits the bytes of all reasons of a request, so that api.MaxLocks acknowledgements fit
// into a message. Above the limit, each reason is truncated to an equal share.
const maxReasons = 1 << 20

func encodeAcks(acks []api.Ack) *mqpb.Acks {
	n := len(acks)
	if n == 0 {
		return nil
	}
	reasons, total, longest := 0, 0, api.MaxReasonBytes
	for i := range acks {
		if size := len(acks[i].Reason); size > 0 {
			reasons, total = reasons+1, total+min(size, longest)
		}
	}
	if total > maxReasons {
		longest = maxReasons / reasons
	}
	m := &mqpb.Acks{
		Offsets: make([]int64, n), Deliveries: make([]int32, n), Types: make([]byte, n),
		Delays: make([]int64, n), ReasonSizes: make([]uint32, n),
	}
	for i, a := range acks {
		m.Offsets[i], m.Deliveries[i], m.Types[i], m.Delays[i] = a.Offset, a.Deliveries, byte(a.Type), int64(a.Delay)
		if a.Reason != "" {
			reason := deadletter.Truncate(a.Reason, longest)
			m.ReasonSizes[i], m.Reasons = uint32(len(reason)), append(m.Reasons, reason...)
		}
	}
	return m
}

func (k *checker) acks(m *mqpb.Acks) []api.Ack {
	n := len(m.GetOffsets())
	if !k.parallel("acknowledgements", api.MaxLocks, n, len(m.GetDeliveries()), len(m.GetTypes()), len(m.GetDelays()), len(m.GetReasonSizes())) {
		return nil
	}
	acks, reasons := make([]api.Ack, n), m.GetReasons()
	for i, size := range m.GetReasonSizes() {
		if int64(size) > int64(len(reasons)) || !utf8.Valid(reasons[:size]) {
			k.fail("the reason for offset %d is incomplete or not UTF-8", m.Offsets[i])
			return nil
		}
		acks[i] = api.Ack{
			Offset: m.Offsets[i], Deliveries: m.Deliveries[i], Type: api.AckType(m.Types[i]),
			Delay: time.Duration(m.Delays[i]), Reason: string(reasons[:size]),
		}
		reasons = reasons[size:]
	}
	return acks
}

// parallel checks the lengths of lists that have one entry for each of n items. It reports whether
// there are items to decode.
func (k *checker) parallel(items string, most, n int, lengths ...int) bool {
	if n > most {
		k.fail("%d %s, at most %d", n, items, most)
	}
	for _, length := range lengths {
		if length != n {
			k.fail("a list has %d entries for %d %s", length, n, items)
		}
	}
	return k.err == nil && n > 0
}

func encodeAcquireResponse(a *api.AcquireResponse) *mqpb.AcquireResponse {
	n := len(a.Deliveries)
	m := &mqpb.AcquireResponse{
		Lost: a.Lost, Batch: a.Batch, Available: int64(a.Available),
		Offsets: make([]int64, n), LeaderEpochs: make([]int32, n), Counts: make([]int32, n), Suspects: make([]bool, n),
	}
	for i, d := range a.Deliveries {
		m.Offsets[i], m.LeaderEpochs[i], m.Counts[i], m.Suspects[i] = d.Offset, d.LeaderEpoch, d.Count, d.Suspect
	}
	return m
}

func decodeAcquireResponse(k *checker, m *mqpb.AcquireResponse) *api.AcquireResponse {
	a := &api.AcquireResponse{Lost: m.GetLost(), Batch: m.GetBatch(), Available: size(m.GetAvailable())}
	if n := len(m.GetOffsets()); k.parallel("deliveries", api.MaxLocks, n, len(m.GetLeaderEpochs()), len(m.GetCounts()), len(m.GetSuspects())) {
		a.Deliveries = make([]api.Delivery, n)
		for i, offset := range m.GetOffsets() {
			a.Deliveries[i] = api.Delivery{Offset: offset, LeaderEpoch: m.LeaderEpochs[i], Count: m.Counts[i], Suspect: m.Suspects[i]}
		}
	}
	return a
}

func (c *Calls) AwaitRecords(ctx context.Context, q *api.AwaitRecordsRequest) (*api.AwaitRecordsResponse, error) {
	return call(ctx, c, "AwaitRecords", Reads, q, encodeAwaitRecordsRequest, decodeAwaitRecordsResponse)
}

func encodeAwaitRecordsRequest(q *api.AwaitRecordsRequest) *mqpb.AwaitRecordsRequest {
	return &mqpb.AwaitRecordsRequest{
		Group:      q.Group,
		QueueId:    q.QueueID,
		Partitions: encodePartitions(q.Partitions),
		NoSuspect:  q.NoSuspect,
		MaxWait:    encodeDuration(q.MaxWait),
	}
}

func decodeAwaitRecordsRequest(k *checker, m *mqpb.AwaitRecordsRequest) *api.AwaitRecordsRequest {
	return &api.AwaitRecordsRequest{
		Group:      m.GetGroup(),
		QueueID:    m.GetQueueId(),
		Partitions: k.partitions(m.GetPartitions()),
		NoSuspect:  m.GetNoSuspect(),
		MaxWait:    m.GetMaxWait().AsDuration(),
	}
}

func encodeAwaitRecordsResponse(a *api.AwaitRecordsResponse) *mqpb.AwaitRecordsResponse {
	return &mqpb.AwaitRecordsResponse{
		Partitions: encodeList(a.Partitions, encodeAvailableRecords),
	}
}

func decodeAwaitRecordsResponse(k *checker, m *mqpb.AwaitRecordsResponse) *api.AwaitRecordsResponse {
	return &api.AwaitRecordsResponse{
		Partitions: decodeList(m.GetPartitions(), k.availableRecords),
	}
}

func encodeAvailableRecords(a *api.AvailableRecords) *mqpb.AvailableRecords {
	return &mqpb.AvailableRecords{
		TopicPartition: encodeTopicPartition(&a.TopicPartition),
		Available:      int64(a.Available),
	}
}

func (k *checker) availableRecords(m *mqpb.AvailableRecords) api.AvailableRecords {
	return api.AvailableRecords{
		TopicPartition: k.topicPartition(m.GetTopicPartition()),
		Available:      size(m.GetAvailable()),
	}
}

func (c *Calls) DescribeQueue(ctx context.Context, q *api.DescribeQueueRequest) (*api.DescribeQueueResponse, error) {
	return call(ctx, c, "DescribeQueue", Reads, q, encodeDescribeQueueRequest, decodeDescribeQueueResponse)
}

func encodeDescribeQueueRequest(q *api.DescribeQueueRequest) *mqpb.DescribeQueueRequest {
	return &mqpb.DescribeQueueRequest{
		Queue:      encodeQueue(&q.Queue),
		MaxRecords: int64(q.MaxRecords),
	}
}

func decodeDescribeQueueRequest(k *checker, m *mqpb.DescribeQueueRequest) *api.DescribeQueueRequest {
	return &api.DescribeQueueRequest{
		Queue:      k.queue(m.GetQueue()),
		MaxRecords: size(m.GetMaxRecords()),
	}
}

func encodeDescribeQueueResponse(a *api.DescribeQueueResponse) *mqpb.DescribeQueueResponse {
	return &mqpb.DescribeQueueResponse{
		Due:             a.Due,
		Waiting:         a.Waiting,
		Locked:          a.Locked,
		Blocked:         a.Blocked,
		Rejected:        a.Rejected,
		NextDue:         a.NextDue,
		FirstUnfinished: a.FirstUnfinished,
		Accepted:        a.Accepted,
		DeadLetters:     a.DeadLetters,
		Deleted:         a.Deleted,
		DeadLetterTopic: a.DeadLetterTopic,
		Records:         encodeList(a.Records, encodeQueuedRecord),
	}
}

func decodeDescribeQueueResponse(_ *checker, m *mqpb.DescribeQueueResponse) *api.DescribeQueueResponse {
	return &api.DescribeQueueResponse{
		QueueCounts: api.QueueCounts{
			Due:             m.GetDue(),
			Waiting:         m.GetWaiting(),
			Locked:          m.GetLocked(),
			Blocked:         m.GetBlocked(),
			Rejected:        m.GetRejected(),
			NextDue:         m.GetNextDue(),
			FirstUnfinished: m.GetFirstUnfinished(),
			Accepted:        m.GetAccepted(),
			DeadLetters:     m.GetDeadLetters(),
			Deleted:         m.GetDeleted(),
		},
		DeadLetterTopic: m.GetDeadLetterTopic(),
		Records:         decodeList(m.GetRecords(), decodeQueuedRecord),
	}
}

func encodeQueuedRecord(r *api.QueuedRecord) *mqpb.QueuedRecord {
	return &mqpb.QueuedRecord{
		Offset:     r.Offset,
		State:      string(r.State),
		Deliveries: r.Deliveries,
		Due:        r.Due,
		MemberId:   r.MemberID,
		Reason:     r.Reason,
	}
}

func decodeQueuedRecord(m *mqpb.QueuedRecord) api.QueuedRecord {
	return api.QueuedRecord{
		Offset:     m.GetOffset(),
		State:      api.RecordState(m.GetState()),
		Deliveries: m.GetDeliveries(),
		Due:        m.GetDue(),
		MemberID:   m.GetMemberId(),
		Reason:     m.GetReason(),
	}
}

func (c *Calls) AlterQueue(ctx context.Context, q *api.AlterQueueRequest) (*api.AlterQueueResponse, error) {
	return call(ctx, c, "AlterQueue", Admin, q, encodeAlterQueueRequest, decodeAlterQueueResponse)
}

func encodeAlterQueueRequest(q *api.AlterQueueRequest) *mqpb.AlterQueueRequest {
	return &mqpb.AlterQueueRequest{
		Queue:   encodeQueue(&q.Queue),
		Type:    int32(q.Type),
		Offsets: q.Offsets,
		Reason:  q.Reason,
	}
}

func decodeAlterQueueRequest(k *checker, m *mqpb.AlterQueueRequest) *api.AlterQueueRequest {
	return &api.AlterQueueRequest{
		Queue:   k.queue(m.GetQueue()),
		Type:    api.AckType(k.int8("type", m.GetType())),
		Offsets: m.GetOffsets(),
		Reason:  m.GetReason(),
	}
}

func encodeAlterQueueResponse(a *api.AlterQueueResponse) *mqpb.AlterQueueResponse {
	return &mqpb.AlterQueueResponse{
		Changed: a.Changed,
	}
}

func decodeAlterQueueResponse(_ *checker, m *mqpb.AlterQueueResponse) *api.AlterQueueResponse {
	return &api.AlterQueueResponse{
		Changed: m.GetChanged(),
	}
}

func encodeQueue(q *api.Queue) *mqpb.Queue {
	return &mqpb.Queue{
		TopicPartition: encodeTopicPartition(&q.TopicPartition),
		Group:          q.Group,
		QueueId:        q.QueueID,
	}
}

func (k *checker) queue(m *mqpb.Queue) api.Queue {
	return api.Queue{
		TopicPartition: k.topicPartition(m.GetTopicPartition()),
		Group:          m.GetGroup(),
		QueueID:        m.GetQueueId(),
	}
}

func encodeQueuePolicy(p *api.QueuePolicy) *mqpb.QueuePolicy {
	return &mqpb.QueuePolicy{
		LockTimeout:     encodeDuration(p.LockTimeout),
		MaxAttempts:     p.MaxAttempts,
		Backoff:         encodeDuration(p.Backoff),
		MaxBackoff:      encodeDuration(p.MaxBackoff),
		DeadLetterTopic: p.DeadLetterTopic,
		Unordered:       p.Unordered,
	}
}

func decodeQueuePolicy(m *mqpb.QueuePolicy) api.QueuePolicy {
	return api.QueuePolicy{
		LockTimeout:     m.GetLockTimeout().AsDuration(),
		MaxAttempts:     m.GetMaxAttempts(),
		Backoff:         m.GetBackoff().AsDuration(),
		MaxBackoff:      m.GetMaxBackoff().AsDuration(),
		DeadLetterTopic: m.GetDeadLetterTopic(),
		Unordered:       m.GetUnordered(),
	}
}
