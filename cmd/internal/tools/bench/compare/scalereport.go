package compare

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"braid/cmd/internal/tools/bench"
	"braid/cmd/internal/tools/bench/render"
)

// ScaleReport is the result of RunScale.
type ScaleReport struct {
	Command         string  `json:"command"`
	Machine         string  `json:"machine"`
	Date            string  `json:"date"`
	Clients         int     `json:"clients"` // of three nodes
	ClientsPerNode  int     `json:"clients_per_node,omitempty"`
	Keys            int64   `json:"keys"`
	SettleSeconds   float64 `json:"settle_seconds"`
	MeasuredSeconds float64 `json:"measured_seconds"`
	RegionsPerNode  int     `json:"regions_per_node,omitempty"`
	Regions         int     `json:"regions,omitempty"`
	Replicas        int     `json:"replicas,omitempty"` // 0 stands for three
	QuotaCores      float64 `json:"quota_cores,omitempty"`
	QuotaSkipped    string  `json:"quota_skipped,omitempty"` // the reason

	Loads    ScaleLoads        `json:"loads,omitempty"`
	Builds   map[string]string `json:"builds,omitempty"` // by system
	Clusters []ScaleCluster    `json:"clusters"`
	ScaleOut *ScaleOut         `json:"scale_out,omitempty"`

	BeforeSplit bool       `json:"before_split,omitempty"`
	Samples     int        `json:"samples,omitempty"`
	Table       []ScaleRow `json:"table,omitempty"`
}

// HasResults implements Results.
func (r *ScaleReport) HasResults() bool { return len(r.Clusters) > 0 || len(r.Table) > 0 }

// Nine nodes should serve scaleGoal times the puts of the better mode on three.
const scaleGoal, scaleGoalNodes = 2.5, 9

// ScaleOut compares the largest cluster's puts under the quota with those of three nodes.
type ScaleOut struct {
	Nodes int `json:"nodes"`
	// Mode is the better of the measured modes on three nodes.
	Mode        string  `json:"better_mode"`
	AgainstMode float64 `json:"against_better_mode"`
	AgainstEtcd float64 `json:"against_etcd,omitempty"`
	Goal        float64 `json:"goal,omitempty"`
	// GoalSeconds is when the cluster's puts first reached the goal; 0 if they never did.
	GoalSeconds int `json:"goal_seconds,omitempty"`
}

func (s *ScaleOut) String() string {
	mode := map[string]string{Multi: "multi-group", Single: "single-group"}[s.Mode]
	text := fmt.Sprintf("%d nodes serve %.2f× the puts of %s mode on 3", s.Nodes, s.AgainstMode, mode)
	if s.AgainstEtcd > 0 {
		text += fmt.Sprintf(", and %.2f× those of etcd", s.AgainstEtcd)
	}
	return text + "."
}

func (r *ScaleReport) replicas() int { return cmp.Or(r.Replicas, scaleReplicas) }

// settings is what must be equal for two reports to be merged.
func (r *ScaleReport) settings() string {
	return fmt.Sprint(r.Machine, r.Clients, r.ClientsPerNode, r.Keys, r.SettleSeconds, r.MeasuredSeconds, r.RegionsPerNode, r.QuotaCores,
		r.Regions, r.replicas(), r.Loads.has(loadIdle), r.Loads.has(loadPut), r.Loads.has(loadGet), r.BeforeSplit, max(r.Samples, 1))
}

func (r *ScaleReport) checkComplete() error {
	incomplete := func(c ScaleCluster) bool {
		return r.Loads.has(loadIdle) && c.Idle == nil || slices.ContainsFunc(r.loads(), func(f scaleFigure) bool {
			res := f.result(c)
			return res == nil || res.Against == nil || len(res.NodeCPUSeconds) == 0
		})
	}
	if r.Keys == 0 || slices.ContainsFunc(r.Table, func(row ScaleRow) bool { return row.Result == nil }) || slices.ContainsFunc(r.Clusters, incomplete) {
		return errors.New("it is incomplete")
	}
	return nil
}

// ScaleCluster holds the results of one cluster.
type ScaleCluster struct {
	System  string `json:"system"`
	Nodes   int    `json:"nodes"`
	Clients int    `json:"clients,omitempty"`
	// SchedulerBusy is set if a measurement began before the scheduler had finished.
	SchedulerBusy bool         `json:"scheduler_busy,omitempty"`
	Put           *ScaleResult `json:"put"`
	Get           *ScaleResult `json:"get"`
	QuotaPut      *ScaleResult `json:"quota_put,omitempty"`
	QuotaGet      *ScaleResult `json:"quota_get,omitempty"`

	Idle  *ScaleIdle  `json:"idle,omitempty"`
	Start *ScaleStart `json:"start,omitempty"`
	// Layout is that at the end of the first measurement of puts; nil without regions.
	Layout *ScaleLayout `json:"layout,omitempty"`
	// FailedPuts and UnknownOutcomes, which are among them, include the puts between measurements.
	FailedPuts      int64 `json:"failed_puts"`
	UnknownOutcomes int64 `json:"unknown_outcomes"`
}

func (c *ScaleCluster) hasRegions() bool { return c.System == Multi || c.System == Before }

func (c *ScaleCluster) spreadText() string {
	switch {
	case c.Start == nil || !c.hasRegions():
		return "-"
	case c.Start.SpreadSeconds == 0:
		return fmt.Sprintf("never: %d nodes have replicas", c.Start.NodesWithReplicas)
	}
	return fmt.Sprintf("%d s", c.Start.SpreadSeconds)
}

// ScaleResult is one load on one cluster. Rates count successful requests only.
type ScaleResult struct {
	Count               int64         `json:"count"`
	Failed              int64         `json:"failed"`
	PerSecond           float64       `json:"per_second"`
	PerBusiestCPUSecond float64       `json:"per_busiest_cpu_second"` // for earlier programs; biased on a shared machine
	NodeCPUSeconds      []float64     `json:"node_cpu_seconds"`
	Latency             bench.Latency `json:"latency_ms"`
	// Against holds the ratios to each system on three nodes: of PerSecond under a quota, otherwise
	// of PerBusiestCPUSecond.
	Against map[string]float64 `json:"against_three_nodes"`

	CountsPerRequest Counts `json:"counts_per_request,omitempty"`
	CountsPerSecond  Counts `json:"counts_per_second,omitempty"`
}

func newScaleResult(k bench.KindReport, failed int64, cpu []time.Duration) (*ScaleResult, error) {
	busiest := slices.Max(cpu)
	if k.Count == 0 || busiest <= 0 {
		return nil, fmt.Errorf("too little to measure: %d %ss succeeded and %d failed in %s of CPU time", k.Count, k.Kind, failed, busiest)
	}
	r := &ScaleResult{
		Count: k.Count, Failed: failed, PerSecond: k.PerSecond, Latency: k.Latency,
		PerBusiestCPUSecond: float64(k.Count) / busiest.Seconds(), Against: map[string]float64{},
	}
	for _, d := range cpu {
		r.NodeCPUSeconds = append(r.NodeCPUSeconds, d.Seconds())
	}
	return r, nil
}

var scaleLabels = map[string]string{Multi: "braid", Single: "single group", Etcd: "etcd", Before: "other build"}

func (c *ScaleCluster) name() string { return scaleLabels[c.System] + ", " + nodesText(c.Nodes) }

// scaleFigure is one table of a report and one panel of its plot.
type scaleFigure struct {
	title  string
	load   string
	result func(ScaleCluster) *ScaleResult
	quota  bool
}

func (f scaleFigure) value(c ScaleCluster) float64 { return f.result(c).PerSecond }

// loads returns all measurements of requests.
func (r *ScaleReport) loads() []scaleFigure {
	quota := fmt.Sprintf(" per second with %.2f cores per node", r.QuotaCores)
	all := []scaleFigure{
		{"Puts per second, sharing the machine's CPU", loadPut, func(c ScaleCluster) *ScaleResult { return c.Put }, false},
		{"Gets per second, sharing the machine's CPU", loadGet, func(c ScaleCluster) *ScaleResult { return c.Get }, false},
		{"Puts" + quota, loadPut, func(c ScaleCluster) *ScaleResult { return c.QuotaPut }, true},
		{"Gets" + quota, loadGet, func(c ScaleCluster) *ScaleResult { return c.QuotaGet }, true},
	}
	return slices.DeleteFunc(all, func(f scaleFigure) bool { return !r.Loads.has(f.load) || f.quota && r.QuotaCores == 0 })
}

// figures returns the measurements to show: those under the quota, if there are any.
func (r *ScaleReport) figures() []scaleFigure {
	return slices.DeleteFunc(r.loads(), func(f scaleFigure) bool { return !f.quota && r.QuotaCores > 0 })
}

func (r *ScaleReport) baselines() []ScaleCluster {
	return slices.DeleteFunc(slices.Clone(r.Clusters), func(c ScaleCluster) bool { return c.Nodes != scaleReplicas })
}

// compare fills in the ratios.
func (r *ScaleReport) compare() {
	r.compareRows()
	for _, f := range r.loads() {
		for _, base := range r.baselines() {
			for _, c := range r.Clusters {
				res := f.result(c)
				if res.Against[base.System] = f.value(c) / f.value(base); !f.quota {
					res.Against[base.System] = res.PerBusiestCPUSecond / f.result(base).PerBusiestCPUSecond
				}
			}
		}
	}
	if r.QuotaCores == 0 || len(r.Clusters) == 0 || !r.Loads.has(loadPut) {
		return
	}
	largest := slices.MaxFunc(r.Clusters, func(a, b ScaleCluster) int { return a.Nodes - b.Nodes })
	against := largest.QuotaPut.Against
	out := &ScaleOut{Nodes: largest.Nodes, AgainstEtcd: against[Etcd]}
	out.AgainstMode, out.Mode = againstBetterMode(against)
	if out.Nodes == scaleGoalNodes && against[Multi] > 0 && against[Single] > 0 {
		if out.Goal = scaleGoal; largest.Start != nil {
			out.GoalSeconds = largest.Start.reached(scaleGoal*largest.QuotaPut.PerSecond/out.AgainstMode, 0)
		}
	}
	if out.Mode != "" && out.Nodes > scaleReplicas {
		r.ScaleOut = out
	}
}

// againstBetterMode picks the smaller of the ratios to Braid's modes, or returns 0 if there is none.
func againstBetterMode(against map[string]float64) (least float64, better string) {
	for _, mode := range []string{Multi, Single} {
		if ratio, ok := against[mode]; ok && (better == "" || ratio < least) {
			least, better = ratio, mode
		}
	}
	return least, better
}

func (r *ScaleReport) method() []string {
	placement := "automatic placement"
	if r.RegionsPerNode > 0 {
		placement = fmt.Sprintf("split in advance (%d per node)", r.RegionsPerNode)
	}
	if r.Regions > 0 {
		placement = fmt.Sprintf("automatic placement of %d regions", r.Regions)
	}
	if !r.Loads.has(loadPut) && !r.Loads.has(loadIdle) {
		return []string{fmt.Sprintf("Up to %d replicas, %s; %s of %g s each.", r.replicas(), placement, r.runsText(), r.MeasuredSeconds), r.Machine + "."}
	}
	if !r.Loads.has(loadPut) {
		return []string{
			fmt.Sprintf("Up to %d replicas, %s; %s of %g s each, after %g s.", r.replicas(), placement, r.runsText(), r.MeasuredSeconds, r.SettleSeconds),
			r.Machine + ".",
		}
	}
	clients := fmt.Sprintf("%d clients over all nodes", r.Clients)
	if r.ClientsPerNode > 0 {
		clients = fmt.Sprintf("%d clients per node", r.ClientsPerNode)
	}
	requests := fmt.Sprintf("%s; puts of %d bytes to %d keys", clients, scaleValueSize, r.Keys)
	if r.Loads.has(loadGet) {
		requests += fmt.Sprintf("; linearizable gets of %d of them", r.Keys/scaleReadStep)
	}
	return []string{
		requests + ".",
		fmt.Sprintf("Up to %d replicas, %s; %s of %g s each, after at least %g s of puts.", r.replicas(), placement, r.runsText(), r.MeasuredSeconds, r.SettleSeconds),
		r.Machine + ".",
	}
}

// runsText says how often each load was measured. Only the table's loads are sampled more than once.
func (r *ScaleReport) runsText() string {
	switch {
	case r.Samples <= 1 || len(r.Table) == 0:
		return "one run"
	case len(r.Clusters) == 0:
		return fmt.Sprintf("medians of %d samples", r.Samples)
	}
	return fmt.Sprintf("medians of %d samples where a range is given, and otherwise one run,", r.Samples)
}

// Render implements render.Report.
func (r *ScaleReport) Render(p *render.Page) {
	for _, f := range r.figures() {
		r.printRates(p, f)
	}
	for _, f := range r.figures() {
		r.printCounts(p, f)
	}
	if r.Loads.has(loadIdle) {
		r.printIdle(p)
	}
	if r.Loads.has(loadPut) {
		r.printStarts(p)
	}
	if r.ScaleOut != nil {
		p.Line("%s", r.ScaleOut)
	}
	if len(r.Table) > 0 {
		r.printTable(p)
	}
	if r.QuotaSkipped != "" && (r.Loads.has(loadPut) || len(r.Table) > 0) {
		p.Line("Throughput under a CPU quota was not measured: %s. Without one, more nodes get no more CPU.", r.QuotaSkipped)
	}
	for _, c := range r.Clusters {
		if c.SchedulerBusy {
			p.Line("%s: the scheduler had not finished.", c.name())
		}
	}
	for _, line := range r.method() {
		p.Line("%s", line)
	}
}

func (r *ScaleReport) printRates(p *render.Page, f scaleFigure) {
	p.Title(f.title)
	header := []string{"cluster", "result"}
	for _, base := range r.baselines() {
		header = append(header, fmt.Sprintf("vs %s on %d", scaleLabels[base.System], base.Nodes))
	}
	p.Header(append(header, "total CPU/request", "busiest/mean", "p99", "failed")...)
	for _, c := range r.Clusters {
		res, row := f.result(c), []string{c.name(), bench.FormatNumber(f.value(c))}
		for _, base := range r.baselines() {
			row = append(row, fmt.Sprintf("%.2f×", f.value(c)/f.value(base)))
		}
		var total float64
		for _, s := range res.NodeCPUSeconds {
			total += s
		}
		cpu, imbalance := 1e6*total/float64(res.Count), slices.Max(res.NodeCPUSeconds)*float64(c.Nodes)/total
		p.Row(append(row, fmt.Sprintf("%.0f µs", cpu), fmt.Sprintf("%.2f", imbalance), fmt.Sprintf("%.0f ms", res.Latency.P99), fmt.Sprint(res.Failed))...)
	}
	p.Blank()
}

func (r *ScaleReport) printCounts(p *render.Page, f scaleFigure) {
	p.Title("Work of all nodes per " + f.load)
	p.Header("cluster", "peer messages", "Raft entries", "WAL syncs", "connections opened", "connections/s")
	for _, c := range r.Clusters {
		res := f.result(c)
		counts := res.CountsPerRequest
		p.Row(c.name(), counts.text(countMessages, "%.3f"), counts.text(countEntries, "%.3f"),
			counts.text(countSyncs, "%.3f"), counts.text(countConnections, "%.2g"), res.CountsPerSecond.text(countConnections, "%.1f"))
	}
	p.Blank()
}

func (r *ScaleReport) printStarts(p *render.Page) {
	p.Title("From the first put")
	p.Header("cluster", "spread after", "failed puts", "with unknown outcome", "regions", "peers per node")
	for _, c := range r.Clusters {
		regions, peers := "-", "-"
		if c.Layout != nil {
			regions, peers = fmt.Sprint(c.Layout.Regions), fmt.Sprintf("%.1f", c.Layout.PeersPerNode)
		}
		p.Row(c.name(), c.spreadText(), fmt.Sprint(c.FailedPuts), fmt.Sprint(c.UnknownOutcomes), regions, peers)
	}
	p.Blank()
}

// plotSeries gives each system its colour.
var plotSeries = []string{Multi, Single, Etcd, Before}

// Plot draws the report as SVG, baselines first.
func (r *ScaleReport) Plot(w io.Writer) error {
	var panels []bench.Panel
	for _, f := range r.figures() {
		p := bench.Panel{Title: f.title}
		for series, system := range slices.Backward(plotSeries) {
			for _, c := range r.Clusters {
				if c.System == system {
					p.Columns = append(p.Columns, bench.Column{Name: scaleLabels[system], Detail: nodesText(c.Nodes), Series: series, Value: f.value(c)})
				}
			}
		}
		panels = append(panels, p)
	}
	notes := r.method()
	if len(r.Table) > 0 && r.QuotaCores > 0 {
		notes = slices.Insert(notes, 0, fmt.Sprintf("Each node has a quota of %.2f cores.", r.QuotaCores))
	}
	return bench.PlotPanels(w, append(panels, r.tablePanels()...), notes)
}
