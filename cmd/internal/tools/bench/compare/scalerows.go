package compare

import (
	"cmp"
	"fmt"
	"slices"

	"braid/cmd/internal/tools/bench"
	"braid/cmd/internal/tools/bench/render"
)

// ScaleRow is one load of the table on one cluster.
type ScaleRow struct {
	Load   string `json:"load"`
	System string `json:"system"`
	Nodes  int    `json:"nodes"`
	// WaitedSeconds is how long the load ran before the measurement. SchedulerBusy is set if that was too short.
	WaitedSeconds float64  `json:"waited_seconds"`
	SchedulerBusy bool     `json:"scheduler_busy,omitempty"`
	Settling      Settling `json:"settling,omitzero"`

	// Result is the sample with the median rate, but has the failures of all. Rates has each sample's rate, in their order.
	Result *RowResult `json:"result"`
	Rates  []float64  `json:"rates,omitempty"`
	// BeforeSplit is the result on the new cluster, with the scheduler paused.
	BeforeSplit *RowResult    `json:"before_split,omitempty"`
	Steady      *SteadyResult `json:"fixed_rate,omitempty"`

	// The ratios are 0 if a measurement that they need is missing.

	// SpeedUp is the rate against that of the better measured mode on three nodes.
	SpeedUp    float64 `json:"speed_up,omitempty"`
	BetterMode string  `json:"better_mode,omitempty"`
	// RelativeSpeedUp is SpeedUp against that of bare puts, or of bare gets for a load that reads.
	RelativeSpeedUp    float64 `json:"relative_speed_up,omitempty"`
	AgainstBeforeSplit float64 `json:"against_before_split,omitempty"`
}

// RowResult is one measurement of a saturated cluster. Its ratios are those of PerSecond.
type RowResult struct {
	ScaleResult
	Clients      int     `json:"clients"`
	BusiestCores float64 `json:"busiest_node_cores"`
	ClientCores  float64 `json:"client_cores"`
	// NodeCounts divides CountsPerSecond among the nodes, in the order of NodeCPUSeconds.
	NodeCounts []Counts `json:"node_counts_per_second"`
	// Stolen is the share of the machine's CPU time that its host took.
	Stolen float64           `json:"stolen"`
	Layout *ScaleLayout      `json:"layout,omitempty"` // at the end
	Delays *bench.KubeDelays `json:"delays,omitempty"`
}

// SteadyResult has the delays at a moderate, fixed rate, without the quota.
type SteadyResult struct {
	PerSecond float64 `json:"per_second"`
	Failed    int64   `json:"failed"`
	// CountsPerRequest includes the messages that the nodes send whatever the load.
	CountsPerRequest Counts `json:"counts_per_request,omitempty"`
	bench.KubeDelays
}

// setSamples takes the lower of the two middle samples if their number is even.
func (row *ScaleRow) setSamples(samples []*RowResult) {
	var failed int64
	for _, s := range samples {
		row.Rates = append(row.Rates, s.PerSecond)
		failed += s.Failed
	}
	sorted := slices.SortedFunc(slices.Values(samples), func(a, b *RowResult) int { return cmp.Compare(a.PerSecond, b.PerSecond) })
	row.Result = sorted[(len(sorted)-1)/2]
	row.Result.Failed = failed
}

func (row *ScaleRow) rateText() string {
	median := bench.FormatNumber(row.Result.PerSecond)
	if len(row.Rates) < 2 {
		return median
	}
	return fmt.Sprintf("%s (%s–%s)", median, bench.FormatNumber(slices.Min(row.Rates)), bench.FormatNumber(slices.Max(row.Rates)))
}

func (row *ScaleRow) cluster() string {
	return (&ScaleCluster{System: row.System, Nodes: row.Nodes}).name()
}

// row returns nil if the load was not measured on that cluster.
func (r *ScaleReport) row(load, system string, nodes int) *ScaleRow {
	i := slices.IndexFunc(r.Table, func(row ScaleRow) bool { return row.Load == load && row.System == system && row.Nodes == nodes })
	if i < 0 {
		return nil
	}
	return &r.Table[i]
}

// addRows replaces earlier measurements, and keeps the table in the order of the loads.
func (r *ScaleReport) addRows(rows []ScaleRow) {
	for _, row := range rows {
		if kept := r.row(row.Load, row.System, row.Nodes); kept != nil {
			*kept = row
		} else {
			r.Table = append(r.Table, row)
		}
	}
	loads, systems := tableLoadNames(), []string{Etcd, Single, Before, Multi}
	slices.SortFunc(r.Table, func(a, b ScaleRow) int {
		return cmp.Or(slices.Index(loads, a.Load)-slices.Index(loads, b.Load), slices.Index(systems, a.System)-slices.Index(systems, b.System), a.Nodes-b.Nodes)
	})
}

// compareRows fills in the table's ratios.
func (r *ScaleReport) compareRows() {
	for i := range r.Table {
		row := &r.Table[i]
		row.Result.Against = map[string]float64{}
		for system := range scaleLabels {
			if base := r.row(row.Load, system, scaleReplicas); base != nil {
				row.Result.Against[system] = row.Result.PerSecond / base.Result.PerSecond
			}
		}
		row.SpeedUp, row.BetterMode = againstBetterMode(row.Result.Against)
		if row.BeforeSplit != nil {
			row.AgainstBeforeSplit = row.Result.PerSecond / row.BeforeSplit.PerSecond
		}
	}
	for _, load := range tableLoads() {
		for i := range r.Table {
			row := &r.Table[i]
			if reference := r.row(load.reference, row.System, row.Nodes); row.Load == load.name && reference != nil && reference.SpeedUp > 0 {
				row.RelativeSpeedUp = row.SpeedUp / reference.SpeedUp
			}
		}
	}
}

// tablePanels has a chart for each chosen load, so that a kept table can be plotted in part.
func (r *ScaleReport) tablePanels() (panels []bench.Panel) {
	for _, load := range r.Loads.among(tableLoads()) {
		p := bench.Panel{Title: fmt.Sprintf("%s: %ss per second", load.name, load.request)}
		for _, row := range r.Table {
			if row.Load == load.name {
				p.Columns = append(p.Columns, bench.Column{
					Name: scaleLabels[row.System], Detail: nodesText(row.Nodes), Series: slices.Index(plotSeries, row.System), Value: row.Result.PerSecond,
				})
			}
		}
		if len(p.Columns) > 0 {
			panels = append(panels, p)
		}
	}
	return panels
}

func ratioText(ratio float64, unit string) string {
	if ratio == 0 {
		return "-"
	}
	return fmt.Sprintf("%.2f%s", ratio, unit)
}

func (r *RowResult) regionsText() string {
	if r.Layout == nil {
		return "-"
	}
	return fmt.Sprint(r.Layout.Regions)
}

func (r *ScaleReport) printTable(p *render.Page) {
	title := "Requests per second, sharing the machine's CPU"
	if r.QuotaCores > 0 {
		title = fmt.Sprintf("Requests per second with %.2f cores per node", r.QuotaCores)
	}
	p.Title(title)
	p.Header("load", "cluster", "result", "speed-up", "relative", "busiest node", "its CPU/request", "peer messages", "peer bytes", "regions", "clients' CPU", "p99", "failed")
	for _, row := range r.Table {
		res := row.Result
		p.Row(row.Load, row.cluster(), row.rateText(), ratioText(row.SpeedUp, "×"), ratioText(row.RelativeSpeedUp, ""),
			fmt.Sprintf("%.3f cores", res.BusiestCores), fmt.Sprintf("%.0f µs", 1e6/res.PerBusiestCPUSecond),
			res.CountsPerRequest.text(countMessages, "%.2f"), res.CountsPerRequest.text(countBytes, "%.0f"), res.regionsText(),
			fmt.Sprintf("%.2f cores", res.ClientCores), fmt.Sprintf("%.0f ms", res.Latency.P99), fmt.Sprint(res.Failed))
	}
	p.Blank()
	p.Line("The speed-up is against the better measured Braid mode on 3 nodes, and is given relative to that of bare-put (for reads, bare-get).")
	p.Line("Peer messages and bytes are those of all nodes per request.")
	p.Blank()
	r.printSettling(p)
	r.printSplits(p)
	r.printDelays(p)
	for _, row := range r.Table {
		if row.SchedulerBusy {
			p.Line("%s, %s: the scheduler had not finished.", row.cluster(), row.Load)
		}
		if row.Result.Stolen > stealMax || row.BeforeSplit != nil && row.BeforeSplit.Stolen > stealMax {
			p.Line("%s, %s: the host took over %.0f%% of the CPU, so the result is unreliable.", row.cluster(), row.Load, 100*stealMax)
		}
	}
}

func (r *ScaleReport) printSplits(p *render.Page) {
	rows := slices.DeleteFunc(slices.Clone(r.Table), func(row ScaleRow) bool { return row.BeforeSplit == nil })
	if len(rows) == 0 {
		return
	}
	p.Title("Requests per second before and after the scheduler acts")
	p.Header("load", "cluster", "before", "after", "ratio", "regions before", "regions after", "failed before")
	for _, row := range rows {
		p.Row(row.Load, row.cluster(), bench.FormatNumber(row.BeforeSplit.PerSecond), bench.FormatNumber(row.Result.PerSecond),
			ratioText(row.AgainstBeforeSplit, "×"), row.BeforeSplit.regionsText(), row.Result.regionsText(), fmt.Sprint(row.BeforeSplit.Failed))
	}
	p.Blank()
}

func (r *ScaleReport) printDelays(p *render.Page) {
	rows := slices.DeleteFunc(slices.Clone(r.Table), func(row ScaleRow) bool { return row.Steady == nil || row.Result.Delays == nil })
	if len(rows) == 0 {
		return
	}
	event := func(d *bench.KubeDelays) string { return fmt.Sprintf("%.1f, %.1f", d.Event.P50, d.Event.P99) }
	progress := func(d *bench.KubeDelays) string {
		if d.ProgressResponses == 0 {
			return "no response"
		}
		return fmt.Sprintf("%.1f, %.1f", d.Progress.P50, d.Progress.P99)
	}
	p.Title("Delays in ms (p50, p99), saturated and at a fixed rate without the quota")
	p.Header("load", "cluster", "event", "progress", "fixed rate", "event", "progress", "failed", "peer messages")
	for _, row := range rows {
		saturated, steady := row.Result.Delays, row.Steady
		p.Row(row.Load, row.cluster(), event(saturated), progress(saturated), fmt.Sprintf("%.0f/s", steady.PerSecond),
			event(&steady.KubeDelays), progress(&steady.KubeDelays), fmt.Sprint(steady.Failed), steady.CountsPerRequest.text(countMessages, "%.1f"))
	}
	p.Blank()
}
