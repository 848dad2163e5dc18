package remote

import (
	"slices"

	"braid/internal/raftid"
	"braid/pd/pdpb"
)

// pick returns a live remote voter of a region, or 0. The search begins skip places after the
// store from. If from is not a peer, it begins at a place that spreads subscribers over the peers.
func (c *Config) pick(d *pdpb.Descriptor, from raftid.StoreID, skip int) raftid.StoreID {
	if d == nil || len(d.Peers) == 0 {
		return 0
	}
	first := slices.IndexFunc(d.Peers, func(p pdpb.Peer) bool { return p.Store == from })
	if first < 0 {
		first = int((uint64(c.Self) + uint64(d.ID)) % uint64(len(d.Peers)))
	}
	for i := range d.Peers {
		// A learner is either still catching up or about to be removed.
		p := d.Peers[(first+skip+i)%len(d.Peers)]
		if p.Store != c.Self && p.Role != pdpb.Learner && c.Network.Alive(p.Store) {
			return p.Store
		}
	}
	return 0
}

// sourceChoice chooses the sources of the wanted segments in one step. A poll costs about the same however many regions
// it names, so it prefers few stores.
type sourceChoice struct {
	service *Service
	// Both are nil until a segment needs a new source.
	polled map[raftid.StoreID]bool
	holds  map[raftid.StoreID]int // wanted segments that had no source
}

// sourceOf returns the store to poll for a region, or 0. It keeps the current one while that is a live voter,
// and not avoided.
func (c *sourceChoice) sourceOf(d *pdpb.Descriptor, current raftid.StoreID) raftid.StoreID {
	s := c.service
	first := s.cfg.pick(d, current, 0)
	if first == 0 || first == current && !c.avoids(first) {
		return first
	}
	if c.holds == nil {
		c.count()
	}
	best, store := first, first
	for range len(d.Peers) - 1 {
		store = s.cfg.pick(d, store, 1)
		if store != 0 && c.better(store, best) {
			best = store
		}
	}
	c.polled[best] = true
	return best
}

func (c *sourceChoice) avoids(store raftid.StoreID) bool {
	avoid := c.service.cfg.Avoid
	return avoid != nil && avoid(store)
}

func (c *sourceChoice) better(a, b raftid.StoreID) bool {
	if c.avoids(a) != c.avoids(b) {
		return c.avoids(b)
	}
	if c.polled[a] != c.polled[b] {
		return c.polled[a]
	}
	return c.holds[a] > c.holds[b]
}

func (c *sourceChoice) count() {
	c.polled, c.holds = map[raftid.StoreID]bool{}, map[raftid.StoreID]int{}
	for _, g := range c.service.wanted {
		d := c.service.regionOf(g.span.Start)
		if d == nil {
			continue
		}
		if _, ok := d.PeerOn(g.upstream.store); ok {
			c.polled[g.upstream.store] = true
			continue
		}
		for _, p := range d.Peers {
			c.holds[p.Store]++
		}
	}
}
