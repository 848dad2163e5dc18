package node

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"braid/cmd/internal/diskwatch"
)

// watchDisk starts stall detection for the log and the engine. The clock polls it.
func (n *Node) watchDisk() {
	n.disk = diskwatch.New(time.Duration(n.cfg.ElectionMs)*time.Millisecond, n.log,
		diskwatch.Source{Name: "wal", Wait: n.wal.DiskWait}, diskwatch.Source{Name: "engine", Wait: n.engine.DiskWait})
	n.registry.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "braid_disk_wait_seconds", Help: "Age of the oldest unfinished disk write or sync.",
	}, func() float64 {
		_, wait := n.disk.Longest()
		return wait.Seconds()
	}))
}

func (n *Node) diskStalled() bool { return n.disk.Withdrawn() }
