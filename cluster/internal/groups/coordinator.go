package groups

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/raftmq/mq/cluster/internal/age"
	"github.com/raftmq/mq/cluster/internal/command"
	"github.com/raftmq/mq/cluster/internal/feature"
	"github.com/raftmq/mq/cluster/internal/metadata"
	"github.com/raftmq/mq/internal/api"
	"github.com/raftmq/mq/internal/group"
	"github.com/raftmq/mq/internal/group/classic"
	"github.com/raftmq/mq/internal/mqerr"
)

const (
	// tick is the interval of the search for members with an expired session.
	tick = 200 * time.Millisecond
	// maxQueuedPerMember limits the heartbeats of a group that wait for its next step, per allowed
	// member. Further heartbeats get ErrBusy.
	maxQueuedPerMember = 4
	// maxInbox limits the heartbeats in the inbox. Further heartbeats get ErrBusy.
	maxInbox = 1 << 16
)

// Broker has the settings and functions of the broker that a Coordinator uses.
type Broker struct {
	ID      int32
	Log     *slog.Logger
	Clock   *age.Timekeeper
	Closing <-chan struct{} // closed when the broker begins to close

	MaxMembers        int           // of a group
	HeartbeatInterval time.Duration // maximum for members
	SessionTimeout    time.Duration // default for members
	RebalanceTimeout  time.Duration // default for members
	OffsetsRetention  time.Duration // negative: forever
	ProposeTimeout    time.Duration

	// Metadata is the newest metadata that the broker has.
	Metadata func() *metadata.State
	// Loaded returns an error if the metadata may be out of date after the start of the broker.
	Loaded func() error
	// Refresh waits until Metadata has all changes that were committed before the call.
	Refresh func() error
	// Changed returns a channel that is closed when leadership or metadata changes next.
	Changed func() <-chan struct{}

	// Shard returns the shard of a slot. It waits until this broker is ready to serve it. If
	// another broker is its leader, the error is that of NotCoordinator. If the shard does not
	// exist, Shard creates it if create is set, and otherwise returns nil.
	Shard func(ctx context.Context, slot int, create bool) (*Shard, error)
	// Shards calls fn for each group shard of which this broker has a replica.
	Shards func(fn func(*Shard))
	// LogEnd returns the end offset of this broker's replica of a partition, if it has one.
	LogEnd func(shard uint64) (end int64, ok bool)
}

// Coordinator coordinates the groups of all shards that this broker leads. One goroutine, Run, owns
// their state. It gets heartbeats and the results of proposals from its inbox, and computes the
// next state of a group with package group. If the state has changed, it proposes a command. Each
// group has at most one proposal at a time. Heartbeats that arrive during a proposal are handled
// together in the next step.
//
//	GroupHeartbeat ──► inbox ──► group.Next ──► unchanged: answer, or hold until there is news
//	expiry, topics ──────────────────┘    └───► changed: propose ──► applied: answer
//	     (each change may be news for heartbeats that are held)
//
// For the requests of classic members, see liveGroup.classic.
//
// Members, epochs and assignments are stored. Sessions are only in memory, and start again with
// each new leader.
type Coordinator struct {
	broker Broker
	wake   chan struct{} // capacity 1
	inbox  struct {
		sync.Mutex
		heartbeats []*heartbeat
		calls      []func() // each runs once
	}

	// The fields below are used only by Run.
	shards  map[uint64]*ledShard
	meta    *metadata.State // source of topics
	topics  *group.Topics
	checked time.Time // last check of the sessions, by a monotonic clock
}

// ledShard is a shard that this broker leads.
type ledShard struct {
	*Shard
	since  int32 // the leader epoch
	groups map[string]*liveGroup

	// unjoined has the names of groups that were empty when a classic member asked to join, in that
	// order. See Coordinator.limitUnjoined.
	unjoined []string
}

// liveGroup is a group that has members or queued heartbeats.
type liveGroup struct {
	name      string
	shard     *ledShard
	state     *group.State
	sessions  map[string]session        // of the members
	queue     []*heartbeat              // for the next step
	held      map[string]*heartbeat     // by member: long polls, answered when there is news
	proposed  *step                     // nil if there is no proposal
	classic   *classic.Group            // nil if the last members were not classic ones
	later     []func(*liveGroup, error) // classic requests, after the proposal for other members
	closed    bool                      // another broker leads the shard
	uncertain bool                      // a proposal with an unknown outcome may still be applied
}

// step is a proposed change of a group, with the answers to send after it was applied.
type step struct {
	next       *group.State
	heartbeats []*heartbeat
	answers    []group.Answer
}

// NewCoordinator returns a coordinator. Call Run to start it.
func NewCoordinator(b Broker) *Coordinator {
	return &Coordinator{broker: b, wake: make(chan struct{}, 1), shards: make(map[uint64]*ledShard)}
}

// Run coordinates groups until the broker closes.
func (c *Coordinator) Run() {
	timer := time.NewTimer(0)
	defer timer.Stop()
	changed := c.broker.Changed()
	c.updateShards()
	for {
		c.updateTopics()
		c.readInbox()
		if c.idle() {
			c.checked = time.Time{}
		} else {
			c.expireMembers()
			timer.Reset(tick)
		}
		select {
		case <-c.broker.Closing:
			return // waiting callers watch Closing too
		case <-c.wake:
		case <-timer.C:
		case <-changed:
			changed = c.broker.Changed()
			c.updateShards()
		}
	}
}

func (c *Coordinator) wakeUp() {
	select {
	case c.wake <- struct{}{}:
	default:
	}
}

// call makes Run call fn. It never blocks.
func (c *Coordinator) call(fn func()) {
	c.inbox.Lock()
	c.inbox.calls = append(c.inbox.calls, fn)
	c.inbox.Unlock()
	c.wakeUp()
}

// find returns a live group, nil if there is none.
func (c *Coordinator) find(shard uint64, name string) *liveGroup {
	if s := c.shards[shard]; s != nil {
		return s.groups[name]
	}
	return nil
}

func (c *Coordinator) idle() bool {
	for _, s := range c.shards {
		if len(s.groups) > 0 {
			return false
		}
	}
	return true
}

// updateShards loads the groups of shards that this broker leads now, and closes shards that it
// does not lead any more.
func (c *Coordinator) updateShards() {
	shards := make(map[uint64]*ledShard)
	c.broker.Shards(func(s *Shard) {
		epoch, err := s.Raft.LeaderEpoch()
		if err != nil {
			return
		}
		now := c.shards[s.ID.Shard]
		if now == nil || now.Shard != s || now.since != epoch {
			now = c.load(s, epoch)
		}
		if now != nil {
			shards[s.ID.Shard] = now
		}
	})
	for id, s := range c.shards {
		if shards[id] != s {
			s.close(c.broker.Metadata())
		}
	}
	c.shards = shards
}

// updateTopics starts a step of every group if the metadata has changed.
func (c *Coordinator) updateTopics() {
	s := c.broker.Metadata()
	if s == c.meta || c.broker.Loaded() != nil {
		return
	}
	c.meta, c.topics = s, topicsOf(s)
	c.each(func(g *liveGroup) { c.step(g, nil) })
}

func topicsOf(s *metadata.State) *group.Topics {
	topics := make([]group.Topic, 0, len(s.Topics))
	for _, t := range s.Topics {
		topics = append(topics, group.Topic{Name: t.Name, ID: t.ID, Partitions: int32(len(t.Partitions))})
	}
	return group.NewTopics(topics)
}

// load reads the groups with members of a shard.
func (c *Coordinator) load(s *Shard, epoch int32) *ledShard {
	states, err := s.states(nil)
	if err != nil {
		if !errors.Is(err, mqerr.ErrClosed) {
			c.broker.Log.Error("groups could not be read", "replica", s.Name, "error", s.Raft.ReadError(err))
		}
		return nil
	}
	loaded := &ledShard{Shard: s, since: epoch, groups: make(map[string]*liveGroup)}
	for name, state := range states {
		if state.Size() > 0 {
			c.add(loaded, name, state)
		}
	}
	return loaded
}

// add starts the sessions of a group.
func (c *Coordinator) add(s *ledShard, name string, state *group.State) *liveGroup {
	now := c.broker.Clock.Monotonic()
	g := &liveGroup{name: name, shard: s, state: state, sessions: make(map[string]session), held: make(map[string]*heartbeat)}
	if state.Classic != nil {
		g.classic = c.newClassic(state.Classic, now)
	}
	g.updateSessions(now)
	s.groups[name] = g
	return g
}

// close answers all waiting requests with NotCoordinator.
func (s *ledShard) close(meta *metadata.State) {
	err := NotCoordinator(meta, s.Raft.Leader())
	for _, g := range s.groups {
		g.closed = true
		if g.proposed != nil {
			g.queue = append(g.queue, g.proposed.heartbeats...)
		}
		for _, h := range g.queue {
			h.reply(group.Answer{Err: err})
		}
		for _, h := range g.held {
			h.reply(group.Answer{Err: err})
		}
		g.queue = nil
		clear(g.held)
		g.closeClassic(err)
	}
}

func (c *Coordinator) each(fn func(*liveGroup)) {
	for _, s := range c.shards {
		for _, g := range s.groups {
			fn(g)
		}
	}
}

// readInbox handles all heartbeats and calls in the inbox.
func (c *Coordinator) readInbox() {
	c.inbox.Lock()
	heartbeats, calls := c.inbox.heartbeats, c.inbox.calls
	c.inbox.heartbeats, c.inbox.calls = nil, nil
	c.inbox.Unlock()
	due := make(map[*liveGroup]bool)
	for _, h := range heartbeats {
		if g := c.enqueue(h); g != nil {
			due[g] = true
		}
	}
	for g := range due {
		c.step(g, nil)
	}
	for _, fn := range calls {
		fn()
	}
}

// lookup returns a group, which it loads if necessary.
func (c *Coordinator) lookup(shard uint64, name string) (*liveGroup, error) {
	s := c.shards[shard]
	if s == nil { // the leader has changed
		c.updateShards()
		if s = c.shards[shard]; s == nil {
			return nil, NotCoordinator(nil, -1)
		}
	}
	if g := s.groups[name]; g != nil {
		return g, nil
	}
	state, err := s.State(name)
	if err != nil {
		return nil, err
	}
	return c.add(s, name, state), nil
}

// enqueue adds a heartbeat to the queue of its group.
func (c *Coordinator) enqueue(h *heartbeat) *liveGroup {
	g, err := c.lookup(h.shard, h.group)
	if err != nil {
		h.reply(group.Answer{Err: err})
		return nil
	}
	if len(g.queue) >= maxQueuedPerMember*c.broker.MaxMembers {
		h.reply(group.Answer{Err: fmt.Errorf("%w: %d heartbeats are waiting", mqerr.ErrBusy, len(g.queue))})
		return nil
	}
	g.extendSession(h)
	g.queue = append(g.queue, h)
	return g
}

// step computes and proposes the next step of a group, unless one is proposed already.
func (c *Coordinator) step(g *liveGroup, expired []string) {
	if g.hasClassic() {
		g.refuseHeartbeats()
		return
	}
	if g.proposed != nil || g.closed || c.topics == nil {
		return
	}
	if g.classic != nil { // the group is empty
		if len(g.queue) == 0 {
			return
		}
		g.classic = nil
	}
	if g.uncertain {
		c.proposeBarrier(g)
		return
	}
	for _, h := range g.queue { // a new heartbeat of a member ends its previous one
		g.release(h.MemberID)
	}
	heartbeats, waiting := g.queue, slices.Collect(maps.Values(g.held))
	g.queue = nil
	next, out := c.next(g, heartbeats, waiting, expired)
	if !out.Changed {
		g.state = next
		g.answer(heartbeats, out.Answers)
		if len(next.Members) == 0 { // nothing left to do
			delete(g.shard.groups, g.name)
		}
		return
	}
	clear(g.held) // they are part of this step
	g.proposed = &step{next: next, heartbeats: append(heartbeats, waiting...), answers: out.Answers}
	cmd := ChangeGroup{Group: g.name, Revision: g.state.Revision, Header: next.EncodeHeader(), Queue: next.Queue.ID != 0, Deleted: out.Deleted}
	for _, m := range out.Put {
		cmd.Put = append(cmd.Put, Member{m.ID, m.Encode()})
	}
	c.proposeStep(g, cmd)
}

// proposeBarrier proposes a command for a revision that does not exist. After it was refused, no
// earlier proposal can be applied any more.
func (c *Coordinator) proposeBarrier(g *liveGroup) {
	g.proposed = &step{}
	c.proposeStep(g, ChangeGroup{Group: g.name, Revision: math.MaxUint64})
}

func (c *Coordinator) proposeStep(g *liveGroup, cmd ChangeGroup) {
	c.propose(g.shard.Shard, command.ChangeGroup, cmd, func(res command.Result) {
		c.call(func() { c.finishStep(g, res.Err) })
	})
}

func (c *Coordinator) next(g *liveGroup, heartbeats, waiting []*heartbeat, expired []string) (*group.State, group.Output) {
	in := group.Input{Topics: c.topics, Expired: expired, MaxMembers: c.broker.MaxMembers, Now: c.broker.Clock.Stamp(g.shard.Age)}
	// The command that stores this id has at least this index. So a later group gets a larger id.
	in.QueueID = g.shard.KV.Applied() + 1
	for _, h := range heartbeats {
		in.Heartbeats = append(in.Heartbeats, h.Heartbeat)
	}
	for _, h := range waiting {
		in.Waiting = append(in.Waiting, h.Heartbeat)
	}
	return g.state.Next(in)
}

// finishStep handles the result of a proposal.
func (c *Coordinator) finishStep(g *liveGroup, err error) {
	done := g.proposed
	g.proposed = nil
	if g.closed {
		return
	}
	if g.classic != nil {
		c.finishSave(g, done, err)
		return
	}
	if err == nil {
		g.state = done.next
		g.updateSessions(c.broker.Clock.Monotonic())
		g.answer(done.heartbeats, done.answers)
	} else {
		c.stepFailed(g, done.heartbeats, err)
	}
	if !g.uncertain { // otherwise the next heartbeat or tick starts a step
		c.step(g, nil)
		c.resumeClassic(g)
	}
}

// stepFailed loads the stored state after a failed proposal, which may have been applied.
func (c *Coordinator) stepFailed(g *liveGroup, heartbeats []*heartbeat, err error) {
	state, broken := g.shard.State(g.name)
	if broken != nil {
		err = broken
	} else {
		g.state = state
		g.updateSessions(c.broker.Clock.Monotonic())
	}
	if errors.Is(err, errChanged) {
		g.uncertain = false
		g.queue = append(heartbeats, g.queue...) // try again
		return
	}
	g.uncertain = g.uncertain || mqerr.OutcomeUnknown(err)
	for _, h := range heartbeats {
		h.reply(group.Answer{Err: coordinatorError(err)})
	}
}

// answer answers heartbeats, or holds them if there is no news.
func (g *liveGroup) answer(heartbeats []*heartbeat, answers []group.Answer) {
	for i, h := range heartbeats {
		if s, ok := g.sessions[h.MemberID]; ok && s.host != h.host {
			s.host = h.host
			g.sessions[h.MemberID] = s
		}
		if a := answers[i]; a.Err == nil && a.Known && !h.noWait.Load() {
			g.release(h.MemberID)
			g.held[h.MemberID] = h
		} else {
			h.reply(a)
		}
	}
}

// release answers a held heartbeat with the current state.
func (g *liveGroup) release(member string) {
	if h := g.held[member]; h != nil {
		delete(g.held, member)
		h.reply(g.state.Answer(member))
	}
}

// propose proposes a command: see Raft.Propose.
func (c *Coordinator) propose(s *Shard, k command.Kind, cmd any, done func(command.Result)) {
	body, err := []byte(nil), feature.MayPropose(c.broker.Metadata().FeatureLevel, "the change of the group", feature.FieldsLevel(uint8(k), cmd))
	if err == nil {
		if body, err = json.Marshal(cmd); err != nil {
			err = fmt.Errorf("%w: %w", mqerr.ErrInternal, err)
		}
	}
	if err != nil {
		done(command.Refused(err))
		return
	}
	s.Raft.Propose(k, body, c.broker.ProposeTimeout, done)
}

// run proposes a command and waits for its result.
func (c *Coordinator) run(ctx context.Context, s *Shard, k command.Kind, cmd any) (command.Result, error) {
	out := make(chan command.Result, 1) // so that the callback never blocks
	c.propose(s, k, cmd, func(res command.Result) { out <- res })
	select {
	case res := <-out:
		return res, coordinatorError(res.Err)
	case <-ctx.Done():
		return command.Result{}, fmt.Errorf("%w: %w", mqerr.ErrTimeout, mqerr.Ended(ctx))
	}
}

// NotCoordinator returns the error for a request that the given broker must answer, -1 if the
// broker is unknown.
func NotCoordinator(s *metadata.State, broker int32) error {
	if broker < 0 {
		return mqerr.ErrNotCoordinator
	}
	return &mqerr.Detail{Err: mqerr.ErrNotCoordinator, Leader: broker, LeaderAddr: s.Brokers[broker].Addr, LeaderEpoch: api.NoEpoch}
}

// coordinatorError converts ErrNotLeader to ErrNotCoordinator, because clients know only groups,
// not shards.
func coordinatorError(err error) error {
	if errors.Is(err, mqerr.ErrNotLeader) {
		return mqerr.ErrNotCoordinator
	}
	return err
}
