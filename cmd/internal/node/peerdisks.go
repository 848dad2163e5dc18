package node

import (
	"bytes"
	"context"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"braid/cmd/internal/admin"
	"braid/cmd/internal/admin/adminpb"
	"braid/pd/pdpb"
	"braid/raftstore/raftid"
	"braid/raftstore/rpcid"
)

// peerDisksEvery lets a node hear from its peers between the warning about a slow disk and the stall threshold.
const peerDisksEvery = 400 * time.Millisecond

// shareDiskStatus tells peers about this node's disk, and asks about theirs while it is slow.
func (n *Node) shareDiskStatus() {
	origin := time.Now()
	n.net.HandleCall(rpcid.DiskStatus, func(_ context.Context, _ raftid.StoreID, claim []byte, reply func([]byte, error)) {
		if len(claim) > 0 {
			claim = bytes.Clone(claim)
			go func() { reply(n.serveClaim(claim)) }()
			return
		}
		s := n.space.Status()
		reply(proto.Marshal(&adminpb.StoreDisk{
			LogicalBytes: uint64(max(n.engine.LogicalBytes(), 0)), PhysicalBytes: uint64(s.Physical), AvailableBytes: uint64(s.Available),
			Slow: n.disk.Slow(time.Since(origin)),
		}))
	})
	n.wg.Go(func() {
		for pauseFor(n.ctx, peerDisksEvery) == nil {
			if n.disk.Slow(time.Since(origin)) && n.table().Level >= pdpb.LevelMembership {
				n.disk.SetPeers(n.countHealthyVoters())
			}
		}
	})
}

func (n *Node) countHealthyVoters() (healthy, voters int) {
	disks := n.storeDisks(n.ctx, peerDisksEvery)
	for _, m := range n.table().Members {
		if m.CanVote() {
			voters++
			if d := disks[uint64(m.ID)]; d != nil && !d.Slow {
				healthy++
			}
		}
	}
	return healthy, voters
}

// storeDisks asks all members, and leaves out those that do not respond in time.
func (n *Node) storeDisks(ctx context.Context, timeout time.Duration) map[uint64]*adminpb.StoreDisk {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	var mu sync.Mutex
	var wg sync.WaitGroup
	disks, table := map[uint64]*adminpb.StoreDisk{}, n.table()
	for _, m := range table.Members {
		if m.ID != n.self && (table.Level < pdpb.LevelMembership || !n.storeAlive(m.ID)) {
			continue
		}
		wg.Go(func() {
			d := new(adminpb.StoreDisk)
			if b, err := n.net.Call(ctx, m.ID, rpcid.DiskStatus, nil); err == nil && proto.Unmarshal(b, d) == nil {
				mu.Lock()
				defer mu.Unlock()
				disks[uint64(m.ID)] = d
			}
		})
	}
	wg.Wait()
	return disks
}

var _ admin.Disks = (*adminBackend)(nil)

func (a *adminBackend) StoreDisks(ctx context.Context) map[uint64]*adminpb.StoreDisk {
	return a.n.storeDisks(ctx, time.Second)
}
