package node

import (
	"cmp"
	"context"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"braid/cmd/internal/datadir"
	"braid/cmd/internal/diskspace"
	"braid/cmd/internal/restore"
	"braid/gateway"
)

// space guards the node's disks.
type space struct {
	data, wal   *diskspace.Guard // the same, unless the WAL has a file system of its own
	sampled     chan struct{}
	engineBytes atomic.Int64 // cached, because a stalled engine cannot be asked
	claims      spaceClaims
}

// Status describes the fuller disk, with the node's size on both.
func (s *space) Status() diskspace.Status {
	status := s.fuller().Status()
	if s.wal != s.data {
		status.Physical = s.data.Status().Physical + s.wal.Status().Physical
	}
	return status
}

func (s *space) fuller() *diskspace.Guard {
	if s.wal.Status().Level > s.data.Status().Level {
		return s.wal
	}
	return s.data
}

func (n *Node) openSpace() (err error) {
	s := &n.space
	s.sampled = make(chan struct{}, 1)
	cfg := diskspace.Config{Dir: n.cfg.DataDir, Headroom: max(n.cfg.DiskHeadroomBytes, 0), Usage: n.tuning.diskUsage, Sampled: s.sampled, Logger: n.log}
	s.data, err = diskspace.New(cfg)
	s.wal, cfg.Dir = s.data, filepath.Join(n.cfg.DataDir, datadir.WALDir)
	if err == nil && diskspace.Separate(n.cfg.DataDir, cfg.Dir) {
		s.wal, err = diskspace.New(cfg)
	}
	if err != nil {
		return err
	}
	return s.data.CheckStart(filepath.Join(n.cfg.DataDir, restore.StateDir))
}

// guardSpace starts the guards and exports their metrics.
func (n *Node) guardSpace() {
	s := &n.space
	s.data.Maintain(n.dataSizes())
	n.tasks.Go(func(context.Context) { s.data.Run(n.tasks.Context(), n.dataSizes) })
	if s.wal != s.data {
		n.tasks.Go(func(context.Context) {
			s.wal.Run(n.tasks.Context(), func() (int64, int64) { return n.wal.Stats().DiskBytes, 0 })
		})
	}
	for kind, value := range map[string]func() int64{
		"capacity":  func() int64 { return s.Status().Capacity },
		"available": func() int64 { return s.Status().Available },
		"headroom":  func() int64 { return s.Status().Headroom },
		"reserve":   func() int64 { return s.Status().Reserve },
		"physical":  func() int64 { return s.Status().Physical },
		"logical":   n.engine.LogicalBytes,
	} {
		n.registry.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "braid_disk_bytes", Help: "Sizes of the disk and of this node's data.", ConstLabels: prometheus.Labels{"kind": kind},
		}, func() float64 { return float64(value()) }))
	}
	n.registry.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "braid_disk_space_level", Help: "0: enough free space; 1: replicas move away; 2: below the headroom.",
	}, func() float64 { return float64(s.Status().Level) }))
}

// dataSizes measures the files on the data directory's disk.
func (n *Node) dataSizes() (wal, engine int64) {
	if n.space.wal == n.space.data {
		wal = n.wal.Stats().DiskBytes
	}
	engine = n.engine.DiskBytes()
	n.space.engineBytes.Store(engine)
	return wal, engine
}

const firstSegmentBytes = 1 << 20

func (n *Node) segmentBytes() int64 {
	return cmp.Or(n.tuning.segmentBytes, n.space.wal.Status().BufferBytes())
}

// unflushedBytesMax bounds a memtable, whose content the WAL holds too.
func (s *space) unflushedBytesMax() int64 {
	return min(s.data.Status().BufferBytes(), s.wal.Status().BufferBytes())
}

func (n *Node) onWALSync(took time.Duration, records, bytes int) {
	n.metrics.onSync(took, records, bytes)
	n.pacer.ObserveSync(time.Now(), took)
	if n.space.data.Wrote(bytes); n.space.wal != n.space.data {
		n.space.wal.Wrote(bytes)
	}
}

var _ gateway.Disk = (*clusterView)(nil)

// DiskFull confirms a full disk with a new sample, so that freed space counts at once. A node without replicas does
// not grow, and has no reason to stop the cluster.
func (c *clusterView) DiskFull() (available int64, full bool) {
	g := c.n.space.fuller()
	s := g.Status()
	if s.Level == diskspace.Full {
		s = g.Sample()
	}
	return s.Available, s.Level == diskspace.Full && len(c.n.regions.All()) > 0
}

func (c *clusterView) DiskSampled() <-chan struct{} { return c.n.space.sampled }
func (c *clusterView) FileBytes() int64             { return c.n.space.engineBytes.Load() }

func (c *clusterView) GrowthBytes() float64 {
	return c.n.space.data.Status().Growth(c.n.engine.LogicalBytes())
}

func (c *clusterView) AdmitWrite(ctx context.Context, bytes int64) (done func(), err error) {
	return c.n.space.fuller().Admit(ctx, bytes)
}
