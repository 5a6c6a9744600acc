package queues

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	"github.com/raftmq/mq/cluster/internal/partition"
	"github.com/raftmq/mq/cluster/internal/queue"
	"github.com/raftmq/mq/cluster/internal/shard"
	"github.com/raftmq/mq/internal/api"
	"github.com/raftmq/mq/internal/mqerr"
	"github.com/raftmq/mq/internal/request"
)

// A partition creates or deletes the state of a group only after the coordinator confirms the change.
// It reads its own QueueID, asks the coordinator, and replaces the state if it still has that QueueID.
// No other operation needs the coordinator.

// cleanupInterval is how often a leader looks for the state of deleted groups.
const cleanupInterval = time.Minute

func groupDeleted(group string) error {
	return fmt.Errorf("%w: queue group %s was deleted", mqerr.ErrUnknownMember, group)
}

// open makes sure that the partition has state for the QueueID of a request.
func (d *dispatcher) open(ctx context.Context, req *api.AcquireRequest) error {
	if d.id.Load() == req.QueueID {
		return nil
	}
	select {
	case d.opening <- struct{}{}:
		defer func() { <-d.opening }()
	case <-ctx.Done():
		return fmt.Errorf("%w: %w", mqerr.ErrLeaderNotAvailable, mqerr.Ended(ctx))
	}
	stored, err := queue.StoredID(d.records.Log, d.group)
	if err != nil {
		return readError(d.replica, err)
	}
	if stored == req.QueueID {
		return nil
	}
	switch id, err := d.svc.queueID(ctx, d.group); {
	case err != nil:
		return err
	case id != req.QueueID:
		return groupDeleted(d.group)
	}
	offset, err := d.startOffset(ctx, req.Start)
	if err != nil {
		return err
	}
	return d.replace(ctx, stored, req.QueueID, offset)
}

// replace replaces the state with the QueueID old. If id is 0, it deletes the state.
func (d *dispatcher) replace(ctx context.Context, old, id uint64, offset int64) error {
	return d.do(ctx, &call{task: func() (bool, error) {
		if d.queue.ID() != old {
			return true, queue.ErrChanged
		}
		d.queue = d.queue.Replace(id, offset)
		return true, nil
	}})
}

func (d *dispatcher) startOffset(ctx context.Context, start api.QueueStart) (int64, error) {
	if start.Committed {
		offsets, err := request.NewCoordinator(d.svc.router.Load(), d.group).FetchOffsets(ctx, []api.TopicPartition{d.tp})
		if err == nil {
			err = offsets[0].Err
		}
		if err != nil {
			return 0, coordinatorError(d.group, err)
		}
		if offset := offsets[0].Offset; offset >= 0 {
			return min(offset, d.records.Log.State().End), nil
		}
	}
	end := d.records.Log.State().End
	switch offset, _, err := d.records.OffsetFor(start.Timestamp); {
	case err != nil:
		return 0, readError(d.replica, err)
	case offset >= 0:
		return offset, nil
	}
	return end, nil
}

// queueID asks the coordinator for the QueueID of a group. It is 0 if the group does not exist.
func (s *Service) queueID(ctx context.Context, group string) (id uint64, err error) {
	router := s.router.Load()
	if router == nil {
		return 0, errStopping
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	err = request.NewCoordinator(router, group).Call(ctx, func(b api.Broker) error {
		resp, err := b.DescribeGroup(ctx, &api.DescribeGroupRequest{Group: group, Linearizable: true})
		if err == nil {
			id = resp.QueueID
		}
		return err
	})
	if err != nil && !errors.Is(err, mqerr.ErrUnknownGroup) {
		return 0, coordinatorError(group, err)
	}
	return id, nil
}

// coordinatorError does not wrap err: a member would take its hint for one to the leader of the partition.
func coordinatorError(group string, err error) error {
	return fmt.Errorf("%w: group %s: %s", mqerr.ErrCoordinatorLoading, group, err.Error())
}

// led returns the queues in the partitions that this broker leads.
func (s *Service) led() map[key]*partition.StateMachine {
	all := make(map[key]*partition.StateMachine)
	s.cfg.Partitions.Host.Each(func(r *shard.Replica) {
		p, ok := r.StateMachine().(*partition.StateMachine)
		if !ok || len(p.Queues()) == 0 {
			return
		}
		if epoch, err := r.LeaderEpoch(); err == nil {
			for group := range p.Queues() {
				all[key{r, epoch, group}] = p
			}
		}
	})
	return all
}

// storedQueue identifies the stored state of a group. After an error QueueID is 0, which no call accepts.
func storedQueue(p *partition.StateMachine, group string) api.Queue {
	id, _ := queue.StoredID(p.Log, group)
	return api.Queue{TopicPartition: p.Topic(), Group: group, QueueID: id}
}

// ServeQueues does the work that no member asks for. It returns when the broker closes and all
// dispatchers have ended.
func (s *Service) ServeQueues() {
	ctx := s.cfg.Life.Closing()
	every := time.NewTicker(tick)
	defer every.Stop()
	for cleaned := s.cfg.Clock.Monotonic(); ctx.Err() == nil; {
		select {
		case <-ctx.Done():
		case <-every.C:
			s.resume()
			if now := s.cfg.Clock.Monotonic(); now.Sub(cleaned) >= cleanupInterval {
				cleaned = now
				s.cleanUp(ctx)
			}
		}
	}
	s.mu.Lock()
	s.mu.closed = true
	s.mu.Unlock()
	s.loops.Wait()
}

// resume starts the dispatchers of a new leader, and those that have failed. So locks expire and dead
// letters are sent, also if the group has no members.
func (s *Service) resume() {
	led := s.led()
	s.mu.Lock()
	maps.DeleteFunc(s.mu.idle, func(k key, _ bool) bool { return led[k] == nil })
	maps.DeleteFunc(led, func(k key, _ *partition.StateMachine) bool { return s.mu.idle[k] || s.mu.dispatchers[k] != nil })
	s.mu.Unlock()
	for k, p := range led {
		if d, err := s.dispatcherOf(storedQueue(p, k.group)); err == nil {
			d.release()
		}
	}
}

// cleanUp deletes the state of deleted groups. After an error, the next call tries again.
func (s *Service) cleanUp(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, 2*callTimeout)
	defer cancel()
	groups := make(map[string][]api.Queue)
	for k, p := range s.led() {
		groups[k.group] = append(groups[k.group], storedQueue(p, k.group))
	}
	for group, stored := range groups {
		id, err := s.queueID(ctx, group)
		for _, q := range stored {
			if err != nil || q.QueueID == id {
				continue
			}
			if d, err := s.dispatcherOf(q); err == nil {
				_ = d.replace(ctx, q.QueueID, 0, 0)
				d.release()
			}
		}
	}
}
