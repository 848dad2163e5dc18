package store

import (
	"context"
	"time"

	"braid/cmd/internal/base/disk/spaceclaim"
	"braid/cmd/internal/base/task"
	"braid/cmd/internal/rpc/adminpb"
	"braid/cmd/internal/rpc/peercall"
	"braid/internal/raftid"
	"braid/internal/rpcid"
)

// peerDisksEvery lets a node hear from its peers between the warning about a slow disk and the stall threshold.
const peerDisksEvery = 400 * time.Millisecond

// diskStatusCall carries a claim on disk space, or nil to ask for the status. The result of a claim is in AvailableBytes.
var diskStatusCall = peercall.Method[*spaceclaim.Request, *adminpb.StoreDisk]{
	ID: rpcid.DiskStatus, Response: peercall.Proto[adminpb.StoreDisk](),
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

func (d *Disk) serveStatus(_ raftid.StoreID, claim *spaceclaim.Request, reply func(*adminpb.StoreDisk, error)) {
	if claim != nil {
		// Not one of the node's tasks, which a stalled disk would keep from stopping.
		go func() { reply(&adminpb.StoreDisk{AvailableBytes: uint64(d.serveClaim(*claim))}, nil) }()
		return
	}
	s := d.cfg.Space.Status()
	reply(&adminpb.StoreDisk{
		LogicalBytes: uint64(max(d.cfg.Engine.LogicalBytes(), 0)), PhysicalBytes: uint64(s.Physical), AvailableBytes: uint64(s.Available),
		Slow: d.slow(), RoomBytes: new(d.room()), LiveKeys: new(uint64(max(d.cfg.Engine.LiveKeys(), 0))),
	}, nil)
}

func (d *Disk) room() uint64 {
	room := min(d.GrowthBytes(), 1<<62) // it may be infinite
	if d.cfg.QuotaBytes > 0 {
		room = min(room, float64(d.cfg.QuotaBytes-d.DBSize()))
	}
	return uint64(max(room, 0))
}

func (d *Disk) slow() bool { return d.cfg.Stalls.Slow(time.Since(d.origin)) }

// watchPeers asks about the peers' disks while the local one is slow.
func (d *Disk) watchPeers(ctx context.Context) {
	for task.Sleep(ctx, peerDisksEvery) == nil {
		if d.slow() {
			d.cfg.Stalls.SetPeers(d.countHealthyVoters(ctx))
		}
	}
}

func (d *Disk) countHealthyVoters(ctx context.Context) (healthy, voters int) {
	disks := d.OfMembers(ctx, peerDisksEvery)
	for _, m := range d.cfg.Peers.Table().Members {
		if m.CanVote() {
			voters++
			if disk := disks[m.ID]; disk != nil && !disk.Slow {
				healthy++
			}
		}
	}
	return healthy, voters
}

// OfMembers asks all members, and leaves out those that do not respond in time.
func (d *Disk) OfMembers(ctx context.Context, timeout time.Duration) map[raftid.StoreID]*adminpb.StoreDisk {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	disks, _ := diskStatusCall.CallAll(ctx, d.cfg.Peers, d.cfg.Peers.LiveMembers(), nil)
	return disks
}

// StoredByAll returns the logical size of all replicas on the members that are up, if they all respond.
func (d *Disk) StoredByAll(ctx context.Context) (bytes int64, known bool) {
	ctx, cancel := context.WithTimeout(ctx, peerDisksEvery)
	defer cancel()
	disks, failures := diskStatusCall.CallAll(ctx, d.cfg.Peers, d.cfg.Peers.LiveMembers(), nil)
	for _, disk := range disks {
		bytes += int64(disk.LogicalBytes)
	}
	return bytes, len(disks) > 0 && len(failures) == 0
}
