package compare

import (
	"context"
	"fmt"
	"time"

	"braid/cmd/internal/tools/bench"
	"braid/cmd/internal/tools/bench/render"
)

// ScaleIdle is the work of a new cluster without requests, as the mean of its nodes.
type ScaleIdle struct {
	Cores     float64 `json:"cores_per_node"`
	PerSecond Counts  `json:"counts_per_node_and_second"`
}

func (o *ScaleOptions) measureIdle(ctx context.Context, s *servers, title string) (*ScaleIdle, error) {
	o.note(fmt.Sprintf("%s: measuring without load for %s", title, o.Settle+o.Duration))
	if err := bench.Pause(ctx, o.Settle); err != nil {
		return nil, err
	}
	meter := &scaleMeter{servers: s, note: o.note}
	if err := meter.begin(ctx); err != nil {
		return nil, err
	}
	if err := bench.Pause(ctx, o.Duration); err != nil {
		return nil, err
	}
	if err := meter.end(ctx); err != nil {
		return nil, err
	}
	var cpu time.Duration
	for _, d := range meter.cpu {
		cpu += d
	}
	nodes := float64(len(meter.cpu))
	return &ScaleIdle{Cores: cpu.Seconds() / o.Duration.Seconds() / nodes, PerSecond: meter.perSecond.dividedBy(nodes)}, ctx.Err()
}

func (r *ScaleReport) printIdle(p *render.Page) {
	p.Title("Idle, per node and second")
	p.Header("cluster", "CPU", "peer messages", "Raft entries", "WAL syncs", "connections opened")
	for _, c := range r.Clusters {
		counts := c.Idle.PerSecond
		p.Row(c.name(), fmt.Sprintf("%.1f ms", 1000*c.Idle.Cores), counts.text(countMessages, "%.1f"),
			counts.text(countEntries, "%.1f"), counts.text(countSyncs, "%.1f"), counts.text(countConnections, "%.2f"))
	}
	p.Blank()
}
