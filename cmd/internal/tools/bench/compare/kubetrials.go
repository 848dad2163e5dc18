package compare

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"braid/cmd/internal/tools/bench"
	"braid/internal/backoff"
)

// Kubernetes is the suite of trials with fixed sizes, each on a new cluster. docs/bench/README.md describes its method.
const Kubernetes = "kubernetes"

// KubeTrials are the parameters of the trials on new clusters; see bench.KubeCycles.
type KubeTrials struct {
	Cycles   int
	Speed    float64
	Overtime time.Duration
}

// DefaultTrialNodes is the default of Options.TrialNodes.
var DefaultTrialNodes = []int{5000}

func (k KubeTrials) of(nodes int) *bench.KubeCycles {
	return &bench.KubeCycles{Nodes: nodes, Count: k.Cycles, Speed: k.Speed, Overtime: k.Overtime}
}

func (k KubeTrials) String() string {
	text := fmt.Sprintf("Each trial of the realistic profile has a new cluster. Cycles: %d of %s, and overtime until the store has reclaimed its space.",
		k.Cycles, k.of(0).Interval().Round(time.Second))
	if k.Speed != 1 {
		text += fmt.Sprintf("\nTime is compressed: N nodes are simulated by N/%g that write and compact %[1]g times as often.", k.Speed)
	}
	return text
}

func (o *Options) validateTrials() error {
	if len(o.TrialNodes) == 0 {
		return errors.New("at least one size of a Kubernetes trial is needed")
	}
	for i, nodes := range o.TrialNodes {
		if slices.Contains(o.TrialNodes[:i], nodes) {
			return fmt.Errorf("the size %d is named twice", nodes)
		}
		if err := o.Sizes.Trials.of(nodes).Validate(); err != nil {
			return err
		}
	}
	return nil
}

// fixedTrials has a stage for each size.
func fixedTrials(sizes []int) suite {
	trials := suite{data: func(p params) string { return p.Trials.String() }}
	for _, nodes := range sizes {
		flags := func(p params) []string { return regionsByKind(p.Trials.of(nodes).Options()) }
		measure := func(ctx context.Context, s *side) ([]value, error) {
			t, err := runTrial(ctx, s, s.Trials.of(nodes))
			if err != nil {
				return nil, err
			}
			return t.values(), nil
		}
		trials.groups = append(trials.groups, group{life: fresh, flags: flags, stages: []stage{
			{name: fmt.Sprintf("nodes-%d", nodes), about: "one trial; there is such a stage for each of --kubernetes-sizes", measure: measure},
		}})
	}
	return trials
}

// awaitWALPurge waits until etcd has deleted the WAL files of the bulk load. During a trial, that would stall it as no
// steady load does.
func awaitWALPurge(ctx context.Context, s *side) error {
	const filesKept, purgeInterval = 5, 30 * time.Second // etcd's defaults
	if !s.system.isEtcd() {
		return nil
	}
	end := time.Now().Add(purgeInterval + s.Settle)
	for _, n := range s.state.Nodes {
		for {
			files, err := fs.Glob(os.DirFS(filepath.Join(s.dir, n.DataDir)), "member/wal/*.wal")
			if err != nil {
				return err
			}
			if len(files) <= filesKept {
				break
			}
			if time.Now().After(end) {
				s.note(fmt.Sprintf("warning: %s still has %d WAL files, and may delete them during the trial", n.Name, len(files)))
				break
			}
			if err := backoff.Sleep(ctx, filesPoll); err != nil {
				return err
			}
		}
	}
	return nil
}

// runTrial measures a side's new cluster.
func runTrial(ctx context.Context, s *side, k *bench.KubeCycles) (*Trial, error) {
	began := time.Now()
	m := newTrialMonitor(s.servers, k)
	k.Progress, k.Observe = s.show, m.observe
	k.Settle = func(ctx context.Context) error {
		loaded := time.Now()
		if err := awaitWALPurge(ctx, s); err != nil {
			return err
		}
		err := s.settle(ctx, s.Settle)
		s.note(fmt.Sprintf("objects and history written in %.0f s, settled in %.0f s", loaded.Sub(began).Seconds(), time.Since(loaded).Seconds()))
		return err
	}
	cycles, err := k.Run(ctx, s.target())
	errLock, errFiles := m.files.stop()
	if err = cmp.Or(err, errFiles); err != nil {
		return nil, err
	}
	t, err := m.result(cycles)
	if err != nil {
		return nil, err
	}
	if errLock != nil {
		t.NotLocked = errLock.Error()
	}
	for _, line := range t.lines() {
		s.note(line)
	}
	return t, nil
}
