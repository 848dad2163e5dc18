package regionclient

import (
	"errors"
	"slices"
	"sync"
	"time"

	"braid/internal/raftid"
	"braid/pd/pdpb"
	"braid/region/regionpb"
)

// hint is what the client believes about a region whose leader no local replica knows.
type hint struct {
	mu     sync.Mutex
	leader raftid.StoreID // 0 after a refusal that named none
	guess  raftid.StoreID // the last store chosen without evidence
	named  time.Time      // when a store last named the leader
}

// avoidedHintFor is how long a hint at an avoided store counts. That store is giving up its leaders, and its refusal, which
// would say so, may wait behind a narrow link for longer than any request (K8).
const avoidedHintFor = time.Second

func (c *Client) avoids(store raftid.StoreID) bool { return c.cfg.Avoid != nil && c.cfg.Avoid(store) }

// Leader returns the store to send a region's writes to, or 0, and whether the local replica leads.
// Unless a local replica knows the leader, the result is a guess that Learn corrects.
func (c *Client) Leader(d *pdpb.Descriptor) (leader raftid.StoreID, local bool) {
	if leader, local = c.cfg.Local.Leader(d.ID); local {
		return leader, true
	}
	// A replica that the directory no longer lists does not hear of new leaders.
	if _, member := d.PeerOn(c.cfg.Self); member && votes(d, leader) {
		return leader, false
	}
	// An up-to-date voter hears of the next leader first. A guess might be the store that just
	// failed, which would leave the outcome of a write unknown.
	if leader == 0 && votes(d, c.cfg.Self) && c.cfg.Local.Epoch(d.ID) >= d.Epoch {
		return 0, false
	}
	return c.guess(d), false
}

// guess returns the hinted store if it is still a live peer. Otherwise it takes the voters in turn,
// so that one that knows no leader, or a wrong one, cannot hold up the region's requests.
func (c *Client) guess(d *pdpb.Descriptor) raftid.StoreID {
	h := c.hintOf(d.ID)
	h.mu.Lock()
	defer h.mu.Unlock()
	stale := c.avoids(h.leader) && time.Since(h.named) > avoidedHintFor
	if _, member := d.PeerOn(h.leader); member && c.reachable(h.leader) && !stale {
		return h.leader
	}
	next := slices.IndexFunc(d.Peers, func(p pdpb.Peer) bool { return p.Store == h.guess }) + 1
	for i := range d.Peers {
		if p := d.Peers[(next+i)%len(d.Peers)]; p.Role != pdpb.Learner && c.reachable(p.Store) {
			h.leader, h.guess = p.Store, p.Store
			return p.Store
		}
	}
	return 0
}

// Learn records the leader that a store named when it refused a request, or 0 if it named none.
func (c *Client) Learn(id pdpb.RegionID, leader raftid.StoreID) {
	h := c.hintOf(id)
	h.mu.Lock()
	defer h.mu.Unlock()
	h.leader, h.named = leader, time.Now()
}

// observe learns from the error of a request to a presumed leader.
func (c *Client) observe(d *pdpb.Descriptor, err error) {
	re, ok := errors.AsType[*regionpb.Error](err)
	if !ok {
		return
	}
	switch re.Code {
	case regionpb.NotLeader, regionpb.RegionNotFound, regionpb.Stopped:
		c.Learn(d.ID, re.Leader)
	case regionpb.EpochMismatch:
		// A lagging or uninitialized replica reports its old epoch whether or not it leads.
		if re.Descriptor != nil && re.Descriptor.Epoch < d.Epoch {
			c.Learn(d.ID, 0)
		}
	}
}

func (c *Client) hintOf(id pdpb.RegionID) *hint {
	h, ok := c.hints.Load(id)
	if !ok {
		c.pruneHints()
		h, _ = c.hints.LoadOrStore(id, &hint{})
	}
	return h.(*hint)
}

// pruneHints deletes the hints of regions that no longer exist. It walks the directory once per as
// many new hints as there are regions.
func (c *Client) pruneHints() {
	regions := c.cfg.Regions()
	if c.newHints.Add(1) <= int64(len(regions)) {
		return
	}
	c.newHints.Store(0)
	exists := make(map[pdpb.RegionID]bool, len(regions))
	for i := range regions {
		exists[regions[i].ID] = true
	}
	for id := range c.hints.Range {
		if !exists[id.(pdpb.RegionID)] {
			c.hints.Delete(id)
		}
	}
}

// reachable reports whether store is another store that is up.
func (c *Client) reachable(store raftid.StoreID) bool {
	return store != c.cfg.Self && c.cfg.Network.Alive(store)
}

// votes reports whether a store has a voter of the region, in either half of a joint configuration.
func votes(d *pdpb.Descriptor, store raftid.StoreID) bool {
	p, ok := d.PeerOn(store)
	return ok && p.Role != pdpb.Learner
}
