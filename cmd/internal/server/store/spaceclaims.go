package store

import (
	"context"
	"sync"
	"time"

	"braid/cmd/internal/base/disk/diskspace"
	"braid/cmd/internal/base/disk/spaceclaim"
	"braid/internal/raftid"
	"braid/mvcc"
	"braid/pd/pdpb"
)

// spaceClaims are the claims on this node's disk.
type spaceClaims struct {
	mu     sync.Mutex
	ledger spaceclaim.Ledger
}

// serveClaim may block on a stalled disk.
func (d *Disk) serveClaim(r spaceclaim.Request) (room int64) {
	c := &d.claims
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.ledger.Handle(r, time.Now(), spaceclaim.Disk{
		Spare: d.cfg.Space.Data.SpareForDeletions(),
		Applied: func(id pdpb.RegionID, rev mvcc.Revision) bool {
			h := d.cfg.Host.Get(id)
			return h == nil || !h.Initialized() || h.CompleteThrough() >= rev
		},
	})
}

func (d *Disk) belowHeadroom() bool { return d.cfg.Space.Data.Status().Level == diskspace.Full }

// Claims returns the router's client for claims on the members' disks.
func (d *Disk) Claims(alarms spaceclaim.Alarms) *spaceclaim.Client {
	return &spaceclaim.Client{
		Call: func(ctx context.Context, to raftid.StoreID, r spaceclaim.Request) (int64, error) {
			disk, err := diskStatusCall.Call(ctx, d.cfg.Peers, to, &r)
			return int64(disk.GetAvailableBytes()), err
		},
		Alive: func(id raftid.StoreID) bool {
			return id == d.cfg.Peers.Self || d.cfg.Peers.Alive(id)
		},
		Full:   func() bool { return d.belowHeadroom() || d.cfg.Network.PeerDiskFull() },
		Go:     d.cfg.Peers.Tasks.Go,
		Alarms: alarms, Timeout: d.cfg.RequestTimeout, Logger: d.cfg.Logger,
	}
}
