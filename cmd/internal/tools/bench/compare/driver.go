package compare

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"time"

	"braid/cmd/internal/tools/bench"
	"braid/cmd/internal/tools/cluster"
	"braid/cmd/internal/tools/freeport"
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

// start starts a cluster in a new directory, or in the one that keepAs names. configure is called first.
func (d *Driver) start(ctx context.Context, c clusterID, keepAs string, configure func(*servers) error) (*servers, error) {
	base, err := freeport.Range(2 * c.nodes)
	if err != nil {
		return nil, err
	}
	dir, err := d.clusterDir(c, keepAs)
	if err != nil {
		return nil, err
	}
	s := &servers{
		clusterID: c, dir: dir, keep: keepAs != "", show: d.Bar.Show, note: func(line string) { d.note(fmt.Sprintf("  %s: %s", c, line)) },
		opts: cluster.Options{Dir: dir, Nodes: c.nodes, BasePort: base, Binary: c.system.Binary, Env: c.system.Env, DieWithThread: true, Out: io.Discard},
	}
	s.opts.Given.Args = s.keep
	if err := configure(s); err != nil {
		return nil, errors.Join(err, s.remove())
	}
	if !c.system.isEtcd() {
		s.opts.Args = append(s.opts.Args, d.NodeFlags...)
	}
	if err := s.launch(ctx); err != nil {
		return nil, fmt.Errorf("failed to start the cluster: %w", errors.Join(err, s.remove()))
	}
	return s, nil
}

func (d *Driver) clusterDir(c clusterID, keepAs string) (string, error) {
	name := fmt.Sprintf("%s-%d", c.system.Name, c.nodes)
	if keepAs != "" {
		return filepath.Join(d.Dir, keepAs+"-"+name), nil
	}
	if err := os.MkdirAll(d.Dir, 0o700); err != nil {
		return "", err
	}
	dir, err := os.MkdirTemp(d.Dir, name+"-")
	return filepath.Clean(dir), err
}

// clusters lists each system at each of its sizes.
func (d *Driver) clusters(sizes func(System) []int) (all []clusterID) {
	for _, sys := range d.Systems {
		for _, nodes := range sizes(sys) {
			all = append(all, clusterID{sys, nodes})
		}
	}
	return all
}

// version returns what the system's binary says of its build.
func (s System) version(ctx context.Context) (string, error) {
	out, err := exec.CommandContext(ctx, s.Binary, "--version").Output()
	if err != nil {
		return "", fmt.Errorf("failed to run %s --version: %w", s.Binary, err)
	}
	return string(out), nil
}

func today() string { return time.Now().UTC().Format(time.DateOnly) }

// machine says in a line where the numbers come from.
func machine() string {
	model := runtime.GOARCH
	if info, err := os.ReadFile("/proc/cpuinfo"); err == nil {
		for line := range strings.Lines(string(info)) {
			if name, value, ok := strings.Cut(line, ":"); ok && strings.TrimSpace(name) == "model name" {
				model = strings.TrimSpace(value)
				break
			}
		}
	}
	return fmt.Sprintf("%d cores (%s), servers and clients on the same machine", runtime.NumCPU(), model)
}
