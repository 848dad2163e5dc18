package early

import (
	"cmp"
	"slices"

	"braid/pd/order"
	"braid/pd/pdpb"
)

// patienceSteps is how many calls of Step a committed cut waits for its entries. The first may come at once.
const patienceSteps = 2

// Proposer makes the early cuts of one term of pd's leader, one at a time. The zero value is ready to use.
type Proposer struct {
	offered []pdpb.Report // at most one of each region
	cut     *undecided
	pause   int // ticks
}

// undecided is an early cut that was proposed and not applied.
type undecided struct {
	index    uint64
	regions  []pdpb.RegionID // of its early parts
	awaited  []pdpb.EntryID  // of those, the entries not known to be committed
	ordinary *order.CutProposal
	// held are reports of those regions. Judged before the cut is applied, each would cause another cut.
	held     []pdpb.Report
	waited   int
	dropping bool
}

// Offer takes an early part. It replaces an older one of its region.
func (p *Proposer) Offer(part pdpb.Report) {
	p.offered = append(slices.DeleteFunc(p.offered, func(o pdpb.Report) bool { return o.Region == part.Region }), part)
}

// Report takes an ordinary report. If it returns true, the report is held until End returns it.
func (p *Proposer) Report(r *pdpb.Report) (held bool) {
	p.offered = slices.DeleteFunc(p.offered, func(o pdpb.Report) bool { return o.Region == r.Region && o.Upto <= r.Upto })
	c := p.cut
	if c == nil || !slices.Contains(c.regions, r.Region) {
		return false
	}
	// A term has one leader, so a committed entry of that term proves all that the leader appended before it (Y3).
	c.awaited = slices.DeleteFunc(c.awaited, func(e pdpb.EntryID) bool {
		return e.Region == r.Region && e.Incarnation == r.Incarnation && e.Index <= r.Upto && e.Term == r.UptoTerm
	})
	c.held = append(c.held, *r)
	return true
}

// Offered reports whether there are early parts that would move their regions. It forgets the others.
func (p *Proposer) Offered(core *order.Core) bool {
	p.offered = slices.DeleteFunc(p.offered, func(o pdpb.Report) bool { return core.Judge(&o) != order.Moves })
	return len(p.offered) > 0
}

// Due reports whether the offered parts are worth a cut of their own. A prepare is not until its transaction is
// complete, because the cut that decides would have to wait for that one.
func (p *Proposer) Due(core *order.Core) bool {
	return slices.ContainsFunc(p.offered, func(part pdpb.Report) bool {
		n := len(part.Facts)
		if n == 0 || part.Facts[n-1].Index < part.Upto {
			return true
		}
		return slices.ContainsFunc(part.Facts, func(f pdpb.Fact) bool { return p.complete(core, &f) })
	})
}

// complete reports whether each participant's prepare is ordered or offered.
func (p *Proposer) complete(core *order.Core, f *pdpb.Fact) bool {
	same := func(other pdpb.Fact) bool { return other.Attempt == f.Attempt }
	for _, id := range f.Participants {
		i := slices.IndexFunc(p.offered, func(o pdpb.Report) bool { return o.Region == id })
		offered := i >= 0 && slices.ContainsFunc(p.offered[i].Facts, same)
		if !offered && !core.Prepared(f.Attempt, id) {
			return false
		}
	}
	return true
}

// Discard forgets the offered parts. Their regions will report the entries when they commit.
func (p *Proposer) Discard() { p.offered = p.offered[:0] }

// Extend returns an ordinary cut with the offered parts added, and their regions in ascending order. A cut that has
// events, or may change the directory, is returned as it is: stores use the directory without waiting for an outcome (Y1).
func (p *Proposer) Extend(ordinary *order.CutProposal) (cut *order.CutProposal, early []pdpb.RegionID) {
	defer p.Discard()
	changesDirectory := func(r pdpb.Report) bool { return !pdpb.KeepDirectory(r.Facts) }
	if len(p.offered) == 0 || len(ordinary.Events) > 0 || slices.ContainsFunc(ordinary.Parts, changesDirectory) {
		return ordinary, nil
	}
	cut = &order.CutProposal{Parts: slices.Clone(ordinary.Parts)}
	for _, part := range p.offered {
		switch i, found := slices.BinarySearchFunc(cut.Parts, part.Region, compareRegion); {
		case !found:
			cut.Parts = slices.Insert(cut.Parts, i, part)
		case cut.Parts[i].Upto < part.Upto:
			part.Sealed = max(part.Sealed, cut.Parts[i].Sealed)
			cut.Parts[i] = part
		default:
			continue // committed meanwhile
		}
		early = append(early, part.Region)
	}
	slices.Sort(early)
	return cut, early
}

func compareRegion(r pdpb.Report, id pdpb.RegionID) int { return cmp.Compare(r.Region, id) }

// Proposed tells that an extension of ordinary is in the log, and waits for these entries.
func (p *Proposer) Proposed(index uint64, ordinary *order.CutProposal, entries []pdpb.EntryID) {
	p.cut = &undecided{index: index, ordinary: ordinary, awaited: entries}
	for _, e := range entries {
		p.cut.regions = append(p.cut.regions, e.Region)
	}
}

// Pending returns the index of the early cut that is proposed and not applied, or zero.
func (p *Proposer) Pending() uint64 {
	if p.cut == nil {
		return 0
	}
	return p.cut.index
}

// Keeps reports whether the committed cut at index may be applied without waiting for the next record (Y3).
func (p *Proposer) Keeps(index uint64) bool {
	c := p.cut
	return c != nil && c.index == index && len(c.awaited) == 0 && !c.dropping
}

// Step tells that a short interval has passed. The wait counts from the commit of the cut, because its entries travel
// with it: a slow network or disk delays both.
func (p *Proposer) Step(committed uint64) {
	if c := p.cut; c != nil && c.index <= committed {
		c.waited++
	}
}

// Overdue reports whether a drop record is to be proposed (Y5).
func (p *Proposer) Overdue() bool {
	c := p.cut
	return c != nil && !c.dropping && c.waited >= patienceSteps && len(c.awaited) > 0
}

// Dropping tells that the drop record is in the log. Early cuts then pause for some ticks, so that a lasting fault
// does not stall the other regions again and again.
func (p *Proposer) Dropping(pauseTicks int) { p.cut.dropping, p.pause = true, pauseTicks }

// Tick counts the pause down.
func (p *Proposer) Tick() { p.pause = max(p.pause-1, 0) }

// Paused reports whether a recent drop rules early cuts out.
func (p *Proposer) Paused() bool { return p.pause > 0 }

// End tells that the pending cut was applied or skipped. It returns the cut's ordinary parts and the held reports.
func (p *Proposer) End() (ordinary *order.CutProposal, held []pdpb.Report) {
	c := p.cut
	p.cut = nil
	return c.ordinary, c.held
}
