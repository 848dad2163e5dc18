package recovery

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/raft/v3"

	"braid/mvcc"
	"braid/mvcc/engine"
	"braid/pd/pdpb"
	"braid/raftstore/wal"
	"braid/region"
	"braid/region/regionpb"
	"braid/router"
)

// Local is the state of a running member.
type Local struct {
	Engine   *engine.Engine
	Regions  []pdpb.Descriptor // the directory
	Replicas []*region.Replica
	// PD is the local log of the placement group, which may be empty, and PDCommitted its commit index.
	PD          *wal.GroupLog
	PDCommitted uint64
}

// Export sends the keys and leases at the newest revision that the member holds completely, and
// returns that revision. It needs no quorum. Missing ranges give an *IncompleteError.
func (l Local) Export(ctx context.Context, to router.Receiver) (rev mvcc.Revision, err error) {
	// Without a leader the stream from pd breaks, and idle replicas no longer know how far they are
	// complete. The log does.
	h, err := readHistory(ctx, l.PD, l.PDCommitted)
	if errors.Is(err, raft.ErrCompacted) { // a checkpoint overtook the read, so the stream works
		h = emptyHistory()
	} else if err != nil {
		return 0, err
	}
	vouched, applied := make([]mvcc.Revision, len(l.Replicas)), make([]region.Position, len(l.Replicas))
	for i, r := range l.Replicas {
		vouched[i] = r.CompleteThrough()
		applied[i] = r.Applied()
	}
	// Spans and floors come from the pinned state, so a later removal or compaction does no harm (X4).
	pinned, err := l.Engine.Snapshot()
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, pinned.Close()) }()
	var replicas []replica
	for i := range applied {
		id := applied[i].Descriptor.ID
		data, ok, err := pinned.Position(uint64(id))
		if err != nil {
			return 0, err
		}
		if !ok {
			continue
		}
		p, err := regionpb.DecodePosition(data)
		if err != nil {
			return 0, fmt.Errorf("position of region %d: %w", id, err)
		}
		through := h.completeThrough(&p)
		if p.Item >= applied[i].Item {
			through = max(through, vouched[i])
		}
		replicas = append(replicas, replica{pinned, p.Descriptor.Span, p.Floor, through})
	}
	c, err := choose(l.Regions, replicas, nil)
	if err != nil {
		return 0, err
	}
	if err := to.Begin(c.revision); err != nil {
		return 0, err
	}
	_, err = c.read(ctx, mvcc.ScanOptions{}, func(v *mvcc.Version) error {
		return to.Keys([]*mvccpb.KeyValue{{
			Key: bytes.Clone(v.Key), Value: bytes.Clone(v.Value),
			CreateRevision: int64(v.Create), ModRevision: int64(v.Mod), Version: v.Version, Lease: v.Lease,
		}})
	}, to.Lease)
	return c.revision, err
}
