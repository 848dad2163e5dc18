package node

import (
	"context"

	"braid/cmd/internal/backup"
	"braid/pd/pdpb"
	"braid/raftstore/raftid"
	"braid/raftstore/rpcid"
	"braid/region/pin"
)

func (n *Node) openPins() {
	n.pins = pin.New(pin.Config{
		Self: n.self, Peers: n.pinPeers, TTL: n.tuning.pinTTL, Logger: n.log,
		Call: func(ctx context.Context, to raftid.StoreID) ([]byte, error) {
			return n.net.Call(ctx, to, rpcid.OldestPin, nil)
		},
	})
	n.net.HandleCall(rpcid.OldestPin, func(_ context.Context, _ raftid.StoreID, _ []byte, reply func([]byte, error)) {
		reply(n.pins.Respond())
	})
}

// pinPeers returns none at cluster version 1, where a peer may not know the call.
func (n *Node) pinPeers() (peers []raftid.StoreID) {
	table := n.table()
	if table.Level < pdpb.LevelMembership {
		return nil
	}
	for _, m := range table.Members {
		if m.ID != n.self {
			peers = append(peers, m.ID)
		}
	}
	return peers
}

// Pin implements router.PinningOracle.
func (o *oracle) Pin() (release func()) { return o.node.pins.Pin(o.Mark().Rev) }

func (n *Node) backupServer(source backup.Source) *backup.Server {
	return &backup.Server{ClusterID: n.cluster, Source: source, Auth: n.users.Settings, Logger: n.log}
}
