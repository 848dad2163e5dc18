package latency

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

// Condition is a load and the state of the cluster under it.
type Condition string

// The conditions.
const (
	OneClient Condition = "one-client"
	Mixed     Condition = "mix"
	Healthy   Condition = "healthy"
	Far       Condition = "far"
	Down      Condition = "down"
)

// Conditions is the order of a run. The last two do lasting damage to the cluster.
var Conditions = []Condition{OneClient, Mixed, Healthy, Far, Down}

// The baseline of all ratios.
const (
	Etcd      = "etcd"
	EtcdNodes = 5
)

// Settings are what results must share to be compared.
type Settings struct {
	Sync         time.Duration `json:"sync_ns"`
	RoundTrip    time.Duration `json:"round_trip_ns"`
	FarRoundTrip time.Duration `json:"far_round_trip_ns"`
	Regions      int           `json:"regions"`
}

// Cluster is a system at a size.
type Cluster struct {
	System string `json:"system"`
	Nodes  int    `json:"nodes"`
}

func (c Cluster) String() string { return fmt.Sprintf("%s on %d", c.System, c.Nodes) }

var baseline = Cluster{Etcd, EtcdNodes}

// Result is one cluster under one condition.
type Result struct {
	Cluster
	Condition Condition `json:"condition"`
	Command   string    `json:"command"`
	Timings   []Timing  `json:"timings"`
	// Leaders says where they were at the end.
	Leaders string `json:"leaders"`
}

// Report is a latency table.
type Report struct {
	Machine  string    `json:"machine"`
	Date     string    `json:"date"`
	Settings Settings  `json:"settings"`
	Results  []Result  `json:"results"`
	Targets  []Verdict `json:"targets"`
}

// HasResults reports whether anything was measured.
func (r *Report) HasResults() bool { return len(r.Results) > 0 }

// Add enters a result in place of an earlier one, and updates the ratios and targets.
func (r *Report) Add(result Result) {
	r.Results = slices.DeleteFunc(r.Results, func(old Result) bool { return old.Cluster == result.Cluster && old.Condition == result.Condition })
	r.Results = append(r.Results, result)
	slices.SortStableFunc(r.Results, func(a, b Result) int {
		return cmp.Or(compareClusters(a.Cluster, b.Cluster), slices.Index(Conditions, a.Condition)-slices.Index(Conditions, b.Condition))
	})
	for _, result := range r.Results {
		for i := range result.Timings {
			t := &result.Timings[i]
			etcd := r.timing(baseline, result.Condition, t.Operation)
			t.P50Ratio, t.P99Ratio = ratio(t.P50, etcd.P50), ratio(t.P99, etcd.P99)
		}
	}
	r.judge()
}

// compareClusters puts the baseline first.
func compareClusters(a, b Cluster) int {
	system := func(c Cluster) string {
		if c == baseline {
			return ""
		}
		return c.System
	}
	return cmp.Or(cmp.Compare(system(a), system(b)), a.Nodes-b.Nodes)
}

func (r *Report) clusters() (all []Cluster) {
	for _, result := range r.Results {
		all = append(all, result.Cluster)
	}
	return slices.Compact(all)
}

// timing is zero if it was not measured.
func (r *Report) timing(c Cluster, condition Condition, op Operation) Timing {
	for _, result := range r.Results {
		for _, t := range result.Timings {
			if result.Cluster == c && result.Condition == condition && t.Operation == op {
				return t
			}
		}
	}
	return Timing{}
}

func ratio(ours, theirs float64) float64 {
	if theirs == 0 {
		return 0
	}
	return ours / theirs
}

// target bounds the ratio of a timing to etcd's, or to the same cluster's plain put.
type target struct {
	name      string
	nodes     int
	condition Condition
	op        Operation
	p50, p99  float64 // 0: no bound
	toOwnPut  bool
}

var targets = []target{
	{name: "Puts on five nodes, one of them down: p50 of 50 clients", nodes: 5, condition: Down, op: Put, p50: 1.1},
	{name: "Puts on five nodes, in a mix with transactions over regions", nodes: 5, condition: Mixed, op: Put, p50: 1.15},
	{name: "A transaction over two regions on five nodes, one client", nodes: 5, condition: OneClient, op: Txn, p50: 1.3},
	{name: "Puts on nine nodes: p50 and p99 of 50 clients", nodes: 9, condition: Healthy, op: Put, p50: 2, p99: 2.2},
	{name: "Their p99 with one member far away", nodes: 9, condition: Far, op: Put, p99: 2.4},
	{name: "A lease's first put on nine nodes, against Braid's plain put", nodes: 9, condition: OneClient, op: FirstPut, p50: 1.4, toOwnPut: true},
	{name: "A revocation on nine nodes, one client", nodes: 9, condition: OneClient, op: Revoke, p50: 2.5},
}

// Outcome says whether a target holds.
type Outcome string

// The outcomes. Percentiles leave out failed requests, so a target with any is not met.
const (
	Met         Outcome = "met"
	Missed      Outcome = "missed"
	Failed      Outcome = "requests failed"
	NotMeasured Outcome = "not measured"
)

// Verdict is a system's result for a target.
type Verdict struct {
	System  string    `json:"system"`
	Name    string    `json:"name"`
	Bounds  []float64 `json:"at_most"`
	Ratios  []float64 `json:"ratios,omitempty"` // one for each bound
	Outcome Outcome   `json:"outcome"`
}

func (r *Report) judge() {
	var systems []string
	for _, c := range r.clusters() {
		if c != baseline && !slices.Contains(systems, c.System) {
			systems = append(systems, c.System)
		}
	}
	r.Targets = nil
	for _, system := range systems {
		for _, t := range targets {
			r.Targets = append(r.Targets, r.verdict(system, t))
		}
	}
}

func (r *Report) verdict(system string, t target) Verdict {
	cluster := Cluster{system, t.nodes}
	ours, theirs := r.timing(cluster, t.condition, t.op), r.timing(baseline, t.condition, t.op)
	if t.toOwnPut {
		theirs = r.timing(cluster, t.condition, Put)
	}
	v := Verdict{System: system, Name: t.name, Outcome: Met}
	for _, p := range []struct{ bound, ratio float64 }{{t.p50, ratio(ours.P50, theirs.P50)}, {t.p99, ratio(ours.P99, theirs.P99)}} {
		if p.bound == 0 {
			continue
		}
		v.Bounds = append(v.Bounds, p.bound)
		if p.ratio == 0 {
			v.Outcome = NotMeasured
			continue
		}
		v.Ratios = append(v.Ratios, p.ratio)
		if p.ratio > p.bound {
			v.Outcome = Missed
		}
	}
	if ours.Failed+theirs.Failed > 0 {
		v.Outcome = Failed
	}
	return v
}
