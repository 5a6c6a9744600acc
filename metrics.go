//go:build !mq_client && !386 && !arm && !mips && !mipsle

package mq

import (
	"net/http"
	"runtime"
	"runtime/debug"
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/raftmq/mq/cluster"
	"github.com/raftmq/mq/internal/mqerr"
)

// metrics exports the statistics of a broker to Prometheus. Names begin with mq_, have base units,
// and counters end in _total.
type metrics struct {
	registry *prometheus.Registry
	requests *prometheus.HistogramVec
	errors   *prometheus.CounterVec
	fsyncs   *prometheus.HistogramVec
	applies  prometheus.Histogram
}

// upTo6s are buckets from 100 µs to 6.5 s.
var upTo6s = prometheus.ExponentialBuckets(0.0001, 4, 9)

// newMetrics creates the metrics that are updated by events. watch adds those that are read at each
// scrape.
func newMetrics() *metrics {
	m := &metrics{
		registry: prometheus.NewRegistry(),
		requests: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: "mq_request_duration_seconds", Help: "Time to answer a gRPC request, by method.",
			Buckets: upTo6s,
		}, []string{"method"}),
		errors: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "mq_request_errors_total", Help: "gRPC requests that failed as a whole, by method and reason.",
		}, []string{"method", "reason"}),
		fsyncs: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: "mq_storage_fsync_duration_seconds", Help: "Time of an fsync: of the raft log, which an acknowledgement waits for, or of the store.",
			Buckets: upTo6s,
		}, []string{"file"}),
		applies: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name: "mq_raft_apply_duration_seconds", Help: "Time to apply a batch of commands to the store.",
			Buckets: upTo6s,
		}),
	}
	// MustRegister panics only if two metrics have the same name.
	m.registry.MustRegister(m.requests, m.errors, m.fsyncs, m.applies)
	return m
}

func (m *metrics) watch(b *Broker) {
	m.registry.MustRegister(&brokerCollector{b: b, started: time.Now()})
}

func (m *metrics) observer() cluster.Observer {
	seconds := func(o prometheus.Observer) func(time.Duration) {
		return func(took time.Duration) { o.Observe(took.Seconds()) }
	}
	return cluster.Observer{
		LogSync:   seconds(m.fsyncs.WithLabelValues("log")),
		StoreSync: seconds(m.fsyncs.WithLabelValues("store")),
		Apply:     seconds(m.applies),
	}
}

func (m *metrics) handler() http.Handler {
	return promhttp.HandlerFor(m.registry, promhttp.HandlerOpts{})
}

// observe counts an answered request, see transport.ServerConfig.Observe.
func (m *metrics) observe(method string, took time.Duration, err error) {
	m.requests.WithLabelValues(method).Observe(took.Seconds())
	if err != nil {
		reason := "OTHER"
		if e := mqerr.Of(err); e != nil && e.Reason() != "" {
			reason = e.Reason()
		}
		m.errors.WithLabelValues(method, reason).Inc()
	}
}

// brokerCollector turns Stats into metrics at each scrape.
type brokerCollector struct {
	b       *Broker
	started time.Time
}

func desc(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc(name, help, labels, nil)
}

var (
	partitionLabels = []string{"topic", "partition"}
	groupLabels     = []string{"group", "topic", "partition"}
)

var (
	descInfo            = desc("mq_build_info", "Version of mq and Go; always 1.", "version", "revision", "goversion")
	descTopicPartitions = desc("mq_topic_partitions", "Partitions of a topic of the cluster.", "topic")
	descEnd             = desc("mq_partition_end_offset", "Next offset of this broker's copy of a partition: behind the leader's high watermark by the lag of the copy.", partitionLabels...)
	descHigh            = desc("mq_partition_high_watermark", "Next offset of a partition.", partitionLabels...)
	descLow             = desc("mq_partition_start_offset", "Oldest readable offset of a partition.", partitionLabels...)
	descSize            = desc("mq_partition_size_bytes", "Bytes of a partition's records.", partitionLabels...)
	descLeader          = desc("mq_partition_leader", "1 when this broker leads the partition.", partitionLabels...)
	descProduced        = desc("mq_produce_records_total", "Records appended.", "topic")
	descProducedBytes   = desc("mq_produce_bytes_total", "Bytes of record batches appended.", "topic")
	descFetched         = desc("mq_fetch_records_total", "Records fetched.", "topic")
	descFetchedBytes    = desc("mq_fetch_bytes_total", "Bytes of record batches fetched.", "topic")
	descDuplicates      = desc("mq_produce_duplicates_total", "Batches sent again and not appended twice.", "topic")
	descFailed          = desc("mq_produce_errors_total", "Batches not acknowledged; topic is empty for those that do not exist.", "topic", "reason")
	descMembers         = desc("mq_group_members", "Members of a group that this broker coordinates.", "group")
	descRebalances      = desc("mq_group_rebalances_total", "Times it was decided anew who reads what in a group.", "group")
	descCommitted       = desc("mq_group_committed_offset", "Next offset that a group reads in a partition.", groupLabels...)
	descLag             = desc("mq_group_lag", "Records of a partition that a group has not committed; only where this broker has a copy.", groupLabels...)
	descLagSum          = desc("mq_group_lag_sum", "Sum of mq_group_lag over the partitions.", "group")
	descLagMax          = desc("mq_group_lag_max", "Largest mq_group_lag of the partitions.", "group")
	descQueued          = desc("mq_queue_records", "Unfinished records of a queue group in the partitions that this broker leads.", "group", "topic", "state")
	descNextDue         = desc("mq_queue_next_due_time_seconds", "When the first waiting record is due, in seconds since 1970; 0 if no record waits.", groupLabels...)
	descAccepted        = desc("mq_queue_accepted_total", "Records that a queue group has accepted.", groupLabels...)
	descDeadLetters     = desc("mq_queue_dead_letters_total", "Records of a queue group that became dead letters.", groupLabels...)
	descDeleted         = desc("mq_queue_deleted_total", "Records that retention or a trim deleted before a queue group had finished them.", groupLabels...)
	descInFlight        = desc("mq_requests_in_flight", "gRPC requests not answered yet.", "method")
	descSnapshots       = desc("mq_raft_snapshots_total", "Snapshots: the raft log was cut, or one was sent to a broker far behind, or received.", "kind")
)

// Describe sends nothing, because the topics are not known in advance. Prometheus calls this an
// unchecked collector.
func (c *brokerCollector) Describe(chan<- *prometheus.Desc) {}

// Collect sends the current values of all metrics.
func (c *brokerCollector) Collect(ch chan<- prometheus.Metric) {
	gauge := func(d *prometheus.Desc, v float64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, v, labels...)
	}
	counter := func(d *prometheus.Desc, v int64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(d, prometheus.CounterValue, float64(v), labels...)
	}
	value := func(name, help string, v float64) { gauge(desc(name, help), v) }
	total := func(name, help string, v int64) { counter(desc(name, help), v) }
	gauge(descInfo, 1, Version(), revision(), runtime.Version())
	value("mq_start_time_seconds", "When the broker was opened, in seconds since 1970.", float64(c.started.UnixMilli())/1000)
	s := c.b.Stats()
	partitions := 0
	for _, t := range s.Topics {
		partitions += t.Partitions
		gauge(descTopicPartitions, float64(t.Partitions), t.Name)
	}
	value("mq_cluster_brokers", "Brokers of the cluster.", float64(s.Brokers))
	value("mq_cluster_topics", "Topics of the cluster.", float64(len(s.Topics)))
	value("mq_cluster_partitions", "Partitions of the cluster.", float64(partitions))
	value("mq_cluster_leaderless_partitions", "Partitions of this broker that nobody is known to lead.", float64(s.Leaderless))
	value("mq_cluster_under_replicated_partitions", "Partitions this broker leads, of which it reaches fewer voting replicas than there should be.", float64(s.UnderReplicated))
	type sums struct{ records, bytes, outRecords, outBytes, duplicates int64 }
	topics := map[string]*sums{}
	each := len(s.Partitions) <= maxPartitionSeries
	for _, p := range s.Partitions {
		t := topics[p.Topic]
		if t == nil {
			t = &sums{}
			topics[p.Topic] = t
		}
		t.records += p.RecordsIn
		t.bytes += p.BytesIn
		t.outRecords += p.RecordsOut
		t.outBytes += p.BytesOut
		t.duplicates += p.Duplicates
		if !each {
			continue
		}
		labels := []string{p.Topic, strconv.Itoa(int(p.Partition))}
		gauge(descEnd, float64(p.EndOffset), labels...)
		leads := 0.0
		if p.Leader {
			leads = 1
			gauge(descHigh, float64(p.HighWatermark), labels...)
			gauge(descLow, float64(p.LogStart), labels...)
			gauge(descSize, float64(p.SizeBytes), labels...)
		}
		gauge(descLeader, leads, labels...)
	}
	for name, t := range topics {
		counter(descProduced, t.records, name)
		counter(descProducedBytes, t.bytes, name)
		counter(descFetched, t.outRecords, name)
		counter(descFetchedBytes, t.outBytes, name)
		counter(descDuplicates, t.duplicates, name)
	}
	series := 0
	for _, g := range s.Groups {
		gauge(descMembers, float64(g.Members), g.Group)
		counter(descRebalances, g.Rebalances, g.Group)
		var sum, most int64
		for _, p := range g.Partitions {
			sum, most = sum+max(p.Lag, 0), max(most, p.Lag)
			if series++; series > maxPartitionSeries {
				continue
			}
			labels := []string{g.Group, p.Topic, strconv.Itoa(int(p.Partition))}
			gauge(descCommitted, float64(p.Committed), labels...)
			if p.Lag >= 0 {
				gauge(descLag, float64(p.Lag), labels...)
			}
		}
		gauge(descLagSum, float64(sum), g.Group)
		gauge(descLagMax, float64(most), g.Group)
	}
	collectQueues(s.Queues, gauge, counter)
	for _, f := range s.ProduceFailures {
		counter(descFailed, f.Batches, f.Topic, f.Reason)
	}
	total("mq_produce_refused_total", "Batches refused before they were replicated.", s.ProduceRefused)
	for method, open := range c.b.requestsInFlight() {
		gauge(descInFlight, float64(open), method)
	}
	value("mq_produce_in_flight_bytes", "Bytes on their way to the raft log.", float64(s.InFlightBytes))
	value("mq_connections", "Open connections of clients, with gRPC or the protocol of Kafka.", float64(s.Connections))
	total("mq_connections_refused_total", "Connections of clients closed at once because max_connections were open.", s.ConnectionsRefused)
	total("mq_raft_leader_changes_total", "Partitions that lost their leader.", s.LeaderChanges)
	total("mq_raft_proposals_dropped_total", "Commands that raft gave up.", s.ProposalsDropped)
	counter(descSnapshots, s.RaftSnapshots, "cut")
	counter(descSnapshots, s.SnapshotsSent, "sent")
	counter(descSnapshots, s.SnapshotsReceived, "received")
	value("mq_raft_log_bytes", "Raft log that a restart would read again.", float64(s.RaftLogBytes))
	value("mq_storage_bytes", "Bytes used by the store, with the records in the raft log.", float64(s.StorageBytes))
	value("mq_cluster_diverged_replicas", "Replicas that do not hold the records that those do which this broker leads. Must be 0.", float64(s.DivergedReplicas))
	value("mq_storage_damaged_replicas", "Replicas that the broker can't read. They are replaced by other brokers if there are other replicas.", float64(s.DamagedReplicas))
	total("mq_storage_replaced_replicas_total", "Replicas that were damaged and given up, for other brokers to replace.", s.ReplacedReplicas)
	value("mq_storage_l0_files", "Store files not sorted into levels yet.", float64(s.StorageL0Files))
	if s.DiskFreeBytes >= 0 {
		value("mq_storage_disk_free_bytes", "Free bytes on the disk of the data directory.", float64(s.DiskFreeBytes))
	}
	fenced := 0.0
	if s.Fenced != nil {
		fenced = 1
	}
	value("mq_storage_read_only", "1 while the broker refuses to append for lack of space.", fenced)
}

// collectQueues exports the counts of queue groups. Totals are by partition, because their sum on a
// broker would jump when a leader moves.
func collectQueues(queues []QueueStats, gauge func(*prometheus.Desc, float64, ...string), counter func(*prometheus.Desc, int64, ...string)) {
	sums := map[[3]string]int64{} // by the labels of descQueued
	for i, q := range queues {
		for state, n := range map[RecordState]int64{
			RecordDue: q.Due, RecordWaiting: q.Waiting, RecordLocked: q.Locked, RecordBlocked: q.Blocked, RecordRejected: q.Rejected,
		} {
			sums[[3]string{q.Group, q.Topic, string(state)}] += n
		}
		if i < maxPartitionSeries {
			labels := []string{q.Group, q.Topic, strconv.Itoa(int(q.Partition))}
			gauge(descNextDue, float64(max(q.NextDue.UnixMilli(), 0))/1000, labels...)
			counter(descAccepted, q.Accepted, labels...)
			counter(descDeadLetters, q.DeadLetters, labels...)
			counter(descDeleted, q.Deleted, labels...)
		}
	}
	for labels, n := range sums {
		gauge(descQueued, float64(n), labels[:]...)
	}
}

// maxPartitionSeries is the number of partitions above which a broker exports no metrics for single
// partitions: the costs of monitoring systems depend on the number of series.
const maxPartitionSeries = 1000

// revision returns the commit from which the program was built, if known.
func revision() string {
	if info, ok := debug.ReadBuildInfo(); ok {
		for _, s := range info.Settings {
			if s.Key == "vcs.revision" {
				return s.Value
			}
		}
	}
	return ""
}

// Stats returns a snapshot of the broker's statistics. After Close it is empty.
func (b *Broker) Stats() BrokerStats {
	if b.isClosed() {
		return BrokerStats{DiskFreeBytes: -1}
	}
	n := b.node.Stats()
	s := BrokerStats{
		InFlightBytes: n.InFlightBytes, HeldBytes: n.HeldBytes, RaftLogBytes: n.UnsavedLogBytes,
		StorageBytes: int64(n.Storage.DiskBytes), DiskFreeBytes: -1,
		StorageFsyncs: n.Storage.Fsyncs, StorageFsyncTime: n.Storage.FsyncTime, StorageL0Files: n.Storage.L0Files,
		Brokers: n.Brokers, Leaderless: n.Leaderless, UnderReplicated: n.UnderReplicated,
		LeaderChanges: n.LeaderChanges, ProposalsDropped: n.ProposalsDropped,
		RaftSnapshots: n.RaftSnapshots, SnapshotsSent: n.SnapshotsSent, SnapshotsReceived: n.SnapshotsReceived,
		DivergedReplicas: n.Diverged, DamagedReplicas: n.Damaged, ReplacedReplicas: n.Replaced,
		ProduceRefused: n.ProduceRefused, Fenced: n.Fenced,
	}
	if n.DiskFreeKnown {
		s.DiskFreeBytes = int64(n.DiskFreeBytes)
	}
	for _, t := range n.Topics {
		s.Topics = append(s.Topics, TopicStats(t))
	}
	for _, g := range n.Groups {
		group := GroupStats{Group: g.Group, Members: g.Members, Rebalances: g.Rebalances}
		for _, p := range g.Partitions {
			group.Partitions = append(group.Partitions, GroupPartitionStats(p))
		}
		s.Groups = append(s.Groups, group)
	}
	for _, q := range b.node.QueueStats() {
		s.Queues = append(s.Queues, QueueStats{q.Group, q.Topic, q.Partition, queueCounts(q.QueueCounts)})
	}
	for _, f := range n.ProduceFailures {
		s.ProduceFailures = append(s.ProduceFailures, ProduceFailures(f))
	}
	for _, p := range n.Partitions {
		s.Partitions = append(s.Partitions, PartitionStats(p))
	}
	if b.server != nil {
		st := b.server.Stats()
		s.Connections, s.ConnectionsRefused = st.Connections, st.Refused
	}
	if b.kafka != nil {
		open, refused := b.kafka.Connections()
		s.Connections += open
		s.ConnectionsRefused += refused
	}
	for _, open := range b.requestsInFlight() {
		s.RequestsInFlight += open
	}
	return s
}

// requestsInFlight returns the number of open requests by gRPC method.
func (b *Broker) requestsInFlight() map[string]int {
	if b.server == nil {
		return nil
	}
	return b.server.Stats().InFlight
}
