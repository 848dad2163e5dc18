package sim

import (
	"bytes"
	"fmt"
	"time"

	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/pd/pdpb/statspb"
	"braid/pd/placement"
	"braid/region/host"
)

// schedulerInterval makes a run last a few hundred ticks.
const schedulerInterval = 40 * time.Millisecond

// scheduled varies a cluster that the scheduler shapes. pd's leader lasts long enough to gather statistics.
func scheduled(f func(*aim)) aim {
	return elastic(func(a *aim) {
		a.scheduler, a.stores, a.replicas, a.regions, a.splits, a.length = true, []int{4, 5, 7}, []int{3}, 8, 1, 3
		a.members, a.moves, a.pd, a.crash, a.partition, a.transfer, a.stalls, a.stopClock, a.txns = 3, 100, 5, 6, 4, 2, 4, 2, 5
		f(a)
	})
}

// policy is nil once the cluster is to come to rest, which abandons operators as a new leader of pd does.
// Sizes are in versions.
func (w *World) policy() *placement.Policy {
	if !w.aim.scheduler || w.calm || w.cfg.NoPolicies {
		return nil
	}
	p := placement.DefaultPolicy()
	p.CoreWrites = 0 // the smallest clusters split too, as if their nodes had processors to spare
	if w.overload != nil {
		return &p
	}
	if w.health != nil {
		p.Colocate = w.health.colocate
		return &p
	}
	p.Interval, p.RepairAfter, p.Rest, p.SplitBytes, p.LoadFloor = schedulerInterval, 5*schedulerInterval, 5*schedulerInterval, 120, 50
	if w.stats.Steps/4000%2 == 1 {
		p.SplitBytes, p.LoadFloor = 1<<20, 1e6 // every region is now small and cold
	}
	return &p
}

// autoSplit returns nil if the store does not serve the region.
func (s *store) autoSplit(req *statspb.SplitRequest) *statspb.SplitResponse {
	g := s.groups[pdpb.RegionID(req.Region)]
	if g == nil || s.host.Served(g.id) == nil {
		return nil
	}
	resp, err := s.reporter().SplitKeys(req, s.w.now)
	s.must(err)
	if resp.Outcome == statspb.SplitResponse_SPLIT {
		g.splitNear(resp.Keys)
	}
	return resp
}

func (s *store) countOperators(finished []placement.Operator) {
	w := s.w
	for _, o := range finished {
		w.event("s%d operator %v: %s", s.i, &o, o.Result)
		if w.overload != nil {
			w.overload.finished(&o)
		}
		switch {
		case o.Result != placement.ResultDone:
		case o.Reason == "repair":
			w.stats.Repairs++
		case o.Kind == placement.MoveReplica:
			w.stats.PolicyMoves++
		case o.Kind == placement.TransferLeader:
			w.stats.PolicyTransfers++
		case o.Kind == placement.SplitRegion:
			w.stats.PolicySplits++
		case o.Kind == placement.MergeRegions:
			w.stats.PolicyMerges++
		}
	}
}

func (s *store) reporter() *host.Reporter {
	if s.control.reporter == nil {
		s.control.reporter = &host.Reporter{Host: s.host, Sizer: blockSizer{s}, Interval: schedulerInterval}
		if s.w.aim.productTimers() {
			s.control.reporter.Interval = placement.DefaultPolicy().Interval
		}
	}
	return s.control.reporter
}

func (s *store) statistics(req *statspb.StatsRequest) *statspb.StoreStats {
	stats, err := s.reporter().Stats(req, s.w.now)
	s.must(err)
	if o := s.w.overload; o != nil {
		stats.Cpu = o.usage(s)
		if s.i < len(o.gateways) {
			stats.DeferredWrites = placement.Rates(o.gateways[s.i].queue.TakeDeferred(), s.reporter().Interval)
		}
		return stats
	}
	if h := s.w.health; h != nil {
		h.nodes[s.i].report(stats)
		return stats
	}
	if s.w.chance(20) {
		s.control.cpu = s.w.rng.Float64()
	}
	stats.Zone, stats.Cpu = fmt.Sprint("z", s.i/2), s.control.cpu
	return stats
}

// splitNear splits at the start of each key's block, because the checker needs blocks to stay whole.
func (g *group) splitNear(keys [][]byte) {
	w := g.s.w
	_, auto := g.s.view()
	for i := w.cfg.Regions - 1; i > 0; i-- {
		start := key(i * keysPerRegion)
		for _, k := range keys {
			if d := w.region(i); w.block(i).Contains(k) && d.ID == g.id && !bytes.Equal(d.Span.Start, start) {
				w.check.splitAt(g.s, g.id, start, auto)
				break
			}
		}
	}
}

// blockSizer implements host.Sizer. It counts versions, and splits only between blocks.
type blockSizer struct{ s *store }

func (b blockSizer) SpanBytes(span mvcc.Span) (uint64, error) {
	data, _ := b.s.engine.ExportSpan(0, span)
	return uint64(data.Len()), nil
}

func (b blockSizer) Middle(span mvcc.Span) ([]byte, error) {
	var starts [][]byte
	for i := range b.s.w.cfg.Regions {
		if k := key(i * keysPerRegion); span.Contains(k) {
			starts = append(starts, k)
		}
	}
	if len(starts) < 2 {
		return nil, nil
	}
	return starts[len(starts)/2], nil
}
