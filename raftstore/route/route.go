// Package route chooses how a store reaches each peer: directly, over connections that the peer opens, or
// through one other store.
//
// One relay is enough to match etcd, which serves clients only on members that have a link to its leader: any two
// of those members are at most two links apart.
//
// A Table is a deterministic core. Its owner probes the links, calls Tick at regular intervals and serializes
// all calls.
package route

import (
	"fmt"
	"slices"

	"braid/internal/raftid"
)

// Route is a path to a peer. The zero value is a connection that this store opens to the peer.
type Route struct {
	// Reverse is set if the peer opens the connection, at this store's request.
	Reverse bool
	// Via is the relay, or 0.
	Via raftid.StoreID
}

// Direct is the route of a healthy network.
var Direct Route

// String describes the route in logs.
func (r Route) String() string {
	switch {
	case r.Via != 0:
		return fmt.Sprintf("via %s", r.Via)
	case r.Reverse:
		return "reverse"
	}
	return "direct"
}

// Direction says which store opened a link. Every link carries traffic both ways.
type Direction int

// The directions.
const (
	Outgoing Direction = iota
	Incoming
)

const (
	// SuspectTicks without a probe make a link unusable. A wrong suspicion costs only a detour.
	SuspectTicks = 4
	// settleTicks keep a starting peer, whose links come up one by one, from being reached by a detour.
	settleTicks = 2
	// returnTicks is how long a direct link must work before it replaces a working detour, so that a lossy
	// link does not take the traffic back between its stalls.
	returnTicks = 40
)

type link struct {
	up       bool
	timedOut bool // it went down by silence, and was not closed
	silent   int  // ticks since the last probe
	age      int  // ticks since it came up, at most returnTicks
	evidence      // only of an outgoing link
}

func (l *link) settled() bool { return l.up && l.age >= settleTicks }

type peer struct {
	links   [2]link
	missing []raftid.StoreID // sorted
	route   Route
	busy    bool
}

func (p *peer) adjacent() bool { return p.links[Outgoing].settled() || p.links[Incoming].settled() }

// Table holds one store's links and routes.
type Table struct {
	self  raftid.StoreID
	ids   []raftid.StoreID // sorted
	peers map[raftid.StoreID]*peer
	busy  int // ticks left
}

// NewTable returns a table without peers.
func NewTable(self raftid.StoreID) *Table { return &Table{self: self} }

// SetPeers replaces the set of peers, and keeps the state of those that remain.
func (t *Table) SetPeers(ids []raftid.StoreID) {
	peers := make(map[raftid.StoreID]*peer, len(ids))
	for _, id := range ids {
		if peers[id] = t.peers[id]; peers[id] == nil {
			peers[id] = new(peer)
		}
	}
	t.ids, t.peers = slices.Sorted(slices.Values(ids)), peers
}

// Probed records that a link works in both directions, and the peer's own result of Missing.
func (t *Table) Probed(id raftid.StoreID, d Direction, missing []raftid.StoreID) {
	if p := t.peers[id]; p != nil {
		p.links[d] = link{up: true, age: p.links[d].age, evidence: p.links[d].evidence}
		p.missing = slices.Sorted(slices.Values(missing))
	}
}

// Responded records a response on another connection that this store has opened. It counts for the outgoing link
// unless that is closed, because packet loss and a busy peer delay one connection more than another.
func (t *Table) Responded(id raftid.StoreID) {
	p := t.peers[id]
	if p == nil {
		return
	}
	if p.links[Outgoing].timedOut {
		p.links[Outgoing] = link{up: true}
	}
	p.links[Outgoing].silent = 0
}

// Broken records that a link was closed.
func (t *Table) Broken(id raftid.StoreID, d Direction) {
	if p := t.peers[id]; p != nil {
		p.links[d] = link{}
	}
}

// Missing returns the peers that this store cannot relay to. The list is empty in a healthy cluster of any size.
func (t *Table) Missing() (missing []raftid.StoreID) {
	for _, id := range t.ids {
		if !t.peers[id].adjacent() {
			missing = append(missing, id)
		}
	}
	return missing
}

// Tick ages the links and chooses the routes.
func (t *Table) Tick() {
	t.busy = max(t.busy-1, 0)
	for _, p := range t.peers {
		for d := range p.links {
			l := &p.links[d]
			if !l.up {
				continue
			}
			if l.silent++; l.silent > SuspectTicks {
				*l = link{timedOut: true}
			} else {
				l.age = min(l.age+1, returnTicks)
				l.evidence.tick(l.silent)
			}
		}
	}
	for id, p := range t.peers {
		p.route = t.choose(id, p)
	}
}

func (t *Table) choose(id raftid.StoreID, p *peer) Route {
	if t.Works(id, p.route) && p.links[Outgoing].age < returnTicks {
		return p.route
	}
	// If the outgoing link has timed out, the incoming one is probably about to. A relay is then the safer choice.
	hop := t.Hop(id)
	if t.Works(id, hop) && !(hop.Reverse && p.links[Outgoing].timedOut) {
		return hop
	}
	// Each pair starts its search at another store, which spreads the relayed traffic.
	first := int((uint64(t.self) + uint64(id)) % uint64(len(t.ids)))
	for i := range t.ids {
		if r := (Route{Via: t.ids[(first+i)%len(t.ids)]}); t.Works(id, r) {
			return r
		}
	}
	return hop
}

// Route returns the route chosen at the last tick. It is Direct if none works, or if the peer does not probe links.
func (t *Table) Route(id raftid.StoreID) Route {
	if p := t.peers[id]; p != nil {
		return p.route
	}
	return Direct
}

// Hop returns the route to a peer without a relay. Both parts of a relayed route use it, so routes cannot loop.
func (t *Table) Hop(id raftid.StoreID) Route {
	p := t.peers[id]
	return Route{Reverse: p != nil && !p.links[Outgoing].up && p.links[Incoming].settled()}
}

// Works reports whether all links of a route were probed recently.
func (t *Table) Works(id raftid.StoreID, r Route) bool {
	p := t.peers[id]
	switch {
	case p == nil || r.Via == id:
		return false
	case r.Via != 0:
		relay := t.peers[r.Via]
		if relay == nil || !relay.adjacent() {
			return false
		}
		_, missing := slices.BinarySearch(relay.missing, id)
		return !missing
	case r.Reverse:
		return p.links[Incoming].settled()
	}
	return p.links[Outgoing].up
}
