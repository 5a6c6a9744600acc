package groups

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/raftmq/mq/cluster/internal/command"
	"github.com/raftmq/mq/cluster/internal/feature"
	"github.com/raftmq/mq/internal/api"
	"github.com/raftmq/mq/internal/group"
	"github.com/raftmq/mq/internal/group/classic"
	"github.com/raftmq/mq/internal/mqerr"
)

// initialDelay is how long the first generation of a classic group waits for further members, again
// after each new one. It is for consumers that start together. Kafka waits 3 s, which is long for
// all others. Kafka: group.initial.rebalance.delay.ms.
const initialDelay = 100 * time.Millisecond

// JoinGroup implements api.ClassicGroups.
func (s Service) JoinGroup(ctx context.Context, req *api.JoinGroupRequest) (*api.JoinGroupResponse, error) {
	needs := feature.FieldsLevel(uint8(command.ChangeGroup), ChangeGroup{Classic: true})
	if err := feature.MayPropose(s.c.broker.Metadata().FeatureLevel, "a classic group", needs); err != nil {
		// Clients try again after this error, and can join as soon as the upgrade is complete.
		return nil, fmt.Errorf("group %s: %w: %s", req.Group, mqerr.ErrCoordinatorLoading, err.Error())
	}
	create := req.MemberID == ""
	return classicRequest(ctx, s, req.Group, req, create, func(g *classic.Group, now time.Time, reply func(*api.JoinGroupResponse, error)) {
		g.Join(now, req, reply)
	})
}

// SyncGroup implements api.ClassicGroups.
func (s Service) SyncGroup(ctx context.Context, req *api.SyncGroupRequest) (*api.SyncGroupResponse, error) {
	return classicRequest(ctx, s, req.Group, req, false, func(g *classic.Group, now time.Time, reply func(*api.SyncGroupResponse, error)) {
		g.Sync(now, req, reply)
	})
}

// ClassicHeartbeat implements api.ClassicGroups.
func (s Service) ClassicHeartbeat(ctx context.Context, req *api.ClassicHeartbeatRequest) (*api.ClassicHeartbeatResponse, error) {
	return classicRequest(ctx, s, req.Group, req, false, func(g *classic.Group, now time.Time, reply func(*api.ClassicHeartbeatResponse, error)) {
		reply(&api.ClassicHeartbeatResponse{}, g.Heartbeat(now, req))
	})
}

// LeaveGroup implements api.ClassicGroups.
func (s Service) LeaveGroup(ctx context.Context, req *api.LeaveGroupRequest) (*api.LeaveGroupResponse, error) {
	return classicRequest(ctx, s, req.Group, req, false, func(g *classic.Group, now time.Time, reply func(*api.LeaveGroupResponse, error)) {
		reply(&api.LeaveGroupResponse{Errs: g.Leave(now, req.Members)}, nil)
	})
}

// classicRequest passes a request to the rules of a classic group, and waits for the response.
func classicRequest[A any](
	ctx context.Context, s Service, name string, request any, create bool,
	do func(g *classic.Group, now time.Time, reply func(*A, error)),
) (*A, error) {
	if err := checkGroupID(name); err != nil {
		return nil, err
	}
	shard, err := s.shard(ctx, name, create)
	if err != nil {
		return nil, err
	}
	if shard == nil {
		return nil, fmt.Errorf("group %s: %w: the group does not exist", name, mqerr.ErrUnknownMember)
	}
	type result struct {
		answer *A
		err    error
	}
	results := make(chan result, 1) // so that reply never blocks
	reply := func(a *A, err error) { results <- result{a, err} }
	c := s.c
	c.call(func() {
		c.withClassic(shard.ID.Shard, name, func(g *liveGroup, err error) {
			if err != nil {
				reply(nil, err)
				return
			}
			do(g.classic, c.broker.Clock.Monotonic(), reply)
		})
	})
	select {
	case r := <-results:
		if r.err != nil {
			return nil, fmt.Errorf("group %s: %w", name, r.err)
		}
		return r.answer, nil
	case <-c.broker.Closing:
		return nil, mqerr.ErrLeaderNotAvailable
	case <-ctx.Done():
		c.call(func() {
			c.withClassic(shard.ID.Shard, name, func(g *liveGroup, err error) {
				if err == nil {
					g.classic.Cancel(c.broker.Clock.Monotonic(), request)
				}
			})
		})
		return nil, fmt.Errorf("group %s: %w: %w", name, mqerr.ErrTimeout, mqerr.Ended(ctx))
	}
}

// checkClassicCommit checks a commit, if the group has classic members, and returns the member epoch
// for the command. The state machine checks it again, but knows only the stored generation. If a
// rebalance was interrupted by the next one, the members have joined a newer generation.
func (c *Coordinator) checkClassicCommit(ctx context.Context, s *Shard, req *api.CommitOffsetsRequest) (int32, error) {
	if req.Force {
		return req.MemberEpoch, nil
	}
	type checked struct {
		epoch int32
		err   error
	}
	answer, err := ask(ctx, c, req.Group, func() checked {
		g := c.find(s.ID.Shard, req.Group)
		if g == nil || !g.hasClassic() {
			return checked{epoch: req.MemberEpoch}
		}
		stored := g.state
		if g.proposed != nil && g.proposed.next != nil { // it is applied before the commit
			stored = g.proposed.next
		}
		return checked{stored.Epoch, g.classic.CheckCommit(req.MemberID, req.InstanceID, req.MemberEpoch)}
	})
	return answer.epoch, cmp.Or(err, answer.err)
}

func (c *Coordinator) newClassic(s *classic.State, now time.Time) *classic.Group {
	return classic.New(classic.Config{MaxMembers: c.broker.MaxMembers, InitialDelay: initialDelay, NewID: uuid.NewString}, s, now)
}

// hasClassic reports whether a group has classic members.
func (g *liveGroup) hasClassic() bool { return g.classic != nil && g.classic.Phase() != classic.Empty }

// withClassic calls fn with a group, or with an error if the group has members that are not classic
// ones. If a change of such members is being stored, fn is called later.
func (c *Coordinator) withClassic(shard uint64, name string, fn func(*liveGroup, error)) {
	g, err := c.lookup(shard, name)
	switch {
	case err != nil:
		fn(nil, err)
	case len(g.state.Members) > 0 && g.state.Queue.Active:
		fn(nil, fmt.Errorf("%w: the group has queue members", mqerr.ErrInconsistentGroup))
	case len(g.state.Members) > 0:
		fn(nil, fmt.Errorf("%w: they are not classic ones", mqerr.ErrInconsistentGroup))
	case g.classic == nil && (g.proposed != nil || g.uncertain):
		if len(g.later) >= maxQueuedPerMember*c.broker.MaxMembers {
			fn(nil, fmt.Errorf("%w: %d requests are waiting", mqerr.ErrBusy, len(g.later)))
			return
		}
		g.later = append(g.later, fn)
	default:
		now := c.broker.Clock.Monotonic()
		wasEmpty := g.classic == nil
		if wasEmpty {
			g.classic = c.newClassic(&classic.State{Generation: g.state.Epoch}, now)
		}
		fn(g, nil)
		if wasEmpty && g.classic.Unjoined() {
			c.limitUnjoined(g)
		}
		c.saveClassic(g)
		if end := g.classic.End(); !end.IsZero() && end.Sub(now) < tick {
			time.AfterFunc(end.Sub(now), func() {
				c.call(func() {
					if !g.closed && g.classic != nil {
						c.expireClassic(g, c.broker.Clock.Monotonic())
					}
				})
			})
		}
	}
}

// maxUnjoined limits the groups of a shard that are in memory only because a new member got an id and
// has not joined with it yet. Each needs about 1 KB.
const maxUnjoined = 10_000

// limitUnjoined adds a group without members to those that expect one. If there are too many, it
// forgets the first one, whose member then has to ask for another id.
func (c *Coordinator) limitUnjoined(g *liveGroup) {
	s := g.shard
	s.unjoined = append(s.unjoined, g.name)
	if len(s.unjoined) <= maxUnjoined {
		return
	}
	first := s.groups[s.unjoined[0]]
	s.unjoined = s.unjoined[1:]
	if first != nil && first != g && first.classic != nil && first.classic.Unjoined() {
		first.classic.ForgetIDs()
		c.saveClassic(first)
	}
}

// resumeClassic handles classic requests that have waited for a proposal.
func (c *Coordinator) resumeClassic(g *liveGroup) {
	if g.proposed != nil {
		return
	}
	later := g.later
	g.later = nil
	for _, fn := range later {
		c.withClassic(g.shard.ID.Shard, g.name, fn)
	}
}

// refuseHeartbeats refuses members that are not classic ones.
func (g *liveGroup) refuseHeartbeats() {
	for _, h := range g.queue {
		h.reply(group.Answer{Err: fmt.Errorf("%w: the group has classic members", mqerr.ErrInconsistentGroup)})
	}
	g.queue = nil
}

// closeClassic answers all waiting classic requests.
func (g *liveGroup) closeClassic(err error) {
	for _, fn := range g.later {
		fn(nil, err)
	}
	g.later = nil
	if g.classic != nil {
		g.classic.Close(err)
	}
}

// expireClassic handles the deadlines of a classic group, and stores it if that has failed before.
func (c *Coordinator) expireClassic(g *liveGroup, now time.Time) {
	if removed := g.classic.Expire(now); len(removed) > 0 {
		slices.Sort(removed)
		c.broker.Log.Info("members are removed from a group", "group", g.name, "members", removed, "reason", "they sent no heartbeat, or did not join a rebalance in time")
	}
	c.saveClassic(g)
}

// saveClassic stores a classic group if it has changed.
func (c *Coordinator) saveClassic(g *liveGroup) {
	if g.proposed != nil || g.closed {
		return
	}
	if g.uncertain {
		c.proposeBarrier(g)
		return
	}
	if s := g.classic.Unsaved(); s != nil {
		next := g.state.WithClassic(s, c.broker.Clock.Stamp(g.shard.Age))
		g.proposed = &step{next: next}
		c.proposeStep(g, ChangeGroup{Group: g.name, Revision: g.state.Revision, Header: next.EncodeHeader(), Classic: true})
		return
	}
	if g.classic.Idle() {
		delete(g.shard.groups, g.name)
	}
}

// finishSave handles the result of saveClassic.
func (c *Coordinator) finishSave(g *liveGroup, done *step, err error) {
	switch {
	case err == nil:
		g.state = done.next
		g.classic.Saved(c.broker.Clock.Monotonic(), nil)
	case errors.Is(err, errChanged): // the group was deleted, or this was a barrier
		state, broken := g.shard.State(g.name)
		if g.classic.MarkUnsaved(); broken != nil {
			c.broker.Log.Error("group could not be read", "group", g.name, "error", g.shard.Raft.ReadError(broken))
			return // the next tick tries again
		}
		g.state, g.uncertain = state, false
	case mqerr.OutcomeUnknown(err), mqerr.Retriable(err):
		g.uncertain = g.uncertain || mqerr.OutcomeUnknown(err)
		g.classic.MarkUnsaved() // for the next tick
		return
	default:
		g.classic.Saved(c.broker.Clock.Monotonic(), err)
	}
	c.step(g, nil) // heartbeats of other members may wait until the group is empty
	if g.classic != nil {
		c.saveClassic(g)
	}
}
