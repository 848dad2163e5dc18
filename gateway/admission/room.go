package admission

import (
	"cmp"

	"github.com/google/btree"
)

// roomPlacesMin keeps a room usable under the tiny limits of tests. The smallest memory budget gives over a thousand.
const roomPlacesMin = 64

// room bounds requests that may wait for long. It groups them by tenant and then by flow, so that the longest queue
// can give up its newest request when the room is full.
type room struct {
	capacity      int64
	bytesPerPlace int64
	all           group
}

// group is a room's requests, or those of one tenant or flow. Its places are the sum of its children's or its
// requests', and it exists while that is positive.
type group struct {
	id       uint64
	places   int64
	parent   *group
	children map[uint64]*group
	bySize   *btree.BTreeG[*group]
	requests *btree.BTreeG[*Request] // of a flow
}

func newRoom(l Limits, places int64) *room {
	return &room{
		capacity:      max(places, roomPlacesMin),
		bytesPerPlace: max(l.Bytes/max(l.Requests, 1), 1),
	}
}

func bySize(a, b *group) bool {
	return cmp.Or(cmp.Compare(a.places, b.places), cmp.Compare(a.id, b.id)) < 0
}

func (g *group) child(id uint64) *group {
	if g.children == nil {
		g.children = map[uint64]*group{}
		g.bySize = btree.NewG(treeDegree, bySize)
	}
	c := g.children[id]
	if c == nil {
		c = &group{id: id, parent: g}
		g.children[id] = c
	}
	return c
}

// grow changes the places of a group and its ancestors.
func (g *group) grow(places int64) {
	for ; g.parent != nil; g = g.parent {
		g.parent.bySize.Delete(g)
		g.places += places
		if g.places > 0 {
			g.parent.bySize.ReplaceOrInsert(g)
		} else {
			delete(g.parent.children, g.id)
		}
	}
	g.places += places
}

// placesOf counts a large request as many, so that one sum bounds both the requests and their bytes.
func (m *room) placesOf(r *Request) int64 { return 1 + r.Bytes/m.bytesPerPlace }

func (m *room) add(r *Request, tenant, flow uint64) {
	g := m.all.child(tenant).child(flow)
	if g.requests == nil {
		g.requests = btree.NewG(treeDegree, byArrival)
	}
	g.requests.ReplaceOrInsert(r)
	g.grow(m.placesOf(r))
	r.group = g
}

func (m *room) remove(r *Request) {
	r.group.requests.Delete(r)
	r.group.grow(-m.placesOf(r))
	r.group = nil
}

// excess returns the request to refuse next after newcomer was added, or nil if all may stay.
// crowded says that the room must shrink even within its capacity.
func (m *room) excess(newcomer *Request, crowded bool) *Request {
	if m.all.places <= m.capacity && !crowded {
		return nil
	}
	tenant, _ := m.all.bySize.Max()
	flow, _ := tenant.bySize.Max()
	newest, _ := flow.requests.Max()
	switch {
	case newest.state != Running:
		return newest
	case flow != newcomer.group && m.all.places <= m.capacity+m.capacity/4:
		// A request that runs cannot be refused, so shorter queues get the margin that light flows have in makeRoom.
		return nil
	}
	return newcomer
}
