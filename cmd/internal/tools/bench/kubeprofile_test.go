package bench

import (
	"bytes"
	"compress/flate"
	"context"
	"errors"
	"math"
	"slices"
	"sort"
	"testing"
	"testing/synctest"
	"time"
)

func realisticPlane(t *testing.T, change func(*KubeOptions)) *ControlPlane {
	t.Helper()
	o := DefaultKubeOptions()
	o.Profile = RealisticProfile
	change(&o)
	plane, err := NewControlPlane(Target{}, o)
	if err != nil {
		t.Fatal(err)
	}
	return plane
}

func TestRealisticMix(t *testing.T) {
	sources := (&trial{ControlPlane: realisticPlane(t, func(*KubeOptions) {}), nodes: 1000}).requests()
	var shares []float64
	for _, s := range sources {
		shares = append(shares, math.Round(100*s.rate/writeRate(sources)))
	}
	if !slices.Equal(shares, []float64{87, 8, 3, 2}) || math.Round(writeRate(sources)) != 115 {
		t.Errorf("%v%% of %g writes a second", shares, writeRate(sources))
	}
}

// The bounds are around the ratios of KEP-6264: 1.35 for a lease, 2.4-2.8 for pods of 7-15 KB, 2.6-4.1 for those of 34-77 KB.
func TestValuesCompressLikeKubernetesObjects(t *testing.T) {
	plane := realisticPlane(t, func(*KubeOptions) {})
	for r, want := range map[resource][2]float64{kubeLeases: {1.2, 1.85}, kubePods: {2.1, 2.75}, kubeNodes: {2.56, 4.1}} {
		value := plane.values[r].next()
		var packed bytes.Buffer
		w, errNew := flate.NewWriter(&packed, 1)
		_, errWrite := w.Write(value)
		if err := errors.Join(errNew, errWrite, w.Close()); err != nil {
			t.Fatal(err)
		}
		ratio := float64(len(value)) / float64(packed.Len())
		if t.Logf("%d bytes compress %.2f times", len(value), ratio); len(value) != realisticBytes[r] || ratio < want[0] || ratio > want[1] {
			t.Errorf("want %d bytes and a ratio in %v", realisticBytes[r], want)
		}
		if bytes.Equal(value, plane.values[r].next()) {
			t.Errorf("two values of %d bytes are equal", len(value))
		}
	}
}

func TestTrialLastsThroughItsGC(t *testing.T) {
	for _, tc := range []struct {
		collected, end time.Duration
		passes         bool
	}{{20 * time.Second, 30 * time.Second, true}, {40 * time.Second, 40 * time.Second, true}, {time.Hour, 30*time.Second + gcWaitMax, false}} {
		synctest.Test(t, func(t *testing.T) {
			base := time.Now()
			plane := realisticPlane(t, func(o *KubeOptions) {
				o.WarmUp, o.Duration, o.Compactions = 10*time.Second, 20*time.Second, 2
				o.GCPasses = func(context.Context) ([]int, error) { // the second node is the slow one
					if since := time.Since(base); since >= tc.collected {
						return []int{7, 2}, nil
					} else if since > o.WarmUp {
						return []int{7, 1}, nil
					}
					return []int{5, 0}, nil
				}
			})
			run := &trial{ControlPlane: plane, nodes: 1, rec: newRecorder(opNames), base: base, slowMax: never}
			sources := run.sources()
			stop := run.watchGC(t.Context())
			_, end := run.dispatch(t.Context(), sources, make(chan job, kubeQueue))
			stop()
			_, errs := run.rec.totals()
			if compactions := sources[len(sources)-1].sent; end < tc.end || end > tc.end+gcPoll || compactions != 2 || (len(errs) == 0) != tc.passes {
				t.Errorf("GC until %s: the trial ended at %s after %d compactions, with errors %v", tc.collected, end, compactions, errs)
			}
		})
	}
}

func TestDelayedCompactionDiscardsAWholeInterval(t *testing.T) {
	plane := realisticPlane(t, func(o *KubeOptions) {
		o.WarmUp, o.Duration, o.Compactions, o.CompactionDelay = 25*time.Second, 100*time.Second, 1, 75*time.Second
	})
	sources := (&trial{ControlPlane: plane}).compactions()
	if chosen, sent := sources[0].next(), sources[1].next(); chosen != 100*time.Second-historyKept || sent != 101*time.Second {
		t.Errorf("the revision is chosen after %s, and compacted after %s", chosen, sent)
	}
}

func TestEveryPartOfAStoreFillsAllItsRegions(t *testing.T) {
	o := realisticPlane(t, func(o *KubeOptions) { o.Store = KubeStore{Objects: 10_000_000, Bytes: 32e9} }).opts
	if all := o.Store.Part(32, 32); all.Pods+all.Others != 10_000_000 || math.Abs(float64(all.Bytes)-32e9) > 1e7 {
		t.Errorf("the whole store is %+v", all)
	}
	splits, first, filled := o.Splits(), o.Store.Part(1, 32), map[int]bool{}
	for dir, count := range map[string]int{otherDir: first.Others, resources[kubePods].dir: first.Pods} {
		for i := 0; i < count; i += namespaceRun {
			region := sort.SearchStrings(splits, o.keyIn(dir, i, 0))
			if filled[region] = true; region != sort.SearchStrings(splits, o.keyIn(dir, i+namespaceRun-1, 0)) {
				t.Fatalf("the run from %d of %s crosses regions", i, dir)
			}
		}
	}
	// The others are for events, leases and nodes.
	if !slices.IsSorted(splits) || len(filled) != len(splits)+1-9 {
		t.Errorf("%d of %d regions have objects", len(filled), len(splits)+1)
	}
	if (KubeStore{Objects: 10_000_000, Bytes: 9e9}).Validate() == nil {
		t.Error("a store smaller than its pods is valid")
	}
}
