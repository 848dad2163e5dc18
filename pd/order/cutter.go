package order

import (
	"cmp"
	"slices"

	"braid/pd/pdpb"
)

// CutterOptions are the limits of a Cutter; zero means the default.
type CutterOptions struct {
	// InFlightMax is how many cuts may be proposed and not applied; default 1. The cut in
	// flight is the batch window: what is reported meanwhile goes into the next one.
	InFlightMax int
	// PartsMax bounds the regions in one cut; default 32,768 (about a megabyte). The rest waits
	// for the next one, first come first served.
	PartsMax int
	// SealsMax is how many regions may wait for somebody else's cut before they get one of their
	// own; default 1,024.
	SealsMax int
}

func (o *CutterOptions) setDefaults() {
	o.InFlightMax = cmp.Or(o.InFlightMax, 1)
	o.PartsMax = cmp.Or(o.PartsMax, 32768)
	o.SealsMax = cmp.Or(o.SealsMax, 1024)
}

// Cutter collects reports for pd's leader and decides when the next cut is proposed: at once
// when none is in flight. It is pure; its owner calls it from one goroutine. Its memory is one
// report for each region that reported in this term.
//
// A report that only seals makes nobody wait, so it does not cause a cut: it rides in the next
// one, or in one of its own after Tick or when many have gathered. Nor does one that tells of
// nothing but prepares of transactions that lack a participant: the report of the last one causes
// the cut that decides, and a cut before it would only be in its way. Hasten ends that wait.
type Cutter struct {
	opts CutterOptions

	leading  bool
	term     uint64
	open     uint64   // index of the entry that opened the term
	applied  uint64   // pd's applied index
	inFlight []uint64 // indexes of proposed cuts, ascending, above applied

	slots   map[pdpb.RegionID]*slot
	queue   []pdpb.RegionID // slots with state queued, oldest first
	seals   []pdpb.RegionID // slots with state waiting (or queued since)
	hurry   bool            // those do not wait any longer
	lacking []pdpb.RegionID // of them those that wait for a participant (or did)
	judged  uint64          // what was applied when they were looked at last
	demand  bool            // the next cut is proposed even if it is empty
	decides bool            // a report since the last cut tells of a transaction
}

// slot is the newest report of one region.
type slot struct {
	report pdpb.Report
	state  slotState
	// What the newest cut that names the region said, and where that cut is.
	sentUpto, sentSealed, sentAt uint64
}

type slotState uint8

const (
	slotIdle    slotState = iota
	slotWaiting           // rides in somebody else's cut
	slotQueued
)

// NewCutter returns a cutter that does not lead.
func NewCutter(o CutterOptions) *Cutter {
	o.setDefaults()
	return &Cutter{opts: o, slots: map[pdpb.RegionID]*slot{}}
}

// Role tells whether this member leads, in which term and where the term's opening entry is. A
// new role starts from nothing: stores report again (P4).
func (c *Cutter) Role(leading bool, term, open uint64) {
	if c.leading == leading && c.term == term && c.open == open {
		return
	}
	c.leading, c.term, c.open = leading, term, open
	c.inFlight = nil
	c.slots = map[pdpb.RegionID]*slot{}
	c.queue, c.seals, c.lacking, c.hurry, c.decides, c.demand = nil, nil, nil, false, false, false
}

// Applied tells that pd's log is applied through index.
func (c *Cutter) Applied(index uint64) {
	c.applied = max(c.applied, index)
	n := 0
	for n < len(c.inFlight) && c.inFlight[n] <= index {
		n++
	}
	c.inFlight = c.inFlight[n:]
}

// Opened says whether the leader's state holds everything that was committed before its term.
func (c *Cutter) Opened() bool { return c.leading && c.applied >= c.open }

// Offer takes a report. Of one region the highest wins; seals are kept from whichever report
// knows most (all of them are facts). The verdict tells what the report was worth; Moves, Seals
// and Ahead were taken.
func (c *Cutter) Offer(core *Core, r *pdpb.Report) Verdict {
	if !c.leading {
		return Unknown
	}
	v := core.Judge(r)
	if v != Moves && v != Seals && v != Ahead {
		return v
	}
	s := c.slots[r.Region]
	if s == nil {
		s = &slot{}
		c.slots[r.Region] = s
	}
	if s.sentAt > c.applied && r.Upto <= s.sentUpto && r.Sealed <= s.sentSealed {
		return Covered // by a cut in flight
	}
	if s.state == slotIdle {
		s.report = *r
	} else {
		sealed := max(s.report.Sealed, r.Sealed)
		if r.Upto > s.report.Upto || r.Incarnation != s.report.Incarnation {
			s.report = *r
		}
		s.report.Sealed = sealed
	}
	lacks := v == Moves && c.onlyPrepares(core, s)
	if lacks && !slices.Contains(c.lacking, r.Region) { // it may say so again before a cut takes it
		c.lacking = append(c.lacking, r.Region)
	}
	c.decides = c.decides || len(r.Facts) > 0 && !lacks
	c.enqueue(r.Region, s, v == Seals || lacks)
	return v
}

// Of a report so many prepares are looked at for whether they can wait; where there are more, cuts follow each
// other anyway. A transaction of more participants does not wait, as all of them look for each other.
const (
	prepareFactsMax = 8
	participantsMax = 64
)

// onlyPrepares says whether the newest report of a region moves it over nothing but prepares of transactions
// that lack another participant.
func (c *Cutter) onlyPrepares(core *Core, s *slot) bool {
	r, g := &s.report, core.find(s.report.Region)
	if g == nil || len(r.Facts) == 0 || len(r.Facts) > prepareFactsMax {
		return false
	}
	from := g.upto
	if s.sentAt > c.applied {
		from = max(from, s.sentUpto) // the rest is in a cut already
	}
	// Other entries that take no revision are usually silent, as the seal that ends each pause of a region is.
	at, writes := from, r.Cum != g.cum
	for i := range r.Facts {
		f := &r.Facts[i]
		if f.Index <= from {
			continue
		}
		if !f.IsPrepare() || f.Index > at+1 && writes || f.Stamp < core.fence || !c.lacks(core, f) {
			return false
		}
		at = f.Index
	}
	return at == r.Upto
}

// lacks says whether a participant of a transaction has not reported that it is prepared.
func (c *Cutter) lacks(core *Core, f *pdpb.Fact) bool {
	if len(f.Participants) > participantsMax || pdpb.IsFreeze(f.Participants) || core.txns.ended(f.Attempt) {
		return false
	}
	return slices.ContainsFunc(f.Participants, func(id pdpb.RegionID) bool {
		s := c.slots[id]
		return !core.txns.isPrepared(f.Attempt, id) &&
			(s == nil || !slices.ContainsFunc(s.report.Facts, func(o pdpb.Fact) bool { return o.IsPrepare() && o.Attempt == f.Attempt }))
	})
}

// lookAgain finds reports that have nothing to wait for any more since a cut was applied: it aborted the
// transaction, or had the other participant.
func (c *Cutter) lookAgain(core *Core) {
	if c.judged == c.applied {
		return
	}
	c.judged = c.applied
	c.lacking = slices.DeleteFunc(c.lacking, func(id pdpb.RegionID) bool {
		s := c.slots[id]
		if s.state == slotWaiting && c.onlyPrepares(core, s) {
			return false
		}
		if s.state == slotWaiting {
			c.enqueue(id, s, false)
		}
		return true
	})
}

// Lacking says whether reports wait for a participant.
func (c *Cutter) Lacking() bool { return len(c.lacking) > 0 }

// Hasten ends their wait: the participant may never come, and somebody may wait for what is prepared to be in
// order.
func (c *Cutter) Hasten() { c.hurry = c.hurry || c.Lacking() }

// enqueue gives a region a place in the next cut; one that can wait does not cause it.
func (c *Cutter) enqueue(id pdpb.RegionID, s *slot, canWait bool) {
	switch {
	case s.state == slotQueued:
	case canWait:
		if s.state == slotIdle {
			s.state = slotWaiting
			c.seals = append(c.seals, id)
			c.hurry = c.hurry || len(c.seals) >= c.opts.SealsMax
		}
	default:
		s.state = slotQueued
		c.queue = append(c.queue, id)
	}
}

// Tick tells that the idle interval passed: reports that wait get a cut.
func (c *Cutter) Tick() { c.hurry = c.hurry || len(c.seals) > 0 }

// Pending says whether reports wait for a cut, those that wait for Tick included.
func (c *Cutter) Pending() bool { return len(c.queue) > 0 || len(c.seals) > 0 }

// Patient says whether Next would return a cut that decides no transaction: nobody holds locks until it comes.
func (c *Cutter) Patient() bool {
	return c.Free() && len(c.queue) > 0 && !c.decides
}

// Free says whether a cut may be proposed now.
func (c *Cutter) Free() bool { return c.Opened() && len(c.inFlight) < c.opts.InFlightMax }

// Demand makes the next call of Next on a free cutter return a cut, even an empty one.
func (c *Cutter) Demand() { c.demand = true }

// Next returns the cut to propose now, with these events in it; false when nothing is to be
// proposed. The caller proposes it and then calls Proposed, or Undo when raft dropped it.
func (c *Cutter) Next(core *Core, events []Event) (*CutProposal, bool) {
	if !c.Free() {
		return nil, false
	}
	c.lookAgain(core)
	demand := c.demand
	c.demand = false
	if len(c.queue) == 0 && len(events) == 0 && !c.hurry && !demand {
		return nil, false
	}
	p := &CutProposal{Events: events}
	c.decides = false
	c.queue = c.take(core, p, c.queue, slotQueued)
	c.seals = c.take(core, p, c.seals, slotWaiting)
	if len(c.seals) == 0 {
		c.hurry, c.lacking = false, c.lacking[:0]
	}
	if len(p.Parts) == 0 && len(events) == 0 && !demand {
		return nil, false
	}
	slices.SortFunc(p.Parts, func(a, b pdpb.Report) int { return cmp.Compare(a.Region, b.Region) })
	return p, true
}

// take moves reports of the list into the cut and returns what found no room. Entries of the
// list whose slot went into another state since are dropped: they are in the other list.
func (c *Cutter) take(core *Core, p *CutProposal, list []pdpb.RegionID, state slotState) []pdpb.RegionID {
	for i, id := range list {
		s := c.slots[id]
		if s.state != state {
			continue
		}
		if len(p.Parts) >= c.opts.PartsMax {
			return list[i:]
		}
		s.state = slotIdle
		// Judged again: cuts were applied since. Reports from ahead of an opened leader are
		// dropped; they will be sent again, and by then the items they know are applied here.
		if v := core.Judge(&s.report); v != Moves && v != Seals {
			continue
		}
		p.Parts = append(p.Parts, s.report)
	}
	return list[:0]
}

// Proposed tells that the cut is in the log at index.
func (c *Cutter) Proposed(p *CutProposal, index uint64) {
	c.inFlight = append(c.inFlight, index)
	for i := range p.Parts {
		s := c.slots[p.Parts[i].Region]
		s.sentUpto, s.sentSealed, s.sentAt = p.Parts[i].Upto, p.Parts[i].Sealed, index
	}
}

// Undo puts the parts of a cut back that raft refused, or that was dropped with its early parts.
func (c *Cutter) Undo(p *CutProposal) {
	for i := range p.Parts {
		c.decides = c.decides || len(p.Parts[i].Facts) > 0
		if s := c.slots[p.Parts[i].Region]; s.state == slotIdle {
			c.enqueue(p.Parts[i].Region, s, false)
		}
	}
}
