package compare

import (
	"context"
	"fmt"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/internal/rpc/adminpb"
)

// loadedQuiet outlasts the seven seconds without an operator after which the scheduler splits once more.
const loadedQuiet = 9 * time.Second

// ScaleLayout describes where a cluster's replicas are.
type ScaleLayout struct {
	Regions int `json:"regions"`
	// VotingNodes have a voting replica of a region.
	VotingNodes int `json:"nodes_with_replicas"`
	// PeersPerNode is the mean number of other nodes with which a node shares a region, among nodes with a replica.
	PeersPerNode float64 `json:"peers_per_node"`
}

// layoutOf returns nil without regions.
func layoutOf(regions []*adminpb.Region) *ScaleLayout {
	if len(regions) == 0 {
		return nil
	}
	stores, voters, pairs := map[uint64]bool{}, map[uint64]bool{}, map[[2]uint64]bool{}
	for _, r := range regions {
		for _, a := range r.Peers {
			stores[a.Store] = true
			if a.Role == adminpb.Peer_VOTER {
				voters[a.Store] = true
			}
			for _, b := range r.Peers {
				if a.Store != b.Store {
					pairs[[2]uint64{a.Store, b.Store}] = true
				}
			}
		}
	}
	return &ScaleLayout{Regions: len(regions), VotingNodes: len(voters), PeersPerNode: float64(len(pairs)) / float64(max(len(stores), 1))}
}

// layoutWait extends a load's warm-up until the scheduler has finished.
type layoutWait struct {
	run    *scaleRun
	first  bool // of the cluster's loads
	paused bool // the scheduler
	began  time.Time
	watch  schedulerWatch
	meter  settlingMeter
}

func (w *layoutWait) finished(ctx context.Context) (bool, error) {
	// The scheduler resumes under the load, or it would sample the end of the previous one.
	if w.paused {
		w.paused = false
		if err := w.run.pauseScheduler(ctx, false); err != nil {
			return false, err
		}
	}
	o, row, waited := w.run.opts, &w.run.row, time.Since(w.began)
	least, limit := o.Settle, o.Settle+o.SchedulerTimeout
	if !w.first {
		least, limit = 0, min(o.SchedulerTimeout, schedulerQuiet)
	}
	if !w.run.system.hasRegions() || o.SchedulerTimeout == 0 {
		return waited >= least, nil
	}
	// A saturated cluster may not respond, which is no reason to stop.
	quiet, err := w.quiet(ctx)
	if quiet || waited < limit {
		return quiet && waited >= least, nil
	}
	row.SchedulerBusy = true
	state := fmt.Sprintf("%d operators so far", w.watch.started)
	if err != nil {
		state = err.Error()
	}
	w.run.note(fmt.Sprintf("%s: the scheduler has not finished after %s (%s); measuring anyway", row.Load, waited.Round(time.Second), state))
	return true, nil
}

// quiet asks of a later load only that no operator runs, since the first one has spread the same keys.
func (w *layoutWait) quiet(ctx context.Context) (bool, error) {
	st, err := w.run.schedulerStatus(ctx)
	if err != nil {
		return false, err
	}
	w.watch.quiet = loadedQuiet
	finished := w.watch.finished(st, time.Now())
	if !w.first {
		return !hasRunningOperator(st), nil
	}
	revision, err := w.run.revision(ctx, clientv3.WithSerializable())
	if err != nil {
		return false, err
	}
	w.meter.observe(st, revision, time.Now())
	w.run.row.Settling = w.meter.result
	if !finished {
		return false, nil
	}
	regions, err := w.run.regions(ctx)
	if err != nil || len(regions) == 0 {
		return false, err
	}
	// The scheduler may have found that more nodes do not help this load, so an unused node only prolongs the wait.
	return layoutOf(regions).VotingNodes == w.run.nodes || time.Since(w.watch.active) >= schedulerQuiet, nil
}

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
