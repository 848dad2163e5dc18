package pin

import (
	"slices"
	"sync"
	"time"

	"braid/internal/raftid"
	"braid/mvcc"
	"braid/pd/pdpb"
)

// Table holds a store's pins, and decides from polls of the other members how far the store may collect. It has no
// clock or I/O, and is safe for concurrent use.
type Table struct {
	self raftid.StoreID

	mu   sync.Mutex
	held []mvcc.Revision
	gate gate
}

// NewTable returns a table without pins. ttl is how long the pins of an unreachable member last.
func NewTable(self raftid.StoreID, ttl time.Duration) *Table {
	return &Table{self: self, gate: gate{ttl: ttl}}
}

// Peers returns the members that a store polls.
func Peers(members *pdpb.Cluster, self raftid.StoreID) (peers []raftid.StoreID) {
	for _, m := range members.Members {
		if m.ID != self {
			peers = append(peers, m.ID)
		}
	}
	return peers
}

// Pin keeps every read point taken after this call readable until release. rev is a revision that the cluster has
// already reached.
func (t *Table) Pin(rev mvcc.Revision) (release func()) {
	rev = max(rev, 1)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.held = append(t.held, rev)
	return sync.OnceFunc(func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		i := slices.Index(t.held, rev)
		t.held = slices.Delete(t.held, i, i+1)
	})
}

// Oldest returns the store's oldest pin, or 0.
func (t *Table) Oldest() mvcc.Revision {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.held) == 0 {
		return 0
	}
	return slices.Min(t.held)
}

// Allowed returns how far the store may collect. It never decreases. A compaction above it needs a poll.
func (t *Table) Allowed() mvcc.Revision {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.gate.limit
}

// Advance takes a poll of all Peers that began after the compaction at floor was known, and adds the store's own
// pins. It returns the reports of pins below floor. An urgent poll is one that a client waits for; now is monotonic.
func (t *Table) Advance(floor mvcc.Revision, peers []Report, urgent bool, now time.Duration) (blocking []Report) {
	reports := append(slices.Clone(peers), Report{Store: t.self, Oldest: t.Oldest()})
	t.mu.Lock()
	defer t.mu.Unlock()
	t.gate.advance(floor, reports, urgent, now)
	return slices.DeleteFunc(reports, func(r Report) bool { return r.Oldest == 0 || r.Oldest >= floor })
}
