package compare

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"text/tabwriter"
	"time"

	"braid/cmd/internal/tools/bench"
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

// HasResults reports whether anything was measured.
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

// loadScale returns an empty report if there is no path or file.
func loadScale(path string) (*ScaleReport, error) {
	r := &ScaleReport{}
	b, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return r, nil
	} else if err != nil {
		return nil, err
	}
	if err := json.Unmarshal(b, r); err != nil {
		return nil, fmt.Errorf("%s is not a report of bench scale: %w", path, err)
	}
	if r.Keys == 0 || slices.ContainsFunc(r.Table, func(row ScaleRow) bool { return row.Result == nil }) || slices.ContainsFunc(r.Clusters, func(c ScaleCluster) bool {
		return r.Loads.has(loadIdle) && c.Idle == nil || slices.ContainsFunc(r.loads(), func(f scaleFigure) bool {
			res := f.result(c)
			return res == nil || res.Against == nil || len(res.NodeCPUSeconds) == 0
		})
	}) {
		return nil, fmt.Errorf("%s is not a complete report of bench scale", path)
	}
	return r, nil
}

func (r *ScaleReport) save(path string) error {
	if path == "" {
		return nil
	}
	r.compare()
	b, err := json.MarshalIndent(r, "", "  ")
	if err != nil {
		return err
	}
	return replaceFile(path, b)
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

// Print writes the report as tables.
func (r *ScaleReport) Print(out io.Writer) error {
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	for _, f := range r.figures() {
		fmt.Fprintf(w, "%s\ncluster\tresult", f.title)
		for _, base := range r.baselines() {
			fmt.Fprintf(w, "\tvs %s on %d", scaleLabels[base.System], base.Nodes)
		}
		fmt.Fprintln(w, "\ttotal CPU/request\tbusiest/mean\tp99\tfailed")
		for _, c := range r.Clusters {
			res := f.result(c)
			fmt.Fprintf(w, "%s\t%s", c.name(), bench.FormatNumber(f.value(c)))
			for _, base := range r.baselines() {
				fmt.Fprintf(w, "\t%.2f×", f.value(c)/f.value(base))
			}
			var total float64
			for _, s := range res.NodeCPUSeconds {
				total += s
			}
			fmt.Fprintf(w, "\t%.0f µs\t%.2f\t%.0f ms\t%d\n", 1e6*total/float64(res.Count),
				slices.Max(res.NodeCPUSeconds)*float64(c.Nodes)/total, res.Latency.P99, res.Failed)
		}
		fmt.Fprintln(w)
	}
	for _, f := range r.figures() {
		r.printCounts(w, f)
	}
	if r.Loads.has(loadIdle) {
		r.printIdle(w)
	}
	if r.Loads.has(loadPut) {
		r.printStarts(w)
	}
	if r.ScaleOut != nil {
		fmt.Fprintln(w, r.ScaleOut)
	}
	if len(r.Table) > 0 {
		r.printTable(w)
	}
	if r.QuotaSkipped != "" && (r.Loads.has(loadPut) || len(r.Table) > 0) {
		fmt.Fprintf(w, "Throughput under a CPU quota was not measured: %s. Without one, more nodes get no more CPU.\n", r.QuotaSkipped)
	}
	for _, c := range r.Clusters {
		if c.SchedulerBusy {
			fmt.Fprintf(w, "%s: the scheduler had not finished.\n", c.name())
		}
	}
	for _, line := range r.method() {
		fmt.Fprintln(w, line)
	}
	return w.Flush()
}

func (r *ScaleReport) printCounts(w io.Writer, f scaleFigure) {
	fmt.Fprintf(w, "Work of all nodes per %s\n", f.load)
	fmt.Fprintln(w, "cluster\tpeer messages\tRaft entries\tWAL syncs\tconnections opened\tconnections/s")
	for _, c := range r.Clusters {
		res := f.result(c)
		counts := res.CountsPerRequest
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\t%s\n", c.name(), counts.text(countMessages, "%.3f"), counts.text(countEntries, "%.3f"),
			counts.text(countSyncs, "%.3f"), counts.text(countConnections, "%.2g"), res.CountsPerSecond.text(countConnections, "%.1f"))
	}
	fmt.Fprintln(w)
}

func (r *ScaleReport) printStarts(w io.Writer) {
	fmt.Fprintln(w, "From the first put\ncluster\tspread after\tfailed puts\twith unknown outcome\tregions\tpeers per node")
	for _, c := range r.Clusters {
		layout := "-\t-"
		if c.Layout != nil {
			layout = fmt.Sprintf("%d\t%.1f", c.Layout.Regions, c.Layout.PeersPerNode)
		}
		fmt.Fprintf(w, "%s\t%s\t%d\t%d\t%s\n", c.name(), c.spreadText(), c.FailedPuts, c.UnknownOutcomes, layout)
	}
	fmt.Fprintln(w)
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
