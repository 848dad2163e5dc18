package compare

import (
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"braid/cmd/internal/tools/bench"
	"braid/cmd/internal/tools/bench/render"
)

// A node holds 1,000 MB in 400 MB of files, and flushes 1 MB a second. A compaction at 1 s discards 500 MB.
func TestReclaimWatchWaitsForDeferredWork(t *testing.T) {
	const never = 1000
	for _, tc := range []struct {
		name                string
		collected, from, to int // seconds; the space returns evenly between from and to
		etcd                bool
		earliest, latest    int
	}{
		{"at once", 8, 10, 20, false, 20, 36},
		{"waits for its turn", 8, 90, 100, false, 100, 116},
		{"paced", 8, 10, 130, false, 130, 146},
		{"collects late", 70, 70, 80, false, 80, 96},
		{"keeps its garbage", 8, never, never + 1, false, never, never},
		{"etcd", 30, never, never + 1, true, 30, 30},
	} {
		var w reclaimWatch
		second := 0
		for ; second < never; second++ {
			s := bench.CycleState{At: time.Duration(second) * time.Second}
			if second > 0 {
				s.Compactions, s.Discarded, s.DiscardedBytes = 1, 1000, 500e6
			}
			returned := min(max(float64(second-tc.from)/float64(tc.to-tc.from), 0), 1)
			n := nodeSample{hasEngine: !tc.etcd, logical: 1000e6, flushed: 1e6 * float64(second)}
			n.disk = 400e6 + n.flushed - 160e6*returned
			n.removed = 1000 * min(float64(second/2*2)/float64(tc.collected), 1)
			if w.finished(s, n) {
				break
			}
		}
		if second < tc.earliest || second > tc.latest {
			t.Errorf("%s: finished after %d s", tc.name, second)
		}
	}
}

func TestTrialResult(t *testing.T) {
	sample := func(at time.Duration, compactions int, n float64, data int64, led float64) clusterSample {
		node := nodeSample{syncs: 50 * n, hasEngine: true, compacted: 2e5 * n, regionsLed: led}
		leader := node
		leader.leader, leader.regionsLed = true, 8-led
		return clusterSample{CycleState: bench.CycleState{At: at, Compactions: compactions, Writes: int64(100 * n)}, nodes: []nodeSample{leader, node},
			usage: usage{cpu: time.Duration(n) * time.Second}, deviceBytes: int64(1e6 * n), disk: DiskUse{DataEnd: data, DataPeak: 2 * data}}
	}
	m := &trialMonitor{servers: &servers{clusterID: clusterID{system: System{Name: "off"}}}, cycles: &bench.KubeCycles{Count: 2, Speed: 5},
		samples: []clusterSample{sample(0, 0, 1, 90, 0), sample(time.Minute, 1, 2, 30, 0), sample(2*time.Minute, 2, 3, 20, 3)}}
	trial, err := m.result(&bench.CycleTrial{KubeTrial: &bench.KubeTrial{Nodes: 5000, Report: &bench.Report{}}})
	if err != nil {
		t.Fatal(err)
	}
	if trial.CPUMicros != 10_000 || trial.Syncs != 1 || *trial.DeviceBytes != 10_000 || *trial.CompactedBytes != 2000 || trial.Together != 0.5 || trial.Regions != 8 ||
		trial.Disk != (DiskUse{DataEnd: 20, DataPeak: 60}) || trial.DiskByCycle[1] != (DiskUse{DataEnd: 20, DataPeak: 40}) {
		t.Errorf("%+v", *trial)
	}

	trial.NotLocked = "no permission"
	table, path := &Table{}, filepath.Join(t.TempDir(), "kept.json")
	for _, v := range trial.values() {
		table.add(3, "nodes-5000", "off", v)
	}
	if err := Save(path, table); err != nil {
		t.Fatal(err)
	}
	table = &Table{}
	err = Load(path, table)
	if err != nil || len(table.Trials) != 1 || table.Trials[0].Nodes != 5000 {
		t.Fatalf("%+v, %v", table, err)
	}
	var text strings.Builder
	if err := render.Text(&text, table); err != nil || !strings.Contains(text.String(), "multi/off") || !strings.Contains(text.String(), "no permission") {
		t.Errorf("%s%v", &text, err)
	}
	if table.drop(3, "nodes-5000"); len(table.Trials) != 0 {
		t.Error("a stage that is measured again keeps its old trials")
	}
}

func TestTrialOptions(t *testing.T) {
	for want, change := range map[string]func(*Options){
		"":                 func(*Options) {},
		"at least one":     func(o *Options) { o.TrialNodes = nil },
		"named twice":      func(o *Options) { o.TrialNodes = []int{100, 100} },
		"between 5 and":    func(o *Options) { o.TrialNodes = []int{4} },
		"the speed":        func(o *Options) { o.Sizes.Trials.Speed = 0 },
		"cycles, not 0":    func(o *Options) { o.Sizes.Trials.Cycles = 0 },
		"nodes-100, nodes": func(o *Options) { o.Stages = []string{"nodes-300"} },
		"two systems":      func(o *Options) { o.Systems = []System{{Name: "a"}, {Name: "a"}} },
	} {
		o := Options{Suite: Kubernetes, Driver: Driver{Systems: []System{{Name: Multi}}, Nodes: []int{3}}, Rounds: 1, Scale: 1, Sizes: DefaultSizes(), TrialNodes: []int{100, 200}}
		change(&o)
		if err := o.Validate(); (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("want %q, got %v", want, err)
		}
	}
}

func TestParseVariant(t *testing.T) {
	if got, err := ParseVariant("no-pace=bin/braid,A=1,B="); err != nil || !reflect.DeepEqual(got, System{Name: "no-pace", Binary: "bin/braid", Env: []string{"A=1", "B="}}) {
		t.Error(got, err)
	}
	for _, text := range []string{"", "a", "a=", "../a=b", "etcd=b", "a=b,C", "a=b,=1"} {
		if _, err := ParseVariant(text); err == nil {
			t.Errorf("%q was accepted", text)
		}
	}
}
