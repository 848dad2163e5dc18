package recovery

import (
	"cmp"
	"fmt"
	"slices"

	"braid/internal/raftid"
	"braid/mvcc"
	"braid/pd/order"
	"braid/pd/pdpb"
)

// Plan is what a recovery would do.
type Plan struct {
	Lost []raftid.StoreID
	// Remove are the lost members whose removal has not begun.
	Remove  []raftid.StoreID
	Regions []Region // in key order
	// Unheard are the other members that did not respond, if there is a loss. The plan assumes that they have no
	// quarantined copy of what is lost.
	Unheard []raftid.StoreID
}

// Region is the outcome for one region.
type Region struct {
	pdpb.RegionRecovery
	Span mvcc.Span
	// With SourceBehind, the region's writes from revision First through Last are lost. Last is below First if the lost
	// entries changed no key. With SourceNone, all of them through Last are.
	First, Last mvcc.Revision
}

// Loss identifies what is lost of a region. It stays the same while other regions are written.
type Loss struct {
	Region pdpb.RegionID
	Source pdpb.Source
	First  mvcc.Revision
	Newest uint64
}

// Empty reports whether nothing is left to do.
func (p *Plan) Empty() bool { return len(p.Remove)+len(p.Regions) == 0 }

// Losses returns what an operator must accept.
func (p *Plan) Losses() (losses []Loss) {
	for _, r := range p.Regions {
		if r.Source != pdpb.SourceComplete {
			losses = append(losses, Loss{r.Region, r.Source, r.First, r.Newest})
		}
	}
	return losses
}

// Command returns the command that carries the plan out, or nil if it would lose anything that was not accepted.
func (p *Plan) Command(accepted []Loss) *pdpb.Command {
	if slices.ContainsFunc(p.Losses(), func(l Loss) bool { return !slices.Contains(accepted, l) }) {
		return nil
	}
	cmd := &pdpb.Command{Kind: pdpb.RecoverRegions, Recovery: pdpb.Recovery{Lost: p.Lost}}
	for _, r := range p.Regions {
		cmd.Recovery.Regions = append(cmd.Recovery.Regions, r.RegionRecovery)
	}
	return cmd
}

// Plan takes the result of the command from Select.
func (r *Round) Plan(read *order.Positions) (*Plan, error) {
	positions := map[pdpb.RegionID]order.RegionPosition{}
	for _, p := range read.Regions {
		positions[p.Region] = p
	}
	if len(positions) != len(r.selected) {
		return nil, waitFor("the regions have changed")
	}
	plan := &Plan{Lost: r.lost, Remove: r.toRemove()}
	assigned := map[raftid.StoreID]int{}
	for _, d := range r.selected {
		x, err := r.planRegion(d, positions, assigned)
		if err != nil {
			return nil, err
		}
		assigned[x.Store]++
		plan.Regions = append(plan.Regions, x)
	}
	if len(plan.Losses()) > 0 {
		for _, m := range r.dir.Cluster.Members {
			if _, responded := r.inspections[m.ID]; !responded && m.Started && r.survives(m.ID) {
				plan.Unheard = append(plan.Unheard, m.ID)
			}
		}
	}
	return plan, nil
}

// planRegion prefers stores with few assigned regions, because each must send all of its regions' new replicas.
func (r *Round) planRegion(d *pdpb.Descriptor, positions map[pdpb.RegionID]order.RegionPosition, assigned map[raftid.StoreID]int) (Region, error) {
	pos := positions[d.ID]
	x := Region{RegionRecovery: pdpb.RegionRecovery{Region: d.ID, Epoch: d.Epoch, Newest: pos.Newest}, Span: d.Span}
	var stores []raftid.StoreID
	for _, p := range d.Peers {
		if r.survives(p.Store) {
			stores = append(stores, p.Store)
		}
	}
	fewest := func(a, b raftid.StoreID) int { return cmp.Compare(assigned[a], assigned[b]) }
	slices.SortStableFunc(stores, fewest)
	for _, store := range stores {
		if s := r.survivors[replicaID{d.ID, store}]; s.Holder == d.ID && !s.Busy && s.Item == pos.Newest {
			x.Store, x.Source = store, pdpb.SourceComplete
			return x, nil
		}
	}
	// A repair would take the successor for a copy and delete that data, or could not clear the span for it.
	for _, m := range r.dir.Cluster.Members {
		if slices.Contains(r.inspections[m.ID].Quarantined, d.ID) {
			return x, fmt.Errorf("region %d would lose writes, and member %s has a damaged or quarantined copy of it; "+
				"recover offline, which can read that copy, or stop the member and name it as lost too", d.ID, r.name(m.ID))
		}
	}
	x.Source, x.Last = pdpb.SourceNone, pos.Last
	var best pdpb.Survivor
	for _, store := range stores {
		if err := r.unsettled(d, store); err != nil {
			return x, err
		}
		s := r.survivors[replicaID{d.ID, store}]
		if s.Holder == 0 {
			continue
		}
		if !stuck(s, positions[s.Holder]) {
			return x, waitFor("member %s is catching up on region %d", r.name(store), s.Holder)
		}
		if s.Holder == d.ID && s.HeardItem == pos.Newest {
			x.Last = s.HeardRevision
		}
		if best.Holder == 0 || newer(s, best) {
			best, x.Store, x.Source, x.First = s, store, pdpb.SourceBehind, s.FirstMissing
		}
	}
	if x.Source == pdpb.SourceBehind {
		return x, nil
	}
	stores = stores[:0]
	for _, m := range r.dir.Cluster.Members {
		if _, responded := r.inspections[m.ID]; responded && m.CanVote() && r.survives(m.ID) {
			stores = append(stores, m.ID)
		}
	}
	if len(stores) == 0 {
		return x, waitFor("no voting member responds")
	}
	x.Store = slices.MinFunc(stores, fewest)
	return x, nil
}

// stuck reports whether a replica can never apply its next item without the lost members (U5).
func stuck(s pdpb.Survivor, pos order.RegionPosition) bool {
	return s.Lacks == pdpb.LacksEntry || s.Lacks == pdpb.LacksItem && s.Item+1 < pos.Oldest
}

// newer reports whether a holds a later state of a region than b. Items of different regions do not compare, but a
// parent that has applied a split has the child's replica beside it.
func newer(a, b pdpb.Survivor) bool {
	switch {
	case a.Holder == b.Holder:
		return a.Item > b.Item
	case a.Holder == a.Region || b.Holder == b.Region:
		return a.Holder == a.Region
	}
	return a.FirstMissing > b.FirstMissing
}
