package node

import (
	"context"
	"time"

	"braid/cmd/internal/admin"
	"braid/cmd/internal/admin/adminpb"
	"braid/cmd/internal/peercall"
	"braid/cmd/internal/spaceclaim"
	"braid/cmd/internal/task"
	"braid/pd/pdpb"
	"braid/raftstore/raftid"
	"braid/raftstore/rpcid"
)

// peerDisksEvery lets a node hear from its peers between the warning about a slow disk and the stall threshold.
const peerDisksEvery = 400 * time.Millisecond

// diskStatusCall carries a claim on disk space, or nil to ask for the status. The result of a claim is in AvailableBytes.
// Release 0.2 ignores the claim and reports its free space, which is a usable result.
var diskStatusCall = peercall.Method[*spaceclaim.Request, *adminpb.StoreDisk]{
	ID: rpcid.DiskStatus, Level: pdpb.LevelMembership, Response: peercall.Proto[adminpb.StoreDisk](),
	Request: peercall.Codec[*spaceclaim.Request]{
		Encode: func(claim *spaceclaim.Request) ([]byte, error) {
			if claim == nil {
				return nil, nil
			}
			return claim.Encode(), nil
		},
		Decode: func(data []byte) (*spaceclaim.Request, error) {
			if len(data) == 0 {
				return nil, nil
			}
			claim, err := spaceclaim.Decode(data)
			return &claim, err
		},
	},
}

// shareDiskStatus tells peers about this node's disk, and asks about theirs while it is slow.
func (n *Node) shareDiskStatus() {
	origin := time.Now()
	diskStatusCall.HandleInline(n.peers, func(_ raftid.StoreID, claim *spaceclaim.Request, reply func(*adminpb.StoreDisk, error)) {
		if claim != nil {
			go func() { reply(&adminpb.StoreDisk{AvailableBytes: uint64(n.serveClaim(*claim))}, nil) }()
			return
		}
		s := n.space.Status()
		reply(&adminpb.StoreDisk{
			LogicalBytes: uint64(max(n.engine.LogicalBytes(), 0)), PhysicalBytes: uint64(s.Physical), AvailableBytes: uint64(s.Available),
			Slow: n.disk.Slow(time.Since(origin)),
		}, nil)
	})
	n.tasks.Go(func(context.Context) {
		for task.Sleep(n.tasks.Context(), peerDisksEvery) == nil {
			if n.disk.Slow(time.Since(origin)) && diskStatusCall.Supported(n.peers) {
				n.disk.SetPeers(n.countHealthyVoters())
			}
		}
	})
}

func (n *Node) countHealthyVoters() (healthy, voters int) {
	disks := n.storeDisks(n.tasks.Context(), peerDisksEvery)
	for _, m := range n.table().Members {
		if m.CanVote() {
			voters++
			if d := disks[m.ID]; d != nil && !d.Slow {
				healthy++
			}
		}
	}
	return healthy, voters
}

// storeDisks asks all members, and leaves out those that do not respond in time.
func (n *Node) storeDisks(ctx context.Context, timeout time.Duration) map[raftid.StoreID]*adminpb.StoreDisk {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	disks, _ := diskStatusCall.CallAll(ctx, n.peers, n.peers.LiveMembers(), nil)
	return disks
}

var _ admin.Disks = (*adminBackend)(nil)

func (a *adminBackend) StoreDisks(ctx context.Context) map[uint64]*adminpb.StoreDisk {
	disks := map[uint64]*adminpb.StoreDisk{}
	for id, d := range a.n.storeDisks(ctx, time.Second) {
		disks[uint64(id)] = d
	}
	return disks
}
