package compare

import (
	"fmt"
	"io"
	"slices"

	"braid/cmd/internal/tools/bench"
	"braid/cmd/internal/tools/bench/render"
)

var scaleLabels = map[string]string{Multi: "braid", Single: "single group", Etcd: "etcd", Before: "other build"}

func scaleLabel(system string, nodes int) string {
	return scaleLabels[system] + ", " + nodesText(nodes)
}

func (row *ScaleRow) cluster() string { return scaleLabel(row.System, row.Nodes) }

func (row *ScaleRow) rateText() string {
	median := bench.FormatNumber(row.Result.PerSecond)
	if len(row.Rates) < 2 {
		return median
	}
	return fmt.Sprintf("%s (%s–%s)", median, bench.FormatNumber(slices.Min(row.Rates)), bench.FormatNumber(slices.Max(row.Rates)))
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

// Render implements render.Report.
func (r *ScaleReport) Render(p *render.Page) {
	if len(r.Table) > 0 {
		r.printRates(p)
		r.printWork(p)
	}
	r.printStarts(p)
	r.printSettling(p)
	r.printSplits(p)
	r.printDelays(p)
	r.printIdle(p)
	for _, row := range r.Table {
		if row.SchedulerBusy {
			p.Line("%s, %s: the scheduler had not finished.", row.cluster(), row.Load)
		}
		if row.Cold {
			p.Line("%s, %s: its memory was still growing, so the rate may be too low.", row.cluster(), row.Load)
		}
		if row.Result.Stolen > stealMax || row.BeforeSplit != nil && row.BeforeSplit.Stolen > stealMax {
			p.Line("%s, %s: the host and other clusters took over %.0f%% of the CPU, so the result is unreliable.", row.cluster(), row.Load, 100*stealMax)
		}
	}
	if r.QuotaSkipped != "" && len(r.Table) > 0 {
		p.Line("Throughput under a CPU quota was not measured: %s. Without one, more nodes get no more CPU.", r.QuotaSkipped)
	}
	for _, line := range r.method() {
		p.Line("%s", line)
	}
}

func (r *ScaleReport) method() []string {
	placement := "automatic placement"
	if r.RegionsPerNode > 0 {
		placement = fmt.Sprintf("split in advance (%d per node)", r.RegionsPerNode)
	}
	if r.Regions > 0 {
		placement = fmt.Sprintf("automatic placement of %d regions", r.Regions)
	}
	runs := "one run"
	if r.Samples > 1 && len(r.Table) > 0 {
		runs = fmt.Sprintf("medians of %d samples", r.Samples)
	}
	lines := []string{
		fmt.Sprintf("Up to %d replicas, %s; %s of %g s each, after at least %g s.", r.replicas(), placement, runs, r.MeasuredSeconds, r.SettleSeconds),
		r.Machine + ".",
	}
	if !r.Loads.has(loadPut) {
		return lines
	}
	clients := fmt.Sprintf("%d clients over all nodes", r.Clients)
	if r.ClientsPerNode > 0 {
		clients = fmt.Sprintf("%d clients per node", r.ClientsPerNode)
	}
	requests := fmt.Sprintf("%s; puts of %d bytes to %d keys", clients, scaleValueSize, r.Keys)
	if r.Loads.has(loadGet) {
		requests += fmt.Sprintf("; linearizable gets of %d of them", r.Keys/scaleReadStep)
	}
	return slices.Insert(lines, 0, requests+".")
}

// printRows prints a table of the rows for which cells returns any, if there are such rows.
func (r *ScaleReport) printRows(p *render.Page, title string, header []string, cells func(*ScaleRow) []string) {
	grid := [][]string{append([]string{"load", "cluster"}, header...)}
	for _, row := range r.Table {
		if c := cells(&row); c != nil {
			grid = append(grid, append([]string{row.Load, row.cluster()}, c...))
		}
	}
	if len(grid) > 1 {
		p.Title(title)
		p.Table(grid)
		p.Blank()
	}
}

func (r *ScaleReport) printRates(p *render.Page) {
	title := "Requests per second, sharing the machine's CPU"
	if r.QuotaCores > 0 {
		title = fmt.Sprintf("Requests per second with %.2f cores per node", r.QuotaCores)
	}
	header := []string{"result", "speed-up", "relative", "busiest node", "its CPU/request", "peer messages", "peer bytes", "regions", "clients' CPU", "p99", "failed"}
	others := slices.DeleteFunc([]string{Etcd, Before}, func(system string) bool {
		return !slices.ContainsFunc(r.Table, func(row ScaleRow) bool { return row.System == system })
	})
	for _, system := range others {
		header = append(header, fmt.Sprintf("vs %s on %d", scaleLabels[system], scaleReplicas))
	}
	r.printRows(p, title, header, func(row *ScaleRow) []string {
		res := row.Result
		cells := []string{
			row.rateText(), ratioText(row.SpeedUp, "×"), ratioText(row.RelativeSpeedUp, ""),
			fmt.Sprintf("%.3f cores", res.BusiestCores), fmt.Sprintf("%.0f µs", 1e6/res.PerBusiestCPUSecond),
			res.CountsPerRequest.text(countMessages, "%.2f"), res.CountsPerRequest.text(countBytes, "%.0f"), res.regionsText(),
			fmt.Sprintf("%.2f cores", res.ClientCores), fmt.Sprintf("%.0f ms", res.Latency.P99), fmt.Sprint(res.Failed),
		}
		for _, system := range others {
			cells = append(cells, ratioText(res.Against[system], "×"))
		}
		return cells
	})
	p.Line("The speed-up is against the better measured Braid mode on 3 nodes, and is given relative to that of bare-put (for reads, bare-get).")
	p.Line("Peer messages and bytes are those of all nodes per request.")
	p.Blank()
}

func (r *ScaleReport) printWork(p *render.Page) {
	header := []string{"CPU", "peer messages", "Raft entries", "WAL syncs", "connections opened", "connections/s"}
	r.printRows(p, "Work of all nodes per request", header, func(row *ScaleRow) []string {
		res, counts, seconds := row.Result, row.Result.CountsPerRequest, 0.0
		for _, s := range res.NodeCPUSeconds {
			seconds += s
		}
		return []string{
			fmt.Sprintf("%.0f µs", 1e6*seconds/float64(res.Count)), counts.text(countMessages, "%.3f"), counts.text(countEntries, "%.3f"),
			counts.text(countSyncs, "%.3f"), counts.text(countConnections, "%.2g"), res.CountsPerSecond.text(countConnections, "%.1f"),
		}
	})
}

func (r *ScaleReport) printStarts(p *render.Page) {
	header := []string{"spread after", "failed puts", "with unknown outcome", "regions", "peers per node"}
	r.printRows(p, "From the first put", header, func(row *ScaleRow) []string {
		if row.Load != loadPut {
			return nil
		}
		spread, peers := "-", "-"
		if row.Settling.Operators > 0 {
			spread = fmt.Sprintf("%.0f s", row.Settling.Seconds)
		}
		if l := row.Result.Layout; l != nil {
			peers = fmt.Sprintf("%.1f", l.PeersPerNode)
			if l.VotingNodes < row.Nodes {
				spread = fmt.Sprintf("never: %d nodes have replicas", l.VotingNodes)
			}
		}
		return []string{spread, fmt.Sprint(row.FailedPuts), fmt.Sprint(row.UnknownOutcomes), row.Result.regionsText(), peers}
	})
}

func (r *ScaleReport) printSettling(p *render.Page) {
	header := []string{"time", "operators", "copied", "writes per second meanwhile"}
	r.printRows(p, "Until the scheduler rested, or the wait for it ended", header, func(row *ScaleRow) []string {
		s := row.Settling
		if s.Operators == 0 {
			return nil
		}
		return []string{fmt.Sprintf("%.0f s", s.Seconds), fmt.Sprint(s.Operators), fmt.Sprintf("%.0f MiB", float64(s.CopiedBytes)/mib), bench.FormatNumber(s.RevisionsPerSecond)}
	})
}

func (r *ScaleReport) printSplits(p *render.Page) {
	header := []string{"before", "after", "ratio", "regions before", "regions after", "failed before"}
	r.printRows(p, "Requests per second before and after the scheduler acts", header, func(row *ScaleRow) []string {
		if row.BeforeSplit == nil {
			return nil
		}
		return []string{
			bench.FormatNumber(row.BeforeSplit.PerSecond), bench.FormatNumber(row.Result.PerSecond), ratioText(row.AgainstBeforeSplit, "×"),
			row.BeforeSplit.regionsText(), row.Result.regionsText(), fmt.Sprint(row.BeforeSplit.Failed),
		}
	})
}

func (r *ScaleReport) printDelays(p *render.Page) {
	event := func(d *bench.KubeDelays) string { return fmt.Sprintf("%.1f, %.1f", d.Event.P50, d.Event.P99) }
	progress := func(d *bench.KubeDelays) string {
		if d.ProgressResponses == 0 {
			return "no response"
		}
		return fmt.Sprintf("%.1f, %.1f", d.Progress.P50, d.Progress.P99)
	}
	header := []string{"event", "progress", "fixed rate", "event", "progress", "failed", "peer messages"}
	r.printRows(p, "Delays in ms (p50, p99), saturated and at a fixed rate without the quota", header, func(row *ScaleRow) []string {
		saturated, steady := row.Result.Delays, row.Steady
		if saturated == nil || steady == nil {
			return nil
		}
		return []string{
			event(saturated), progress(saturated), fmt.Sprintf("%.0f/s", steady.PerSecond),
			event(&steady.KubeDelays), progress(&steady.KubeDelays), fmt.Sprint(steady.Failed), steady.CountsPerRequest.text(countMessages, "%.1f"),
		}
	})
}

func (r *ScaleReport) printIdle(p *render.Page) {
	if len(r.Idle) == 0 {
		return
	}
	p.Title("Idle, per node and second")
	p.Header("cluster", "CPU", "peer messages", "Raft entries", "WAL syncs", "connections opened")
	for _, idle := range r.Idle {
		counts := idle.PerSecond
		p.Row(scaleLabel(idle.System, idle.Nodes), fmt.Sprintf("%.1f ms", 1000*idle.Cores), counts.text(countMessages, "%.1f"),
			counts.text(countEntries, "%.1f"), counts.text(countSyncs, "%.1f"), counts.text(countConnections, "%.2f"))
	}
	p.Blank()
}

// plotSeries gives each system its colour.
var plotSeries = []string{Multi, Single, Etcd, Before}

// Plot draws a chart for each chosen load, so that a kept table can be plotted in part.
func (r *ScaleReport) Plot(w io.Writer) error {
	var panels []bench.Panel
	for _, load := range r.Loads.among(scaleLoads()) {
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
	notes := r.method()
	if r.QuotaCores > 0 {
		notes = slices.Insert(notes, 0, fmt.Sprintf("Each node has a quota of %.2f cores.", r.QuotaCores))
	}
	return bench.PlotPanels(w, panels, notes)
}
