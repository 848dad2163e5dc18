package node

import (
	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	"braid/cmd/internal/config"
	"braid/cmd/internal/resources"
	"braid/gateway"
	"braid/raftstore/transport"
	"braid/region"
	"braid/region/host"
)

// MemoryPlan returns how a node divides its memory. The plan is usable even with an error.
func MemoryPlan(cfg *config.Config) (resources.Plan, error) {
	b, err := resources.DetectBudget(cfg.MemoryBudgetBytes)
	return b.Plan(cfg.BlockCacheBytes, int64(cfg.MaxRequestBytes)), err
}

// planResources must precede the creation of any component.
func (n *Node) planResources() {
	var err error
	if n.memory, err = MemoryPlan(n.cfg); err != nil {
		n.log.Warn("failed to read the memory limit; set --memory-budget-bytes", zap.Error(err))
	}
	if n.cpus, err = resources.CPUs(); err != nil {
		n.log.Warn("failed to read the CPU quota", zap.Error(err))
	}
	p := n.memory
	log := n.log.With(zap.Int64("budget-bytes", p.Bytes), zap.String("source", string(p.Source)),
		zap.Int64("available-bytes", p.Available), zap.Int64("block-cache-bytes", p.BlockCache))
	log.Info("memory budget", zap.Float64("cpus", n.cpus))
	if p.Bytes > p.Available {
		log.Warn("the memory budget exceeds the available memory; the process may be killed under load")
	}
	if p.BlockCache > p.Bytes/4 {
		log.Warn("the block cache takes over a quarter of the memory budget; raise --memory-budget-bytes")
	}
	n.registry.MustRegister(prometheus.NewGaugeFunc(
		prometheus.GaugeOpts{Name: "braid_memory_budget_bytes", Help: "Memory that this node sizes itself for."},
		func() float64 { return float64(p.Bytes) }))
}

func (n *Node) gatewayMemory() gateway.MemoryLimits {
	p := n.memory
	return gateway.MemoryLimits{ResponseMax: p.ResponseMax, Responses: p.Responses, Events: p.WatchEvents, Uploads: p.Uploads}
}

// readMemory keeps pages well below a peer's reply queue, which also carries the replies to writes.
func (n *Node) readMemory() *host.ReadMemory {
	return &host.ReadMemory{PeerBytes: n.memory.Queue / 4, AfterSent: transport.AfterSent}
}

func (n *Node) limitRegionMemory(l *region.Limits) {
	queue := int(n.memory.Queue)
	l.QueueBytesMax, l.InflightBytesMax, l.WindowBytesMax = queue, queue, queue/2
}

// newKeyCache also keeps Go GC rare on a node with little other live heap. Each cycle halves the stacks
// of idle goroutines, which their next request doubles again.
func (n *Node) newKeyCache() *region.Recent {
	const entryBytes = 64
	return region.NewRecent(int(n.memory.KeyCache / entryBytes))
}
