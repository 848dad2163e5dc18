package sim

import (
	"bytes"
	"errors"
	"slices"

	"braid/pd/order"
	"braid/pd/pdpb"
	"braid/region"
	"braid/region/regionpb"
)

// splitMade is a split as the cut that ordered it made it.
type splitMade struct {
	order.Split
	cut pdpb.Cut
}

// firstChild is the id of the first region that a split makes: an attempt's lock has the same kind of id, and none
// gets as far.
const firstChild = 1_000_000

// split asks for a split between two blocks that are in one region.
func (c *checker) split() {
	w := c.w
	i := 1 + w.rng.IntN(w.cfg.Regions-1)
	if s := c.replicaFor(w.region(i).ID); s != nil {
		c.splitAt(s, w.region(i).ID, key(i*keysPerRegion), false)
	}
}

// splitAt asks a store's replica to split at the first key of a block.
func (c *checker) splitAt(s *store, id pdpb.RegionID, at []byte, auto bool) {
	w, d := c.w, c.w.byID(id)
	c.splits.asked++
	child := pdpb.RegionID(firstChild + c.splits.asked)
	if o := pick(w, w.holders(id)); w.aim.chase && o != s && w.chance(2) {
		o.stalls.group, o.stalls.deaf = id, w.stats.Steps+100 // it misses the split
	}
	w.event("split of g%d at %s into g%d", d.ID, at, child)
	fits := d.CanSplit(at)
	s.groups[d.ID].replica.Split(&region.Split{Key: at, Child: child, Auto: auto, Reply: func(err error) {
		w.event("split into g%d: %v", child, err)
		made := w.ended[child] != nil || slices.ContainsFunc(w.regions, func(d pdpb.Descriptor) bool { return d.ID == child })
		var re *regionpb.Error
		switch {
		case err == nil && !made:
			w.fail("I5: the split into region %d is acknowledged, and no cut has ordered it", child)
		case err == nil && !fits:
			w.fail("I9: region %d was split where it ends", d.ID)
		case errors.As(err, &re) && re.NotExecuted() && made:
			w.fail("I9: the split into region %d was refused (%v), and it is there", child, err)
		}
	}})
}

// cutSplits is told the splits of each cut once.
func (c *checker) cutSplits(cut pdpb.Cut, list []order.Split) {
	for _, x := range list {
		c.w.stats.Splits++
		c.splits.made = append(c.splits.made, splitMade{x, cut})
		i := slices.IndexFunc(c.w.regions, func(d pdpb.Descriptor) bool { return d.ID == x.Region })
		left, right := c.w.regions[i].Split(x.Key, x.Child, x.Index, x.Term)
		right.AutoSplit = x.Auto
		c.w.regions = slices.Insert(slices.Clone(c.w.regions), i+1, right)
		c.w.regions[i] = left
		if c.w.aim.chase {
			c.w.chaseSplit(left.ID, right.ID)
		}
	}
}

// owned checks that a region has the keys that it writes, as of the cut that orders them (I9).
func (c *checker) owned(id pdpb.RegionID, cut pdpb.Cut, fx []regionpb.Effect) {
	for _, x := range c.splits.made {
		for i := range fx {
			if x.Region == id && x.cut < cut && bytes.Compare(fx[i].Key, x.Key) >= 0 {
				c.w.fail("I9: region %d writes %s in cut %d, which is region %d's since cut %d", id, fx[i].Key, cut, x.Child, x.cut)
				return
			}
		}
	}
}
