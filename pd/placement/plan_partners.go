package placement

import (
	"braid/internal/raftid"
	"braid/pd/pdpb"
)

// partnerChoices prefers existing partners for the voters that the planner chooses itself in one round: for drains,
// removals and a higher replica setting.
type partnerChoices struct {
	scheduler *scheduler
	limit     float64 // beyond which a partner has no preference
}

// partnerChoicesFor returns nil if partners have no say in a group's voters.
func (l *layout) partnerChoicesFor(g *pdpb.Descriptor) *partnerChoices {
	s := l.scheduler
	if s == nil || !s.score.partners.preferred || g.ID == raftid.PDGroup {
		return nil
	}
	if l.choices != nil {
		return l.choices
	}
	l.choices = &partnerChoices{scheduler: s}
	var total float64
	for i := range l.dir.Regions {
		total += l.weigh(&l.dir.Regions[i])
	}
	l.choices.limit = (1 + partnerBand) * total * float64(s.score.partners.replicas) / float64(s.score.partners.members)
	return l.choices
}

func (c *partnerChoices) states(stores []raftid.StoreID) (known []*storeState) {
	for _, id := range stores {
		if st := c.scheduler.storeByID[id]; st != nil {
			known = append(known, st)
		}
	}
	return known
}

// strangers returns how many of the voters are not a store's partners, or more than all if it would hold too much.
func (c *partnerChoices) strangers(store raftid.StoreID, held float64, voters []*storeState) int {
	st := c.scheduler.storeByID[store]
	if st == nil || held > c.limit {
		return len(voters) + 1
	}
	return c.scheduler.score.partners.strangers(st, voters, nil)
}

// choose makes the goals of other regions prefer the same partners. The scheduler's next tick counts them anew.
func (c *partnerChoices) choose(store raftid.StoreID, voters []*storeState) {
	if st := c.scheduler.storeByID[store]; st != nil {
		st.addShared(voters, nil, 1)
	}
}
