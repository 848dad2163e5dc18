package node

import (
	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	"braid/cmd/internal/base/config"
	"braid/cmd/internal/base/resources"
	"braid/gateway"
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
	log.Info("memory budget", zap.Float64("cpus", n.cpus()))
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
	return gateway.MemoryLimits{
		ResponseMax: p.ResponseMax, Responses: p.Responses, SendOverhead: p.SendOverhead,
		Events: p.WatchEvents, Uploads: p.Uploads,
	}
}

// cacheBytesPerKey is what the filters and indexes of the engine's tables take.
const cacheBytesPerKey = 4

// warnOfSmallCache notices a store whose every lookup would have to read filters from its files.
func warnOfSmallCache(log *zap.Logger, cacheBytes, keys int64) {
	if want := keys * cacheBytesPerKey; cacheBytes < want {
		log.Warn("block cache is too small for the number of keys; raise --block-cache-bytes",
			zap.Int64("block-cache-bytes", cacheBytes), zap.Int64("keys", keys), zap.Int64("recommended-bytes", want))
	}
}
