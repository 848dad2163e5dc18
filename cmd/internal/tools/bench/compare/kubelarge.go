package compare

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/internal/tools/bench"
	"braid/internal/backoff"
)

// KubeLarge is the suite of one large store. cmd/tests/bench/README.md describes its method.
const KubeLarge = "kubernetes-large"

const (
	gb = 1e9
	// Loading ends at loadFreeMin, which leaves room for the trials above the 7.5 GiB at which Braid calls a disk short
	// of space. Everything ends at runFreeMin.
	loadFreeMin, runFreeMin = 12 * gib, 4 * gib
	largeStateFile          = "large.json"
)

func kubeLargeSuite() suite {
	flags := func(p params) []string {
		return append(regionsByKind(p.largeOptions()), "--region-replicas=3", "--memory-budget-bytes=2GiB")
	}
	prepare := func(ctx context.Context, s *side) error { return s.guardDisk(ctx, runFreeMin, s.loadLarge) }
	stages := []stage{
		{name: "load", about: "write --objects objects with --values-gb GB of values", measure: largeLoad},
		{name: "fixed-load", about: "write p99 of --fixed-nodes Kubernetes nodes, against the first GB of the store", measure: guarded(largeFixedLoad)},
		{name: "search", about: "the most Kubernetes nodes, with their write p99 and watch lag", measure: guarded(largeSearch)},
		{name: "list", about: "a list of every pod", measure: guarded(largeList)},
		{name: "restart", about: "memory, disk, and restart after kill -9", measure: guarded(largeRestart)},
	}
	return suite{data: params.largeData, anySize: true, multiOnly: true, groups: []group{
		{life: fresh, once: true, flags: flags, prepare: prepare, stages: stages},
	}}
}

// guarded ends a measurement before the disk fills.
func guarded(measure measurement) measurement {
	return func(ctx context.Context, s *side) (values []value, err error) {
		err = s.guardDisk(ctx, runFreeMin, func(ctx context.Context) (err error) {
			values, err = measure(ctx, s)
			return err
		})
		return values, err
	}
}

func (z Sizes) store() bench.KubeStore {
	return bench.KubeStore{Objects: z.Objects, Bytes: int64(z.ValuesGB * gb)}
}

func (z Sizes) largeOptions() bench.KubeOptions {
	o := z.Kube.options(bench.RealisticProfile)
	o.Store, o.Nodes, o.MaxNodes = z.store(), z.FixedNodes, max(o.MaxNodes, z.FixedNodes)
	return o
}

func (p params) largeData() string {
	return fmt.Sprintf("The store was sized for %s objects and %g GB of compressible values, with three replicas.\n"+
		"Trials of the realistic profile last %s, or twice that at the fixed load, and the search stops within %.3g%%.",
		commas(p.Objects), p.ValuesGB, p.Kube.Duration, 100*p.Kube.Precision)
}

// largeState is the progress of loading. It is saved beside the data, so that Options.KeepData can continue.
type largeState struct {
	Store      bench.KubeStore
	FixedNodes int
	Step       int     // steps written
	Seconds    float64 // that they took
	SmallP99   float64 // of the fixed load after the first step, in ms
	SmallFails int64
	Complete   bool
}

// steps has about a GB each.
func (l *largeState) steps() int { return max(int(math.Ceil(float64(l.Store.Bytes)/gb)), 2) }

func (l *largeState) content(step int) bench.KubeContent { return l.Store.Part(step, l.steps()) }

func (l *largeState) save(dir string) error {
	b, err := json.Marshal(l)
	if err != nil {
		return err
	}
	return replaceFile(filepath.Join(dir, largeStateFile), b)
}

// openLarge creates the control plane, and takes over the objects of an earlier run.
func (s *side) openLarge(ctx context.Context) error {
	l := &s.large
	l.Store, l.FixedNodes = s.store(), s.FixedNodes
	if err := s.newPlane(s.largeOptions()); err != nil {
		return err
	}
	if b, err := os.ReadFile(filepath.Join(s.dir, largeStateFile)); errors.Is(err, fs.ErrNotExist) {
		return l.save(s.dir)
	} else if err != nil {
		return err
	} else if err := json.Unmarshal(b, l); err != nil {
		return fmt.Errorf("%s in %s is damaged: %w", largeStateFile, s.dir, err)
	}
	if l.Store != s.store() || l.FixedNodes != s.FixedNodes {
		return fmt.Errorf("%s was loaded for %d objects, %g GB and %d fixed nodes; repeat those sizes or delete it", s.dir, l.Store.Objects, float64(l.Store.Bytes)/gb, l.FixedNodes)
	}
	s.note(fmt.Sprintf("continuing with the %.3g GB in %s", float64(l.content(l.Step).Bytes)/gb, s.dir))
	if err := s.pauseScheduler(ctx, false); err != nil { // an interrupted run leaves it paused
		return err
	}
	return s.plane.Adopt(ctx, l.content(l.Step))
}

// loadLarge fills the store, unless that is done. The small store is its first step, so nothing is written twice.
func (s *side) loadLarge(ctx context.Context) error {
	l := &s.large
	if err := s.openLarge(ctx); err != nil {
		return err
	}
	if l.SmallP99 == 0 {
		if err := s.loadThrough(ctx, 1); err != nil {
			return err
		}
		t, err := s.fixedLoad(ctx)
		if err != nil {
			return err
		}
		l.SmallP99, l.SmallFails = t.WriteP99, t.Report.Failed()+t.Report.Unsent
		if err := l.save(s.dir); err != nil {
			return err
		}
	}
	if !l.Complete {
		if err := s.loadThrough(ctx, l.steps()); err != nil {
			return err
		}
		s.note("waiting for LSM compaction and the scheduler")
		if err := s.awaitRest(ctx); err != nil {
			return err
		}
	}
	l.Complete = true
	return l.save(s.dir)
}

// loadThrough writes steps while the disk has room. It pauses the scheduler, which would move data for a passing load.
func (s *side) loadThrough(ctx context.Context, last int) error {
	if err := s.pauseScheduler(ctx, true); err != nil {
		return err
	}
	for l := &s.large; l.Step < last; {
		free, err := freeBytes(s.dir)
		if err != nil {
			return err
		}
		next := l.content(l.Step + 1)
		if need := 3 * (next.Bytes - l.content(l.Step).Bytes); free-need < loadFreeMin {
			if l.Step < 2 {
				return fmt.Errorf("%s has %.1f GiB free, and loading must leave %d GiB; choose another --dir", s.dir, float64(free)/gib, loadFreeMin/gib)
			}
			s.note(fmt.Sprintf("the disk has only %.1f GiB left: loading ends at %.3g of %g GB, and the results are for that size",
				float64(free)/gib, float64(l.content(l.Step).Bytes)/gb, s.ValuesGB))
			break
		}
		began := time.Now()
		if err := s.plane.Grow(ctx, next); err != nil {
			return fmt.Errorf("failed to load the store: %w", err)
		}
		l.Step, l.Seconds = l.Step+1, l.Seconds+time.Since(began).Seconds()
		if err := l.save(s.dir); err != nil {
			return err
		}
		left := time.Duration(l.steps()-l.Step) * time.Since(began)
		s.note(fmt.Sprintf("%.3g of %g GB loaded, about %s left; %.1f GiB were free", float64(next.Bytes)/gb, s.ValuesGB, left.Round(time.Second), float64(free)/gib))
	}
	return s.pauseScheduler(ctx, false)
}

// awaitRest waits for the work that loading leaves behind.
func (s *side) awaitRest(ctx context.Context) error {
	end := time.Now().Add(15 * s.Settle)
	if err := s.awaitScheduler(ctx, min(unloadedQuiet, s.Settle), 15*s.Settle); err != nil {
		return err
	}
	return s.settle(ctx, max(time.Until(end), 0))
}

// fixedLoad pauses the scheduler, whose first moves would slow only the small store and so flatter the ratio.
func (s *side) fixedLoad(ctx context.Context) (*bench.KubeTrial, error) {
	if err := s.pauseScheduler(ctx, true); err != nil {
		return nil, err
	}
	s.note(fmt.Sprintf("running the fixed load for %s", 2*s.Kube.Duration))
	t, err := s.plane.RunFor(ctx, 2*s.Kube.Duration)
	if err = cmp.Or(ctx.Err(), err, s.pauseScheduler(ctx, false)); err != nil {
		return nil, err
	}
	if s.noteTrial(t); t.WriteP99 == 0 {
		return nil, errors.New("no write of the fixed load succeeded")
	}
	return t, nil
}

func freeBytes(dir string) (int64, error) {
	var st syscall.Statfs_t
	if err := syscall.Statfs(dir, &st); err != nil {
		return 0, fmt.Errorf("failed to read the free space of %s: %w", dir, err)
	}
	return int64(st.Bavail) * int64(st.Bsize), nil
}

// guardDisk cancels work when the disk has less than so many bytes free.
func (s *servers) guardDisk(ctx context.Context, least int64, work func(context.Context) error) error {
	var guard sync.WaitGroup
	defer guard.Wait()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	guard.Go(func() {
		for ok := true; ok; ok = backoff.Sleep(ctx, time.Second) == nil {
			if free, err := freeBytes(s.dir); err != nil {
				cancel(err)
			} else if free < least {
				cancel(fmt.Errorf("stopped before the disk fills: %s has %.1f GiB free; lower --values-gb", s.dir, float64(free)/gib))
			}
		}
	})
	if err := work(ctx); err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}
	return nil
}

func largeLoad(_ context.Context, s *side) ([]value, error) {
	c := s.large.content(s.large.Step)
	return []value{
		{name: "values stored, before replication", unit: "GB", value: float64(c.Bytes) / gb},
		{name: "objects, without Kubernetes nodes and their leases", unit: unitCount, value: float64(c.Pods + c.Others)},
		{name: "time to load them", unit: "s", value: s.large.Seconds},
	}, nil
}

func largeFixedLoad(ctx context.Context, s *side) ([]value, error) {
	t, err := s.fixedLoad(ctx)
	if err != nil {
		return nil, err
	}
	l := &s.large
	name := func(step int) string {
		return fmt.Sprintf("write p99 of %s Kubernetes nodes with %.3g GB", commas(int64(s.FixedNodes)), float64(l.content(step).Bytes)/gb)
	}
	return []value{
		{name: name(l.Step), unit: "ms", value: t.WriteP99, failed: t.Report.Failed() + t.Report.Unsent},
		{name: name(1), unit: "ms", value: l.SmallP99, failed: l.SmallFails},
		{name: "write p99, large / small store", unit: "×", value: t.WriteP99 / l.SmallP99, goal: 1.5, absolute: true},
	}, nil
}

func largeSearch(ctx context.Context, s *side) ([]value, error) {
	values, best, err := s.searchNodes(ctx, "", "Kubernetes nodes within the latency limits", s.searchInPlace)
	if err != nil {
		return nil, err
	}
	return slices.Insert(values, 2,
		value{name: "write p99 at that size", unit: "ms", value: best.WriteP99},
		value{name: "watch lag p99 at that size", unit: "ms", value: best.WatchLagP99}), nil
}

func largeList(ctx context.Context, s *side) ([]value, error) {
	if err := s.settle(ctx, s.Settle); err != nil {
		return nil, err
	}
	began := time.Now()
	pods, err := s.plane.ListPods(ctx)
	if err != nil {
		return nil, err
	}
	return []value{{name: fmt.Sprintf("a list of all %s pods in pages of 500", commas(int64(pods))), unit: "s", value: time.Since(began).Seconds()}}, nil
}

func largeRestart(ctx context.Context, s *side) ([]value, error) {
	memory, err := footprint(ctx, s)
	if err != nil {
		return nil, err
	}
	for i := range memory {
		memory[i].section = ""
	}
	var all, most int64
	for _, n := range s.state.Nodes {
		bytes, err := dirBytes(filepath.Join(s.dir, n.DataDir))
		if err != nil {
			return nil, err
		}
		all, most = all+bytes, max(most, bytes)
	}
	disk := []value{{name: "disk of all nodes", unit: "GB", value: float64(all) / gb}, {name: "disk of the fullest node", unit: "GB", value: float64(most) / gb}}
	o := s.largeOptions()
	recovery, err := s.recovery(ctx, "a read at each initial region", func(ctx context.Context, conns []*clientv3.Client) error {
		splits := o.Splits()
		return bench.Each(ctx, len(conns), int64(len(splits)), func(ctx context.Context, worker int, n int64) error {
			_, err := conns[worker].Get(ctx, splits[n])
			return err
		})
	})
	return slices.Concat(memory, disk, recovery), err
}
