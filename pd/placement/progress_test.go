package placement

import (
	"math"
	"testing"
	"time"

	"braid/pd/pdpb"
)

func (w *world) progress() Progress {
	status, _ := w.memory.Status()
	return status.Progress
}

// Midway, the progress must predict what really remains.
func TestProgressOfCopies(t *testing.T) {
	const size = 240 << 20
	for name, tc := range map[string]struct {
		stores   int
		begin    func(*world)
		balanced bool
	}{
		"learner": {3, func(w *world) { w.join(4, true) }, true},
		"voter":   {3, func(w *world) { w.join(4, false) }, true},
		"drain":   {4, func(w *world) { w.expect(pdpb.Command{Kind: pdpb.DrainMember, Member: 4}, nil) }, true},
		"repair":  {5, func(w *world) { w.down[4] = true }, false},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, tc.stores, 200, simRegion{bytes: size})
			w.policy.RepairAfter = time.Second
			w.advance(10 * time.Second)
			if p := w.progress(); p != (Progress{Balanced: true}) {
				t.Fatalf("before: %+v", p)
			}
			tc.begin(w)
			w.advance(30 * time.Second)
			midway, at := w.progress(), w.now
			for w.progress().Left.Copies > 0 && w.now < time.Hour {
				w.advance(time.Second)
			}
			took := w.now - at
			w.advance(10 * time.Second)
			end := w.progress()
			t.Logf("midway %+v; after %v more: %+v", midway, took, end)
			near := func(got, want float64) bool { return math.Abs(got/want-1) <= 0.25 }
			rest := float64(end.Copied - midway.Copied)
			if midway.Balanced || !near(float64(midway.Left.Bytes), rest) || !near(float64(midway.Left.Copies), rest/size) ||
				!near(midway.TimeLeft.Seconds(), took.Seconds()) || !near(midway.BytesPerSecond, rest/took.Seconds()) {
				t.Error("the progress was over 25% off")
			}
			regionCopies := uint64(w.copies - boolToInt(w.dir.Cluster.PD.Peers[len(w.dir.Cluster.PD.Peers)-1].Store == 4 && tc.stores == 3))
			if end.Copied != regionCopies*size || end.Left != (Backlog{}) || end.Balanced != tc.balanced {
				t.Errorf("%d regions were copied", regionCopies)
			}
			w.term++
			w.advance(10 * time.Second)
			if p := w.progress(); p != (Progress{Balanced: tc.balanced}) {
				t.Errorf("under a new PD leader: %+v", p)
			}
		})
	}
}

// Stores compare one region at a time, which can take longer than its copy.
func TestTimeLeftIncludesComparisons(t *testing.T) {
	const comparison = 5 * time.Second
	w := newWorld(t, 4, 80, simRegion{bytes: 240 << 20})
	ends, last := map[*simRegion]time.Duration{}, time.Duration(0)
	w.comparing = func(x *simRegion) bool {
		if x.copiedAt == 0 || w.now < x.copiedAt {
			return false
		}
		if ends[x] == 0 {
			last = max(last, w.now) + comparison
			ends[x] = last
		}
		return w.now < ends[x]
	}
	w.advance(10 * time.Second)
	w.expect(pdpb.Command{Kind: pdpb.DrainMember, Member: 4}, nil)
	w.advance(time.Minute)
	copying, copyingAt := w.progress(), w.now
	for w.progress().Left.Copies > 0 && w.now < time.Hour {
		w.advance(time.Second)
	}
	copied, copiedAt := w.progress(), w.now
	if copying.Left.Copies == 0 || copied.Nonvoting == 0 || copied.Balanced {
		t.Errorf("while copying: %+v; afterwards: %+v", copying, copied)
	}
	for w.now < last {
		w.advance(time.Second)
	}
	for at, p := range map[time.Duration]Progress{copyingAt: copying, copiedAt: copied} {
		if took := w.now - at; math.Abs(p.TimeLeft.Seconds()/took.Seconds()-1) > 0.25 {
			t.Errorf("the drain took another %v after %+v", took, p)
		}
	}
	if w.advance(10 * time.Second); !w.progress().Balanced {
		t.Errorf("at the end: %+v", w.progress())
	}
}

func TestStuckCopiesHaveNoTimeLeft(t *testing.T) {
	w := newWorld(t, 3, 10, simRegion{bytes: 100 << 20})
	w.slow[4] = true
	w.join(4, true)
	w.advance(time.Minute)
	status, _ := w.memory.Status()
	if want := (Backlog{10, 1000 << 20}); status.Progress != (Progress{Left: want}) || status.Stores[3].Incoming != want {
		t.Errorf("%+v, and for the learner %+v", status.Progress, status.Stores[3].Incoming)
	}
	w.slow[4] = false
	w.advance(time.Minute)
	if after, _ := w.memory.Status(); status.Stores[3].Bytes != 0 || after.Stores[3].Bytes != 1000<<20 {
		t.Errorf("the learner had %d bytes, and then %d", status.Stores[3].Bytes, after.Stores[3].Bytes)
	}
}

func TestProgressCountsStoresThatStayEmpty(t *testing.T) {
	for regions, empty := range map[int]int{1: 4, 7: 0} {
		w := newWorld(t, 7, regions, simRegion{bytes: 1 << 20})
		w.advance(time.Minute)
		if p := w.progress(); p != (Progress{Balanced: true, EmptyStores: empty}) {
			t.Errorf("%d region(s): %+v", regions, p)
		}
	}
}

func TestUnstartedLearnerIsNotBalanced(t *testing.T) {
	w := newWorld(t, 3, 10, simRegion{bytes: 100 << 20})
	w.down[4] = true
	w.expect(pdpb.Command{Kind: pdpb.AddMember, Member: 4, PeerURLs: []string{"4"}, Learner: true, LearnersMax: 1}, nil)
	w.advance(time.Minute)
	if p := w.progress(); p.Balanced {
		t.Errorf("%+v", p)
	}
}

func TestPausedSchedulerIsNotBalanced(t *testing.T) {
	w := newWorld(t, 3, 40, simRegion{bytes: 100 << 20})
	w.expect(pdpb.Command{Kind: pdpb.PauseScheduler}, nil)
	w.join(4, false)
	w.advance(time.Minute)
	if p := w.progress(); p != (Progress{}) {
		t.Errorf("%+v", p)
	}
}
