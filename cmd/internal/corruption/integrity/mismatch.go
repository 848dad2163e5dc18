package integrity

import (
	"context"
	"maps"
	"sync"
	"time"

	"go.uber.org/zap"

	"braid/cmd/internal/base/task"
	"braid/pd/pdpb"
)

// mismatchRounds bounds the comparisons for one mismatch. The pause between them doubles, from Config.RetryPause.
const mismatchRounds = 12

// Mismatches collects the regions in which a large transaction did not match the local replica (T8). That can happen
// before the Checker exists. The zero value is ready for concurrent use.
type Mismatches struct {
	mu      sync.Mutex
	regions map[pdpb.RegionID]retry
}

type retry struct {
	rounds int
	due    time.Time
}

// Add requests a comparison without blocking.
func (m *Mismatches) Add(id pdpb.RegionID) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.regions == nil {
		m.regions = map[pdpb.RegionID]retry{}
	}
	m.regions[id] = retry{}
}

func (m *Mismatches) moveTo(pending map[pdpb.RegionID]retry) {
	m.mu.Lock()
	defer m.mu.Unlock()
	maps.Copy(pending, m.regions)
	m.regions = nil
}

// RunMismatches compares the regions added to m, until ctx ends. Any replica may be the corrupt one, and may be down
// or still deleting, so a comparison is repeated until all of them respond or it finds a difference.
func (c *Checker) RunMismatches(ctx context.Context, m *Mismatches) {
	pending := map[pdpb.RegionID]retry{}
	for task.Sleep(ctx, c.cfg.RetryPause) == nil {
		m.moveTo(pending)
		for id, r := range pending {
			switch {
			case time.Now().Before(r.due):
			case c.settleMismatch(ctx, id):
				delete(pending, id)
			case r.rounds+1 == mismatchRounds:
				c.cfg.Logger.Error("failed to confirm that the replicas agree after a mismatch; run braid region verify", zap.Uint64("region", uint64(id)))
				delete(pending, id)
			default:
				pending[id] = retry{r.rounds + 1, time.Now().Add(c.cfg.RetryPause << r.rounds)}
			}
		}
	}
}

// settleMismatch runs one comparison, and reports whether no further one is needed.
func (c *Checker) settleMismatch(ctx context.Context, id pdpb.RegionID) bool {
	r := c.cfg.Host.Served(id)
	if r == nil {
		return false
	}
	d := r.Descriptor()
	x, err := c.compare(ctx, &d, 0)
	if err != nil {
		c.logInterrupted(ctx, err)
		return false
	}
	c.notify(ctx, &x)
	return x.differs || x.complete // the ledgers keep a difference until it is gone
}
