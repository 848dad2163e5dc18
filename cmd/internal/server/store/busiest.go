package store

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"braid/pd/pdpb"
	"braid/region/host"
)

const (
	// replicaSeriesMax is how many replicas have metric series of their own.
	replicaSeriesMax = 20
	// busiestWindow is how long a ranking lasts, so that rates can be computed from its series.
	busiestWindow = 5 * time.Minute
)

type replicaLoad struct {
	replica         *host.Replica
	id              pdpb.RegionID
	writes, crossed uint64
}

// busiestReplicas ranks replicas by their writes in the previous window.
type busiestReplicas struct {
	mu      sync.Mutex
	ranked  time.Time
	history map[pdpb.RegionID]writeHistory
}

type writeHistory struct{ total, recent uint64 }

// choose reorders loads and returns the busiest.
func (b *busiestReplicas) choose(loads []replicaLoad, now time.Time) []replicaLoad {
	if len(loads) <= replicaSeriesMax {
		return loads
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if now.Sub(b.ranked) >= busiestWindow {
		history := make(map[pdpb.RegionID]writeHistory, len(loads))
		for _, l := range loads {
			history[l.id] = writeHistory{l.writes, l.writes - min(l.writes, b.history[l.id].total)}
		}
		b.history, b.ranked = history, now
	}
	slices.SortFunc(loads, func(x, y replicaLoad) int {
		return cmp.Or(cmp.Compare(b.history[y.id].recent, b.history[x.id].recent), cmp.Compare(x.id, y.id))
	})
	return loads[:replicaSeriesMax]
}
