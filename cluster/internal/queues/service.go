// Package queues serves queue groups on the leaders of partitions.
package queues

import (
	"context"

	"github.com/raftmq/mq/internal/api"
	"github.com/raftmq/mq/internal/mqerr"
)

// Service implements api.Queues.
type Service struct{}

// Stats has the counts of a group in a partition.
type Stats struct {
	api.Queue
	api.QueueCounts
}

// QueueStats counts the records of the queue groups in all partitions that this broker leads.
func (s *Service) QueueStats() []Stats { return nil }

// Acquire is not supported yet.
func (s *Service) Acquire(context.Context, *api.AcquireRequest) (*api.AcquireResponse, error) {
	return nil, mqerr.ErrUnsupportedVersion
}

// AwaitRecords is not supported yet.
func (s *Service) AwaitRecords(context.Context, *api.AwaitRecordsRequest) (*api.AwaitRecordsResponse, error) {
	return nil, mqerr.ErrUnsupportedVersion
}

// DescribeQueue is not supported yet.
func (s *Service) DescribeQueue(context.Context, *api.DescribeQueueRequest) (*api.DescribeQueueResponse, error) {
	return nil, mqerr.ErrUnsupportedVersion
}

// AlterQueue is not supported yet.
func (s *Service) AlterQueue(context.Context, *api.AlterQueueRequest) (*api.AlterQueueResponse, error) {
	return nil, mqerr.ErrUnsupportedVersion
}
