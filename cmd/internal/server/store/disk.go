package store

import (
	"context"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"braid/cmd/internal/base/disk/diskspace"
	"braid/gateway"
)

// Disk reports on the node's disks to the gateway and to peers.
type Disk struct {
	cfg    *Config
	origin time.Time
	claims spaceClaims
}

func newDisk(cfg *Config) *Disk {
	d := &Disk{cfg: cfg, origin: time.Now()}
	diskStatusCall.HandleInline(cfg.Peers, d.serveStatus)
	cfg.Network.ReportDiskFull(d.belowHeadroom)
	d.registerMetrics()
	return d
}

func (d *Disk) run(ctx context.Context) {
	s := d.cfg.Space
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { s.Data.Run(ctx, d.sizes) })
	if s.WAL != s.Data {
		wg.Go(func() { s.WAL.Run(ctx, func() (int64, int64) { return d.cfg.WAL.Stats().DiskBytes, 0 }) })
	}
	d.watchPeers(ctx)
}

func (d *Disk) registerMetrics() {
	s := d.cfg.Space
	for kind, value := range map[string]func() int64{
		"capacity":  func() int64 { return s.Status().Capacity },
		"available": func() int64 { return s.Status().Available },
		"headroom":  func() int64 { return s.Status().Headroom },
		"reserve":   func() int64 { return s.Status().Reserve },
		"physical":  func() int64 { return s.Status().Physical },
		"logical":   d.cfg.Engine.LogicalBytes,
	} {
		d.cfg.Registry.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "braid_disk_bytes", Help: "Sizes of the disk and of this node's data.", ConstLabels: prometheus.Labels{"kind": kind},
		}, func() float64 { return float64(value()) }))
	}
	d.cfg.Registry.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "braid_disk_space_level", Help: "0: enough free space; 1: replicas move away; 2: below the headroom.",
	}, func() float64 { return float64(s.Status().Level) }))
	d.cfg.Registry.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "braid_disk_wait_seconds", Help: "Age of the oldest unfinished disk write or sync.",
	}, func() float64 {
		_, wait := d.cfg.Stalls.Longest()
		return wait.Seconds()
	}))
}

// sizes measures the files on the data directory's disk.
func (d *Disk) sizes() (wal, engine int64) {
	if d.cfg.Space.WAL == d.cfg.Space.Data {
		wal = d.cfg.WAL.Stats().DiskBytes
	}
	engine = d.cfg.Engine.DiskBytes()
	d.cfg.Space.engineBytes.Store(engine)
	return wal, engine
}

// outOfSpace reports whether a full disk blocks the node's writes.
func (d *Disk) outOfSpace() bool {
	now := time.Now()
	return d.cfg.Space.Data.Blocks(now, d.cfg.Engine.Stalled()) || d.cfg.Space.WAL.Blocks(now, false)
}

// emptyBytes is the size of a store without data, as in etcd, whose file is never empty: the JSON
// form of Status leaves zeros out, and dashboards take them for a member that does not answer.
const emptyBytes = 20 << 10

// DBSize is the size that counts against the quota.
func (d *Disk) DBSize() int64 { return emptyBytes + d.cfg.Engine.LogicalBytes() }

var _ gateway.Disk = (*Disk)(nil)

// DiskFull confirms a full disk with a new sample, so that freed space counts at once. A node without replicas does
// not grow, and has no reason to stop the cluster.
func (d *Disk) DiskFull() (available int64, full bool) {
	g := d.cfg.Space.fuller()
	s := g.Status()
	if s.Level == diskspace.Full {
		s = g.Sample()
	}
	return s.Available, s.Level == diskspace.Full && len(d.cfg.Host.All()) > 0
}

func (d *Disk) DiskSampled() <-chan struct{} { return d.cfg.Space.sampled }

func (d *Disk) FileBytes() int64 { return d.cfg.Space.engineBytes.Load() }

func (d *Disk) GrowthBytes() float64 {
	return d.cfg.Space.Data.Status().Growth(d.cfg.Engine.LogicalBytes())
}

func (d *Disk) AdmitWrite(ctx context.Context, bytes int64) (done func(), err error) {
	return d.cfg.Space.fuller().Admit(ctx, bytes)
}
