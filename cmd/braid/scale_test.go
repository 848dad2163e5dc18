package main

import (
	"fmt"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"testing"

	"braid/cmd/internal/tools/bench/compare"
)

// The counts are found by the names of the nodes' metrics, which only real nodes can confirm.
func TestScaleCountsWorkOfRealNodes(t *testing.T) {
	t.Parallel()
	if testing.Short() || runtime.GOOS != "linux" {
		t.Skip("runs a cluster, and reads /proc")
	}
	var r compare.ScaleReport
	benchJSON(t, &r, "scale", "--nodes=3", "--systems=multi", "--loads=idle,put", "--regions=4", "--clients=30", "--keys=1000",
		"--settle=0", "--scheduler-timeout=0", "--warm-timeout=0", "--duration=1s", "--no-cpu-quota", "--dir="+t.TempDir(), "-q")
	if len(r.Table) != 1 || len(r.Idle) != 1 {
		t.Fatalf("measured %+v and %+v", r.Table, r.Idle)
	}
	put, idle := r.Table[0].Result, r.Idle[0]
	if put.Layout.Regions < 4 || put.Layout.PeersPerNode != 2 {
		t.Errorf("the layout is %+v", put.Layout)
	}
	for _, name := range []string{"peer_messages", "frame_messages", "call_messages", "raft_entries", "wal_syncs"} {
		if put.CountsPerRequest[name] <= 0 {
			t.Errorf("no %s per put in %v", name, put.CountsPerRequest)
		}
	}
	if _, ok := idle.PerSecond["peer_connections_opened"]; !ok || idle.PerSecond["peer_messages"] <= 0 {
		t.Errorf("idle counts: %v", idle.PerSecond)
	}
}

func TestScaleTableRunsOnRealNodes(t *testing.T) {
	t.Parallel()
	if testing.Short() || runtime.GOOS != "linux" {
		t.Skip("runs clusters, and reads /proc")
	}
	// Filling a cluster for a Kubernetes load takes most of a run's CPU time, so no run fills two.
	for _, loads := range []string{
		"put,get", "bare-put,quiet-watches,narrow-watches,wide-watches,bare-get", "kubernetes,kubernetes-busy,lease-revoke", "kubernetes-pinned",
		"kubernetes-large-pods", "lease-revoke,lease-expire", "list",
	} {
		t.Run(loads, func(t *testing.T) {
			t.Parallel()
			var r compare.ScaleReport
			beforeSplit := loads == "list"
			samples := 1
			if loads == "list" {
				samples = 2
			}
			benchJSON(t, &r, "scale", "--nodes=3", "--systems=multi", "--loads="+loads, fmt.Sprint("--samples=", samples), "--clients=12", "--keys=1000", "--settle=0", "--scheduler-timeout=0", "--warm-timeout=0",
				"--duration=1s", "--no-cpu-quota", fmt.Sprintf("--before-split=%t", beforeSplit), "--dir="+t.TempDir(), "-q")
			var measured []string
			for _, row := range r.Table {
				measured = append(measured, row.Load)
				if row.Result.CountsPerRequest["peer_bytes"] <= 0 || (row.AgainstBeforeSplit > 0) != beforeSplit || len(row.Rates) != samples {
					t.Errorf("%+v with %+v", row, row.Result)
				}
				if strings.HasPrefix(row.Load, "kubernetes") && (row.Steady.Event.P50 <= 0 || row.Steady.ProgressResponses+row.Result.Delays.ProgressResponses == 0) {
					t.Errorf("delays of %s: %+v", row.Load, row.Steady)
				}
			}
			if got := strings.Join(measured, ","); got != loads {
				t.Errorf("measured %s", got)
			}
		})
	}
}

func TestScaleSamplesWarmClustersInTurns(t *testing.T) {
	t.Parallel()
	if testing.Short() || runtime.GOOS != "linux" {
		t.Skip("runs clusters, and reads /proc")
	}
	out, err := program(t, "real", "bench", "scale", "--nodes=3", "--systems=multi,single", "--loads=put", "--samples=2", "--clients=12", "--keys=1000",
		"--settle=0", "--scheduler-timeout=0", "--warm-timeout=2s", "--duration=1s", "--no-cpu-quota", "--dir="+t.TempDir()).CombinedOutput()
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	var turns []string
	for _, m := range regexp.MustCompile(`(multi|single), 3 nodes: put(, at the end of the warm-up)?: \S+ puts per second`).FindAllStringSubmatch(string(out), -1) {
		turns = append(turns, m[1]+m[2])
	}
	// A disturbed sample is repeated, and the second round begins with the cluster that ended the first.
	want := []string{"multi, at the end of the warm-up", "single, at the end of the warm-up", "multi", "single", "multi"}
	if !slices.Equal(slices.Compact(turns), want) {
		t.Errorf("the turns were %q:\n%s", turns, out)
	}
}

func TestScaleRefusesBadChoices(t *testing.T) {
	for _, flags := range []string{"--loads=pot", "--loads=", "--loads=idle --plot=unused.svg", "--binary=/no/file", "--regions=-1", "--warm-timeout=-1s", "--nodes=31",
		"--before-split", "--loads=list --samples=0", "--loads=table --regions=4", "--loads=list --duration=1ms"} {
		expectUsageError(t, "bench scale "+flags)
	}
}
