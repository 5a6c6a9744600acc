package kafka

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/raftmq/mq/internal/api"
	"github.com/raftmq/mq/internal/group"
	"github.com/raftmq/mq/internal/mqerr"
	"github.com/raftmq/mq/transport/internal/answers"
)

const (
	maxShareSessions   = 16      // of a connection; clients use only one
	maxSessionSize     = 10_000  // partitions of a session
	maxSharePartitions = 1 << 20 // of all sessions; each needs about 100 bytes
	maxShareID         = 255     // bytes of a group id or a member id
	maxShareBytes      = 2 << 20 // of the records in an answer
	maxAcquiring       = 16      // concurrent calls of a session

	// maxRounds limits how often a fetch waits again because other members took the records.
	maxRounds    = 100
	maxShareWait = time.Minute
	// acquireTimeout limits the wait for the commits of acknowledgements and locks.
	acquireTimeout = 10 * time.Second
	// configAge is the time after which a session reads the configs of its group again.
	configAge = 10 * time.Second
)

// Special epochs of a share session.
const (
	openEpoch  = 0
	closeEpoch = -1
)

// Errors of share sessions. Clients open a new session after each of them.
var (
	errNoSession    = errors.New("no share session")
	errSessionEpoch = errors.New("wrong epoch of the share session")
	errSessionLimit = errors.New("limit of share sessions reached")
)

// shareMember identifies a session within its connection.
type shareMember struct{ group, id string }

func shareMemberOf(group, id *string) (shareMember, error) {
	for _, s := range []*string{group, id} {
		if s == nil || *s == "" || len(*s) > maxShareID {
			return shareMember{}, fmt.Errorf("%w: group id and member id must have 1 to %d bytes", mqerr.ErrInvalidRequest, maxShareID)
		}
	}
	return shareMember{*group, *id}, nil
}

// shareSessions has the sessions of a connection. As in Kafka, they end with the connection. Only the
// goroutine that serves the connection uses them.
type shareSessions map[shareMember]*shareSession

// shareSession has the partitions that a share consumer reads at this broker, and the records that it
// has not acknowledged. The locks themselves are behind api.Queues.
type shareSession struct {
	shareMember
	server     *Server
	epoch      int32 // of the last request
	partitions map[api.TopicPartition]struct{}
	counted    int // its part of Server.sharePartitions
	held       map[heldRecord]lock

	config     group.ShareConfig
	queueID    uint64
	configured time.Time // zero if queueID is out of date
}

type heldRecord struct {
	api.TopicPartition
	offset int64
}

type lock struct {
	deliveries int32
	suspect    bool
	expires    time.Time
}

// find returns the session for a request, and advances its epoch. openEpoch opens a session.
func (all shareSessions) find(ctx context.Context, server *Server, m shareMember, epoch int32) (*shareSession, error) {
	s := all[m]
	switch {
	case s == nil && epoch != openEpoch:
		return nil, errNoSession
	case s == nil && len(all) >= maxShareSessions:
		return nil, fmt.Errorf("%w: %d for a connection", errSessionLimit, maxShareSessions)
	case s == nil:
		s = &shareSession{shareMember: m, server: server, held: make(map[heldRecord]lock)}
	case epoch == closeEpoch:
		return s, nil
	case epoch != openEpoch && epoch != s.epoch%math.MaxInt32+1:
		return nil, fmt.Errorf("%w: %d after %d", errSessionEpoch, epoch, s.epoch)
	}
	if epoch == openEpoch { // the member keeps its records
		s.partitions, s.configured = make(map[api.TopicPartition]struct{}), time.Time{}
	}
	if err := s.refresh(ctx); err != nil {
		all.close(s)
		return nil, fmt.Errorf("%w: %w", errNoSession, err)
	}
	s.epoch, all[m] = epoch, s
	return s, nil
}

// close ends a session, and releases its records. Their deliveries count, because a record may have
// crashed the consumer. If the release fails, the locks expire.
func (all shareSessions) close(s *shareSession) {
	delete(all, s.shareMember)
	s.server.sharePartitions.Add(int64(-s.counted))
	parts := make(shareParts)
	for r, l := range s.held {
		if p := parts.of(r.TopicPartition); len(p.acks) < api.MaxLocks {
			p.acks = append(p.acks, api.Ack{Offset: r.offset, Deliveries: l.deliveries, Type: api.AckRelease, Reason: "the session of the share consumer has ended"})
		}
	}
	s.acknowledge(parts)
}

// refresh reads the configs of the group, and forgets expired locks, once in configAge. An open session
// continues with its configs while the group has no coordinator.
func (s *shareSession) refresh(ctx context.Context) error {
	now := time.Now()
	if now.Sub(s.configured) < configAge {
		return nil
	}
	maps.DeleteFunc(s.held, func(_ heldRecord, l lock) bool { return l.expires.Before(now) })
	timeout := electionWait
	if s.configured.IsZero() {
		timeout = forwardTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	res, err := s.server.configureGroup(ctx, &api.ConfigureGroupRequest{Group: s.group})
	switch {
	case err != nil && s.configured.IsZero():
		return err
	case err != nil:
	case res.QueueID == 0:
		return fmt.Errorf("%w: group %s is not a share group", mqerr.ErrUnknownGroup, s.group)
	default:
		if s.config, err = group.ParseConfigs(res.Configs, now); err != nil {
			return err
		}
		if s.queueID != res.QueueID {
			clear(s.held)
		}
		s.queueID = res.QueueID
	}
	s.configured = now
	return nil
}

// update adds and removes partitions. After an error, the session must be closed.
func (s *shareSession) update(added shareParts, forgotten []api.TopicPartition) error {
	for tp := range added {
		s.partitions[tp] = struct{}{}
	}
	for _, tp := range forgotten {
		delete(s.partitions, tp)
	}
	if len(forgotten) > 0 { // a map never shrinks
		s.partitions = maps.Collect(maps.All(s.partitions))
	}
	growth := len(s.partitions) - s.counted
	s.counted += growth
	if total := s.server.sharePartitions.Add(int64(growth)); growth > 0 && (total > maxSharePartitions || s.counted > maxSessionSize) {
		return fmt.Errorf("%w: %d partitions for a session, %d for all", errSessionLimit, maxSessionSize, maxSharePartitions)
	}
	return nil
}

func (s *shareSession) request(tp api.TopicPartition) *api.AcquireRequest {
	return &api.AcquireRequest{Queue: api.Queue{TopicPartition: tp, Group: s.group, QueueID: s.queueID}, MemberID: s.id, Policy: s.config.Policy, Start: s.config.Start}
}

// acquire sends requests concurrently, so that their commits share a sync. Then it calls fn with each
// result. The calls outlive the connection, because the session can release only the locks that it knows.
func (s *shareSession) acquire(reqs []*api.AcquireRequest, fn func(*api.AcquireRequest, *api.AcquireResponse, error)) {
	ctx, cancel := context.WithTimeout(s.server.aborted, acquireTimeout)
	defer cancel()
	for reqs := range slices.Chunk(reqs, maxAcquiring) {
		results, errs := make([]*api.AcquireResponse, len(reqs)), make([]error, len(reqs))
		var calls sync.WaitGroup
		for i, req := range reqs {
			calls.Go(func() { results[i], errs[i] = s.server.broker.Acquire(ctx, req) })
		}
		calls.Wait()
		for i, req := range reqs {
			if errors.Is(errs[i], mqerr.ErrUnknownMember) { // the group was deleted
				s.configured = time.Time{}
			}
			fn(req, results[i], errs[i])
		}
	}
}

// acknowledge sends the acknowledgements of partitions, and sets their errors.
func (s *shareSession) acknowledge(parts shareParts) {
	var reqs []*api.AcquireRequest
	for tp, p := range parts {
		if len(p.acks) > 0 && p.ackErr == nil {
			req := s.request(tp)
			req.Acks = p.acks
			reqs = append(reqs, req)
		}
	}
	s.acquire(reqs, func(req *api.AcquireRequest, res *api.AcquireResponse, err error) {
		p := parts[req.TopicPartition]
		if p.ackErr = err; err != nil {
			return
		}
		expires := time.Now().Add(s.config.Policy.LockTimeout)
		for _, ack := range req.Acks {
			r := heldRecord{req.TopicPartition, ack.Offset}
			if l, ok := s.held[r]; ok && ack.Type == api.AckRenew {
				s.held[r] = lock{l.deliveries, l.suspect, expires}
			} else {
				delete(s.held, r)
			}
		}
		if len(res.Lost) > 0 {
			p.ackErr = fmt.Errorf("%w: offset %d, and %d more", mqerr.ErrLockLost, res.Lost[0], len(res.Lost)-1)
		}
	})
}

func (s *shareSession) hasSuspect() bool {
	for _, l := range s.held {
		if l.suspect && time.Now().Before(l.expires) {
			return true
		}
	}
	return false
}

// shareLimits has the limits of a fetch.
type shareLimits struct {
	records, bytes int
	wait           time.Duration
}

// fetch waits until it can add records or errors to parts, at most until ctx ends.
func (s *shareSession) fetch(ctx context.Context, limits shareLimits, memory *answers.Answer, parts shareParts) {
	deadline := time.Now().Add(limits.wait)
	req := &api.AwaitRecordsRequest{Group: s.group, QueueID: s.queueID, Partitions: slices.Collect(maps.Keys(s.partitions)), NoSuspect: s.hasSuspect()}
	for range maxRounds {
		req.MaxWait = max(time.Until(deadline), 0)
		res, err := s.server.broker.AwaitRecords(ctx, req)
		if err != nil && ctx.Err() == nil {
			for tp := range s.partitions {
				parts.of(tp).fetchErr = err
			}
		}
		if err != nil || len(res.Partitions) == 0 || memory.Hold(ctx, limits.bytes) != nil {
			return
		}
		bytes, failed := 0, false
		s.acquire(s.divide(res.Partitions, limits, req.NoSuspect), func(req *api.AcquireRequest, res *api.AcquireResponse, err error) {
			p := parts.of(req.TopicPartition)
			if p.fetchErr = err; err == nil {
				expires := time.Now().Add(s.config.Policy.LockTimeout)
				for _, d := range res.Deliveries {
					s.held[heldRecord{req.TopicPartition, d.Offset}] = lock{d.Count, d.Suspect, expires}
				}
				p.fetchErr = p.setRecords(res)
			}
			bytes, failed = bytes+len(p.batches), failed || p.fetchErr != nil
		})
		_ = memory.Hold(ctx, bytes) // only the first call can fail
		if bytes > 0 || failed || req.MaxWait == 0 {
			return
		}
	}
}

// divide divides the limits of a fetch among partitions with records. It chooses them at random, so that
// no partition starves.
func (s *shareSession) divide(ready []api.AvailableRecords, limits shareLimits, noSuspect bool) (reqs []*api.AcquireRequest) {
	left := limits.records
	for _, i := range rand.Perm(len(ready)) {
		req := s.request(ready[i].TopicPartition)
		req.MaxRecords, req.NoSuspect = min(ready[i].Available, left), noSuspect || len(reqs) > 0
		reqs = append(reqs, req)
		if left -= req.MaxRecords; left == 0 || len(reqs) == maxAcquiring {
			break
		}
	}
	for _, req := range reqs {
		req.MaxRecords += left / len(reqs) // Available is only an estimate
		req.MaxBytes = max(limits.bytes/len(reqs), 1)
	}
	return reqs
}
