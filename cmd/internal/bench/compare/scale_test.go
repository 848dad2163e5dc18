package compare

import (
	"math"
	"os"
	"strings"
	"testing"
	"time"

	"braid/cmd/internal/bench"
)

func TestOrdinaryDirectoryIsNoCgroup(t *testing.T) {
	o := ScaleOptions{Cgroup: t.TempDir(), Nodes: []int{3}}
	if _, err := o.quotas(); err == nil || !strings.Contains(err.Error(), "cgroups are not available") {
		t.Fatalf("got %v", err)
	}
	if left, err := os.ReadDir(o.Cgroup); err != nil || len(left) > 0 {
		t.Fatalf("left behind: %v, %v", left, err)
	}
}

func TestScaleOptionsAreValidated(t *testing.T) {
	for name, change := range map[string]func(*ScaleOptions){
		"valid":       func(*ScaleOptions) {},
		"two nodes":   func(o *ScaleOptions) { o.Nodes = []int{2} },
		"no nodes":    func(o *ScaleOptions) { o.Nodes = nil },
		"few clients": func(o *ScaleOptions) { o.Clients = 8 },
		"no duration": func(o *ScaleOptions) { o.Duration = 0 },
		"NaN quota":   func(o *ScaleOptions) { o.Quota = math.NaN() },
	} {
		o := ScaleOptions{Systems: []System{{Name: Multi}}, Nodes: []int{3, 9}, Clients: 9, Keys: 1000, Duration: time.Second}
		change(&o)
		if err := o.Validate(); (err == nil) != (name == "valid") {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestScaleReportUsesTheBusiestNode(t *testing.T) {
	cluster := func(system string, seconds ...time.Duration) ScaleCluster {
		for i := range seconds {
			seconds[i] *= time.Second
		}
		res, err := newScaleResult(bench.KindReport{Count: 1000}, 7, seconds)
		if err != nil {
			t.Fatal(err)
		}
		return ScaleCluster{System: system, Nodes: len(seconds), Put: res, Get: res}
	}
	r := ScaleReport{QuotaSkipped: "turned off", Clusters: []ScaleCluster{cluster(Multi, 1, 2, 1, 1), cluster(Etcd, 1, 1, 8)}}
	r.compare()
	var table, plot strings.Builder
	if err := r.Print(&table); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"braid, 4 nodes 500 4.00× 5000 µs 1.60 0 ms 7", "was not measured: turned off"} {
		if !strings.Contains(strings.Join(strings.Fields(table.String()), " "), want) {
			t.Errorf("no %q in:\n%s", want, &table)
		}
	}
	if err := r.Plot(&plot); err != nil || strings.Count(plot.String(), ">125<") != 2 {
		t.Errorf("%v:\n%s", err, &plot)
	}
}
