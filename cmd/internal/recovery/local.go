package recovery

import (
	"context"
	"errors"
	"fmt"

	"go.etcd.io/raft/v3"

	"braid/cmd/internal/recovery/survivorpb"
	"braid/cmd/internal/rpc/peercall"
	"braid/internal/export"
	"braid/mvcc"
	"braid/mvcc/engine"
	"braid/pd/pdpb"
	"braid/raftstore/wal"
	"braid/region"
	"braid/region/regionpb"
)

// Local is the state of a running member.
type Local struct {
	Engine   *engine.Engine
	Regions  []pdpb.Descriptor // the directory
	Replicas []*region.Replica
	// PD is the local log of the placement group, which may be empty, and PDCommitted its commit index.
	PD          *wal.GroupLog
	PDCommitted uint64
	// Fence is that of the users and roles which the member knows.
	Fence pdpb.Fence
	Peers *peercall.Endpoint
}

// Export sends the keys and leases at the newest revision that the member holds completely, and returns that revision.
// If it lacks ranges, the members that it can reach take part. It needs no quorum. Ranges that all of them lack give an
// *IncompleteError.
func (l Local) Export(ctx context.Context, begin export.Begin, to export.Receiver) (rev mvcc.Revision, err error) {
	h, err := l.history(ctx)
	if err != nil {
		return 0, err
	}
	pinned, own, err := l.pin(h)
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, pinned.Close()) }()
	var replicas []replica
	for _, r := range own {
		replicas = append(replicas, replicaOf(pinned, r))
	}
	c, err := choose(l.Regions, replicas, nil)
	if _, incomplete := errors.AsType[*IncompleteError](err); incomplete {
		replicas, unused := l.withPeers(ctx, pinned, own)
		c, err = choose(l.Regions, replicas, nil)
		if err != nil {
			err = errors.Join(err, unused)
		}
	}
	if err != nil {
		return 0, err
	}
	if err := begin(c.revision); err != nil {
		return 0, err
	}
	_, err = c.export(ctx, to)
	return c.revision, err
}

func replicaOf(state spanReader, r *survivorpb.Replica) replica {
	span := mvcc.Span{Start: r.Start}
	if len(r.End) > 0 {
		span.End = r.End
	}
	return replica{state, span, mvcc.Revision(r.Floor), mvcc.Revision(r.Through)}
}

// history reads the member's log of PD. Without a leader the stream from PD breaks, and idle replicas no longer know how
// far they are complete. The log does.
func (l Local) history(ctx context.Context) (*history, error) {
	h, err := readHistory(ctx, l.PD, l.PDCommitted)
	if errors.Is(err, raft.ErrCompacted) { // a checkpoint overtook the read, so the stream works
		return emptyHistory(), nil
	}
	return h, err
}

// pin returns the member's state, which the caller closes, and the replicas in it. Spans and floors come from that state,
// so a later removal or compaction does no harm (X4).
func (l Local) pin(h *history) (*engine.Snapshot, []*survivorpb.Replica, error) {
	vouched, applied := make([]mvcc.Revision, len(l.Replicas)), make([]region.Position, len(l.Replicas))
	for i, r := range l.Replicas {
		vouched[i] = r.CompleteThrough()
		applied[i] = r.Applied()
	}
	pinned, err := l.Engine.Snapshot()
	if err != nil {
		return nil, nil, err
	}
	var replicas []*survivorpb.Replica
	for i := range applied {
		p, ok, err := positionIn(pinned, applied[i].Descriptor.ID)
		if err != nil {
			return nil, nil, errors.Join(err, pinned.Close())
		}
		if !ok {
			continue
		}
		through := h.completeThrough(&p)
		if p.Item >= applied[i].Item {
			through = max(through, vouched[i])
		}
		replicas = append(replicas, &survivorpb.Replica{
			Region: uint64(p.Descriptor.ID), Start: p.Descriptor.Span.Start, End: p.Descriptor.Span.End,
			Item: p.Item, Cut: uint64(p.Cut), Fence: uint64(p.Fence), Floor: int64(p.Floor), Through: int64(through),
		})
	}
	return pinned, replicas, nil
}

func positionIn(state *engine.Snapshot, id pdpb.RegionID) (p region.Position, ok bool, err error) {
	data, ok, err := state.Position(uint64(id))
	if err != nil || !ok {
		return p, false, err
	}
	p, err = regionpb.DecodePosition(data)
	if err != nil {
		return p, false, fmt.Errorf("position of region %d: %w", id, err)
	}
	return p, true, nil
}
