package raftstore

import (
	"context"
	"errors"
	"io"
	"math"
	"slices"
	"sync/atomic"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"braid/internal/raftid"
)

// catchUp is a replica that is receiving a snapshot, or the log that follows one. The leader keeps
// that log, or truncation would overtake every transfer under load (G5).
type catchUp struct {
	to       raftid.ReplicaID
	index    uint64 // of the snapshot
	appended uint64 // bytes of log since it was taken
	// delivered: the replica took the snapshot. failed: it did not, or its store went down.
	delivered, failed bool

	// Shared with the goroutine that sends the snapshot.
	sent    atomic.Uint64
	removed atomic.Bool
}

var errPeerRemoved = errors.New("raftstore: the receiver of the snapshot was removed from the group")

// trackedSource counts what is sent, and stops when the receiver leaves the group.
type trackedSource struct {
	SnapshotSource
	catchUp *catchUp
}

func (s trackedSource) WriteTo(ctx context.Context, w io.Writer) error {
	return s.SnapshotSource.WriteTo(ctx, trackedWriter{w, s.catchUp})
}

type trackedWriter struct {
	w       io.Writer
	catchUp *catchUp
}

func (t trackedWriter) Write(b []byte) (int, error) {
	if t.catchUp.removed.Load() {
		return 0, errPeerRemoved
	}
	n, err := t.w.Write(b)
	t.catchUp.sent.Add(uint64(n))
	return n, err
}

// beginCatchUp puts a snapshot into the output.
func (g *Group) beginCatchUp(m *raftpb.Message, src SnapshotSource) {
	c := &catchUp{to: raftid.ReplicaID(m.GetTo()), index: snapshotMeta(m).Index}
	g.catchUps = append(slices.DeleteFunc(g.catchUps, func(old *catchUp) bool { return old.to == c.to }), c)
	g.out.Snapshots = append(g.out.Snapshots, OutgoingSnapshot{Message: m, Source: trackedSource{src, c}})
}

func (g *Group) catchUpOf(id raftid.ReplicaID) *catchUp {
	for _, c := range g.catchUps {
		if c.to == id {
			return c
		}
	}
	return nil
}

func (g *Group) chargeCatchUps(entries []*raftpb.Entry) {
	for _, c := range g.catchUps {
		for _, e := range entries {
			c.appended += uint64(len(e.GetData())) + entryOverheadBytes
		}
	}
}

// truncationLimit is the highest index that no replica needs to catch up from a snapshot.
func (g *Group) truncationLimit() uint64 {
	limit := uint64(math.MaxUint64)
	for _, c := range g.catchUps {
		if c.appended <= g.cfg.KeepForSnapshotBytes {
			limit = min(limit, max(c.index, g.progressOf(c.to).Match))
		}
	}
	return limit
}

// endCatchUps is called at the end of a turn. It releases the log that is no longer needed.
func (g *Group) endCatchUps() {
	if len(g.catchUps) == 0 || g.install != nil {
		return
	}
	g.catchUps = slices.DeleteFunc(g.catchUps, func(c *catchUp) bool {
		return g.state != raft.StateLeader || c.failed || c.removed.Load() ||
			c.delivered && (g.progressOf(c.to).Match >= g.committed || c.appended > g.cfg.KeepForSnapshotBytes)
	})
	if index := g.truncateLater; index > 0 && index <= g.truncationLimit() {
		g.truncateLater = 0
		g.Truncate(index)
	}
	g.writeCheckpoint()
}

// entryOverheadBytes is what an entry counts beside its data where sizes are estimated.
const entryOverheadBytes = 16
