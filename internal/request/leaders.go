package request

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/raftmq/mq/internal/api"
	"github.com/raftmq/mq/internal/mqerr"
	"github.com/raftmq/mq/internal/route"
)

// Query is a request about one partition. Value is a timestamp or an offset.
type Query struct {
	api.TopicPartition
	Value int64
}

// Result answers a Query.
type Result struct {
	Offset, Timestamp int64
	LeaderEpoch       int32
	Err               error
}

// Call sends queries to one broker. It returns a result for each, in their order.
type Call func(ctx context.Context, b api.Broker, qs []Query) ([]Result, error)

// Leaders sends each query to the leader of its partition, in one request per leader,
// and retries as Retry does. The results are in the order of the queries. A query that
// fails for good fails the request.
func Leaders(ctx context.Context, r *route.Router, timeout time.Duration, retriable func(error) bool, qs []Query, call Call) ([]Result, error) {
	results := make([]Result, len(qs))
	done := make([]bool, len(qs))
	err := Retry(ctx, timeout, retriable, func(ctx context.Context) error {
		byLeader, err := groupByLeader(ctx, r, qs, done)
		if err != nil {
			return err
		}
		var failed error
		for _, id := range slices.Sorted(maps.Keys(byLeader)) {
			for _, q := range callLeader(ctx, byLeader[id], call) {
				results[q.index], done[q.index] = q.result, q.result.Err == nil
				if q.result.Err == nil {
					continue
				}
				r.Failed(q.leader, q.result.Err)
				failed = fmt.Errorf("%s/%d: %w", q.Topic, q.Partition, q.result.Err)
				if !retriable(failed) {
					return failed
				}
			}
		}
		return failed
	})
	return results, err
}

// routed is a query with the leader of its partition, and the result.
type routed struct {
	Query
	index  int // among all queries
	leader route.Leader
	result Result
}

// groupByLeader finds the leaders of the queries that are not done.
func groupByLeader(ctx context.Context, r *route.Router, qs []Query, done []bool) (map[int32][]routed, error) {
	byLeader := make(map[int32][]routed)
	for i, q := range qs {
		if done[i] {
			continue
		}
		l, err := r.Leader(ctx, q.Topic, q.Partition)
		if err != nil {
			return nil, err
		}
		if q.TopicID == uuid.Nil {
			q.TopicID = l.TopicID
		}
		byLeader[l.ID] = append(byLeader[l.ID], routed{Query: q, index: i, leader: l})
	}
	return byLeader, nil
}

// callLeader fills in the results of one leader.
func callLeader(ctx context.Context, queries []routed, call Call) []routed {
	qs := make([]Query, len(queries))
	for i, q := range queries {
		qs[i] = q.Query
	}
	results, err := call(ctx, queries[0].leader.Broker, qs)
	for i := range queries {
		if err != nil {
			queries[i].result.Err = err
		} else {
			queries[i].result = results[i]
		}
	}
	return queries
}

// complete fails if there is not one result for each query.
func complete(results []Result, qs []Query) ([]Result, error) {
	if len(results) != len(qs) {
		return nil, fmt.Errorf("%w: %d results of %d queries", mqerr.ErrInternal, len(results), len(qs))
	}
	return results, nil
}

// ListOffsets asks for the offsets of timestamps.
func ListOffsets(isolation int8) Call {
	return func(ctx context.Context, b api.Broker, qs []Query) ([]Result, error) {
		req := &api.ListOffsetsRequest{Isolation: isolation}
		for _, q := range qs {
			req.Partitions = append(req.Partitions, api.ListOffsetsPartition{TopicPartition: q.TopicPartition, Timestamp: q.Value})
		}
		resp, err := b.ListOffsets(ctx, req)
		if err != nil {
			return nil, err
		}
		var results []Result
		for _, p := range resp.Partitions {
			results = append(results, Result{p.Offset, p.Timestamp, p.LeaderEpoch, p.Err})
		}
		if results, err = complete(results, qs); err != nil {
			return nil, err
		}
		for i := range results {
			if r := &results[i]; r.Err == nil && r.Offset < 0 && qs[i].Value < 0 {
				r.Err = fmt.Errorf("%w: no offset for timestamp %d", mqerr.ErrInternal, qs[i].Value)
			}
		}
		return results, nil
	}
}

// TrimTopic deletes the records below offsets.
func TrimTopic(ctx context.Context, b api.Broker, qs []Query) ([]Result, error) {
	req := &api.TrimTopicRequest{}
	for _, q := range qs {
		req.Partitions = append(req.Partitions, api.TrimPartition{TopicPartition: q.TopicPartition, Offset: q.Value})
	}
	resp, err := b.TrimTopic(ctx, req)
	if err != nil {
		return nil, Outcome(err)
	}
	var results []Result
	for _, p := range resp.Partitions {
		results = append(results, Result{Offset: p.LogStart, Err: p.Err})
	}
	return complete(results, qs)
}

// Leader calls fn with the leader of a partition. It is one attempt.
func Leader(ctx context.Context, r *route.Router, tp api.TopicPartition, fn func(api.Broker) error) error {
	l, err := r.Leader(ctx, tp.Topic, tp.Partition)
	if err != nil {
		return err
	}
	if err = fn(l.Broker); err != nil {
		r.Failed(l, err)
	}
	return err
}
