package main

import (
	"path/filepath"
	"strings"
	"testing"

	"braid/cmd/internal/tools/bench/compare"
	"braid/cmd/internal/tools/bench/latency"
)

func TestLatencyFlagsExist(t *testing.T) {
	for _, name := range latencyFlags {
		if compareCommand().Flag(name) == nil {
			t.Errorf("bench compare has no --%s", name)
		}
	}
}

func TestKeptLatencyReportIsRendered(t *testing.T) {
	keep := filepath.Join(t.TempDir(), "latency.json")
	r := &latency.Report{}
	for system, p50 := range map[string]float64{compare.Etcd: 80, compare.Multi: 120} {
		r.Add(latency.Result{Cluster: latency.Cluster{System: system, Nodes: 5}, Condition: latency.Down,
			Timings: []latency.Timing{{Operation: latency.Put, Succeeded: 1, P50: p50}}})
	}
	if err := compare.Save(keep, r); err != nil {
		t.Fatal(err)
	}
	for format, want := range map[string]string{"table": " 120.0 (1.50×)", "markdown": "| 120.0 (1.50×) |", "json": `"p50_to_etcd": 1.5`} {
		var out strings.Builder
		status := runCommand([]string{"bench", "compare", "--suite=latency", "--render", "--keep=" + keep, "-o", format}, &out, &out)
		if status != exitOK || !strings.Contains(out.String(), want) {
			t.Errorf("-o %s: status %d, and no %q in:\n%s", format, status, want, &out)
		}
	}
}
