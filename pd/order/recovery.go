package order

import (
	"cmp"
	"encoding/binary"
	"slices"

	"braid/mvcc"
	"braid/pd/pdpb"
)

// Replacement says that a region without a quorum ended with a cut, and which one replaces it.
type Replacement struct {
	Old  pdpb.RegionID
	Into pdpb.Descriptor
}

// EndRegions removes regions from the order, as part of the cut that produced res. It aborts the open attempts in which
// they take part, because their successors know none of them (U6).
func (c *Core) EndRegions(regions []pdpb.RegionRecovery, res *CutResult) {
	ended := make(map[pdpb.RegionID]bool, len(regions))
	for _, r := range regions {
		ended[r.Region] = true
		c.held -= len(c.find(r.Region).items)
	}
	for id := range ended {
		delete(c.byID, id)
	}
	c.regions = slices.DeleteFunc(c.regions, func(g *regionOrder) bool { return ended[g.id] })
	isEnded := func(id pdpb.RegionID) bool { return ended[id] }
	var aborted []pdpb.AttemptID
	for i := range c.txns.open {
		if t := &c.txns.open[i]; slices.ContainsFunc(t.participants, isEnded) {
			t.prepared = slices.DeleteFunc(t.prepared, isEnded)
			aborted = append(aborted, t.attempt)
		}
	}
	c.txns.parts = len(res.Items)
	for _, attempt := range aborted {
		c.abort(attempt, res)
	}
	slices.SortFunc(res.Items, func(a, b pdpb.Item) int { return cmp.Compare(a.Region, b.Region) })
}

// lossRevisions is the least that a revision must rise so that a watch from the next one starts below the new floor.
const lossRevisions = 2

// DiscardHistory raises the revision and compacts there, as part of the cut that produced res. It returns the
// revision (U8).
func (c *Core) DiscardHistory(res *CutResult) mvcc.Revision {
	c.rev += lossRevisions
	c.floor = c.rev
	res.Mark = c.Mark()
	return c.rev
}

// Positions are the places of regions in the order.
type Positions struct{ Regions []RegionPosition }

// RegionPosition is what a survivor must hold so that no acknowledged write of a region is lost.
type RegionPosition struct {
	Region pdpb.RegionID
	// Newest and Oldest are as in Position.
	Newest, Oldest uint64
	// Last is no lower than any revision of the region. It is exact while the newest item is retained.
	Last mvcc.Revision
}

// Positions returns the positions of those regions that exist.
func (c *Core) Positions(regions []pdpb.RegionRecovery) *Positions {
	out := &Positions{}
	for _, r := range regions {
		g := c.find(r.Region)
		if g == nil {
			continue
		}
		p := RegionPosition{Region: g.id, Newest: g.newest, Oldest: g.newest + 1 - uint64(len(g.items)), Last: c.rev}
		if n := len(g.items); n > 0 {
			p.Last = g.items[n-1].Last()
		}
		out.Regions = append(out.Regions, p)
	}
	return out
}

func (p *Positions) append(b []byte) []byte {
	b = binary.AppendUvarint(b, uint64(len(p.Regions)))
	for _, r := range p.Regions {
		for _, v := range [...]uint64{uint64(r.Region), r.Newest, r.Oldest, uint64(r.Last)} {
			b = binary.AppendUvarint(b, v)
		}
	}
	return b
}

func readPositions(d *pdpb.Dec) *Positions {
	p := &Positions{}
	for n := d.Len(4); n > 0; n-- {
		p.Regions = append(p.Regions, RegionPosition{Region: pdpb.RegionID(d.Uvarint()), Newest: d.Uvarint(), Oldest: d.Uvarint(), Last: mvcc.Revision(d.Uvarint())})
	}
	return p
}

// ConfirmRegion tells done whether a registered region still existed at some moment after the call (U7). It waits for
// pd without limit, and not for the replica to apply anything.
func (c *Client) ConfirmRegion(id pdpb.RegionID, done func(exists bool)) {
	c.ReadPointFunc(func(p pdpb.ReadPoint, err error) {
		if err != nil {
			done(false)
			return
		}
		c.WaitMarkFunc(id, p.Cut, func(err error) {
			_, newest, ok := c.State(id)
			done(err == nil && ok && newest != EndedItem)
		})
	})
}
