package route

import (
	"context"
	"maps"
	"slices"
	"sort"
	"sync"
	"time"

	"github.com/raftmq/mq/internal/api"
	"github.com/raftmq/mq/internal/mqerr"
)

// useLocked returns the entry of a topic, which it creates if necessary, and marks it as used.
func (r *Router) useLocked(name string) *topic {
	t := r.mu.topics[name]
	if t == nil {
		t = &topic{}
		r.mu.topics[name] = t
	}
	t.used.Store(time.Now().UnixNano())
	return t
}

// wantLocked requests a refresh, of t if that is not nil, and returns a ticket for wait.
func (r *Router) wantLocked(t *topic) uint64 {
	r.mu.asked++
	if t == nil {
		t = &r.mu.cluster
	}
	if t.wanted <= r.mu.served {
		t.first = r.mu.asked
	}
	t.wanted = r.mu.asked
	select {
	case r.wake <- struct{}{}:
	default: // run has a request already
	}
	return r.mu.asked
}

// wait waits for a refresh that began after wantLocked had returned the ticket. It returns the
// error of the refresh.
func (r *Router) wait(ctx context.Context, ticket uint64) error {
	for {
		r.mu.RLock()
		served, err, changed := r.mu.served, r.mu.err, r.mu.changed
		r.mu.RUnlock()
		if served >= ticket {
			return err
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return mqerr.Ended(ctx)
		case <-r.ctx.Done():
			return mqerr.ErrClosed
		}
	}
}

func (r *Router) announceLocked() {
	close(r.mu.changed)
	r.mu.changed = make(chan struct{})
}

// run refreshes the metadata when that is requested, and regularly, until the Router closes.
func (r *Router) run() {
	due := time.NewTimer(r.cfg.MaxAge)
	defer due.Stop()
	for {
		select {
		case <-r.wake:
		case <-due.C:
			r.refresh()
		case <-r.ctx.Done():
			return
		}
		due.Reset(time.Until(r.due()))
	}
}

// due returns the time of the next refresh: when the metadata is too old, or when the back-off of
// a requested refresh ends.
func (r *Router) due() time.Time {
	r.mu.RLock()
	defer r.mu.RUnlock()
	due := r.mu.pace.last.Add(r.mu.age)
	wants := func(t *topic) {
		if t.wanted > r.mu.served && t.pace.next.Before(due) {
			due = t.pace.next
		}
	}
	wants(&r.mu.cluster)
	for _, t := range r.mu.topics {
		wants(t)
	}
	if r.mu.err != nil && due.Before(r.mu.pace.next) {
		return r.mu.pace.next // the back-off after a failure holds for all requests
	}
	return due
}

// pace is the back-off between consecutive refreshes. Each topic has its own, so that a topic that
// is requested again and again, because it waits for a change, does not delay others.
type pace struct {
	first, last, next time.Time // times of the first and the last refresh in a row, and earliest time of the next one
}

func (p *pace) refreshed(now time.Time) {
	if now.Sub(p.next) > p.next.Sub(p.last) { // twice the back-off has passed
		p.first = now
	}
	p.last, p.next = now, now.Add(spacing.During(now.Sub(p.first)))
}

// refreshedLocked updates the back-offs of the Router and of the requested topics.
func (r *Router) refreshedLocked(serving uint64, err error) {
	now := time.Now()
	r.mu.pace.refreshed(now)
	if err == nil {
		r.mu.pace.first = now // the back-off of the Router is only for failures
	}
	wanted := func(t *topic) {
		if t.wanted > r.mu.served && t.first <= serving {
			t.pace.refreshed(now) // also if it was requested again in the meantime
			t.first = serving + 1
		}
	}
	wanted(&r.mu.cluster)
	for _, t := range r.mu.topics {
		wanted(t)
	}
	r.mu.served, r.mu.err = serving, err
}

// refresh requests the metadata from one broker after the other, until one answers.
func (r *Router) refresh() {
	r.mu.Lock()
	serving := r.mu.asked
	var names, create []string
	for name, t := range r.mu.topics {
		switch {
		case time.Since(time.Unix(0, t.used.Load())) > idleTopic:
			delete(r.mu.topics, name)
		case t.create:
			create = append(create, name)
			t.create = false
		default:
			names = append(names, name)
		}
	}
	r.mu.Unlock()
	slices.Sort(names)
	slices.Sort(create)

	answer, addr, err := r.ask(names, create)

	r.mu.Lock()
	defer r.mu.Unlock()
	defer r.announceLocked()
	failedBefore := r.mu.err != nil
	r.refreshedLocked(serving, err)
	if err != nil {
		for _, name := range create { // they may not exist yet
			if t := r.mu.topics[name]; t != nil {
				t.create = true
			}
		}
		if !failedBefore && r.ctx.Err() == nil {
			r.cfg.Logger.Warn("no broker answers", "err", err)
		}
		return
	}
	if failedBefore {
		r.cfg.Logger.Info("a broker answers again", "addr", addr)
	}
	r.mu.fresh, r.mu.good, r.mu.suspect, r.mu.leaderless = serving, addr, false, false
	before := r.mu.brokers
	r.mu.brokers = map[int32]api.BrokerInfo{}
	inUse := map[string]bool{}
	for _, b := range answer.Brokers {
		r.mu.brokers[b.ID] = b
		inUse[connKey(b.ID, b.Addr)] = true
	}
	r.mu.age = min(2*r.mu.age, r.cfg.MaxAge)
	if !maps.Equal(before, r.mu.brokers) {
		r.mu.age = min(minAge, r.cfg.MaxAge)
	}
	for _, seed := range r.cfg.Seeds {
		inUse[connKey(SeedID, seed)] = true
	}
	r.conns.keep(inUse)
	for _, info := range answer.Topics {
		if t := r.mu.topics[info.Name]; t != nil {
			r.mergeLocked(t, info, serving)
			if info.Err == nil {
				t.create = false // a request in the meantime must not create it again after a deletion
			}
		}
	}
}

// mergeLocked applies the answer of a broker about a topic. The broker may be out of date, so a
// known leader with a higher epoch is kept, and any known leader is kept if the answer has only a
// guess: a leader without an epoch. But the answer always replaces a leader that failed, see
// FailedAt, or that has left the cluster, because epochs also go back when a cluster is restored
// from a backup.
func (r *Router) mergeLocked(t *topic, info api.TopicInfo, serving uint64) {
	leaderless := func(p api.PartitionInfo) bool { return p.Leader < 0 }
	if info.Err != nil || slices.ContainsFunc(info.Partitions, leaderless) {
		r.mu.leaderless = true
	}
	old := t.info
	if !t.known || old.ID != info.ID {
		t.known, t.info, t.failed = true, info, nil
		return
	}
	for i := range info.Partitions {
		now := &info.Partitions[i]
		if i >= len(old.Partitions) {
			break
		}
		known := old.Partitions[i]
		ticket, failed := t.failed[int32(i)]
		if failed && ticket <= serving {
			delete(t.failed, int32(i))
			if now.LeaderEpoch == api.NoEpoch || now.Leader == known.Leader && now.LeaderEpoch == known.LeaderEpoch {
				r.mu.leaderless = true
			}
		}
		_, member := r.mu.brokers[known.Leader]
		guess := now.Leader >= 0 && now.LeaderEpoch == api.NoEpoch
		if !failed && member && (guess || known.LeaderEpoch > now.LeaderEpoch) {
			now.Leader, now.LeaderEpoch, now.Err = known.Leader, known.LeaderEpoch, known.Err
		}
	}
	t.info = info
}

// ask sends the request to one broker after the other until one answers, and returns the answer
// and its address. If a broker is slow, ask also tries the next one.
func (r *Router) ask(names, create []string) (*api.MetadataResponse, string, error) {
	if r.cfg.Local != nil {
		answer, err := r.metadata(r.ctx, r.cfg.Local, "", names, create)
		return answer, "", err
	}
	ctx, cancel := context.WithCancel(r.ctx)
	var asking sync.WaitGroup // ends with ctx
	defer asking.Wait()
	defer cancel()
	addrs := r.candidates()
	answers := make(chan asked, len(addrs)) // has room for all, so no goroutine blocks
	var absent unreachable
	for open := 0; len(addrs) > 0 || open > 0; {
		var slow <-chan time.Time
		if len(addrs) > 0 {
			addr := addrs[0]
			addrs = addrs[1:]
			open++
			asking.Go(func() {
				answer, err := r.askAt(ctx, addr, names, create)
				answers <- asked{answer, addr, err}
			})
			slow = time.After(patience)
		}
		select {
		case a := <-answers:
			if a.err == nil {
				return a.answer, a.addr, nil
			}
			if r.ctx.Err() != nil {
				return nil, "", mqerr.ErrClosed
			}
			open--
			absent.add(a.addr, a.err)
		case <-slow: // another broker may be faster
		}
	}
	return nil, "", &absent
}

// patience is how long ask waits for a broker before it also tries the next one. Brokers answer
// from memory.
const patience = time.Second

// asked is the result of a request to one broker.
type asked struct {
	answer *api.MetadataResponse
	addr   string
	err    error
}

func (r *Router) askAt(ctx context.Context, addr string, names, create []string) (*api.MetadataResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, r.cfg.Timeout)
	defer cancel()
	conn, err := r.conns.get(ctx, SeedID, addr)
	if err != nil {
		return nil, err
	}
	return r.metadata(ctx, conn, addr, names, create)
}

// candidates returns the addresses to try: those of the known brokers and the seeds, beginning with
// the broker that answered last. That one comes last if it has failed since, or if its last answer
// lacked a leader.
func (r *Router) candidates() []string {
	r.mu.RLock()
	defer r.mu.RUnlock()
	var addrs []string
	for _, b := range sortedBrokers(r.mu.brokers) {
		addrs = append(addrs, b.Addr)
	}
	addrs = append(addrs, r.cfg.Seeds...)
	seen := map[string]bool{"": true}
	addrs = slices.DeleteFunc(addrs, func(a string) bool {
		dup := seen[a]
		seen[a] = true
		return dup
	})
	first := slices.Index(addrs, r.mu.good)
	if first < 0 {
		return addrs
	}
	if r.mu.suspect || r.mu.leaderless {
		first++
	}
	return slices.Concat(addrs[first:], addrs[:first])
}

// metadata requests the metadata from one broker. Topics that may be created are in a second
// request. So a refresh never creates a deleted topic again, and no topic is created in another
// cluster.
func (r *Router) metadata(ctx context.Context, b api.Broker, addr string, names, create []string) (*api.MetadataResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, r.cfg.Timeout)
	defer cancel()
	if names == nil {
		names = []string{} // nil means all
	}
	answer, err := b.Metadata(api.WithAnyCluster(ctx), &api.MetadataRequest{Topics: names})
	if err == nil {
		err = r.checkCluster(answer, addr)
	}
	if err != nil {
		return nil, err
	}
	if len(create) == 0 {
		return answer, nil
	}
	created, err := b.Metadata(ctx, &api.MetadataRequest{Topics: create, AutoCreate: true})
	if err != nil {
		return nil, err
	}
	created.Topics = append(created.Topics, answer.Topics...)
	return created, nil
}

func sortedBrokers(m map[int32]api.BrokerInfo) []api.BrokerInfo {
	all := slices.Collect(maps.Values(m))
	sort.Slice(all, func(i, j int) bool { return all[i].ID < all[j].ID })
	return all
}
