package node

import (
	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	"braid/cmd/internal/base/config"
	"braid/cmd/internal/base/resources"
	"braid/cmd/internal/server/store"
	"braid/gateway"
)

// MemoryPlan returns how a node divides its memory. The plan is usable even with an error.
func MemoryPlan(cfg *config.Config) (resources.Plan, error) {
	b, err := resources.DetectBudget(cfg.MemoryBudgetBytes)
	return b.Plan(cfg.BlockCacheBytes, int64(cfg.MaxRequestBytes)), err
}

// planResources must precede the creation of any component.
func (n *Node) planResources() {
	n.memory = planMemory(n.cfg, n.log)
	var err error
	if n.cpus, err = resources.CPUs(); err != nil {
		n.log.Warn("failed to read the CPU quota", zap.Error(err))
	}
	cpus := n.cpus
	if n.tuning.backgroundCPUs != nil {
		cpus = n.tuning.backgroundCPUs
	}
	n.background = store.NewBudget(cpus, n.cfg.TimerSlack, n.registry)
	p := n.memory
	withPlan(n.log, p).Info("memory budget", zap.Float64("cpus", n.cpus()))
	n.registry.MustRegister(prometheus.NewGaugeFunc(
		prometheus.GaugeOpts{Name: "braid_memory_budget_bytes", Help: "Memory that this node sizes itself for."},
		func() float64 { return float64(p.Bytes) }))
}

// planMemory is MemoryPlan, and logs what is wrong with the plan.
func planMemory(cfg *config.Config, log *zap.Logger) resources.Plan {
	p, err := MemoryPlan(cfg)
	if err != nil {
		log.Warn("failed to read the memory limit; set --memory-budget-bytes", zap.Error(err))
	}
	if p.Bytes > p.Available {
		withPlan(log, p).Warn("the memory budget exceeds the available memory; the process may be killed under load")
	}
	if p.BlockCache > p.Bytes/4 {
		withPlan(log, p).Warn("the block cache takes over a quarter of the memory budget; raise --memory-budget-bytes")
	}
	return p
}

func withPlan(log *zap.Logger, p resources.Plan) *zap.Logger {
	return log.With(zap.Int64("budget-bytes", p.Bytes), zap.String("source", string(p.Source)),
		zap.Int64("available-bytes", p.Available), zap.Int64("block-cache-bytes", p.BlockCache))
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
