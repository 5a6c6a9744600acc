package mq

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/raftmq/mq/internal/api"
	"github.com/raftmq/mq/internal/consume"
	"github.com/raftmq/mq/internal/fetch"
	"github.com/raftmq/mq/internal/mqerr"
	"github.com/raftmq/mq/internal/route"
	"github.com/raftmq/mq/internal/share"
	"github.com/raftmq/mq/internal/topic"
)

// ConsumerConfig configures a Consumer. Topics is required, or TopicPattern for a group.
type ConsumerConfig struct {
	// Topics are the topics to read. The consumer waits for topics that do not exist, and finds new
	// partitions within half a minute.
	Topics []string `yaml:"topics"`

	// TopicPattern is a regular expression (RE2). The group also reads all topics whose whole name
	// matches it, including topics that are created later. Only for members of a group. Default "",
	// none. Kafka: subscribe(SubscriptionPattern).
	//
	// In a queue group, it matches neither the group's dead-letter topics nor names like *.dead.*.dead
	// and *.redriven.
	TopicPattern string `yaml:"topic_pattern"`

	// Partitions are the numbers of the partitions to read of each topic. The consumer is then not
	// a member of its group. Default: the partitions that the group assigns; without a GroupID,
	// all. Kafka: assign.
	Partitions []int32 `yaml:"partitions"`

	// GroupID is the name of the consumer group. Its members share the partitions of their topics,
	// and offsets are stored under this name. With Partitions, the name is used for offsets only,
	// and the consumer can't commit while the group has members. Default "": no group, and no
	// offsets are stored. Kafka: group.id.
	GroupID string `yaml:"group_id"`

	// Queue makes the group a queue group. Its members share records instead of partitions, so any
	// number of them can work on one partition. Brokers lock each record for one member, count its
	// deliveries, retry it, and finally store it in the dead-letter topic. Records with the same key are
	// delivered in order, one at a time.
	//
	// Queue needs a GroupID. It excludes Partitions, InstanceID, Assignor, ReadNearest, ResetNone,
	// StartAt and the rebalance functions. Start and Reset apply only when the group first reads a
	// partition. While a group has members, consumers with another value of Queue fail with
	// ErrInconsistentGroup. Default false. Kafka: share groups, KIP-932.
	Queue bool `yaml:"queue"`

	// LockTimeout is the time after which a queue group redelivers the records of a consumer that has
	// crashed or is unreachable. It does not limit handlers: a running consumer renews its locks.
	// Default 30s. Range: 1 second to 12 hours. Kafka: share.record.lock.duration.ms.
	LockTimeout time.Duration `yaml:"lock_timeout"`

	// Prefetch is the number of records that Run acquires in a queue group beyond its free handlers, so
	// that handlers do not wait for the brokers. If the consumer crashes, prefetched records keep their
	// count. The brokers learn of the start of such a record a moment late. So after a crash, a record
	// can have one attempt that is not counted. Retries are never prefetched.
	//
	// Default 0: each attempt is counted before it begins. At most 100,000. RabbitMQ: prefetch count.
	Prefetch int `yaml:"prefetch"`

	// Unordered lets a queue group deliver records with the same key at the same time. Default false.
	Unordered bool `yaml:"unordered"`

	// InstanceID makes the consumer a static member: if it closes and returns within
	// SessionTimeout, it gets its partitions back, and no partition moves. Each running consumer of
	// a group needs another InstanceID. Default "": the partitions are reassigned when the consumer
	// closes. Kafka: group.instance.id.
	InstanceID string `yaml:"instance_id"`

	// ClientID is shown in descriptions of the group. Default "". Kafka: client.id.
	ClientID string `yaml:"client_id"`

	// SessionTimeout is the time without a heartbeat after which the partitions of a consumer are
	// reassigned. Heartbeats do not depend on handlers. If no coordinator answers for so long, the
	// consumer stops the delivery of records until it knows whether it is still a member. Default
	// 0: 45 seconds. Range: 1 second to 30 minutes. Kafka: session.timeout.ms.
	SessionTimeout time.Duration `yaml:"session_timeout"`

	// RebalanceTimeout is the time in which the delivered records of a partition must be finished
	// if the partition has to move to another member. Then the partition is lost. Default 0: 5
	// minutes. Range: 1 second to 24 hours. Kafka: max.poll.interval.ms.
	RebalanceTimeout time.Duration `yaml:"rebalance_timeout"`

	// Assignor decides how partitions are distributed: AssignUniform or AssignRange. If members
	// differ, the group uses the most frequent one. Default "": AssignUniform. Kafka:
	// group.remote.assignor.
	Assignor string `yaml:"assignor"`

	// OnAssigned, OnRevoked and OnLost are called when the partitions of a group member change.
	// They run one at a time, on a goroutine of the consumer, while other partitions are still
	// delivered. Each assigned partition is later either revoked or lost.
	//
	// OnAssigned is called before the first record of the partitions is delivered. It may Seek.
	//
	// OnRevoked is called when the delivered records of the partitions are finished or
	// RebalanceTimeout is over, and offsets are committed. No other consumer has the partitions
	// yet, so it may still Commit, with its ctx. Close calls it for all partitions.
	//
	// OnLost is called if other consumers may already have the partitions: the group has removed
	// this consumer, or no coordinator answered for SessionTimeout. Offsets can't be committed any
	// more.
	//
	// These functions may call all methods but Close, which waits for them up to CloseTimeout.
	// Their ctx ends CloseTimeout after the consumer is closed. While a function runs, no partition
	// can move; after RebalanceTimeout the group removes the consumer.
	OnAssigned RebalanceHook `yaml:"-"`
	OnRevoked  RebalanceHook `yaml:"-"`
	OnLost     RebalanceHook `yaml:"-"`

	// Start is the first position to read. Default StartCommitted. It applies to partitions that
	// exist when the consumer starts and, in a group, to the first assignment. Partitions that are
	// added later begin at the committed offset or at their first record. Kafka: auto.offset.reset,
	// seek.
	Start Start `yaml:"start"`

	// Reset decides where reading continues if nothing is committed, or if the offset is no longer
	// in the log. Default ResetEarliest. Kafka: auto.offset.reset.
	Reset ResetPolicy `yaml:"reset"`

	// Isolation decides which records of transactions are read. Default ReadUncommitted. Kafka:
	// isolation.level.
	Isolation Isolation `yaml:"isolation"`

	// ReadFrom decides from which replica the consumer reads. Default ReadLeader. ReadNearest
	// prefers the broker in this process, and then a broker in the same Rack. Followers deliver the
	// same committed records, possibly a moment later. If a follower is not healthy, the consumer
	// continues at the leader, without gaps or repetitions. Kafka: client.rack.
	ReadFrom ReadFrom `yaml:"read_from"`

	// Rack is the location of the consumer, as BrokerConfig.Rack is for brokers. Default: the rack
	// of the broker in this process. Without a rack, ReadNearest is the same as ReadLeader for
	// remote brokers. Kafka: client.rack.
	Rack string `yaml:"rack"`

	// MaxBytes limits the size of one fetch. One batch is always returned, however large. The
	// consumer prefetches about twice as much of a partition. Default 1 MiB. Kafka:
	// fetch.max.bytes.
	MaxBytes int `yaml:"max_bytes"`

	// MinBytes is how much data a broker waits for before it answers a fetch. A larger value means
	// fewer requests and more latency. Default 1. Kafka: fetch.min.bytes.
	MinBytes int `yaml:"min_bytes"`

	// MaxWait limits how long a broker waits for MinBytes. With MinBytes 1 it delays no record.
	// Default 500ms. Kafka: fetch.max.wait.ms.
	MaxWait time.Duration `yaml:"max_wait"`

	// PollInterval is a pause after a fetch without records. Default 0, none: brokers hold a fetch
	// until there are records, so a pause only adds latency.
	PollInterval time.Duration `yaml:"poll_interval"`

	// MaxBufferedBytes limits the prefetched data of all partitions, as compressed. One batch per
	// broker, and one decompressed batch, may be added. Unfinished records of a Run with
	// Concurrency count separately, up to the same size. If the program does not read, fetching
	// stops at this limit. Default 64 MiB; a value below MaxBytes also lowers MaxBytes.
	MaxBufferedBytes int `yaml:"max_buffered_bytes"`

	// AutoCommitInterval is the longest time between commits of finished records. The consumer
	// commits earlier after the first records and when no more records are waiting, at most ten
	// times per interval. It also commits when Run ends, and on Close. Default 5s; a negative value
	// turns all of this off, so that only Commit stores offsets. Kafka: auto.commit.interval.ms,
	// enable.auto.commit.
	//
	// A queue group accepts finished records at once. With a negative value, the records of Poll and
	// Messages stay locked until Commit, Release or Reject. Run ignores the setting there.
	AutoCommitInterval time.Duration `yaml:"auto_commit_interval"`

	// Concurrency is the number of records that Run handles at a time. With 1, the default, each
	// partition is handled in order. Above 1, records with the same key are handled in order, one
	// after the other; records without a key (nil, not empty) have no order.
	//
	// Offsets are committed up to the first unfinished record of a partition. At most 1,000
	// records, or four times Concurrency if that is more, are handled beyond it. A record that
	// takes long therefore delays its key, and eventually its partition, but no other partition.
	// Messages and Poll ignore this setting.
	//
	// In a queue group, a slow record delays only its key. Each attempt is stored before it begins, so
	// very short handlers need Prefetch, or a Concurrency in the hundreds, for the highest throughput.
	Concurrency int `yaml:"concurrency"`

	// Retry decides how often Run handles a record again after an error. Meanwhile records that
	// must come after it wait, and all others continue. Default: no retries; in a queue group, 5 attempts.
	Retry RetryPolicy `yaml:"retry"`

	// DeadLetterTopic receives the records whose last attempt has failed, with additional headers,
	// see HeaderDeadLetterError. The original record is finished when its dead letter is stored, so
	// it is never lost. After a crash there may be two dead letters. If the record is too large for
	// this topic, its value is left out, see HeaderDeadLetterOmitted; therefore give this topic a
	// larger max.message.bytes than Topics have. Default "", none: Run returns the error of the
	// handler.
	//
	// In a queue group, the brokers store each dead letter exactly once. The default is then
	// TOPIC.GROUP.dead, which they create without a retention limit.
	DeadLetterTopic string `yaml:"dead_letter_topic"`

	// SoftStopTimeout is how long running handlers may continue after Run's ctx has ended or Close
	// was called. Then their own ctx ends. Default 5s; with a negative value it ends immediately.
	// Allow the process SoftStopTimeout and CloseTimeout to stop before you kill it. River:
	// SoftStopTimeout.
	SoftStopTimeout time.Duration `yaml:"soft_stop_timeout"`

	// Timeout limits one request, in addition to MaxWait. Requests are retried. Default 10s. Kafka:
	// request.timeout.ms.
	Timeout time.Duration `yaml:"timeout"`

	// CloseTimeout limits the last commit, at the end of Run and on Close. On Close it includes the
	// rebalance functions and leaving the group. Default 5s. Kafka: Consumer.close(Duration).
	CloseTimeout time.Duration `yaml:"close_timeout"`

	// Logger receives the log of the consumer. Warnings are: missing topics, partitions that could
	// not be read for half a minute, and dead letters. Failed attempts are logged at level debug.
	// Default nil, silent.
	Logger *slog.Logger `yaml:"-"`
}

const (
	defaultConsumerMaxBytes = 1 << 20
	defaultConsumerBuffered = 64 << 20
	defaultMaxWait          = 500 * time.Millisecond
	defaultAutoCommit       = 5 * time.Second
	defaultConsumerTimeout  = 10 * time.Second
	defaultConsumerClose    = 5 * time.Second
	defaultSoftStop         = 5 * time.Second
)

// withDefaults returns a copy in which every field has its value.
func (c ConsumerConfig) withDefaults() ConsumerConfig {
	c.Topics, c.Partitions = slices.Clone(c.Topics), slices.Clone(c.Partitions)
	c.MaxBytes = cmp.Or(c.MaxBytes, defaultConsumerMaxBytes)
	c.MinBytes = cmp.Or(c.MinBytes, 1)
	c.MaxWait = durationOr(c.MaxWait, defaultMaxWait)
	c.MaxBufferedBytes = cmp.Or(c.MaxBufferedBytes, defaultConsumerBuffered)
	c.AutoCommitInterval = durationOr(c.AutoCommitInterval, defaultAutoCommit)
	c.Concurrency = cmp.Or(c.Concurrency, 1)
	if c.Queue {
		c.LockTimeout = durationOr(c.LockTimeout, defaultLockTimeout)
		c.Retry.MaxAttempts = cmp.Or(c.Retry.MaxAttempts, defaultQueueAttempts)
		c.Retry.MaxBackoff = durationOr(c.Retry.MaxBackoff, max(c.Retry.Backoff, defaultRetryMaxBackoff))
	}
	c.Retry.MaxAttempts = cmp.Or(c.Retry.MaxAttempts, 1)
	c.Retry.Backoff = durationOr(c.Retry.Backoff, defaultRetryBackoff)
	c.Retry.MaxBackoff = durationOr(c.Retry.MaxBackoff, defaultRetryMaxBackoff)
	c.Timeout = durationOr(c.Timeout, defaultConsumerTimeout)
	c.CloseTimeout = durationOr(c.CloseTimeout, defaultConsumerClose)
	c.SoftStopTimeout = durationOr(c.SoftStopTimeout, defaultSoftStop)
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	return c
}

func (c ConsumerConfig) validate() error {
	var faults configFaults
	faults.add(c.TopicPattern != "" && !c.balanced(), "topic_pattern: only for a group_id without partitions")
	faults.add(c.TopicPattern == "" && len(c.Topics) == 0, "topics: at least one is required")
	_, err := regexp.Compile(c.TopicPattern)
	faults.add(err != nil, "topic_pattern: %w: %w", mqerr.ErrInvalidPattern, err)
	for i, name := range c.Topics {
		faults.check("topics", topic.CheckName(name))
		faults.add(slices.Contains(c.Topics[:i], name), "topics: %q is there twice", name)
	}
	for i, n := range c.Partitions {
		faults.add(n < 0, "partitions: %d is negative", n)
		faults.add(slices.Contains(c.Partitions[:i], n), "partitions: %d is there twice", n)
	}
	faults.check("start", c.Start.check())
	_, err = c.Reset.MarshalText()
	faults.check("reset", err)
	_, err = c.ReadFrom.MarshalText()
	faults.check("read_from", err)
	_, err = c.Isolation.MarshalText()
	faults.check("isolation", err)
	faults.add(c.Retry.MaxBackoff >= 0 && c.Retry.Backoff > c.Retry.MaxBackoff, "retry.backoff: %v is above retry.max_backoff, %v", c.Retry.Backoff, c.Retry.MaxBackoff)
	if name := c.DeadLetterTopic; name != "" {
		faults.check("dead_letter_topic", topic.CheckName(name))
		faults.add(slices.Contains(c.Topics, name), "dead_letter_topic: %q is one of topics: what fails would come again for ever", name)
	}
	for _, f := range []struct {
		name  string
		value int64
	}{
		{"max_bytes", int64(c.MaxBytes)},
		{"min_bytes", int64(c.MinBytes)},
		{"max_wait", int64(c.MaxWait)},
		{"poll_interval", int64(c.PollInterval)},
		{"max_buffered_bytes", int64(c.MaxBufferedBytes)},
		{"concurrency", int64(c.Concurrency)},
		{"retry.backoff", int64(c.Retry.Backoff)},
		{"retry.max_backoff", int64(c.Retry.MaxBackoff)},
		{"session_timeout", int64(c.SessionTimeout)},
		{"rebalance_timeout", int64(c.RebalanceTimeout)},
		{"timeout", int64(c.Timeout)},
		{"close_timeout", int64(c.CloseTimeout)},
	} {
		faults.add(f.value < 0, "%s: must not be negative", f.name)
	}
	for name, d := range map[string]time.Duration{
		"max_wait": c.MaxWait, "auto_commit_interval": c.AutoCommitInterval, "soft_stop_timeout": c.SoftStopTimeout, "timeout": c.Timeout, "close_timeout": c.CloseTimeout,
	} {
		text := unitless(d)
		faults.add(text != "", "%s: %s", name, text)
	}
	s, r := c.SessionTimeout, c.RebalanceTimeout
	faults.add(s > 0 && (s < api.MinSession || s > api.MaxSession), "session_timeout: %v is not within %v and %v", s, api.MinSession, api.MaxSession)
	faults.add(r > 0 && (r < api.MinSession || r > api.MaxRebalance), "rebalance_timeout: %v is not within %v and %v", r, api.MinSession, api.MaxRebalance)
	c.validateQueue(&faults)
	return invalidConfig("consumer", faults)
}

// balanced reports whether the coordinator of the group assigns the partitions.
func (c ConsumerConfig) balanced() bool { return c.GroupID != "" && len(c.Partitions) == 0 }

// engine returns the configuration of the engine.
func (c ConsumerConfig) engine(r *route.Router) consume.Config {
	if c.Queue {
		return consume.Config{Router: r, Logger: c.Logger, Queue: share.New(c.queueMember(r)), SoftStopTimeout: c.SoftStopTimeout, CloseTimeout: c.CloseTimeout}
	}
	return consume.Config{
		Router: r,
		Logger: c.Logger,
		Fetch: fetch.Config{
			MaxBytes:    min(c.MaxBytes, c.MaxBufferedBytes),
			MinBytes:    c.MinBytes,
			MaxWait:     c.MaxWait,
			MaxBuffered: c.MaxBufferedBytes,
			Isolation:   int8(c.Isolation),
			Group:       c.GroupID != "",
			Assigned:    c.balanced(),
			Start:       c.Start.at,
			Reset:       fetch.Reset(c.Reset),
		},
		Topics:             c.Topics,
		TopicPattern:       c.TopicPattern,
		Partitions:         c.Partitions,
		GroupID:            c.GroupID,
		InstanceID:         c.InstanceID,
		ClientID:           c.ClientID,
		SessionTimeout:     c.SessionTimeout,
		RebalanceTimeout:   c.RebalanceTimeout,
		Assignor:           c.Assignor,
		OnAssigned:         c.OnAssigned.engine(),
		OnRevoked:          c.OnRevoked.engine(),
		OnLost:             c.OnLost.engine(),
		ReadNearest:        c.ReadFrom == ReadNearest,
		Rack:               c.Rack,
		PollInterval:       c.PollInterval,
		AutoCommitInterval: c.AutoCommitInterval,
		SoftStopTimeout:    c.SoftStopTimeout,
		Timeout:            c.Timeout,
		CloseTimeout:       c.CloseTimeout,
	}
}

// RebalanceHook is called when the partitions of a group member change. See
// ConsumerConfig.OnAssigned.
type RebalanceHook func(ctx context.Context, tps []TopicPartition)

// engine converts the hook to the type of the engine.
func (h RebalanceHook) engine() consume.Hook {
	if h == nil {
		return nil
	}
	return func(ctx context.Context, keys []fetch.Key) {
		tps := make([]TopicPartition, len(keys))
		for i, key := range keys {
			tps[i] = TopicPartition(key)
		}
		h(ctx, tps)
	}
}

// Assignors.
const (
	AssignUniform = api.AssignUniform // equal numbers of partitions, with as few moves as possible
	AssignRange   = api.AssignRange   // equal partition numbers of different topics go to the same member
)

// Isolation decides which records of transactions a consumer reads. In YAML: read_uncommitted or
// read_committed. Kafka: isolation.level.
type Isolation uint8

// Isolation levels.
const (
	ReadUncommitted = Isolation(api.ReadUncommitted) // all records
	ReadCommitted   = Isolation(api.ReadCommitted)   // only records of committed transactions
)

var isolationNames = []string{ReadUncommitted: "read_uncommitted", ReadCommitted: "read_committed"}

// String returns read_uncommitted or read_committed.
func (i Isolation) String() string { return nameOf(isolationNames, "Isolation", i) }

// MarshalText implements encoding.TextMarshaler.
func (i Isolation) MarshalText() ([]byte, error) { return marshalName(isolationNames, i) }

// UnmarshalText implements encoding.TextUnmarshaler.
func (i *Isolation) UnmarshalText(text []byte) error {
	return unmarshalName(isolationNames, (*uint8)(i), text)
}

// RetryPolicy decides how often Run handles a record again after an error. In a queue group, the
// brokers apply it, also to crashes and to Release.
type RetryPolicy struct {
	// MaxAttempts is the number of attempts, including the first one. Default 1, no retries; in a
	// queue group 5. A negative value means no limit.
	MaxAttempts int `yaml:"max_attempts"`

	// Backoff is the pause before the second attempt. It doubles with each attempt, and varies by
	// up to a fifth. Default 100ms.
	Backoff time.Duration `yaml:"backoff"`

	// MaxBackoff is the longest pause. Default 10s; in a queue group, at least Backoff.
	MaxBackoff time.Duration `yaml:"max_backoff"`
}

const (
	defaultRetryBackoff    = 100 * time.Millisecond
	defaultRetryMaxBackoff = 10 * time.Second
)

// allows reports whether a record is retried after this number of attempts. err is the error of the
// last one.
func (p RetryPolicy) allows(attempts int, err error) bool {
	return (p.MaxAttempts < 0 || attempts < p.MaxAttempts) && !isPermanent(err)
}

func isPermanent(err error) bool {
	var final *permanentError
	return errors.As(err, &final)
}

// Permanent wraps the error of a handler so that the record is not retried, whatever the
// RetryPolicy says. The text of the error stays the same, and errors.Is finds err. Permanent(nil)
// is nil.
func Permanent(err error) error {
	if err == nil {
		return nil
	}
	return &permanentError{err}
}

type permanentError struct{ err error }

func (e *permanentError) Error() string { return e.err.Error() }
func (e *permanentError) Unwrap() error { return e.err }

// RetryAfter wraps the error of a handler so that the next attempt begins after d instead of the
// back-off. MaxBackoff does not limit d, and the attempt counts towards MaxAttempts. A queue group waits
// at most a year. The text of the error stays the same, and errors.Is finds err. RetryAfter(nil, d) is
// nil. NATS: NakWithDelay.
func RetryAfter(err error, d time.Duration) error {
	if err == nil {
		return nil
	}
	return &retryError{err, max(d, 0)}
}

type retryError struct {
	err   error
	after time.Duration
}

func (e *retryError) Error() string { return e.err.Error() }
func (e *retryError) Unwrap() error { return e.err }

// retryDelay returns the delay that RetryAfter has given to err, or fallback.
func retryDelay(err error, fallback time.Duration) time.Duration {
	if e, ok := errors.AsType[*retryError](err); ok {
		return e.after
	}
	return fallback
}

// Start is a position in a partition. Values can be compared with ==; the zero value is
// StartCommitted. In YAML: committed, earliest, latest, an offset, or @ and a time in RFC 3339 or
// in milliseconds since 1970. Kafka's numbers -2 (earliest) and -1 (latest) are accepted.
type Start struct{ at fetch.Start }

// Special positions. Treat them as constants.
var (
	// StartCommitted is the committed offset of the group. If there is none, the ResetPolicy
	// applies.
	StartCommitted = Start{}
	// StartEarliest is the first record of the log.
	StartEarliest = Start{fetch.Start{Kind: fetch.AtTime, Value: api.EarliestTimestamp}}
	// StartLatest is the end of the log.
	StartLatest = Start{fetch.Start{Kind: fetch.AtTime, Value: api.LatestTimestamp}}
)

// StartAt is an offset. It must not be negative. If it is not in the log, the ResetPolicy applies.
func StartAt(offset int64) Start { return Start{fetch.Start{Kind: fetch.AtOffset, Value: offset}} }

// StartAtTime is the first record with timestamp t or later, with a precision of milliseconds. If
// there is none, it is StartLatest. Times before 1970 count as 1970.
func StartAtTime(t time.Time) Start {
	return Start{fetch.Start{Kind: fetch.AtTime, Value: max(t.UnixMilli(), 0)}}
}

// check reports what is wrong with the value.
func (s Start) check() error {
	if s.at.Kind == fetch.AtOffset && s.at.Value < 0 {
		return fmt.Errorf("offset %d is negative", s.at.Value)
	}
	return nil
}

// String returns the text form.
func (s Start) String() string {
	switch {
	case s == StartCommitted:
		return "committed"
	case s == StartEarliest:
		return "earliest"
	case s == StartLatest:
		return "latest"
	case s.at.Kind == fetch.AtOffset:
		return strconv.FormatInt(s.at.Value, 10)
	default:
		return "@" + time.UnixMilli(s.at.Value).UTC().Format("2006-01-02T15:04:05.999Z07:00")
	}
}

// MarshalText implements encoding.TextMarshaler.
func (s Start) MarshalText() ([]byte, error) {
	return []byte(s.String()), s.check()
}

// UnmarshalText implements encoding.TextUnmarshaler.
func (s *Start) UnmarshalText(text []byte) error {
	parsed, ok := parseStart(string(text))
	if !ok || parsed.check() != nil {
		return fmt.Errorf("%w: %q is none of committed, earliest, latest, OFFSET, @TIME", mqerr.ErrInvalidConfig, text)
	}
	*s = parsed
	return nil
}

func parseStart(text string) (Start, bool) {
	switch text {
	case "committed":
		return StartCommitted, true
	case "earliest", "-2":
		return StartEarliest, true
	case "latest", "-1":
		return StartLatest, true
	}
	when, isTime := strings.CutPrefix(text, "@")
	n, err := strconv.ParseInt(when, 10, 64)
	switch {
	case err == nil && isTime:
		return StartAtTime(time.UnixMilli(n)), true
	case err == nil:
		return StartAt(n), true
	case !isTime:
		return Start{}, false
	}
	t, err := time.Parse(time.RFC3339, when)
	return StartAtTime(t), err == nil
}

// ResetPolicy decides where a consumer continues if its offset does not exist: ResetEarliest,
// ResetLatest, ResetNone, or the result of ResetAgo. In YAML: earliest, latest, none, or @- and a
// duration, as in @-24h. Kafka: auto.offset.reset.
type ResetPolicy int64

// Reset policies. See also ResetAgo.
const (
	ResetEarliest = ResetPolicy(fetch.ResetEarliest) // continue at the first record of the log
	ResetLatest   = ResetPolicy(fetch.ResetLatest)   // continue at the end of the log
	ResetNone     = ResetPolicy(fetch.ResetNone)     // reading fails with ErrOffsetOutOfRange
)

// ResetAgo continues at the first record that is not older than d at that moment. If d is not
// positive, it returns ResetLatest. Kafka: by_duration, KIP-1106.
func ResetAgo(d time.Duration) ResetPolicy {
	if d <= 0 {
		return ResetLatest
	}
	return ResetPolicy(d)
}

// String returns the text form.
func (p ResetPolicy) String() string {
	if p < ResetNone {
		return fmt.Sprintf("ResetPolicy(%d)", int64(p))
	}
	return fetch.Reset(p).String()
}

// MarshalText implements encoding.TextMarshaler.
func (p ResetPolicy) MarshalText() ([]byte, error) {
	if p < ResetNone {
		return nil, fmt.Errorf("%w: %v is no reset policy", mqerr.ErrInvalidConfig, p)
	}
	return []byte(p.String()), nil
}

// UnmarshalText implements encoding.TextUnmarshaler.
func (p *ResetPolicy) UnmarshalText(text []byte) error {
	for _, known := range []ResetPolicy{ResetEarliest, ResetLatest, ResetNone} {
		if string(text) == known.String() {
			*p = known
			return nil
		}
	}
	if ago, ok := strings.CutPrefix(string(text), "@-"); ok {
		if d, err := time.ParseDuration(ago); err == nil && d > 0 {
			*p = ResetPolicy(d)
			return nil
		}
	}
	return fmt.Errorf("%w: %q is none of earliest, latest, none, @-DURATION", mqerr.ErrInvalidConfig, text)
}

// ReadFrom decides from which replica a Consumer reads. In YAML: leader or nearest. Kafka:
// client.rack, KIP-392.
type ReadFrom uint8

// Replicas to read from.
const (
	ReadLeader  ReadFrom = iota // the leader of the partition
	ReadNearest                 // a replica in this process or in the same rack, otherwise the leader
)

var readFromNames = []string{ReadLeader: "leader", ReadNearest: "nearest"}

// String returns leader or nearest.
func (f ReadFrom) String() string { return nameOf(readFromNames, "ReadFrom", f) }

// MarshalText implements encoding.TextMarshaler.
func (f ReadFrom) MarshalText() ([]byte, error) { return marshalName(readFromNames, f) }

// UnmarshalText implements encoding.TextUnmarshaler.
func (f *ReadFrom) UnmarshalText(text []byte) error {
	return unmarshalName(readFromNames, (*uint8)(f), text)
}
