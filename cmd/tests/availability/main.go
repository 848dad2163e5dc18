// Command availability runs the same bad conditions on Braid and on etcd and compares what their clients
// experience. README.md describes the method.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"regexp"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"

	"golang.org/x/sync/semaphore"

	"braid/cmd/tests/etcdbin"
	"braid/cmd/tests/netns"
	"braid/cmd/tests/target"
)

// parallelMax keeps all namespaces within one subnet.
const parallelMax = 16

func main() {
	outcomes, err := run()
	misses, failure := summarize(outcomes)
	os.Exit(target.Report(os.Stderr, "availability", misses, errors.Join(err, failure)))
}

func run() (outcomes []outcome, err error) {
	pattern := flag.String("run", "", "run only the cells (CONDITION/CLUSTER) that match this regular expression")
	list := flag.Bool("list", false, "list the selected cells and exit")
	which := flag.String("system", "both", "braid, etcd or both")
	parallel := flag.Int("parallel", 2, "cells to run at the same time; one with six nodes counts as two")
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
	case *parallel < 1 || *parallel > parallelMax:
		return nil, fmt.Errorf("-parallel must be between 1 and %d", parallelMax)
	case *list:
		for _, c := range cells {
			fmt.Println(c.name())
		}
		return nil, nil
	}
	if err := checkMachine(cells); err != nil {
		return nil, err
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
	var done atomic.Int32
	outcomes, err = runMatrix(ctx, cells, systems, *parallel, dir, func(o outcome) {
		fmt.Fprintf(os.Stderr, "[%d/%d] %s\n", done.Add(1), len(cells), o)
	})
	return outcomes, errors.Join(err, write(os.Stdout, outcomes), saveResults(dir, outcomes))
}

// makeKeepDir refuses an existing directory, whose old logs would be counted. Nodes need an absolute path.
func makeKeepDir(dir string) (string, error) {
	if err := os.Mkdir(dir, 0o755); err != nil {
		return "", err
	}
	return filepath.Abs(dir)
}

func saveResults(dir string, outcomes []outcome) error {
	f, err := os.Create(filepath.Join(dir, "results.json"))
	if err != nil {
		return err
	}
	return errors.Join(writeJSON(f, outcomes), f.Close())
}

// checkMachine returns what this machine lacks to run the cells.
func checkMachine(cells []cell) error {
	if os.Geteuid() != 0 {
		return errors.New("network namespaces need root")
	}
	if _, err := exec.LookPath("ip"); err != nil {
		return fmt.Errorf("network namespaces need iproute2: %w", err)
	}
	if slices.ContainsFunc(cells, func(c cell) bool { return c.condition.strace }) {
		if _, err := exec.LookPath("strace"); err != nil {
			return fmt.Errorf("slow disks need strace: %w", err)
		}
	}
	return netns.CheckTUN()
}

func findSystems(which string) (systems []system, err error) {
	for _, s := range []system{{braid: true}, {}} {
		if which != "both" && which != s.name() {
			continue
		}
		find := etcdbin.Etcd
		if s.braid {
			find = etcdbin.Braid
		}
		if s.bin, err = find(); err != nil {
			return nil, err
		}
		systems = append(systems, s)
	}
	if systems == nil {
		return nil, fmt.Errorf("-system must be braid, etcd or both, not %q", which)
	}
	return systems, nil
}

// runMatrix returns the outcomes in the order of the cells. If ctx ends, it returns the finished ones.
func runMatrix(ctx context.Context, cells []cell, systems []system, parallel int, dir string, progress func(outcome)) ([]outcome, error) {
	slots := min(parallel, len(cells))
	perCell := len(systems) * nodesMax
	net, err := netns.New(slots * perCell)
	if err != nil {
		return nil, err
	}
	outcomes := make([]outcome, len(cells))
	var next atomic.Int32
	var workers sync.WaitGroup
	// A large cluster needs twice the CPU of a small one, and a shortage would be measured as pauses.
	running := semaphore.NewWeighted(int64(parallel))
	for slot := range slots {
		workers.Go(func() {
			for i := int(next.Add(1)) - 1; i < len(cells); i = int(next.Add(1)) - 1 {
				weight := int64(min(parallel, cells[i].shape.nodes/nodesMin))
				if running.Acquire(ctx, weight) != nil {
					return // ctx has ended
				}
				o := cells[i].run(ctx, systems, net, slot*perCell, dir)
				running.Release(weight)
				if ctx.Err() != nil {
					return
				}
				outcomes[i] = o
				progress(o)
			}
		})
	}
	workers.Wait()
	return slices.DeleteFunc(outcomes, func(o outcome) bool { return o.Cell == "" }), errors.Join(ctx.Err(), net.Close())
}
