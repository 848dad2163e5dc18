package order

import (
	"slices"

	"braid/mvcc"
	"braid/pd/pdpb"
)

// TrackIdle reports whether a replica that has applied an item is resolved through the stream's mark (S2). If so, it
// is also resolved through each revision that TakeWoken returns, until that names its region.
func (c *Client) TrackIdle(id pdpb.RegionID, applied uint64) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.core.trackIdle(id, applied)
}

// TakeWoken returns the revision of the stream's mark, and the IDs of the tracked regions that got an item or lost
// their subscription since the last call. It has one caller per store.
func (c *Client) TakeWoken() (rev mvcc.Revision, regions []uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.core.takeWoken()
}

func (c *ClientCore) trackIdle(id pdpb.RegionID, applied uint64) bool {
	mark, newest, ok := c.State(id)
	if !ok || !c.subs[id].acked || mark != c.stream.mark || applied < newest {
		return false
	}
	c.subs[id].idle = true
	return true
}

func (c *ClientCore) takeWoken() (mvcc.Revision, []uint64) {
	woken := c.woken
	c.woken = nil
	slices.Sort(woken) // a new session adds them in the order of a map
	return c.stream.mark.Rev, woken
}

// wake must accompany every change of a region's State other than the stream's mark.
func (c *ClientCore) wake(s *sub) {
	if s.idle {
		s.idle = false
		c.woken = append(c.woken, uint64(s.id))
	}
}
