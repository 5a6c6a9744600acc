package groups

import (
	"bytes"
	"fmt"
	"maps"
	"math"
	"strings"

	"github.com/google/uuid"

	"github.com/raftmq/mq/cluster/internal/command"
	"github.com/raftmq/mq/cluster/internal/feature"
	"github.com/raftmq/mq/internal/group"
	"github.com/raftmq/mq/internal/mqerr"
	"github.com/raftmq/mq/storage"
)

// Begin starts a batch of commands.
func (s *Shard) Begin() command.Tx {
	return &tx{shard: s, batch: s.KV.NewBatch(), epoch: s.epoch}
}

// deleted is the commit time of a deleted offset in tx.written.
const deleted = math.MinInt64

// tx applies commands in one batch of the store.
type tx struct {
	shard *Shard
	batch *storage.KVBatch
	epoch int32
	stamp int64 // the newest

	// Changes of this batch, which reads of the store do not see yet.
	changed map[string][]byte // states of groups by key; nil if deleted
	written map[string]int64  // commit times of offsets by key, or deleted

	// broken is an error of a read. The batch must not be committed then, because replicas without an
	// error have other results.
	broken error
}

// recordErr records an error of a read, and returns it.
func (t *tx) recordErr(err error) error {
	if t.broken == nil {
		t.broken = err
	}
	return err
}

func (t *tx) Epoch() int32 { return t.epoch }

func (t *tx) BeginEpoch(epoch int32, _ uint8) {
	t.epoch = epoch
	command.StoreEpoch(t.batch, epoch)
}

func (t *tx) Apply(h command.Header, body []byte) command.Result {
	t.stamp = max(t.stamp, h.Time)
	switch h.Kind { //nolint:exhaustive // other kinds are refused
	case command.CommitOffsets:
		return run(body, func(c CommitOffsets) command.Result { return t.commitOffsets(c, h.Time) })
	case command.ChangeGroup:
		return run(body, t.change)
	case command.DeleteGroup:
		return run(body, t.deleteGroup)
	case command.DeleteOffsets:
		return run(body, t.deleteOffsets)
	case command.ExpireGroup:
		return run(body, t.expire)
	case command.ConfigureGroup:
		return run(body, t.configure)
	case command.PurgeTopic:
		var id uuid.UUID
		if len(body) != len(id) {
			return command.Refused(fmt.Errorf("%w: purge of %d bytes", feature.ErrNewer, len(body)))
		}
		copy(id[:], body)
		return command.Result{Err: t.purge(id)}
	}
	return command.Refused(fmt.Errorf("%w: command kind %d in a group shard", mqerr.ErrInternal, h.Kind))
}

// run decodes the body of a command and applies it.
func run[C any](body []byte, do func(C) command.Result) command.Result {
	var c C
	if err := feature.Decode(body, &c); err != nil {
		return command.Refused(fmt.Errorf("command of a group: %w", err))
	}
	return do(c)
}

// get reads a value of a group's state, with the changes of this batch.
func (t *tx) get(key []byte) (value []byte, ok bool, err error) {
	if v, changed := t.changed[string(key)]; changed {
		return v, v != nil, nil
	}
	value, ok, err = t.shard.KV.Get(key)
	return value, ok, t.recordErr(err)
}

func (t *tx) put(key, value []byte) {
	if t.changed == nil {
		t.changed = make(map[string][]byte)
	}
	t.changed[string(key)] = value
	if value == nil {
		t.batch.Delete(key)
	} else {
		t.batch.Set(key, value)
	}
}

// header reads the state of a group without its members, and the number of members. If the group
// does not exist, its revision is 0.
func (t *tx) header(name string) (*group.State, int, error) {
	b, ok, err := t.get(headerKey(name))
	if err != nil || !ok {
		return &group.State{}, 0, err
	}
	s, members, err := group.DecodeHeader(b)
	return s, members, t.recordErr(err)
}

// change replaces a revision of a group by the next one.
func (t *tx) change(c ChangeGroup) command.Result {
	if s, _, err := t.header(c.Group); err != nil {
		return command.Refused(err)
	} else if s.Revision != c.Revision {
		return command.Refused(errChanged)
	}
	t.put(headerKey(c.Group), c.Header)
	for _, m := range c.Put {
		t.put(memberKey(c.Group, m.ID), m.Record)
	}
	for _, id := range c.Deleted {
		t.put(memberKey(c.Group, id), nil)
	}
	return command.Result{}
}

// commitOffsets stores offsets. A member can commit only for partitions that it owns, and a
// consumer with fixed partitions only in a group without members. Result.Value has an error for
// each offset.
func (t *tx) commitOffsets(c CommitOffsets, now int64) command.Result {
	allowed := func(Offset) bool { return true }
	var record []byte // of the member, unless it is a classic one
	if c.MemberID != "" {
		var err error
		if record, _, err = t.get(memberKey(c.Group, c.MemberID)); err != nil {
			return command.Refused(err)
		}
	}
	if record == nil {
		if err := t.checkCommit(c); err != nil {
			return command.Refused(err)
		}
	} else {
		m, err := group.DecodeMember(c.MemberID, record)
		if err != nil {
			return command.Refused(t.recordErr(err))
		}
		allowed = func(o Offset) bool {
			return m.MayCommit(group.Partition{Topic: o.TopicID, Number: o.Partition}, c.MemberEpoch)
		}
	}
	errs := make([]error, len(c.Offsets))
	for i, o := range c.Offsets {
		if !allowed(o) {
			errs[i] = fmt.Errorf("%w: member %s does not hold the partition since epoch %d", mqerr.ErrStaleMemberEpoch, c.MemberID, c.MemberEpoch)
			continue
		}
		rec := storedOffset{o.Offset, o.LeaderEpoch, c.MemberEpoch, now, o.Metadata}
		key := offsetKey(c.Group, o.TopicID, o.Partition)
		t.batch.Set(key, rec.encode())
		t.wrote(key, now)
	}
	return command.Result{Value: errs}
}

// checkCommit returns an error if a classic member, or a consumer that is not a member, can't commit.
func (t *tx) checkCommit(c CommitOffsets) error {
	s, members, err := t.header(c.Group)
	switch {
	case err != nil:
		return err
	case c.MemberID != "" && s.Classic != nil:
		return s.Classic.CheckCommit(c.MemberID, c.MemberEpoch)
	case c.MemberID != "":
		return fmt.Errorf("%w: %s", mqerr.ErrUnknownMember, c.MemberID)
	case members > 0 && !c.Force:
		return fmt.Errorf("%w: the group has members, and the commit has no member id", mqerr.ErrUnknownMember)
	}
	return nil
}

// deleteGroup deletes a group without members.
func (t *tx) deleteGroup(c Delete) command.Result {
	s, members, err := t.header(c.Group)
	if err != nil {
		return command.Refused(err)
	}
	if members > 0 {
		return command.Refused(fmt.Errorf("%w: %d", mqerr.ErrNonEmptyGroup, members))
	}
	found := s.Revision > 0
	err = t.eachOffset(offsetsOf(c.Group), func(key []byte, _ int64) {
		found = true
		t.deleteOffset(key)
	})
	if err != nil {
		return command.Refused(err)
	}
	if !found {
		return command.Refused(mqerr.ErrUnknownGroup)
	}
	if s.Revision > 0 {
		t.put(headerKey(c.Group), nil)
	}
	return command.Result{}
}

func (t *tx) deleteOffsets(c Delete) command.Result {
	if s, _, err := t.header(c.Group); err != nil {
		return command.Refused(err)
	} else if s.Revision != c.Revision {
		return command.Refused(errChanged)
	}
	for _, o := range c.Offsets {
		t.deleteOffset(offsetKey(c.Group, o.TopicID, o.Partition))
	}
	return command.Result{}
}

// expire deletes a group without members if the newest commit is too old.
func (t *tx) expire(c Delete) command.Result {
	s, members, err := t.header(c.Group)
	if err != nil {
		return command.Refused(err)
	}
	if members > 0 || s.Revision != c.Revision || s.Queue.ID != 0 {
		return command.Result{} // it is in use again
	}
	var old [][]byte
	inUse := false
	err = t.eachOffset(offsetsOf(c.Group), func(key []byte, committed int64) {
		old = append(old, bytes.Clone(key))
		inUse = inUse || committed >= c.Before
	})
	if err != nil {
		return command.Refused(err)
	}
	if inUse {
		return command.Result{}
	}
	for _, key := range old {
		t.deleteOffset(key)
	}
	if s.Revision > 0 {
		t.put(headerKey(c.Group), nil)
	}
	return command.Result{}
}

// deleteOffset deletes an offset, if it exists.
func (t *tx) deleteOffset(key []byte) {
	t.batch.Delete(key)
	t.wrote(key, deleted)
}

func (t *tx) wrote(key []byte, committed int64) {
	if t.written == nil {
		t.written = make(map[string]int64)
	}
	t.written[string(key)] = committed
}

// eachOffset calls fn with the key and the commit time of each offset, with the changes of this
// batch. The order is random.
func (t *tx) eachOffset(prefix []byte, fn func(key []byte, committed int64)) error {
	for key, committed := range maps.Clone(t.written) {
		if committed != deleted && strings.HasPrefix(key, string(prefix)) {
			fn([]byte(key), committed)
		}
	}
	return t.recordErr(t.shard.KV.Scan(prefix, func(key, value []byte) error {
		if _, newer := t.written[string(key)]; newer {
			return nil
		}
		o, err := decodeOffset(value)
		if err == nil {
			fn(key, o.commitTime)
		}
		return err
	}))
}

// purge deletes the offsets of a deleted topic.
func (t *tx) purge(id uuid.UUID) error {
	return t.eachOffset([]byte{offsetPrefix}, func(key []byte, _ int64) {
		if _, topicID, _, ok := splitOffsetKey(key); ok && topicID == id {
			t.deleteOffset(key)
		}
	})
}

func (t *tx) Commit(applied uint64) error {
	if t.broken != nil {
		return t.broken
	}
	if err := t.batch.Commit(applied); err != nil {
		return err
	}
	t.shard.epoch = t.epoch
	t.shard.newest.Store(max(t.shard.newest.Load(), t.stamp))
	return nil
}

func (t *tx) Close() { t.batch.Close() }
