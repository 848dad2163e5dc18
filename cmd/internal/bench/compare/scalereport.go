package compare

import (
	"fmt"
	"io"
	"slices"
	"text/tabwriter"
	"time"

	"braid/cmd/internal/bench"
)

// ScaleReport is the result of RunScale.
type ScaleReport struct {
	Command         string  `json:"command"`
	Machine         string  `json:"machine"`
	Date            string  `json:"date"`
	Clients         int     `json:"clients"`
	Keys            int64   `json:"keys"`
	SettleSeconds   float64 `json:"settle_seconds"`
	MeasuredSeconds float64 `json:"measured_seconds"`
	RegionsPerNode  int     `json:"regions_per_node,omitempty"`
	QuotaCores      float64 `json:"quota_cores,omitempty"`
	QuotaSkipped    string  `json:"quota_skipped,omitempty"` // the reason

	Clusters []ScaleCluster `json:"clusters"`
}

// ScaleCluster holds the results of one cluster.
type ScaleCluster struct {
	System   string       `json:"system"`
	Nodes    int          `json:"nodes"`
	Put      *ScaleResult `json:"put"`
	Get      *ScaleResult `json:"get"`
	QuotaPut *ScaleResult `json:"quota_put,omitempty"`
	QuotaGet *ScaleResult `json:"quota_get,omitempty"`
}

// ScaleResult is one load on one cluster. Rates count successful requests only.
type ScaleResult struct {
	Count               int64         `json:"count"`
	Failed              int64         `json:"failed"`
	PerSecond           float64       `json:"per_second"`
	PerBusiestCPUSecond float64       `json:"per_busiest_cpu_second"`
	NodeCPUSeconds      []float64     `json:"node_cpu_seconds"`
	Latency             bench.Latency `json:"latency_ms"`
	// Against holds the ratios to each system on three nodes: of PerSecond under a quota, otherwise
	// of PerBusiestCPUSecond.
	Against map[string]float64 `json:"against_three_nodes"`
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
	result func(ScaleCluster) *ScaleResult
	quota  bool
}

func (f scaleFigure) value(c ScaleCluster) float64 {
	if f.quota {
		return f.result(c).PerSecond
	}
	return f.result(c).PerBusiestCPUSecond
}

func (r *ScaleReport) figures() []scaleFigure {
	figures := []scaleFigure{
		{"Puts per CPU-second of the busiest node", func(c ScaleCluster) *ScaleResult { return c.Put }, false},
		{"Gets per CPU-second of the busiest node", func(c ScaleCluster) *ScaleResult { return c.Get }, false},
	}
	if r.QuotaCores == 0 {
		return figures
	}
	quota := fmt.Sprintf(" per second with %.2f cores per node", r.QuotaCores)
	return append(figures,
		scaleFigure{"Puts" + quota, func(c ScaleCluster) *ScaleResult { return c.QuotaPut }, true},
		scaleFigure{"Gets" + quota, func(c ScaleCluster) *ScaleResult { return c.QuotaGet }, true})
}

func (r *ScaleReport) baselines() []ScaleCluster {
	return slices.DeleteFunc(slices.Clone(r.Clusters), func(c ScaleCluster) bool { return c.Nodes != scaleReplicas })
}

// compare fills in the ratios.
func (r *ScaleReport) compare() {
	for _, f := range r.figures() {
		for _, base := range r.baselines() {
			for _, c := range r.Clusters {
				f.result(c).Against[base.System] = f.value(c) / f.value(base)
			}
		}
	}
}

func (r *ScaleReport) method() []string {
	placement := "automatic placement"
	if r.RegionsPerNode > 0 {
		placement = fmt.Sprintf("split in advance (%d per node)", r.RegionsPerNode)
	}
	return []string{
		fmt.Sprintf("%d clients over all nodes; puts of %d bytes to %d keys; linearizable gets of %d of them.", r.Clients, scaleValueSize, r.Keys, r.Keys/scaleReadStep),
		fmt.Sprintf("%d replicas, %s; one run of %g s each, after %g s of puts.", scaleReplicas, placement, r.MeasuredSeconds, r.SettleSeconds),
		r.Machine + ".",
	}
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
				fmt.Fprintf(w, "\t%.2f×", res.Against[base.System])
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
	if r.QuotaSkipped != "" {
		fmt.Fprintf(w, "Throughput under a CPU quota was not measured: %s.\n", r.QuotaSkipped)
	}
	for _, line := range r.method() {
		fmt.Fprintln(w, line)
	}
	return w.Flush()
}

// Plot draws the report as SVG, baselines first.
func (r *ScaleReport) Plot(w io.Writer) error {
	var panels []bench.Panel
	for _, f := range r.figures() {
		p := bench.Panel{Title: f.title}
		for series, system := range slices.Backward([]string{Multi, Single, Etcd, Before}) {
			for _, c := range r.Clusters {
				if c.System == system {
					p.Columns = append(p.Columns, bench.Column{Name: scaleLabels[system], Detail: nodesText(c.Nodes), Series: series, Value: f.value(c)})
				}
			}
		}
		panels = append(panels, p)
	}
	return bench.PlotPanels(w, panels, r.method())
}
