package node

import (
	"context"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"braid/cmd/internal/admin/adminpb"
	"braid/cmd/internal/diskspace"
	"braid/cmd/internal/spaceclaim"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/raftstore/raftid"
	"braid/raftstore/rpcid"
)

// A claim travels as the payload of a DiskStatus call, and its result as the available bytes. Older nodes ignore the
// payload and report their free space, which is a usable result.

// spaceClaims are the claims on this node's disk.
type spaceClaims struct {
	mu     sync.Mutex
	ledger spaceclaim.Ledger
}

// serveClaim may block on a stalled disk.
func (n *Node) serveClaim(payload []byte) ([]byte, error) {
	r, err := spaceclaim.Decode(payload)
	if err != nil {
		return nil, err
	}
	c := &n.space.claims
	c.mu.Lock()
	defer c.mu.Unlock()
	room := c.ledger.Handle(r, time.Now(), spaceclaim.Disk{
		Spare: n.space.data.SpareForDeletions(),
		Applied: func(id pdpb.RegionID, rev mvcc.Revision) bool {
			h := n.regions.Get(id)
			return h == nil || !h.Initialized() || h.CompleteThrough() >= rev
		},
	})
	return proto.Marshal(&adminpb.StoreDisk{AvailableBytes: uint64(room)})
}

func (n *Node) claimClient() *spaceclaim.Client {
	return &spaceclaim.Client{
		Call: func(ctx context.Context, to raftid.StoreID, r spaceclaim.Request) (int64, error) {
			var d adminpb.StoreDisk
			b, err := n.net.Call(ctx, to, rpcid.DiskStatus, r.Encode())
			if err == nil {
				err = proto.Unmarshal(b, &d)
			}
			return int64(d.AvailableBytes), err
		},
		// Members at level 1 may not know the call.
		Alive: func(id raftid.StoreID) bool {
			return id == n.self || n.formatLevel() >= pdpb.LevelMembership && n.storeAlive(id)
		},
		Full:   func() bool { return n.space.data.Status().Level == diskspace.Full },
		Go:     func(run func(context.Context)) { n.wg.Go(func() { run(n.ctx) }) },
		Alarms: n.users, Timeout: n.requestTimeout(), Logger: n.log,
	}
}
