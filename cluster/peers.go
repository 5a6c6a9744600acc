package cluster

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"

	"github.com/lni/dragonboat/v4/raftpb"

	"github.com/raftmq/mq/cluster/internal/command"
	"github.com/raftmq/mq/cluster/internal/metadata"
	"github.com/raftmq/mq/cluster/internal/peer"
	"github.com/raftmq/mq/cluster/internal/shard"
	"github.com/raftmq/mq/cluster/network"
	"github.com/raftmq/mq/internal/mqerr"
)

// connect connects the broker to the network. Without Config.Network, it is alone in a network in
// memory.
func (n *Node) connect(ctx context.Context) (err error) {
	on := n.cfg.Network
	if on == nil {
		on = &network.Mem{}
	}
	n.peers.Link, err = network.Attach(ctx, on, network.Config{
		Self: network.Identity{
			ClusterID: n.dir.Meta().ClusterID, BrokerID: n.cfg.BrokerID,
			DirectoryID: n.DirectoryID(), Addr: n.cfg.PeerAddr, Feature: uint32(n.cfg.featureLevel()),
		},
		Listen:  n.cfg.PeerListen,
		Resolve: n.peers.Resolve,
		BrokerID: func(dirID string) int32 {
			b, _ := n.meta.State().BrokerByDirectory(dirID)
			return b.ID
		},
		Handlers: network.Handlers{
			Call: n.peers.Serve, Admit: n.checkPeer, OnDisconnected: n.leaders.Disconnected, OnConnected: n.onConnected,
			AcceptMessage: n.acceptMessage, AcceptChunk: func(c *raftpb.Chunk) bool { return !n.space.DiskFull() && n.host.AcceptsChunk(c) },
			OnRefused: n.onRefused,
		},
		SnapshotBytesPerSecond: n.cfg.CatchUpBytes,
		PromptCommits:          func(shard uint64) bool { return shard == metadata.ShardID }, // every broker acts on the metadata

		Faults: n.cfg.Faults,
		Logger: n.log,
	})
	return err
}

// onConnected is called when a connection to another broker is ready.
func (n *Node) onConnected(dirID string) {
	n.peers.SetLost(dirID, false)
	n.life.Notify() // its partitions have a leader again
}

// onRefused is called when another broker refuses a connection from this one. If the address
// belongs to a different broker now, and the expected one is leaving or gone, the refusal is
// normal. So it is if the address belongs to this broker now, which may not yet know that the other
// one is gone.
func (n *Node) onRefused(dirID string, refused *network.RefusedError) {
	by := refused.By
	b, known := n.meta.State().BrokerByDirectory(dirID)
	if errors.Is(refused, network.ErrWrongDirectory) && by.BrokerID != b.ID && (!known || b.Leaving || by.DirectoryID == n.DirectoryID()) {
		n.log.Info("a new broker has the address of a removed one", "broker", by.BrokerID, "address", by.Addr)
		return
	}
	n.log.Error("another broker refuses this one", "broker", by.BrokerID, "address", by.Addr, "error", refused)
}

// checkPeer refuses a broker whose id belongs to another data directory.
func (n *Node) checkPeer(peer network.Identity) error {
	if peer.ClusterID == "" {
		return nil
	}
	if b, ok := n.meta.State().Brokers[peer.BrokerID]; ok { // the handshake has compared the cluster ids
		if err := b.CheckDirectory(peer.DirectoryID); err != nil {
			return err
		}
	}
	n.peers.SetAddress(peer.DirectoryID, peer.Addr)
	return nil
}

// acceptMessage reports whether to accept a raft message. While the disk is nearly full, messages
// with records are dropped. Raft sends them again until there is space. All other messages pass, so
// that the broker still votes and applies trims.
func (n *Node) acceptMessage(m *raftpb.Message) bool {
	n.host.NoteMessage(m)
	if m.Type != raftpb.Replicate || len(m.Entries) == 0 || m.ShardID < metadata.FirstPartitionShardID {
		return true
	}
	return !n.space.DiskFull() || !slices.ContainsFunc(m.Entries, needsSpace)
}

// needsSpace reports whether a fenced broker drops an entry. A fenced leader still proposes changes of
// queues. They must pass, or no later trim could commit.
func needsSpace(e raftpb.Entry) bool {
	if len(e.Cmd) <= shard.MaxUnbudgetedBytes {
		return false
	}
	if e.Type == raftpb.EncodedEntry {
		e.Cmd = e.Cmd[1:] // dragonboat's header; mq does not compress entries
	}
	h, _, err := command.Parse(e.Cmd)
	return err != nil || h.Kind != command.ChangeQueue
}

func (n *Node) serveStatus(_ context.Context, q *peer.StatusRequest) (*peer.StatusAnswer, error) {
	a := &peer.StatusAnswer{Applied: make(map[uint64]uint64), Lost: n.peers.Lost(q.Lost), Stopping: n.declines(), Now: n.cfg.Test.Now().UnixMilli(), Nonce: n.nonce}
	for _, shard := range q.Shards {
		if r := n.host.Replica(shard); r != nil && !r.Stopped() {
			a.Applied[shard] = r.Applied()
			if epoch, err := r.LeaderEpoch(); err == nil {
				if a.Leads == nil {
					a.Leads = make(map[uint64]int32)
				}
				a.Leads[shard] = epoch
			}
			if r.Parked() || n.mover.Damaged.Has(r.ID()) {
				a.Damaged = append(a.Damaged, shard)
			}
		}
	}
	return a, nil
}

// PeerAddr is the address of this broker for other brokers.
func (n *Node) PeerAddr() string { return n.peers.Link.Self().Addr }

// DirectoryID is the id of the broker's data directory.
func (n *Node) DirectoryID() string { return n.dir.Meta().DirectoryID.String() }

// OpenStream connects to another broker, whose Streams accepts the connection. Errors: those of
// network.Link.OpenStream.
func (n *Node) OpenStream(ctx context.Context, broker int32) (net.Conn, error) {
	b, ok := n.meta.State().Brokers[broker]
	if !ok {
		return nil, fmt.Errorf("%w: broker %d is not in the cluster", mqerr.ErrLeaderNotAvailable, broker)
	}
	return n.peers.Link.OpenStream(ctx, b.DirectoryID)
}

// Streams accepts the connections of OpenStream calls on other brokers. It is nil for a broker
// without a network.
func (n *Node) Streams() net.Listener {
	if n.cfg.Network == nil {
		return nil
	}
	return n.peers.Link.Streams()
}
