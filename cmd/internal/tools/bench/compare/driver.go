package compare

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"time"

	"braid/cmd/internal/tools/bench"
)

// Driver is what all benchmarks share: the clusters to start, and where progress and results go.
type Driver struct {
	Systems []System
	Nodes   []int // sizes of the clusters
	// NodeFlags are added to the flags of Braid's nodes.
	NodeFlags []string
	Dir       string // for data; its device is the one whose writes are counted
	Command   string // that asked for the benchmark, for its results
	// Keep, if not empty, is a file that gets the results whenever they have changed.
	Keep string
	Bar  *bench.Bar
	// Note, if not nil, is called with a line about what begins, or was just measured.
	Note func(string)
}

func (d *Driver) note(line string) {
	d.Bar.Clear()
	if d.Note != nil {
		d.Note(line)
	}
}

func (d *Driver) keep(r Results) error {
	if d.Keep == "" {
		return nil
	}
	return Save(d.Keep, r)
}

// eachCluster calls measure for each system at each of its sizes, until ctx ends. It goes on after a failure, because
// the other clusters' results stand by themselves.
func (d *Driver) eachCluster(ctx context.Context, sizes func(System) []int, measure func(sys System, nodes int) error) (failures error) {
	for _, sys := range d.Systems {
		for _, nodes := range sizes(sys) {
			err := measure(sys, nodes)
			if ctx.Err() != nil {
				return errors.Join(failures, cmp.Or(err, ctx.Err()))
			}
			if err != nil {
				d.note("FAILED: " + err.Error())
				failures = errors.Join(failures, err)
			}
		}
	}
	return failures
}

// startNew starts a cluster in a new directory. configure is as for start.
func (d *Driver) startNew(ctx context.Context, sys System, nodes int, args []string, configure func(*servers) error) (*servers, error) {
	dir, err := freshDir(d.Dir, clusterName(sys, nodes))
	if err != nil {
		return nil, err
	}
	return d.startIn(ctx, dir, sys, nodes, args, configure)
}

func (d *Driver) startIn(ctx context.Context, dir string, sys System, nodes int, args []string, configure func(*servers) error) (*servers, error) {
	if !sys.isEtcd() {
		args = append(args, d.NodeFlags...)
	}
	return start(ctx, sys, nodes, dir, args, configure)
}

func clusterName(sys System, nodes int) string { return fmt.Sprintf("%s-%d", sys.Name, nodes) }

// version returns what the system's binary says of its build.
func (s System) version(ctx context.Context) (string, error) {
	out, err := exec.CommandContext(ctx, s.Binary, "--version").Output()
	if err != nil {
		return "", fmt.Errorf("failed to run %s --version: %w", s.Binary, err)
	}
	return string(out), nil
}

func today() string { return time.Now().UTC().Format(time.DateOnly) }
