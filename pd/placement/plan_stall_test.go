package placement

import (
	"testing"
	"time"

	"braid/internal/raftid"
	"braid/pd/pdpb"
)

// fillingWorld has requested moves of two regions that store 1 leads. Their learners report what progress returns.
func fillingWorld(t *testing.T, targets [2]raftid.StoreID, progress func(w *world, region int) pdpb.PeerReport) *world {
	w := newWorld(t, 5, 2, simRegion{bytes: 200 << 20})
	for i, to := range targets {
		d := &w.dir.Regions[i]
		d.Peers, w.leaders[d.ID] = initialPeers(w.dir.Stores, 0, 3), 1
		w.expect(pdpb.Command{Kind: pdpb.StartMove, Move: pdpb.Move{Group: d.ID, From: 3, To: to}}, nil)
	}
	w.learnerProgress = func(id raftid.GroupID) pdpb.PeerReport { return progress(w, int(id-first)) }
	return w
}

func TestWhatCountsAsAStall(t *testing.T) {
	const stall = stallTicks * time.Second
	firstFlows := func(w *world, region int) pdpb.PeerReport {
		if region == 0 {
			return pdpb.PeerReport{SnapshotBytes: uint64(w.now)}
		}
		return pdpb.PeerReport{}
	}
	secondStops := func(w *world, region int) pdpb.PeerReport {
		return pdpb.PeerReport{SnapshotBytes: max(1<<20, firstFlows(w, region).SnapshotBytes)}
	}
	installing := func(w *world, _ int) pdpb.PeerReport {
		responds := w.now%time.Minute < 50*time.Second
		return pdpb.PeerReport{SnapshotBytes: 200 << 20, Installing: responds}
	}
	for _, tc := range []struct {
		name     string
		targets  [2]raftid.StoreID
		progress func(*world, int) pdpb.PeerReport
		after    time.Duration
		dropped  bool
	}{
		{"waiting for the receiver's slot", [2]raftid.StoreID{4, 4}, secondStops, 3 * stall, false},
		{"waiting for the sender's slot", [2]raftid.StoreID{4, 5}, firstFlows, 3 * stall, false},
		{"a snapshot that stops while the sender serves another store", [2]raftid.StoreID{4, 5}, secondStops, 2 * stall, true},
		{"nothing moves", [2]raftid.StoreID{4, 4}, func(*world, int) pdpb.PeerReport { return pdpb.PeerReport{} }, 2 * stall, true},
		{"installing", [2]raftid.StoreID{4, 5}, installing, 5 * stall, false},
		{"installing for ever", [2]raftid.StoreID{4, 5}, installing, 11 * stall, true},
	} {
		w := fillingWorld(t, tc.targets, tc.progress)
		w.advance(tc.after)
		if dropped := w.copies > 2; dropped != tc.dropped {
			t.Errorf("%s: %d learners were added for two moves", tc.name, w.copies)
		}
	}
}
