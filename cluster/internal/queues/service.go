// Package queues serves queue groups on the leaders of partitions. Package queue has their rules. This
// package runs them: it gathers requests, proposes changes, wakes members, and sends dead letters.
package queues

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/raftmq/mq/cluster/internal/age"
	"github.com/raftmq/mq/cluster/internal/command"
	"github.com/raftmq/mq/cluster/internal/feature"
	"github.com/raftmq/mq/cluster/internal/lifecycle"
	"github.com/raftmq/mq/cluster/internal/queue"
	"github.com/raftmq/mq/cluster/internal/records"
	"github.com/raftmq/mq/cluster/internal/shard"
	"github.com/raftmq/mq/internal/api"
	"github.com/raftmq/mq/internal/deadletter"
	"github.com/raftmq/mq/internal/mqerr"
	"github.com/raftmq/mq/internal/route"
	"github.com/raftmq/mq/internal/topic"
)

// Config is what a Service needs from its broker.
type Config struct {
	Log        *slog.Logger
	Life       *lifecycle.Lifecycle
	Clock      *age.Timekeeper
	Partitions records.Partitions
	// Refresh waits until the metadata has all changes that were committed before the call.
	Refresh func(context.Context) error
}

const (
	cacheBytes   = 64 << 20 // of decoded records
	maxNameBytes = 255      // of groups and members
	callTimeout  = 5 * time.Second
)

var errStopping = fmt.Errorf("%w: the broker is starting or stopping", mqerr.ErrLeaderNotAvailable)

// Service implements api.Queues.
type Service struct {
	cfg    Config
	router atomic.Pointer[route.Router]
	cache  queue.Cache
	loops  sync.WaitGroup // of the dispatchers
	stats  statsCache

	mu struct {
		sync.Mutex
		dispatchers map[key]*dispatcher
		idle        map[key]bool // queues whose dispatcher has ended because it had no work
		closed      bool
	}
}

// key identifies a queue during one leadership.
type key struct {
	replica *shard.Replica
	epoch   int32
	group   string
}

// NewService returns a service. Call ServeQueues and SetRouter to start it.
func NewService(cfg Config) *Service {
	s := &Service{cfg: cfg, cache: queue.Cache{MaxBytes: cacheBytes}}
	s.mu.dispatchers, s.mu.idle = make(map[key]*dispatcher), make(map[key]bool)
	return s
}

// SetRouter sets the router by which queues reach coordinators and dead-letter topics.
func (s *Service) SetRouter(r *route.Router) { s.router.Store(r) }

// leader returns the partition of a queue if this broker leads it.
func (s *Service) leader(q api.Queue) (records.Partition, error) {
	if q.Group == "" || len(q.Group) > maxNameBytes {
		return records.Partition{}, fmt.Errorf("%w: 1 to %d bytes, not %d", mqerr.ErrInvalidGroupID, maxNameBytes, len(q.Group))
	}
	if q.QueueID == 0 {
		return records.Partition{}, fmt.Errorf("%w: group %s is not a queue group", mqerr.ErrInvalidRequest, q.Group)
	}
	p, err := s.cfg.Partitions.Leader(q.TopicPartition)
	if err != nil {
		return p, err
	}
	return p, s.cfg.Partitions.Metadata().CheckFeature("a queue group", feature.CommandLevel(uint8(command.ChangeQueue)))
}

// dispatcherOf returns the dispatcher of a queue, which it starts if necessary. Call its release
// afterwards.
func (s *Service) dispatcherOf(q api.Queue) (*dispatcher, error) {
	p, err := s.leader(q)
	if err != nil {
		return nil, err
	}
	k := key{p.Replica, p.Epoch, q.Group}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.closed {
		return nil, errStopping
	}
	d := s.mu.dispatchers[k]
	if d == nil {
		d = newDispatcher(s, k, p)
		s.mu.dispatchers[k] = d
		delete(s.mu.idle, k)
		s.loops.Go(d.run) // ends with the leadership, after an error, or when it is idle
	}
	d.users.Add(1)
	return d, nil
}

// remove forgets a dispatcher that has failed, or that is idle and has no users. It reports whether it did.
func (s *Service) remove(d *dispatcher, idle bool) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if idle && d.users.Load() > 0 {
		return false
	}
	if delete(s.mu.dispatchers, d.key); idle {
		s.mu.idle[d.key] = true
	}
	return true
}

// Acquire acknowledges records of a member, and locks further records for it.
func (s *Service) Acquire(ctx context.Context, req *api.AcquireRequest) (*api.AcquireResponse, error) {
	d, err := s.dispatcherOf(req.Queue)
	if err != nil {
		return nil, err
	}
	defer d.release()
	if err := checkAcquire(req, d.tp.Topic); err != nil {
		return nil, err
	}
	if err := d.open(ctx, req); err != nil {
		return nil, err
	}
	own := *req // the dispatcher may read it after ctx has ended
	c := &call{acquire: &own}
	if err := d.do(ctx, c); err != nil {
		return nil, err
	}
	return c.response, nil
}

func checkAcquire(req *api.AcquireRequest, name string) error {
	invalid := func(format string, args ...any) error {
		return fmt.Errorf("%w: %s", mqerr.ErrInvalidRequest, fmt.Sprintf(format, args...))
	}
	for i := range req.Acks {
		if t := req.Acks[i].Type; t < api.AckAccept || t > api.AckStart {
			return invalid("acknowledgement of type %d", t)
		}
	}
	switch p := &req.Policy; {
	case req.MemberID == "" || len(req.MemberID) > maxNameBytes:
		return invalid("member id of %d bytes", len(req.MemberID))
	case req.MaxRecords < 0 || req.Prefetch < 0:
		return invalid("%d records and %d ahead", req.MaxRecords, req.Prefetch)
	case len(req.Acks) > api.MaxLocks:
		return invalid("%d acknowledgements, at most %d", len(req.Acks), api.MaxLocks)
	case p.LockTimeout < api.MinLockTimeout || p.LockTimeout > api.MaxLockTimeout:
		return invalid("lock timeout %v, want %v to %v", p.LockTimeout, api.MinLockTimeout, api.MaxLockTimeout)
	case p.MaxAttempts == 0 || p.Backoff < 0 || p.MaxBackoff < p.Backoff:
		return invalid("%d attempts with a back-off from %v to %v", p.MaxAttempts, p.Backoff, p.MaxBackoff)
	case p.DeadLetterTopic == name:
		return invalid("%s can't be its own dead-letter topic", name)
	case p.DeadLetterTopic != "":
		return topic.CheckName(p.DeadLetterTopic)
	}
	return nil
}

// AlterQueue retries, skips or rejects records. If ctx ends first, some of them may have changed.
func (s *Service) AlterQueue(ctx context.Context, req *api.AlterQueueRequest) (*api.AlterQueueResponse, error) {
	if req.Type < api.AckAccept || req.Type > api.AckReject || len(req.Offsets) > api.MaxAcquire {
		return nil, fmt.Errorf("%w: change of type %d for %d records; at most %d", mqerr.ErrInvalidRequest, req.Type, len(req.Offsets), api.MaxAcquire)
	}
	d, err := s.dispatcherOf(req.Queue)
	if err != nil {
		return nil, err
	}
	defer d.release()
	a, id := queue.NewAlteration(*req), req.QueueID
	err = d.do(ctx, &call{task: func() (bool, error) {
		if d.queue.ID() != id {
			return true, fmt.Errorf("%w: group %s has not read %s yet", mqerr.ErrUnknownGroup, d.group, d.replica.Name())
		}
		return d.queue.Alter(a), nil
	}})
	if err != nil {
		return nil, err
	}
	return &api.AlterQueueResponse{Changed: a.Changed}, nil
}

// DescribeQueue reads the committed state of a group. Its duration depends on the number of waiting records.
func (s *Service) DescribeQueue(_ context.Context, req *api.DescribeQueueRequest) (*api.DescribeQueueResponse, error) {
	p, err := s.leader(req.Queue)
	if err != nil {
		return nil, err
	}
	resp, err := queue.Describe(p.Records.Log, req.Group, req.QueueID, s.cfg.Clock.Now().UnixMilli(), min(max(req.MaxRecords, 0), api.MaxAcquire))
	if err != nil {
		return nil, readError(p.Replica, err)
	}
	resp.DeadLetterTopic = cmp.Or(resp.DeadLetterTopic, deadletter.DefaultTopic(p.Topic.Name, req.Group))
	return resp, nil
}

// readError maps an error of the store.
func readError(r *shard.Replica, err error) error {
	if mqerr.Of(err) == mqerr.ErrClosed {
		err = mqerr.ErrLeaderNotAvailable
	}
	return fmt.Errorf("%s: %w", r.Name(), r.ReadError(err))
}
