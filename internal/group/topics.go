package group

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"hash/fnv"
	"regexp"
	"slices"

	"github.com/google/uuid"

	"github.com/raftmq/mq/internal/mqerr"
)

// Topic is the part of a topic that groups need.
type Topic struct {
	Name       string
	ID         uuid.UUID
	Partitions int32
}

// Topics has all topics of the cluster. It is immutable.
type Topics struct {
	all    []Topic // by name
	byName map[string]int
	byID   map[uuid.UUID]int
}

// NewTopics returns Topics for a list.
func NewTopics(topics []Topic) *Topics {
	t := &Topics{all: slices.Clone(topics), byName: make(map[string]int), byID: make(map[uuid.UUID]int)}
	slices.SortFunc(t.all, func(a, b Topic) int { return cmp.Compare(a.Name, b.Name) })
	for i, topic := range t.all {
		t.byName[topic.Name], t.byID[topic.ID] = i, i
	}
	return t
}

// Topic returns the topic with an id.
func (t *Topics) Topic(id uuid.UUID) (Topic, bool) {
	i, ok := t.byID[id]
	if !ok {
		return Topic{}, false
	}
	return t.all[i], true
}

// compile compiles a pattern so that it matches only whole names.
func compile(pattern string) (*regexp.Regexp, error) {
	if len(pattern) > maxPattern {
		return nil, fmt.Errorf("%w: %d bytes, at most %d", mqerr.ErrInvalidPattern, len(pattern), maxPattern)
	}
	// First without the parentheses, which could balance others in the pattern.
	_, err := regexp.Compile(pattern)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", mqerr.ErrInvalidPattern, err)
	}
	return regexp.Compile("^(?:" + pattern + ")$")
}

// resolver finds the topics of subscriptions. It matches each pattern only once, because many
// members have the same one.
type resolver struct {
	topics   *Topics
	patterns map[string][]int
}

// topicsOf returns the topics of a subscription, as ascending indices.
func (r *resolver) topicsOf(s Subscription) []int {
	var out []int
	for _, name := range s.Topics {
		if i, ok := r.topics.byName[name]; ok {
			out = append(out, i)
		}
	}
	if s.Pattern != "" {
		out = append(out, r.matching(s.Pattern)...)
	}
	slices.Sort(out)
	return slices.Compact(out)
}

func (r *resolver) matching(pattern string) []int {
	out, ok := r.patterns[pattern]
	if ok {
		return out
	}
	if re, err := compile(pattern); err == nil { // Heartbeat.Check has checked it
		for i, topic := range r.topics.all {
			if re.MatchString(topic.Name) {
				out = append(out, i)
			}
		}
	}
	if r.patterns == nil {
		r.patterns = make(map[string][]int)
	}
	r.patterns[pattern] = out
	return out
}

// Covers reports whether a subscription includes a topic.
func (s Subscription) Covers(topic string) bool {
	if slices.Contains(s.Topics, topic) {
		return true
	}
	if s.Pattern == "" {
		return false
	}
	re, err := compile(s.Pattern)
	return err == nil && re.MatchString(topic)
}

// hash returns a hash of all subscribed topics and their numbers of partitions.
func (t *Topics) hash(members map[string]*Member) uint64 {
	if len(members) == 0 {
		return 0
	}
	h := fnv.New64a()
	for _, topic := range t.subscribed(members) {
		_, _ = h.Write(binary.BigEndian.AppendUint32(topic.ID[:], uint32(topic.Partitions)))
	}
	return h.Sum64()
}

// subscribed returns the topics that any member subscribes to, by name.
func (t *Topics) subscribed(members map[string]*Member) (out []Topic) {
	r := resolver{topics: t}
	read := make([]bool, len(t.all))
	for _, m := range members {
		for _, i := range r.topicsOf(m.Subscription) {
			read[i] = true
		}
	}
	for i, topic := range t.all {
		if read[i] {
			out = append(out, topic)
		}
	}
	return out
}
