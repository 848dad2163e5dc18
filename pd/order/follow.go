package order

import (
	"maps"
	"slices"

	"braid/mvcc"
	"braid/pd/pdpb"
)

// A store follows the regions that its clients watch at other stores: it subscribes to their items only to learn when
// they change (W13).
//
// A followed region stays subscribed until the session ends. Watchers come and go too often for anything else, because
// subscribing again after an unsubscription takes a new session, which holds up the store's replicas for a round trip.

const (
	// unwantedMax is how many needless items and acknowledgements, about 2 MiB, are worth a new session.
	unwantedMax = 1 << 16
	// haveAllItems subscribes without asking for the items that PD retains.
	haveAllItems = EndedItem - 1
)

// followed is the regions that are followed in the stream's session.
type followed struct {
	regions  map[pdpb.RegionID]*followedRegion
	calls    uint64 // of Follow
	unwanted int    // items and acknowledgements of regions that the last call did not name
}

type followedRegion struct {
	changes pdpb.Changes // without Through
	acked   bool
	call    uint64 // the last that named it
}

// Follow replaces the regions that Changes is wanted for.
func (c *Client) Follow(regions []pdpb.RegionID) {
	c.with(func() { c.core.Follow(regions) })
}

// Changes returns what the stream has shown of a followed region. ok is false until the stream's session has
// acknowledged the region.
func (c *Client) Changes(id pdpb.RegionID) (changes pdpb.Changes, ok bool) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.core.Changes(id)
}

// LastChange returns the highest revision that the stream has given to a region with a replica here, or 0. It misses
// the items that PD forgot between two sessions.
func (c *Client) LastChange(id pdpb.RegionID) mvcc.Revision {
	c.mu.RLock()
	defer c.mu.RUnlock()
	if s := c.core.subs[id]; s != nil {
		return s.lastChange
	}
	return 0
}

// Follow is Client.Follow.
func (c *ClientCore) Follow(regions []pdpb.RegionID) {
	f := &c.followed
	f.calls++
	returned := false
	for _, id := range regions {
		if f.regions[id] == nil {
			f.regions[id] = &followedRegion{}
			c.needSub = append(c.needSub, id)
			_, left := c.left[id]
			returned = returned || left
		}
		f.regions[id].call = f.calls
	}
	if returned {
		c.openStream(c.stream.member) // the unsubscription may still be on its way
	}
	c.step()
}

// Changes is Client.Changes.
func (c *ClientCore) Changes(id pdpb.RegionID) (pdpb.Changes, bool) {
	r := c.followed.regions[id]
	if r == nil || !r.acked {
		return pdpb.Changes{}, false
	}
	changes := r.changes
	changes.Through = c.stream.mark.Rev
	return changes, true
}

// take records a frame of the session.
func (f *followed) take(frame *Frame) {
	if len(f.regions) == 0 {
		return
	}
	for _, a := range frame.Acks {
		// A further acknowledgement says that the member has skipped items, or that the region has ended (M7).
		if r := f.regions[a.Region]; r != nil {
			f.named(r, frame)
			r.acked, r.changes.Since = true, frame.Mark.Rev
		}
	}
	for i := range frame.Items {
		if r := f.regions[frame.Items[i].Region]; r != nil {
			f.named(r, frame)
			r.changes.Last = max(r.changes.Last, lastChange(&frame.Items[i]))
		}
	}
}

// named records that a frame names a region, as that of its split or its end does.
func (f *followed) named(r *followedRegion, frame *Frame) {
	r.changes.Directory = frame.Dir
	if r.call != f.calls {
		f.unwanted++
	}
}

// lastChange returns the last revision that an item gives to its region, or 0 if it gives none.
func lastChange(it *pdpb.Item) mvcc.Revision {
	if it.Count == 0 && !slices.ContainsFunc(it.Decisions, func(d pdpb.Decision) bool { return d.Commit }) {
		return 0
	}
	return it.Last()
}

// restart begins a session, and drops the regions that are no longer wanted.
func (f *followed) restart() {
	maps.DeleteFunc(f.regions, func(_ pdpb.RegionID, r *followedRegion) bool { return r.call != f.calls })
	for _, r := range f.regions {
		r.acked = false
	}
	f.unwanted = 0
}

// lacks reports whether a region is wanted and not acknowledged.
func (f *followed) lacks(id pdpb.RegionID) bool {
	r := f.regions[id]
	return r != nil && !r.acked && r.call == f.calls
}

// appendLacking appends all such regions, in no order.
func (f *followed) appendLacking(ids []pdpb.RegionID) []pdpb.RegionID {
	for id := range f.regions {
		if f.lacks(id) {
			ids = append(ids, id)
		}
	}
	return ids
}
