package sim

import (
	"fmt"
	"slices"

	"braid/internal/raftid"
	"braid/mvcc"
	"braid/pd/order"
	"braid/pd/pdpb"
	"braid/pd/recovery"
	"braid/region/host"
	"braid/region/regionpb"
)

type survivorID struct {
	store  raftid.StoreID
	region pdpb.RegionID
}

// recoveryState is what the checker knows of online recoveries.
type recoveryState struct {
	plans  map[pdpb.RegionRecovery]recovery.Region // the one that reports the most loss
	losses []*loss
	// mayLack are the revisions that no replica may have applied, and those that a recovery skipped.
	mayLack map[mvcc.Revision]bool
}

// loss is a region that a recovery has set back.
type loss struct {
	recovery.Region
	into pdpb.RegionID
	rev  mvcc.Revision // from which the new region counts
	kept page          // what it began with; nil until it is built
}

// planned is told each plan that has something to do.
func (c *checker) planned(plan *recovery.Plan, positions *order.Positions, able map[survivorID]uint64) {
	if c.recovery.plans == nil {
		c.recovery.plans, c.recovery.mayLack = map[pdpb.RegionRecovery]recovery.Region{}, map[mvcc.Revision]bool{}
	}
	for i, x := range plan.Regions {
		c.w.event("plan: %+v", x)
		if old, ok := c.recovery.plans[x.RegionRecovery]; !ok || x.First < old.First {
			c.recovery.plans[x.RegionRecovery] = x
		}
		if next, ok := able[survivorID{x.Store, x.Region}]; ok && x.Source == pdpb.SourceBehind && next >= positions.Regions[i].Oldest {
			c.w.fail("U5: store %v can apply item %d of region %d, and the plan gives it up", x.Store, next, x.Region)
		}
	}
}

// cutRecoveries is told each cut once. It returns how many revisions were skipped.
func (c *checker) cutRecoveries(events []order.Event, res *order.CutResult) (skipped mvcc.Revision) {
	w, rest := c.w, res.Replaced
	for i, e := range events {
		if e.Kind != order.EventCluster || e.Command.Kind != pdpb.RecoverRegions || res.Events[i].Refusal != 0 {
			continue
		}
		rev, lossy := res.Events[i].Mark.Rev, false
		for _, x := range e.Command.Recovery.Regions {
			into := rest[0].Into
			rest = rest[1:]
			w.event("g%d is replaced by %v", x.Region, &into)
			w.stats.Recoveries++
			if x.Source == pdpb.SourceComplete {
				c.checkSurvivor(x)
			} else {
				c.regionLost(c.recovery.plans[x], into.ID, rev)
				lossy = lossy || into.Recovered.Floor != 0
			}
			at := slices.IndexFunc(w.regions, func(d pdpb.Descriptor) bool { return d.ID == x.Region })
			w.ended[x.Region] = &endedRegion{w.regions[at], res.Mark.Cut, into}
			w.regions = slices.Clone(w.regions)
			w.regions[at] = into
			w.crashSoon(w.store(x.Store), 4)
		}
		if lossy {
			skipped += 2
			c.recovery.mayLack[rev-1], c.recovery.mayLack[rev] = true, true
		}
	}
	return skipped
}

// checkSurvivor checks that a crash would not take an ordered item from the replica that a recovery calls complete.
func (c *checker) checkSurvivor(x pdpb.RegionRecovery) {
	data, _ := c.w.store(x.Store).engine.DurablePosition(uint64(x.Region))
	pos, err := regionpb.DecodePosition(data)
	if newest := uint64(len(c.newest[x.Region])); err != nil || pos.Item != newest {
		c.w.fail("U4: region %d continues without loss on store %v, which has flushed item %d of %d (%v)", x.Region, x.Store, pos.Item, newest, err)
	}
}

func (c *checker) regionLost(x recovery.Region, into pdpb.RegionID, rev mvcc.Revision) {
	c.w.stats.Losses++
	c.recovery.losses = append(c.recovery.losses, &loss{Region: x, into: into, rev: rev})
	for _, it := range c.newest[x.Region] {
		for n := range mvcc.Revision(it.Count) {
			c.recovery.mayLack[it.Base+1+n] = true
		}
		for _, d := range it.Decisions {
			c.recovery.mayLack[d.Rev] = c.recovery.mayLack[d.Rev] || d.Commit
		}
		if it.Last() > x.Last {
			c.w.fail("U5: region %d is said to lose nothing after revision %d, and has item %v", x.Region, x.Last, &it)
		}
	}
}

func (c *checker) lostWrites(id pdpb.RegionID) bool {
	return slices.ContainsFunc(c.recovery.losses, func(l *loss) bool { return l.Region.Region == id })
}

// observeRecovery records the state that a region with a loss is built from.
func (s *store) observeRecovery(r *host.Replica, o *host.Observer) {
	created := o.Created
	o.Created = func(parent *host.Replica) {
		created(parent)
		for _, l := range s.w.check.recovery.losses {
			if l.into != r.ID() || l.kept != nil {
				continue
			}
			l.kept = page{}
			s.must(s.engine.Scan(l.Span, mvcc.Latest, mvcc.ScanOptions{}, func(v *mvcc.Version) bool {
				l.kept[string(v.Key)] = kv{slices.Clone(v.Value), int64(v.Create), int64(v.Mod), v.Version, v.Lease}
				return true
			}))
		}
	}
}

// replayLosses sets the keys of the regions that were recovered at a revision back. What they kept must be a state that
// they once had, and no older than the plan said.
func (c *checker) replayLosses(h history, rev mvcc.Revision) {
	for _, l := range c.recovery.losses {
		if l.rev != rev {
			continue
		}
		var keys [][]byte
		for k := range c.w.cfg.Regions * keysPerRegion {
			if l.Span.Contains(key(k)) {
				keys = append(keys, key(k))
			}
		}
		explained := l.kept == nil || l.Source == pdpb.SourceNone && len(l.kept) == 0
		for at := l.First - 1; at <= rev && l.Source == pdpb.SourceBehind && !explained; at++ {
			explained = !slices.ContainsFunc(keys, func(k []byte) bool { return !same(h.at(k, at), l.kept[string(k)]) })
		}
		if !explained {
			c.w.fail("U5: region %d was to keep everything before revision %d (%v), and kept %+v", l.Region.Region, l.First, l.Source, l.kept)
		}
		for _, k := range keys {
			h[string(k)] = append(h[string(k)], version{rev: rev, kv: l.kept[string(k)], reset: true})
		}
	}
}

// checkLossWatches checks that no watch of a range that was set back has gone on.
func (c *checker) checkLossWatches() error {
	for _, l := range c.recovery.losses {
		for _, a := range c.watches.all {
			if a.begin > 0 && a.begin < l.rev && a.next > l.rev && !a.span().Intersect(l.Span).Empty() {
				return fmt.Errorf("U8: watch %d of %v went from revision %d to %d, and %v lost writes at %d", a.id, a.span(), a.begin, a.next, l.Span, l.rev)
			}
		}
	}
	return nil
}
