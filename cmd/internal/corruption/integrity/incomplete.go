package integrity

import (
	"errors"

	"go.uber.org/zap"

	"braid/pd/pdpb"
)

// incomplete collects the regions of which a pass has not compared every replica.
type incomplete []regionEpoch

type regionEpoch struct {
	id    pdpb.RegionID
	epoch uint64
}

// add leaves out a comparison that met a planned change: a joint configuration, or live learners that have no copy yet.
func (list *incomplete) add(x *comparison) {
	planned := x.region.Joint() || len(x.failures) > 0
	for store, err := range x.failures {
		planned = planned && x.region.HasRole(store, pdpb.Learner) && !errors.Is(err, errDown)
	}
	if !planned {
		*list = append(*list, regionEpoch{x.region.ID, x.region.Epoch})
	}
}

// logIncomplete leaves out the regions that have moved, split or merged since, as replicas refuse an earlier epoch.
func (c *Checker) logIncomplete(list incomplete) {
	var ids []uint64
	for _, region := range list {
		if r := c.cfg.Host.Get(region.id); r != nil && r.Descriptor().Epoch == region.epoch {
			ids = append(ids, uint64(region.id))
		}
	}
	if len(ids) > 0 {
		c.cfg.Logger.Warn("corruption check did not compare every replica of some regions",
			zap.Int("count", len(ids)), zap.Uint64s("regions", ids[:min(len(ids), namedMax)]))
	}
}
