package compare

import (
	"context"
	"fmt"

	"braid/cmd/internal/tools/bench"
)

const (
	engineDiskMetric    = `braid_mvcc_engine_bytes{kind="disk"}`
	engineLogicalMetric = `braid_mvcc_engine_bytes{kind="logical"}`
	flushedMetric       = "braid_mvcc_engine_flushed_bytes_total"
	compactedMetric     = "braid_mvcc_engine_compacted_bytes_total"
	isLeaderMetric      = "etcd_server_is_leader"
)

// nodeSample holds a node's metrics.
type nodeSample struct {
	removed, syncs     float64
	regionsLed         float64
	leader             bool // of PD, or of etcd
	hasEngine          bool // false for etcd
	disk, logical      float64
	flushed, compacted float64
}

func sampleNode(ctx context.Context, url string) (n nodeSample, err error) {
	m, err := scrape(ctx, url, engineDiskMetric, engineLogicalMetric, flushedMetric, compactedMetric, removedMetric, syncsMetric, leadersMetric, isLeaderMetric)
	if err != nil {
		return n, err
	}
	required := []string{removedMetric, syncsMetric, isLeaderMetric}
	disk, hasEngine := m[engineDiskMetric]
	if hasEngine {
		required = append(required, flushedMetric, compactedMetric)
	}
	for _, name := range required {
		if _, ok := m[name]; !ok {
			return n, fmt.Errorf("%s lacks the metric %s", url, name)
		}
	}
	return nodeSample{removed: m[removedMetric], syncs: m[syncsMetric], regionsLed: m[leadersMetric], leader: m[isLeaderMetric] == 1,
		hasEngine: hasEngine, disk: disk, logical: m[engineLogicalMetric], flushed: m[flushedMetric], compacted: m[compactedMetric]}, nil
}

// clusterSample is one observation of a trial.
type clusterSample struct {
	bench.CycleState
	nodes       []nodeSample
	usage       usage
	deviceBytes int64
	errDevice   error
	disk        DiskUse // since the previous one
}

// together reports whether PD's leader leads all regions.
func (c *clusterSample) together() bool {
	for _, n := range c.nodes {
		if n.regionsLed > 0 && !n.leader {
			return false
		}
	}
	return true
}

// trialMonitor observes the servers during a trial.
type trialMonitor struct {
	servers  *servers
	cycles   *bench.KubeCycles
	files    *fileWatch
	reclaims []reclaimWatch // by node
	samples  []clusterSample
}

func newTrialMonitor(s *servers, k *bench.KubeCycles) *trialMonitor {
	return &trialMonitor{servers: s, cycles: k, files: watchFiles(s.dir), reclaims: make([]reclaimWatch, len(s.state.Nodes))}
}

func (m *trialMonitor) observe(ctx context.Context, state bench.CycleState) (finished bool, err error) {
	c := clusterSample{CycleState: state, disk: m.files.take()}
	c.usage, err = m.servers.usage()
	if err != nil {
		return false, err
	}
	c.deviceBytes, c.errDevice = deviceWritten(m.servers.dir)
	finished = true
	for i, node := range m.servers.state.Nodes {
		n, err := sampleNode(ctx, node.Client+"/metrics")
		if err != nil {
			return false, err
		}
		c.nodes = append(c.nodes, n)
		if !m.reclaims[i].finished(state, n) {
			finished = false
		}
	}
	m.samples = append(m.samples, c)
	return finished, nil
}
