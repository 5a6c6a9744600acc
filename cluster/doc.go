// Package cluster is a broker. It replicates topic partitions, the metadata of the cluster, and
// consumer groups, each in its own raft group. Node implements api.Broker.
//
// The package serves the root package and may change. Node only connects the packages below
// cluster/internal: see wiring.go. Each of them imports only packages above it in this list:
//
//   - command, feature, age: the format of commands in the raft log, which version of mq supports
//     them, and how old stored data is
//   - metadata with metastore, partition with queue, groups: the state machines of the three kinds of
//     raft groups
//   - lifecycle, peer: how the parts of a broker learn that it fails or closes, and calls between
//     brokers
//   - shard: the raft groups of a broker, with their proposals, leaders and snapshots
//   - controller, leaders: changes of the metadata, and which replica leads a shard
//   - reassign, reconcile: moving replicas between brokers, and starting those of this broker
//   - records, queues, retention, admin: produce and fetch, queue groups, deletion of old records, and
//     calls about topics and brokers
//   - space, member: fencing of a broker without free space, and joining a cluster
package cluster
