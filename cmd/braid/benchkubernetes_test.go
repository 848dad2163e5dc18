package main

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/internal/tools/bench"
	"braid/cmd/internal/tools/bench/compare"
	"slices"
)

func TestBenchKubernetes(t *testing.T) {
	t.Parallel()
	target := bench.Target{Endpoints: []string{startStore(t)}}
	args := []string{"kubernetes", "--endpoints=" + target.Endpoints[0], "--nodes=10", "--pod-churn=1s", "--warm-up=0s", "--duration=200ms",
		"--write-p99=1m", "--watch-lag=1m", "--command-timeout=1m"}
	conns, err := target.Dial(t.Context(), 1)
	if err != nil {
		t.Fatal(err)
	}
	defer bench.CloseAll(conns)
	if _, err := conns[0].Put(t.Context(), "/registry/pods/a", "v"); err != nil {
		t.Fatal(err)
	}
	lease, err := conns[0].Grant(t.Context(), 3600)
	if err != nil {
		t.Fatal(err)
	}
	var s bench.KubeSearch
	benchJSON(t, &s, append(args, "--search", "--max-nodes=20", "-q")...)
	if s.Nodes != 20 || len(s.Trials) != 2 {
		t.Fatalf("%+v", s)
	}
	for _, k := range s.Trials[1].Report.Kinds {
		if (k.Count == 0) != (k.Kind == "conflict") {
			t.Errorf("%s: %d", k.Kind, k.Count)
		}
	}
	var realistic bench.KubeTrial
	benchJSON(t, &realistic, append(slices.DeleteFunc(slices.Clone(args), func(a string) bool { return a == "--pod-churn=1s" }), "--profile=realistic", "--compactions=2")...)
	if r := realistic.Report; !realistic.Passed || r.Kind("compaction").Count != 2 || r.Kind("node status").Count == 0 || r.Kind("pod delete").Count != 0 {
		t.Errorf("%s: %+v", &realistic, r)
	}
	for flag, want := range map[string]string{"--prefix=/registry/": "already holds 1 keys", "--write-p99=1ns": "write p99 over 1ns", "--max-nodes=20": "need --search"} {
		out, err := program(t, "real", append(append([]string{"bench"}, args...), flag)...).CombinedOutput()
		if err == nil || !strings.Contains(string(out), want) {
			t.Errorf("%s: %v\n%s", flag, err, out)
		}
	}
	if left, err := conns[0].Leases(t.Context()); err != nil || len(left.Leases) != 1 || left.Leases[0].ID != lease.ID {
		t.Errorf("want only the lease from before the runs: %v, %v", left, err)
	}
	left, err := conns[0].Get(t.Context(), "/", clientv3.WithPrefix(), clientv3.WithKeysOnly())
	if err != nil || len(left.Kvs) != 1 || string(left.Kvs[0].Key) != "/registry/pods/a" {
		t.Errorf("want only the key from before the runs: %v, %v", left, err)
	}
}

func TestBenchChecksOutputsFirst(t *testing.T) {
	t.Chdir(t.TempDir())
	if err := os.WriteFile("old", []byte("{}"), 0o600); err != nil {
		t.Fatal(err)
	}
	for flag, want := range map[string]string{"--markdown=no/page": "no such file", "--markdown=.": "is a directory", "--markdown=./old": "the same file"} {
		cmd := compareCommand()
		if err := cmd.ParseFlags([]string{"--render", "--keep=old", "--plot=new", flag}); err != nil {
			t.Fatal(err)
		}
		if err := cmd.RunE(cmd, nil); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", flag, err, want)
		}
	}
	if old, err := os.ReadFile("old"); string(old) != "{}" {
		t.Errorf("the existing file holds %q: %v", old, err)
	}
	if _, err := os.Stat("new"); !os.IsNotExist(err) {
		t.Errorf("the check left a file: %v", err)
	}
}

func TestCompareOutputExitStatus(t *testing.T) {
	t.Chdir(t.TempDir())
	table := compare.Table{Rows: []*compare.Row{{Nodes: 1, Name: "puts"}}}
	// The directory keeps even root from saving the table.
	if err := errors.Join(compare.Save("old", &table), os.Chmod("old", 0o400), os.Mkdir("old.tmp", 0o700)); err != nil {
		t.Fatal(err)
	}
	for _, tc := range []struct {
		args, text string
		status     int
	}{
		{"--render --keep=old -o json", "puts", 0},
		{"--keep=old --plot=no/plot", "--keep:", exitError},
		{"--dir=out --keep=out/t.json --plot=no/plot", "--plot:", exitError}, // --keep is checked first
	} {
		var out strings.Builder
		if got := runCommand(strings.Fields("bench compare "+tc.args), &out, &out); got != tc.status || !strings.Contains(out.String(), tc.text) {
			t.Errorf("%s: status %d, %q; want %d, %q", tc.args, got, &out, tc.status, tc.text)
		}
	}
}

func TestRefusedComparisonPrintsNoTable(t *testing.T) {
	t.Parallel()
	keep := filepath.Join(t.TempDir(), "table.json")
	table := compare.Table{Data: "other sizes", Rows: []*compare.Row{{Nodes: 3, Name: "an earlier row"}}}
	if err := compare.Save(keep, &table); err != nil {
		t.Fatal(err)
	}
	out, err := program(t, "real", "bench", "compare", "--suite=kubernetes", "--keep="+keep).CombinedOutput()
	if err == nil || !strings.Contains(string(out), "nothing was measured") || strings.Contains(string(out), "an earlier row") {
		t.Errorf("%v\n%s", err, out)
	}
}

func TestBenchFindsBinariesInPath(t *testing.T) {
	want := filepath.Join(t.TempDir(), "etcd")
	if err := os.WriteFile(want, nil, 0o700); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", filepath.Dir(want))
	if got, err := findBinary("etcd"); got != want {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
}

// The disk stage fails without a stage that writes. Those around it are saved and can be rendered.
func TestSummarySurvivesAFailedStage(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("restarts a cluster")
	}
	stage, row := "count", "new range of 200 keys"
	if raceEnabled { // that stage's fixed 1,000 puts/s overload a node with the race detector
		stage, row = "list", "lists of 100 keys"
	}
	dir := t.TempDir()
	keep, page := filepath.Join(dir, "table.json"), filepath.Join(dir, "table.md")
	out, err := program(t, "real", "bench", "compare", "--suite=summary", "--systems=multi", "--stages=start,disk,memory,"+stage, "--nodes=1", "--rounds=1",
		"--keys=1000", "--duration=100ms", "--settle=0s", "--dir="+dir, "--keep="+keep).CombinedOutput()
	table := &compare.Table{}
	errLoad := compare.Load(keep, table)
	if err == nil || errLoad != nil || len(table.Failures) != 1 || table.Failures[0].Stage != "disk" {
		t.Fatalf("%v, %v\n%s", err, errLoad, out)
	}
	if out, err := program(t, "idle", "bench", "compare", "--render", "--keep="+keep, "--markdown="+page).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	text, err := os.ReadFile(page)
	for _, want := range []string{"1,000 keys with 1,024-byte", "loaded in bulk", row, "| count | 8 |", "disk, 1 node"} {
		if !strings.Contains(string(text), want) {
			t.Errorf("%q is missing (%v) in\n%s", want, err, text)
		}
	}
}
