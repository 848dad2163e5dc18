package compare

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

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
	WarmSeconds     float64 `json:"warm_timeout_seconds,omitempty"`
	MeasuredSeconds float64 `json:"measured_seconds"`
	RegionsPerNode  int     `json:"regions_per_node,omitempty"`
	Regions         int     `json:"regions,omitempty"`
	Replicas        int     `json:"replicas,omitempty"` // 0 stands for three
	QuotaCores      float64 `json:"quota_cores,omitempty"`
	QuotaSkipped    string  `json:"quota_skipped,omitempty"` // the reason

	Loads       ScaleLoads        `json:"loads,omitempty"`
	Builds      map[string]string `json:"builds,omitempty"` // by system
	BeforeSplit bool              `json:"before_split,omitempty"`
	Samples     int               `json:"samples,omitempty"`
	Table       []ScaleRow        `json:"table,omitempty"`
	Idle        []ScaleIdle       `json:"idle,omitempty"`
}

// HasResults implements Results.
func (r *ScaleReport) HasResults() bool { return len(r.Idle) > 0 || len(r.Table) > 0 }

func (r *ScaleReport) replicas() int { return cmp.Or(r.Replicas, scaleReplicas) }

// settings is what must be equal for two reports to be merged.
func (r *ScaleReport) settings() string {
	return fmt.Sprint(r.Machine, r.Clients, r.ClientsPerNode, r.Keys, r.SettleSeconds, r.WarmSeconds, r.MeasuredSeconds, r.RegionsPerNode, r.QuotaCores,
		r.Regions, r.replicas(), r.BeforeSplit, max(r.Samples, 1))
}

func (r *ScaleReport) checkComplete() error {
	if r.Keys == 0 || slices.ContainsFunc(r.Table, func(row ScaleRow) bool { return row.Result == nil }) {
		return errors.New("it is incomplete")
	}
	return nil
}

// ScaleIdle is the work of a new cluster without requests, as the mean of its nodes.
type ScaleIdle struct {
	System    string  `json:"system"`
	Nodes     int     `json:"nodes"`
	Cores     float64 `json:"cores_per_node"`
	PerSecond Counts  `json:"counts_per_node_and_second"`
}

func (r *ScaleReport) idleIndex(system string, nodes int) int {
	return slices.IndexFunc(r.Idle, func(idle ScaleIdle) bool { return idle.System == system && idle.Nodes == nodes })
}

// addIdle replaces an earlier measurement.
func (r *ScaleReport) addIdle(idle ScaleIdle) {
	if i := r.idleIndex(idle.System, idle.Nodes); i >= 0 {
		r.Idle[i] = idle
	} else {
		r.Idle = append(r.Idle, idle)
	}
}

// hasGroup reports whether all loads of a group were measured on a cluster.
func (r *ScaleReport) hasGroup(g scaleGroup, c clusterID) bool {
	if g.idle && r.idleIndex(c.system.Name, c.nodes) < 0 {
		return false
	}
	return !slices.ContainsFunc(g.loads, func(l scaleLoad) bool { return r.row(l.name, c.system.Name, c.nodes) == nil })
}

// ScaleRow is one load on one cluster.
type ScaleRow struct {
	Load   string `json:"load"`
	System string `json:"system"`
	Nodes  int    `json:"nodes"`
	// WaitedSeconds is how long the load ran before the measurement. SchedulerBusy and Cold are set if that was too short.
	WaitedSeconds float64  `json:"waited_seconds"`
	SchedulerBusy bool     `json:"scheduler_busy,omitempty"`
	Cold          bool     `json:"cold,omitempty"`
	Settling      Settling `json:"settling,omitzero"`
	// FailedPuts and UnknownOutcomes, which are among them, are of the load put, and include its warm-up.
	FailedPuts      int64 `json:"failed_puts,omitempty"`
	UnknownOutcomes int64 `json:"unknown_outcomes,omitempty"`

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

// RowResult is one measurement of a saturated cluster. Rates count successful requests only.
type RowResult struct {
	Count               int64         `json:"count"`
	Failed              int64         `json:"failed"`
	PerSecond           float64       `json:"per_second"`
	PerBusiestCPUSecond float64       `json:"per_busiest_cpu_second"`
	NodeCPUSeconds      []float64     `json:"node_cpu_seconds"`
	Latency             bench.Latency `json:"latency_ms"`
	// Against holds the ratios of PerSecond to each system on three nodes.
	Against map[string]float64 `json:"against_three_nodes"`

	CountsPerRequest Counts `json:"counts_per_request,omitempty"`
	CountsPerSecond  Counts `json:"counts_per_second,omitempty"`

	Clients      int     `json:"clients"`
	BusiestCores float64 `json:"busiest_node_cores"`
	ClientCores  float64 `json:"client_cores"`
	// NodeCounts divides CountsPerSecond among the nodes, in the order of NodeCPUSeconds.
	NodeCounts []Counts `json:"node_counts_per_second"`
	// Stolen is the share of the machine's CPU time that its host and the other clusters' background work took.
	Stolen float64           `json:"stolen"`
	Layout *ScaleLayout      `json:"layout,omitempty"` // at the end
	Delays *bench.KubeDelays `json:"delays,omitempty"`
}

func newRowResult(sample scaleSample, clients int, m *scaleMeter) (*RowResult, error) {
	k, busiest := sample.requests, slices.Max(m.nodeCPU).Seconds()
	if k.Count == 0 || busiest <= 0 {
		return nil, fmt.Errorf("too little to measure: %d %ss succeeded and %d failed in %g s of CPU time", k.Count, k.Kind, sample.failed, busiest)
	}
	r := &RowResult{
		Count: k.Count, Failed: sample.failed, PerSecond: k.PerSecond, PerBusiestCPUSecond: float64(k.Count) / busiest, Latency: k.Latency,
		CountsPerRequest: m.perSecond.dividedBy(k.PerSecond), CountsPerSecond: m.perSecond, NodeCounts: m.byNode,
		Clients: clients, BusiestCores: busiest / m.took.Seconds(), ClientCores: m.generatorCPU.Seconds() / m.took.Seconds(),
		Stolen: m.stolen, Delays: sample.delays,
	}
	for _, d := range m.nodeCPU {
		r.NodeCPUSeconds = append(r.NodeCPUSeconds, d.Seconds())
	}
	return r, nil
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
	loads, systems := loadNames(), []string{Etcd, Single, Before, Multi}
	slices.SortFunc(r.Table, func(a, b ScaleRow) int {
		return cmp.Or(slices.Index(loads, a.Load)-slices.Index(loads, b.Load), slices.Index(systems, a.System)-slices.Index(systems, b.System), a.Nodes-b.Nodes)
	})
}

// compare fills in the table's ratios.
func (r *ScaleReport) compare() {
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
	for _, load := range scaleLoads() {
		for i := range r.Table {
			row := &r.Table[i]
			if reference := r.row(load.reference, row.System, row.Nodes); row.Load == load.name && reference != nil && reference.SpeedUp > 0 {
				row.RelativeSpeedUp = row.SpeedUp / reference.SpeedUp
			}
		}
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
