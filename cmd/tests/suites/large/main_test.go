// Package large runs the life of a large cluster in resumable stages. See README.md.
package large

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"braid/cmd/tests/dataset"
	"braid/cmd/tests/target"
	tc "braid/cmd/tests/testcluster"
)

var (
	scale     = flag.Float64("scale", 0, "share of the full size, which is 100 million files or 80 GiB of objects")
	setNames  = flag.String("sets", "files,objects", "data sets to run, in turn")
	baseDir   = flag.String("dir", filepath.Join(os.TempDir(), "braid-large"), "directory for the data and results of all runs")
	oneNode   = flag.Bool("one-node", false, "run only the stages that need one node, on one node")
	only      = flag.String("stages", "", "stages to run, even if they have passed (default: all that have not passed)")
	fresh     = flag.Bool("fresh", false, "first delete the data and results of this set, scale and mode")
	clean     = flag.Bool("clean", false, "delete the data once all stages have passed, and keep the results and logs")
	useCgroup = flag.Bool("cgroup", true, "limit memory with child cgroups; otherwise pass --memory-budget-bytes")

	regionMiB   = flag.Int64("region-mib", 0, "the nodes' --region-split-bytes, in MiB (default: theirs)")
	steadyRate  = flag.Int("rate", 0, "puts per second of a steady load in the stages that change members or take a backup; grow then judges balance and latency")
	quiet       = flag.Duration("quiet", 10*time.Minute, "with -rate, how long nothing may move after growth")
	repairAfter = flag.Duration("repair-after", 0, "the nodes' --store-repair-after; the stage lose then leaves the repair to the scheduler")
)

// step describes a stage.
type step struct {
	name string
	run  func(*stage)
	// required steps build the data that all later ones expect.
	required bool
	// offline steps begin without running nodes, and have no load.
	offline bool
	// cluster steps need several nodes.
	cluster bool
	// steady steps also have the load of -rate.
	steady bool
}

var allSteps = []step{
	{name: "restore", run: (*stage).restore, required: true, offline: true},
	{name: "age", run: (*stage).age, required: true},
	{name: "restart", run: (*stage).restart},
	{name: "split", run: (*stage).split},
	{name: "list", run: (*stage).list},
	{name: "compact", run: (*stage).compact},
	{name: "defragment", run: (*stage).defragment},
	{name: "requests", run: (*stage).requests},
	{name: "hash", run: (*stage).hash},
	{name: "usage", run: (*stage).usage},
	{name: "check-files", run: (*stage).checkFiles, offline: true},
	{name: "check-replicas", run: (*stage).checkReplicas, cluster: true},
	{name: "grow", run: (*stage).grow, cluster: true, steady: true},
	{name: "move", run: (*stage).move, cluster: true},
	{name: "added", run: (*stage).added, cluster: true},
	{name: "lose", run: (*stage).lose, cluster: true, steady: true},
	{name: "roll", run: (*stage).roll, cluster: true, steady: true},
	{name: "delete", run: (*stage).deleteVolume},
	{name: "backup", run: (*stage).backup, steady: true},
	{name: "rebuild", run: (*stage).rebuild, offline: true},
	{name: "shrink", run: (*stage).shrink, cluster: true, steady: true},
	{name: "verify", run: (*stage).verify},
}

// The backup gives each key a revision up to the number of keys, and has at most 2^32 keys.
const scaleMin, scaleMax = 0.0001, 10

func TestLife(t *testing.T) {
	if *scale == 0 {
		t.Skip("needs -scale")
	}
	if !(*scale >= scaleMin && *scale <= scaleMax) {
		t.Fatalf("-scale must be from %v to %v", scaleMin, scaleMax)
	}
	if *regionMiB < 0 || *steadyRate < 0 || *quiet < 0 || *repairAfter < 0 {
		t.Fatal("-region-mib, -rate, -quiet and -repair-after must not be negative")
	}
	steps := slices.DeleteFunc(slices.Clone(allSteps), func(s step) bool { return s.cluster && *oneNode })
	chosen := tc.Value(choose("stage", *only, steps, func(s step) string { return s.name }))(t)
	sets := tc.Value(choose("data set", *setNames, dataSets, func(d dataset.Set) string { return d.Name }))(t)
	if len(sets) == 0 {
		t.Fatal("-sets is empty")
	}
	ctx, stop := signal.NotifyContext(t.Context(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	context.AfterFunc(ctx, stop) // a second signal ends the program at once
	for _, set := range sets {
		t.Run(set.Name, func(t *testing.T) { openLife(ctx, t, set).run(steps, chosen) })
		if ctx.Err() != nil {
			t.Fatal("interrupted; the same command without -fresh resumes")
		}
	}
}

// choose returns the items that a comma-separated list names, in their own order.
func choose[V any](kind, list string, items []V, nameOf func(V) string) (chosen []V, err error) {
	wanted := strings.FieldsFunc(list, func(r rune) bool { return r == ',' })
	var known []string
	for _, item := range items {
		known = append(known, nameOf(item))
		if slices.Contains(wanted, nameOf(item)) {
			chosen = append(chosen, item)
		}
	}
	for _, name := range wanted {
		if !slices.Contains(known, name) {
			return nil, fmt.Errorf("unknown %s %q; choose from %s", kind, name, strings.Join(known, ", "))
		}
	}
	return chosen, nil
}

// run runs the chosen steps, or else those that have not passed, and reports on all.
func (l *life) run(steps, chosen []step) {
	if len(chosen) == 0 {
		chosen = slices.DeleteFunc(slices.Clone(steps), l.passed)
	}
	if len(chosen) > 0 {
		if l.state.Cleaned {
			l.t.Fatalf("-clean has deleted the data in %s; start over with -fresh", l.dir)
		}
		tc.Must(l.t, l.checkSpace())
	}
	for _, next := range chosen {
		if l.ctx.Err() != nil {
			break
		}
		if missing := l.missingBefore(steps, next); missing != "" {
			l.t.Errorf("the stage %s needs the stage %s to pass first", next.name, missing)
			break
		}
		l.t.Run(next.name, func(t *testing.T) { l.runStage(t, next) })
	}
	l.stopNodes()
	l.report(steps)
	if *clean && !slices.ContainsFunc(steps, func(s step) bool { return !l.passed(s) }) {
		l.state.Cleaned = true
		tc.Must(l.t, l.save())
		tc.Must(l.t, l.removeData())
	}
}

func (l *life) passed(s step) bool { return l.state.Results[s.name].Outcome == passed }

// missingBefore names a required step that precedes next and has not passed.
func (l *life) missingBefore(steps []step, next step) string {
	for _, s := range steps {
		if s.name == next.name {
			break
		}
		if s.required && !l.passed(s) {
			return s.name
		}
	}
	return ""
}

func (l *life) report(steps []step) {
	tenthDir := runDir(l.set, *scale/10)
	tenth := tc.Value(readState(tenthDir))(l.t)
	if len(tenth.Results) == 0 {
		l.t.Logf("%s has no results, so nothing is compared with a tenth of the size", tenthDir)
	}
	table, misses := compare(steps, l.state, tenth)
	title := fmt.Sprintf("%s: %d keys, %.2f GiB, compressed %.1f to 1\n", filepath.Base(l.dir), l.keys, float64(l.state.Bytes)/gib, l.state.Compression)
	path := filepath.Join(l.dir, "report.txt")
	text := title + table
	l.t.Logf("%s\n%s", path, text)
	for _, miss := range misses {
		text += target.Marker + miss + "\n"
		target.Miss(l.t, "%s: %s", l.set.Name, miss)
	}
	tc.Must(l.t, os.WriteFile(path, []byte(text), 0o644))
}
