package node

import (
	"context"
	"sync"
	"time"

	"braid/cmd/internal/diskspace"
	"braid/cmd/internal/spaceclaim"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/raftstore/raftid"
)

// spaceClaims are the claims on this node's disk.
type spaceClaims struct {
	mu     sync.Mutex
	ledger spaceclaim.Ledger
}

// serveClaim may block on a stalled disk.
func (n *Node) serveClaim(r spaceclaim.Request) (room int64) {
	c := &n.space.claims
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.ledger.Handle(r, time.Now(), spaceclaim.Disk{
		Spare: n.space.data.SpareForDeletions(),
		Applied: func(id pdpb.RegionID, rev mvcc.Revision) bool {
			h := n.regions.Get(id)
			return h == nil || !h.Initialized() || h.CompleteThrough() >= rev
		},
	})
}

func (n *Node) claimClient() *spaceclaim.Client {
	return &spaceclaim.Client{
		Call: func(ctx context.Context, to raftid.StoreID, r spaceclaim.Request) (int64, error) {
			d, err := diskStatusCall.Call(ctx, n.peers, to, &r)
			return int64(d.GetAvailableBytes()), err
		},
		Alive: func(id raftid.StoreID) bool {
			return id == n.self || diskStatusCall.Supported(n.peers) && n.storeAlive(id)
		},
		Full:   func() bool { return n.space.data.Status().Level == diskspace.Full },
		Go:     n.tasks.Go,
		Alarms: n.users, Timeout: n.requestTimeout(), Logger: n.log,
	}
}
