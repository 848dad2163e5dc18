package bench

import (
	"context"
	"math"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func cycleTrial(t *testing.T, k *KubeCycles) *trial {
	t.Helper()
	plane, err := NewControlPlane(Target{}, k.Options())
	if err != nil {
		t.Fatal(err)
	}
	plane.cycles = newCycleRun(k)
	return &trial{ControlPlane: plane, nodes: plane.opts.Nodes, rec: newRecorder(opNames), base: time.Now(), slowMax: never}
}

func TestHistoryIsWhatTheLoadWritesInACycle(t *testing.T) {
	for _, speed := range []float64{1, 5, speedMax} {
		k := &KubeCycles{Nodes: 600, Count: 1, Speed: speed}
		run := cycleTrial(t, k)
		var updates [resourceCount]float64
		var last float64
		for _, b := range run.opts.historyBatches(0, compactInterval) {
			if b.at < last || b.to-b.from > int64(run.opts.count(b.kind, run.nodes)) {
				t.Fatalf("speed %g: %+v is out of order or repeats a key", speed, b)
			}
			last = b.at
			updates[b.kind] += float64(b.to - b.from)
		}
		sources := run.requests()
		for i, kind := range updatedKinds {
			if live := sources[i].rate * k.Interval().Seconds(); math.Abs(live-updates[kind]) > 1 {
				t.Errorf("speed %g: a cycle updates %s %g times, and its history %g times", speed, resources[kind].dir, live, updates[kind])
			}
		}
		if rate := writeRate(sources); math.Round(rate) != 69 {
			t.Errorf("speed %g: 600 nodes write %g times a second", speed, rate)
		}
	}
}

func TestHistoryEndsWithSingleUpdates(t *testing.T) {
	o := KubeOptions{Profile: RealisticProfile, Nodes: 1000, PodsPerNode: 10}
	batches := o.historyBatches(0, compactInterval)
	var want, next [resourceCount]int64
	for _, b := range batches {
		want[b.kind] = b.to
	}
	batches = endSingly(batches)
	for i, b := range batches {
		if b.from != next[b.kind] || i >= len(batches)-singleUpdates && (b.kind != kubeLeases || b.to != b.from+1) {
			t.Fatalf("batch %d of %d is %+v", i, len(batches), b)
		}
		next[b.kind] = b.to
	}
	if next != want {
		t.Errorf("%v updates, want %v", next, want)
	}
}

func TestCompactionsLagByOneCycle(t *testing.T) {
	run := cycleTrial(t, &KubeCycles{Nodes: 100, Count: 2, Speed: 1})
	r := run.cycles
	r.next, r.history = historyMark{10, 100, 1000}, historyMark{20, 190, 1900}
	run.revision.Store(30)
	run.written[kubeLeases].Store(10)
	run.written[kubeEvents].Store(5)
	if revision, s := r.advance(run), r.state(run); revision != 10 || s.Discarded != 100 || s.DiscardedBytes != 1000 {
		t.Errorf("the first compaction is to %d: %+v", revision, s)
	}
	run.revision.Store(40)
	if revision, s := r.advance(run), r.state(run); revision != 30 || s.Discarded != 200 || s.DiscardedBytes != 900+10*870 {
		t.Errorf("the second compaction is to %d: %+v", revision, s)
	}
}

func TestLoadContinuesUntilTheStoreHasFinished(t *testing.T) {
	for _, tc := range []struct {
		finished, end time.Duration
		passes        bool
	}{{0, 2 * time.Minute, true}, {150 * time.Second, 150 * time.Second, true}, {time.Hour, 5 * time.Minute, false}} {
		synctest.Test(t, func(t *testing.T) {
			k := &KubeCycles{Nodes: 100, Count: 2, Speed: 5, Overtime: 3 * time.Minute}
			k.Observe = func(_ context.Context, s CycleState) (bool, error) { return s.At >= tc.finished, nil }
			run := cycleTrial(t, k)
			run.cycles.compactions = k.Count
			sources := run.sources()
			stop := run.watchGC(t.Context())
			_, end := run.dispatch(t.Context(), sources, make(chan job, kubeQueue))
			stop()
			_, errs := run.rec.totals()
			end -= cycleWarmUp
			if sent := sources[len(sources)-1].sent; end < tc.end || end > tc.end+observeInterval || sent != 2 || (len(errs) == 0) != tc.passes {
				t.Errorf("work until %s: the load ended at %s after %d compactions, with errors %v", tc.finished, end, sent, errs)
			}
		})
	}
}

func TestOvertimeDoesNotDiluteSlowWrites(t *testing.T) {
	r := newCycleRun(&KubeCycles{Nodes: 100, Count: 1, Speed: speedMax})
	for i := range 1000 {
		due, latency := time.Duration(i)*100*time.Millisecond, time.Millisecond
		if i >= 60 && i < 65 {
			latency = time.Second
		}
		r.add(due, latency, latency == time.Second)
	}
	c := r.result(&KubeTrial{Passed: true}, 100*time.Millisecond)
	if c.Passed || c.Writes.P99 > 2 || c.Writes.Slow != 5 || c.Cycles[0].Count != 200 || c.Overtime.Count != 800 || !slices.Equal(c.SlowTimeline[:3], []int64{0, 5, 0}) {
		t.Errorf("%s: %+v", c, *c)
	}
}
