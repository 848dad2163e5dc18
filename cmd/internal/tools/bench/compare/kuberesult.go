package compare

import (
	"fmt"
	"strings"

	"braid/cmd/internal/tools/bench"
)

// Trial is the result of one trial on a new cluster. Its costs are per successful write, and a nil one is unknown.
type Trial struct {
	System       string  `json:"system"`
	ClusterNodes int     `json:"cluster_nodes"`
	Stage        string  `json:"stage"`
	Speed        float64 `json:"speed"`
	*bench.CycleTrial

	CPUMicros          float64  `json:"cpu_us_per_write"` // of all nodes
	GeneratorCPUMicros float64  `json:"generator_cpu_us_per_write"`
	Syncs              float64  `json:"wal_syncs_per_write"`              // of all nodes
	DeviceBytes        *float64 `json:"device_bytes_per_write,omitempty"` // of all nodes
	// CompactedBytes includes rewritten blob files. It and FlushedBytes are means over the nodes.
	CompactedBytes *float64 `json:"lsm_compaction_bytes_per_write_and_replica,omitempty"`
	FlushedBytes   *float64 `json:"flush_bytes_per_write_and_replica,omitempty"`

	// Together is the share of the observations at which PD's leader led all regions.
	Together float64 `json:"leaders_together_share"`
	Regions  int     `json:"regions"`
	// Stolen is the share of the machine's CPU time that its host took.
	Stolen float64 `json:"stolen_cpu_share"`

	Disk        DiskUse   `json:"disk"`
	DiskByCycle []DiskUse `json:"disk_by_cycle"`
	// DataTimeline is the size of the data files at the end of each bench.SlowInterval.
	DataTimeline []int64 `json:"data_mb_per_5s"`
	// Reclaims describe each node's work after the last compaction.
	Reclaims []Reclaim `json:"reclaims"`
	// NotLocked says why files were not locked in memory.
	NotLocked string `json:"not_locked,omitempty"`

	reads deviceReads
}

// Reclaim has times in seconds since the last cycle began. They are 0 if the versions were not removed.
type Reclaim struct {
	Collected float64 `json:"collected_s"`
	Finished  float64 `json:"finished_s"`
	// Returned estimates the share of the discarded bytes whose disk space came back.
	Returned float64 `json:"returned_share"`
}

func (m *trialMonitor) result(cycles *bench.CycleTrial) (*Trial, error) {
	if len(m.samples) < 2 || m.samples[0].Writes == m.samples[len(m.samples)-1].Writes {
		return nil, fmt.Errorf("no write was observed: %s, with errors %v", cycles, cycles.Report.Errors)
	}
	t := &Trial{System: m.servers.system.Name, Speed: m.cycles.Speed, CycleTrial: cycles}
	t.addCosts(m.samples[0], m.samples[len(m.samples)-1])
	t.Disk = DiskUse{End: m.samples[0].disk.End, DataEnd: m.samples[0].disk.DataEnd} // without the peak of the bulk load
	t.DiskByCycle = make([]DiskUse, m.cycles.Count)
	together := 0
	for _, c := range m.samples[1:] {
		t.Disk = t.Disk.then(c.disk)
		cycle := &t.DiskByCycle[max(c.Compactions-1, 0)]
		*cycle = cycle.then(c.disk)
		for len(t.DataTimeline) < int(c.At/bench.SlowInterval) {
			t.DataTimeline = append(t.DataTimeline, c.disk.DataEnd/1e6)
		}
		if c.together() {
			together++
		}
	}
	t.Together = float64(together) / float64(len(m.samples)-1)
	for _, w := range m.reclaims {
		var r Reclaim
		if began := float64(w.compactions-1) * m.cycles.Interval().Seconds(); w.collected {
			r = Reclaim{w.collectedAt.Seconds() - began, w.progressAt.Seconds() - began, w.best}
		}
		t.Reclaims = append(t.Reclaims, r)
	}
	return t, nil
}

func (t *Trial) addCosts(first, last clusterSample) {
	writes := float64(last.Writes - first.Writes)
	used := last.usage.since(first.usage)
	t.CPUMicros = float64(used.cpu.Microseconds()) / writes
	t.GeneratorCPUMicros = float64(used.generatorCPU.Microseconds()) / writes
	t.Stolen, t.reads = used.stolen, used.reads
	if first.errDevice == nil && last.errDevice == nil {
		t.DeviceBytes = new(float64(last.deviceBytes-first.deviceBytes) / writes)
	}
	var syncs, compacted, flushed float64
	for i, n := range last.nodes {
		syncs += n.syncs - first.nodes[i].syncs
		compacted += n.compacted - first.nodes[i].compacted
		flushed += n.flushed - first.nodes[i].flushed
		t.Regions += int(n.regionsLed)
	}
	t.Syncs = syncs / writes
	if replicas := float64(len(last.nodes)); last.nodes[0].hasEngine {
		t.CompactedBytes, t.FlushedBytes = new(compacted/writes/replicas), new(flushed/writes/replicas)
	}
}

func slowPercent(w bench.WriteStats) float64 { return 100 * float64(w.Slow) / float64(max(w.Count, 1)) }

// values are the trial's rows. The first one carries the trial into the table.
func (t *Trial) values() []value {
	passed := 0.0
	if t.Passed {
		passed = 1
	}
	values := []value{
		{name: "write p99", unit: "ms", value: t.WriteP99, headline: true, failed: t.Report.Failed() + t.Report.Unsent, generatorLimited: t.GeneratorLimited, trials: []*Trial{t}},
		{name: "write p50", unit: "ms", value: t.Writes.P50},
		{name: "writes slower than 100 ms", unit: "%", value: slowPercent(t.Writes)},
		{name: "watch lag p99", unit: "ms", value: t.WatchLagP99},
		{name: "passed (1) or not (0)", unit: unitCount, value: passed, higher: true},
		{name: "CPU per write, all nodes", unit: "µs", value: t.CPUMicros, headline: true},
		{name: "WAL syncs per write, all nodes", value: t.Syncs},
	}
	if t.DeviceBytes != nil {
		values = append(values, value{name: "device bytes per write, all nodes", unit: "kB", value: *t.DeviceBytes / 1e3, headline: true})
	}
	if t.CompactedBytes != nil {
		values = append(values, value{name: "LSM compaction per write and replica", unit: "kB", value: *t.CompactedBytes / 1e3})
	}
	values = append(values,
		value{name: "time with leaders together", unit: "%", value: 100 * t.Together, higher: true},
		value{name: "data files at the end, all nodes", unit: "MB", value: float64(t.Disk.DataEnd) / 1e6},
		value{name: "data files at their peak, all nodes", unit: "MB", value: float64(t.Disk.DataPeak) / 1e6},
		value{name: "measured time, with overtime", unit: "s", value: t.Report.Seconds})
	for i := range values {
		values[i].name = commas(int64(t.Nodes)) + " nodes: " + values[i].name
		values[i].reads = t.reads
	}
	return values
}

// lines describe the trial for the log of a run.
func (t *Trial) lines() []string {
	kB := func(bytes *float64) string {
		if bytes == nil {
			return "unknown"
		}
		return fmt.Sprintf("%.2f kB", *bytes/1e3)
	}
	disk := func(d DiskUse) string {
		return fmt.Sprintf("data files %d MB (peak %d), directories %d MB (peak %d)", d.DataEnd/1e6, d.DataPeak/1e6, d.End/1e6, d.Peak/1e6)
	}
	writes := func(w bench.WriteStats) string {
		return fmt.Sprintf("%d writes, p50 %.1f ms, p99 %.1f ms, %.2f%% slow", w.Count, w.P50, w.P99, slowPercent(w))
	}
	var reclaims []string
	for _, r := range t.Reclaims {
		reclaims = append(reclaims, fmt.Sprintf("%.0f s, %.0f s, %.0f%%", r.Collected, r.Finished, 100*r.Returned))
	}
	lines := []string{
		t.String(),
		fmt.Sprintf("%.0f s at speed %g: %s; leaders of %d regions together %.0f%% of the time", t.Report.Seconds, t.Speed, writes(t.Writes), t.Regions, 100*t.Together),
		fmt.Sprintf("per write, all nodes: CPU %.0f µs (generator %.0f), %.2f WAL syncs, device %s; per replica: LSM compaction %s, flushes %s",
			t.CPUMicros, t.GeneratorCPUMicros, t.Syncs, kB(t.DeviceBytes), kB(t.CompactedBytes), kB(t.FlushedBytes)),
		"at the end: " + disk(t.Disk),
		"by node (collected, finished, space returned): " + strings.Join(reclaims, "; "),
		fmt.Sprintf("per %s: slow writes %v, data MB %v", bench.SlowInterval, t.SlowTimeline, t.DataTimeline),
	}
	if len(t.Cycles) > 1 || t.Overtime.Count > 0 {
		for i, c := range t.Cycles {
			lines = append(lines, fmt.Sprintf("cycle %d: %s; %s", i+1, writes(c), disk(t.DiskByCycle[i])))
		}
	}
	if t.Overtime.Count > 0 {
		lines = append(lines, "overtime: "+writes(t.Overtime))
	}
	if t.Report.Failed() > 0 {
		lines = append(lines, fmt.Sprintf("errors: %v", t.Report.Errors))
	}
	if t.Stolen > stealMax {
		lines = append(lines, fmt.Sprintf("warning: the host took %.0f%% of the CPU", 100*t.Stolen))
	}
	if t.NotLocked != "" {
		lines = append(lines, "warning: "+t.NotLocked)
	}
	return lines
}
