package placement

import (
	"braid/pd/pdpb"
	"braid/raftstore/raftid"
)

// setChoices applies the scheduler's sets to the voters that the planner chooses itself in one round: for drains,
// removals and a higher replica setting.
type setChoices struct {
	scheduler *scheduler
	// bytes is what each store's replicas weigh, with those that earlier goals have assigned to it.
	bytes map[raftid.StoreID]float64
	limit float64 // beyond which sets give a store no preference
}

// setChoicesFor returns nil if sets have no say in a group's voters.
func (l *layout) setChoicesFor(g *pdpb.Descriptor) *setChoices {
	s := l.scheduler
	if s == nil || !s.sets.inForce() || g.ID == raftid.PDGroup {
		return nil
	}
	if l.choices != nil {
		return l.choices
	}
	l.choices = &setChoices{scheduler: s, bytes: map[raftid.StoreID]float64{}}
	var total float64
	for i := range l.dir.Regions {
		r := &l.dir.Regions[i]
		weight := l.weigh(r)
		total += weight
		for _, p := range r.Peers {
			l.choices.bytes[p.Store] += weight
		}
	}
	l.choices.limit = (1 + gatherBand) * total * float64(s.sets.replicas) / float64(len(s.sets.members))
	return l.choices
}

func (c *setChoices) states(stores []raftid.StoreID) (known []*storeState) {
	for _, id := range stores {
		if st := c.scheduler.storeByID[id]; st != nil {
			known = append(known, st)
		}
	}
	return known
}

// scatterOf returns a store's scatter among the voters, or a worse one than any if the replica would overfill it.
func (c *setChoices) scatterOf(store raftid.StoreID, weight float64, voters []*storeState) scatter {
	st := c.scheduler.storeByID[store]
	if st == nil || c.bytes[store]+weight > c.limit {
		return scatter{outside: len(voters) + 1}
	}
	return c.scheduler.sets.scatterOf(st, voters, nil)
}

// choose makes the goals of other regions prefer the same partners. The scheduler's next tick counts them anew.
func (c *setChoices) choose(store raftid.StoreID, weight float64, voters []*storeState) {
	c.bytes[store] += weight
	if st := c.scheduler.storeByID[store]; st != nil {
		st.addShared(voters, nil, 1)
	}
}
