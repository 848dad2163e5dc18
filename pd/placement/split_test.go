package placement

import (
	"slices"
	"testing"
	"time"

	"braid/pd/pdpb"
	"braid/pd/pdpb/statspb"
)

// awaitSplit advances until the scheduler asks for a split, and returns the request without serving it.
func (w *world) awaitSplit() *statspb.SplitRequest {
	w.t.Helper()
	for end := w.now + time.Minute; w.now < end; {
		r := w.plan()
		splits := r.Splits
		r.Splits = nil
		if w.carryOut(r); len(splits) > 0 {
			return splits[0].Request
		}
	}
	w.t.Fatal("no split was requested")
	return nil
}

// splitOnce halves the first region, as a store does at one of its keys.
func (w *world) splitOnce() {
	w.dir.Regions, w.regions[first].asked = slices.Clone(w.dir.Regions), 2
	w.split(&statspb.SplitRequest{Region: uint64(first)})
}

func TestSplitIntoManyPartsLastsUntilItsResponse(t *testing.T) {
	begin := func() (*world, *statspb.SplitRequest, *Operator) {
		w := newWorld(t, 9, 1, simRegion{load: Load{Writes: 20000}})
		req := w.awaitSplit()
		o := w.memory.scheduler.region(first).operator
		for keys := range 3 {
			w.splitOnce()
			w.advance((nextKeyTicks - 1) * w.policy.Interval)
			if o.Result != "" {
				t.Fatalf("the operator has ended after %d keys of %d parts", keys+1, req.LoadParts)
			}
			if w.regions[first].asked != 3 {
				t.Fatal("the split was requested again")
			}
		}
		return w, req, o
	}
	w, req, o := begin()
	w.memory.ObserveSplit(req, &statspb.SplitResponse{Outcome: statspb.SplitResponse_SPLIT})
	w.memory.ObserveSplit(req, &statspb.SplitResponse{}) // to an earlier request
	if w.advance(w.policy.Interval); o.Result != ResultDone {
		t.Error("the response did not end the operator")
	}
	w, _, o = begin()
	if w.advance(2 * w.policy.Interval); o.Result != ResultDone {
		t.Error("the operator outlasts a store that has stopped splitting")
	}
}

func TestNewPartNeedsThreeSharesToSplitAgain(t *testing.T) {
	// Nine stores have eight shares.
	for shares, atOnce := range map[float64]bool{2: false, 4: true} {
		w := newWorld(t, 9, 8, simRegion{load: Load{Writes: 2000 * (8 - shares) / 7}})
		w.dir.Regions[1].AutoSplit = true
		part := w.dir.Regions[1].ID
		w.regions[part].load.Writes = 2000 * shares
		w.policy.Colocate = false
		w.memory = Memory{}
		w.advance(w.policy.Interval)
		w.memory.Hold(part) // so that no transfer or move delays the split
		req := w.awaitSplit()
		s := w.memory.scheduler
		if age := s.tick - s.region(part).spanTick; req.Region != uint64(part) || age < smoothingTicks != atOnce {
			t.Errorf("a part with %v shares: region %d is split when the part is %d ticks old", shares, req.Region, age)
		}
	}
}

func TestSplitNeedsAReplicaOnItsStore(t *testing.T) {
	for _, movedAway := range []bool{false, true} {
		w := newWorld(t, 9, 1, simRegion{load: Load{Writes: 20000}})
		w.awaitSplit()
		s := w.memory.scheduler
		r := s.region(first)
		if r.operator = nil; movedAway {
			r.Peers = slices.DeleteFunc(slices.Clone(r.Peers), func(p pdpb.Peer) bool { return p.Store == r.leader.id })
		}
		if s.splits.splitByLoad(r, 2); (r.operator == nil) != movedAway {
			t.Errorf("the reporting replica moved away: %v; the operator is %v", movedAway, r.operator)
		}
	}
}

func TestSmallKeysSplitARegionUntilTheyAreDeleted(t *testing.T) {
	w := newWorld(t, 3, 1, simRegion{bytes: 30 << 20, keys: 5_000_000})
	if req := w.awaitSplit(); !req.ByKeys {
		t.Errorf("got %v", req)
	}
	w.advance(time.Hour)
	if len(w.dir.Regions) != 16 || w.done[MergeRegions] > 0 {
		t.Fatalf("%d regions after %d merges", len(w.dir.Regions), w.done[MergeRegions])
	}
	w.expectReason(w.dir.Regions[1].ID, "together they exceed 125000 keys")
	for _, x := range w.regions {
		x.uncounted = true // as after an upgrade
	}
	if w.advance(time.Hour); w.done[MergeRegions] > 0 {
		t.Fatalf("%d merges of regions whose keys are unknown", w.done[MergeRegions])
	}
	w.expectReason(w.dir.Regions[1].ID, "have not reported both key counts")
	for _, x := range w.regions {
		x.keys, x.uncounted = 0, false
	}
	if w.advance(2 * time.Hour); len(w.dir.Regions) != 1 {
		t.Errorf("%d regions without keys", len(w.dir.Regions))
	}
}

func TestRegionSplitsWhileTheSchedulerMovesIt(t *testing.T) {
	for name, grow := range map[string]func(x *simRegion, factor float64){
		"bytes": func(x *simRegion, factor float64) { x.bytes = uint64(factor * defaultSplitBytes) },
		"keys":  func(x *simRegion, factor float64) { x.keys = uint64(factor * defaultSplitKeys) },
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, 4, 1, simRegion{bytes: 100 << 20})
			w.policy.RepairAfter, w.copyRate = 5*time.Second, 1<<20
			w.down[3] = true
			w.advance(20 * time.Second)
			if !w.descriptor(first).HasRole(4, pdpb.Learner) {
				t.Fatalf("the repair has not begun:\n%v", &w.dir)
			}
			grow(w.regions[first], 1.25)
			w.advance(10 * time.Second)
			if len(w.dir.Regions) != 1 {
				t.Fatalf("the region was split a little above its limit, although the move might have ended soon:\n%v", &w.dir)
			}
			grow(w.regions[first], 1.6)
			w.advance(10 * time.Second)
			if len(w.dir.Regions) == 1 || !w.descriptor(first).HasRole(4, pdpb.Learner) {
				t.Errorf("want a split while the move goes on:\n%v", &w.dir)
			}
		})
	}
}

func TestSplitDuringAMoveBacksOff(t *testing.T) {
	w := newWorld(t, 4, 1, simRegion{bytes: 100 << 20})
	w.policy.RepairAfter, w.copyRate = 5*time.Second, 1<<10
	w.down[3] = true
	w.advance(20 * time.Second)
	w.regions[first].bytes = 2 * defaultSplitBytes
	var pauses []time.Duration
	w.awaitSplit()
	for range 5 {
		last := w.memory.scheduler.now
		w.awaitSplit()
		pauses = append(pauses, (w.memory.scheduler.now-last)/w.policy.Interval)
	}
	if want := []time.Duration{1, 2, 4, 8, 16}; !slices.Equal(pauses, want) {
		t.Errorf("the requests are %d ticks apart, want %d", pauses, want)
	}
	w.splitOnce()
	w.regions[first].bytes = 2 * defaultSplitBytes
	split := w.now
	if w.awaitSplit(); w.now-split > staleTicks*w.policy.Interval {
		t.Errorf("after a split, the next request waited for %v", w.now-split)
	}
}
