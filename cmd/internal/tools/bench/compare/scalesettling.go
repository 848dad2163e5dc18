package compare

import (
	"fmt"
	"slices"
	"time"

	"braid/cmd/internal/rpc/adminpb"
	"braid/cmd/internal/tools/bench"
	"braid/cmd/internal/tools/bench/render"
)

// Settling is what the scheduler did from the start of a cluster's first load until its last operator had ended.
type Settling struct {
	Seconds     float64 `json:"seconds"`
	Operators   uint64  `json:"operators"`
	CopiedBytes uint64  `json:"copied_bytes"`
	// RevisionsPerSecond is the rate of writes meanwhile.
	RevisionsPerSecond float64 `json:"revisions_per_second"`
}

// settlingMeter derives a Settling from samples of the scheduler's status and the store's revision.
type settlingMeter struct {
	began         time.Time // of the first sample
	firstRevision int64
	started       uint64 // as the scheduler last reported them
	copied        uint64
	running       bool
	result        Settling
}

func (m *settlingMeter) observe(st *adminpb.SchedulerStatusResponse, revision int64, now time.Time) {
	if m.began.IsZero() {
		m.began, m.firstRevision = now, revision
	}
	started, copied := increase(m.started, st.OperatorsStarted), increase(m.copied, st.Progress.GetBytesCopied())
	active := m.running || started > 0
	m.started, m.copied, m.running = st.OperatorsStarted, st.Progress.GetBytesCopied(), hasRunningOperator(st)
	m.result.Operators += started
	m.result.CopiedBytes += copied
	if active && now.After(m.began) {
		m.result.Seconds = now.Sub(m.began).Seconds()
		m.result.RevisionsPerSecond = float64(revision-m.firstRevision) / m.result.Seconds
	}
}

// increase returns the growth of a counter that starts again at zero, as after an election of PD.
func increase(before, after uint64) uint64 {
	if after < before {
		return after
	}
	return after - before
}

func (r *ScaleReport) printSettling(p *render.Page) {
	rows := slices.DeleteFunc(slices.Clone(r.Table), func(row ScaleRow) bool { return row.Settling.Operators == 0 })
	if len(rows) == 0 {
		return
	}
	p.Title("Until the scheduler rested, or the wait for it ended")
	p.Header("load", "cluster", "time", "operators", "copied", "writes per second meanwhile")
	for _, row := range rows {
		s := row.Settling
		p.Row(row.Load, row.cluster(), fmt.Sprintf("%.0f s", s.Seconds), fmt.Sprint(s.Operators),
			fmt.Sprintf("%.0f MiB", float64(s.CopiedBytes)/(1<<20)), bench.FormatNumber(s.RevisionsPerSecond))
	}
	p.Blank()
}
