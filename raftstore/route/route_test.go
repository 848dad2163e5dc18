package route

import (
	"math/rand/v2"
	"testing"

	"braid/internal/raftid"
)

// mesh is a cluster of tables. dials[a][b] says that a can open a connection to b.
type mesh struct {
	tables []*Table
	dials  [][]bool
}

func id(i int) raftid.StoreID { return raftid.StoreID(i + 1) }

func newMesh(n int) *mesh {
	m := &mesh{}
	for a := range n {
		var peers []raftid.StoreID
		dials := make([]bool, n)
		for b := range n {
			if dials[b] = b != a; dials[b] {
				peers = append(peers, id(b))
			}
		}
		table := NewTable(id(a))
		table.SetPeers(peers)
		m.tables, m.dials = append(m.tables, table), append(m.dials, dials)
	}
	return m
}

func (m *mesh) run(ticks int) {
	for range ticks {
		for a, from := range m.tables {
			for b, to := range m.tables {
				if m.dials[a][b] {
					from.Probed(id(b), Outgoing, to.Missing())
					to.Probed(id(a), Incoming, from.Missing())
				}
			}
		}
		for _, table := range m.tables {
			table.Tick()
		}
	}
}

func (m *mesh) linked(a, b int) bool { return m.dials[a][b] || m.dials[b][a] }

func TestEveryPairWithinTwoLinksHasARoute(t *testing.T) {
	for seed := range uint64(200) {
		rng := rand.New(rand.NewPCG(seed, 0))
		n := 2 + rng.IntN(6)
		m := newMesh(n)
		for range 5 {
			for a := range n {
				for b := range n {
					m.dials[a][b] = a != b && rng.IntN(5) < 2
				}
			}
			m.run(2 * SuspectTicks)
			for a, table := range m.tables {
				for b := range n {
					if a == b {
						continue
					}
					exists := m.linked(a, b)
					for via := range n {
						exists = exists || m.linked(a, via) && m.linked(via, b)
					}
					r := table.Route(id(b))
					usable := m.dials[a][b]
					if via := int(r.Via) - 1; r.Via != 0 {
						usable = m.linked(a, via) && m.linked(via, b)
					} else if r.Reverse {
						usable = m.dials[b][a]
					}
					if usable != exists || table.Works(id(b), r) != exists {
						t.Fatalf("seed %d: %d reaches %d by %q, usable %v, in %v", seed, a, b, r, usable, m.dials)
					}
				}
			}
		}
	}
}

func TestUnstableLinkDoesNotTakeTrafficBack(t *testing.T) {
	m := newMesh(3)
	m.run(returnTicks)
	for range 3 {
		m.dials[0][1], m.dials[1][0] = false, false
		m.run(SuspectTicks + 1)
		m.dials[0][1], m.dials[1][0] = true, true
		m.run(returnTicks - 1)
		if r := m.tables[0].Route(id(1)); r.Via != id(2) {
			t.Fatalf("route %q", r)
		}
	}
	m.run(1)
	if r := m.tables[0].Route(id(1)); r != Direct {
		t.Fatalf("route %q over a stable link", r)
	}
}
