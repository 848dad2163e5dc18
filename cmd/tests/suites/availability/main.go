// Command availability runs the same bad conditions on Braid, on its earlier releases and on etcd, and compares what
// their clients experience. README.md describes the method.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"regexp"
	"slices"
	"syscall"
	"time"

	"braid/cmd/tests/etcdbin"
	"braid/cmd/tests/fault"
	"braid/cmd/tests/netns"
	"braid/cmd/tests/target"
)

// nodesLimit keeps all namespaces within one subnet, which has 253 addresses for them.
const nodesLimit = 253 / slotSize * nodesMin

func main() {
	outcomes, err := run()
	misses, failure := summarize(outcomes)
	os.Exit(target.Report(os.Stderr, "availability", misses, errors.Join(err, failure)))
}

func run() (outcomes []outcome, err error) {
	pattern := flag.String("run", "", "run only the cells (CONDITION/CLUSTER) that match this regular expression")
	list := flag.Bool("list", false, "list the selected cells and exit")
	which := flag.String("system", underTest+","+etcd+","+etcdbin.Previous,
		"systems to measure, separated by commas: braid, etcd, previous (the newest release), a release such as 0.6, or a commit")
	nodes := flag.Int("nodes", 2*nodesMax, "nodes to run at the same time, over all cells and systems")
	lazy := flag.Bool("lazy", false, "measure braid first, and the controls only in the cells where they can change the verdict")
	reuse := flag.String("reuse", "", "take the results of the same binaries from this results.json")
	format := flag.String("format", "text", "text, markdown or json")
	keep := flag.String("keep", "", "keep logs, requests, probes and results.json in this new directory")
	flag.Parse()

	selected, err := regexp.Compile(*pattern)
	if err != nil {
		return nil, fmt.Errorf("-run: %w", err)
	}
	cells, write := selectCells(selected), formats[*format]
	switch {
	case flag.NArg() > 0:
		return nil, fmt.Errorf("unexpected argument %q; select cells with -run", flag.Arg(0))
	case len(cells) == 0:
		return nil, fmt.Errorf("no cell matches %q; -list shows them", *pattern)
	case write == nil:
		return nil, fmt.Errorf("-format must be text, markdown or json, not %q", *format)
	case *nodes < nodesMin || *nodes > nodesLimit:
		return nil, fmt.Errorf("-nodes must be between %d and %d", nodesMin, nodesLimit)
	case *list:
		for _, c := range cells {
			fmt.Println(c.name())
		}
		return nil, nil
	}
	if err := checkMachine(cells); err != nil {
		return nil, err
	}
	var earlier []outcome
	if *reuse != "" {
		earlier, err = loadResults(*reuse)
		if err != nil {
			return nil, fmt.Errorf("-reuse: %w", err)
		}
	}
	systems, err := findSystems(*which)
	if err != nil {
		return nil, err
	}
	dir := *keep
	if dir == "" {
		if dir, err = os.MkdirTemp("", "braid-availability-"); err != nil {
			return nil, err
		}
		defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	} else if dir, err = makeKeepDir(dir); err != nil {
		return nil, fmt.Errorf("-keep: %w", err)
	}

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	began := time.Now()
	m := &matrix{cells: cells, systems: systems, nodes: *nodes, lazy: *lazy, dir: dir, progress: func(o outcome, all []outcome) error {
		fmt.Fprintf(os.Stderr, "[%4.0f s, %d/%d] %s\n", time.Since(began).Seconds(), len(all), len(cells), o)
		return saveResults(dir, all)
	}}
	m.reuse(earlier)
	outcomes, err = m.run(ctx)
	return outcomes, errors.Join(err, write(os.Stdout, outcomes), saveResults(dir, outcomes))
}

// makeKeepDir refuses an existing directory, whose old logs would be counted. Nodes need an absolute path.
func makeKeepDir(dir string) (string, error) {
	if err := os.Mkdir(dir, 0o755); err != nil {
		return "", err
	}
	return filepath.Abs(dir)
}

// saveResults replaces the file in one step, so that a run that is killed leaves a complete one.
func saveResults(dir string, outcomes []outcome) error {
	path := filepath.Join(dir, "results.json")
	f, err := os.Create(path + ".new")
	if err != nil {
		return err
	}
	if err := errors.Join(writeJSON(f, outcomes), f.Close()); err != nil {
		return err
	}
	return os.Rename(f.Name(), path)
}

func loadResults(path string) (outcomes []outcome, err error) {
	data, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	err = json.Unmarshal(data, &outcomes)
	return outcomes, err
}

// checkMachine returns what this machine lacks to run the cells.
func checkMachine(cells []cell) error {
	if os.Geteuid() != 0 {
		return errors.New("network namespaces need root")
	}
	if _, err := exec.LookPath("ip"); err != nil {
		return fmt.Errorf("network namespaces need iproute2: %w", err)
	}
	if slices.ContainsFunc(cells, func(c cell) bool { return c.condition.fault.Need == fault.NeedsStrace }) {
		if _, err := exec.LookPath("strace"); err != nil {
			return fmt.Errorf("slow disks need strace: %w", err)
		}
	}
	return netns.CheckTUN()
}
