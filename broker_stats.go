package mq

import "time"

// BrokerStats is a snapshot of a broker. Counters start at zero when the broker is opened.
type BrokerStats struct {
	// Of the cluster, as far as this broker knows.
	Brokers int
	Topics  []TopicStats // by name

	// Of this broker.
	Partitions      []PartitionStats // by topic, then partition
	Leaderless      int              // number of Partitions without a known leader
	UnderReplicated int              // number of Partitions that this broker leads with fewer reachable voters than required

	Groups []GroupStats // groups that this broker coordinates, by name
	Queues []QueueStats // queue groups in the partitions that this broker leads, by group, topic and partition

	Connections        int   // open connections of clients, with gRPC or the protocol of Kafka
	ConnectionsRefused int64 // above MaxConnections
	RequestsInFlight   int   // gRPC requests that were not answered yet
	InFlightBytes      int64 // batches that are not in the raft log yet
	HeldBytes          int64 // size of all stored records
	RaftLogBytes       int64 // raft log that a restart would replay
	StorageBytes       int64 // disk space, or memory, that the store uses
	StorageFsyncs      int64 // syncs of the store; those of the raft log are not included
	StorageFsyncTime   time.Duration
	StorageL0Files     int64 // files of the store that were not compacted yet
	DiskFreeBytes      int64 // free space on the disk of DataDir; -1 if unknown
	LeaderChanges      int64 // how often a partition lost its leader
	ProposalsDropped   int64 // commands that raft refused
	RaftSnapshots      int64 // how often a raft log was truncated
	SnapshotsSent      int64 // copies sent to brokers that were too far behind
	SnapshotsReceived  int64
	DivergedReplicas   int               // replicas whose records differ from those of this broker as leader; must be 0
	DamagedReplicas    int               // replicas that can't be read; see ClusterHealth
	ReplacedReplicas   int64             // damaged replicas that were discarded, to be copied from other brokers
	ProduceRefused     int64             // refused batches
	ProduceFailures    []ProduceFailures // by topic, then reason

	// Fenced is the reason why the broker refuses new records (ErrDiskFull, ErrBusy), or nil.
	Fenced error
}

// TopicStats is a topic of the cluster.
type TopicStats struct {
	Name       string
	Partitions int
}

// ProduceFailures counts the batches of a topic that a broker did not accept. Topic is empty for
// topics that do not exist. Reason is the name of the error in the Kafka protocol.
// NOT_LEADER_OR_FOLLOWER is normal after a change of leader.
type ProduceFailures struct {
	Topic, Reason string
	Batches       int64
}

// GroupStats is a consumer group that this broker coordinates.
type GroupStats struct {
	Group      string
	Members    int
	Rebalances int64 // number of assignments since the group was created
	Partitions []GroupPartitionStats
}

// GroupPartitionStats is the progress of a group in a partition. Lag is the number of records that
// are not committed, or -1 if this broker has no replica of the partition.
type GroupPartitionStats struct {
	Topic     string
	Partition int32
	Committed int64
	Lag       int64
}

// QueueStats counts the records of a queue group in a partition. Its totals are replicated, so they
// continue after a restart and on the next leader.
type QueueStats struct {
	Group, Topic string
	Partition    int32
	QueueCounts
}

// PartitionStats describes a replica on this broker.
type PartitionStats struct {
	Topic         string
	Partition     int32
	EndOffset     int64 // next offset, as far as this replica has caught up
	Leader        bool  // this broker leads the partition; if not, the fields below are zero, except RecordsOut and BytesOut
	LeaderEpoch   int32
	LogStart      int64 // oldest readable offset
	HighWatermark int64 // next offset
	SizeBytes     int64

	RecordsIn, BytesIn   int64 // appended
	RecordsOut, BytesOut int64 // fetched
	Duplicates           int64 // batches that producers sent again and that were stored only once
}
