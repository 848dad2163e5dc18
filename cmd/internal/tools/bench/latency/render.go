package latency

import (
	"cmp"
	"fmt"
	"strings"

	"braid/cmd/internal/tools/bench/render"
)

// grid is rows of cells; the first has the headings.
type grid [][]string

// Render implements render.Report.
func (r *Report) Render(p *render.Page) {
	s := r.Settings
	p.Line("%s, %s.", r.Date, r.Machine)
	p.Line("A hop takes %s, or %s to the far member, and a sync %s. Braid starts with %d regions.", s.RoundTrip/2, s.FarRoundTrip/2, s.Sync, s.Regions)
	p.Line("Times are in ms, with their ratio to %s nodes.", baseline)
	grids := []grid{
		r.operationGrid("One client, p50", OneClient),
		r.operationGrid(fmt.Sprintf("%d clients with all operations, p50", Clients), Mixed),
		r.putGrid(), r.targetGrid(), r.leaderGrid(), r.failureGrid(),
	}
	for _, g := range grids {
		if len(g) > 1 {
			p.Blank()
			p.Table(g)
		}
	}
}

// addRow appends a row with a cell for each cluster, unless all would be empty.
func (r *Report) addRow(g grid, name string, cell func(Cluster) string) grid {
	row := []string{name}
	measured := false
	for _, c := range r.clusters() {
		text := cell(c)
		measured = measured || text != ""
		row = append(row, cmp.Or(text, "-"))
	}
	if !measured && len(g) > 0 {
		return g
	}
	return append(g, row)
}

func timeCell(c Cluster, t Timing, ms, ratio float64) string {
	var parts []string
	if t.Succeeded > 0 {
		parts = append(parts, fmt.Sprintf("%.1f", ms))
	}
	if ratio > 0 && c != baseline {
		parts = append(parts, fmt.Sprintf("(%.2f×)", ratio))
	}
	if t.Failed > 0 {
		parts = append(parts, fmt.Sprintf("[%d failed]", t.Failed))
	}
	return strings.Join(parts, " ")
}

func (r *Report) operationGrid(title string, condition Condition) grid {
	g := r.addRow(nil, title, Cluster.String)
	for _, op := range operations {
		g = r.addRow(g, string(op), func(c Cluster) string {
			t := r.timing(c, condition, op)
			return timeCell(c, t, t.P50, t.P50Ratio)
		})
	}
	return g
}

func (r *Report) putGrid() grid {
	g := r.addRow(nil, fmt.Sprintf("%d clients, %d puts/s", Clients, PutRate), Cluster.String)
	names := map[Condition]string{Healthy: "healthy", Down: "one follower down", Far: "one member far away"}
	for _, condition := range []Condition{Healthy, Down, Far} {
		g = r.addRow(g, names[condition]+", p50", func(c Cluster) string {
			t := r.timing(c, condition, Put)
			return timeCell(c, t, t.P50, t.P50Ratio)
		})
		g = r.addRow(g, names[condition]+", p99", func(c Cluster) string {
			t := r.timing(c, condition, Put)
			return timeCell(c, t, t.P99, t.P99Ratio)
		})
	}
	return g
}

func (r *Report) targetGrid() grid {
	factors := func(format string, values []float64) string {
		var texts []string
		for _, v := range values {
			texts = append(texts, fmt.Sprintf(format, v))
		}
		return cmp.Or(strings.Join(texts, " and "), "-")
	}
	g := grid{{"Against etcd with five members", "System", "Measured", "Target", "Outcome"}}
	for _, v := range r.Targets {
		g = append(g, []string{v.Name, v.System, factors("%.2f×", v.Ratios), factors("%g×", v.Bounds), string(v.Outcome)})
	}
	return g
}

func (r *Report) leaderGrid() grid {
	g := grid{{"Cluster", "Condition", "Leaders at the end"}}
	for _, result := range r.Results {
		g = append(g, []string{result.Cluster.String(), string(result.Condition), result.Leaders})
	}
	return g
}

func (r *Report) failureGrid() grid {
	g := grid{{"Cluster", "Condition", "Operation", "First error"}}
	for _, result := range r.Results {
		for _, t := range result.Timings {
			if t.Failed > 0 {
				g = append(g, []string{result.Cluster.String(), string(result.Condition), string(t.Operation), t.Error})
			}
		}
	}
	return g
}
