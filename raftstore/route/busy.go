package route

import "braid/raftstore/raftid"

// A store that is short of CPU pauses on all of its connections at once. That looks like a failed link, but a detour
// ends at the same store, and costs it more CPU.

// busyTicks is how long a store counts as busy after a delayed tick. Short delays are frequent while long ones occur.
const busyTicks = 80

// Delayed records that a tick had to wait for this store's CPU.
func (t *Table) Delayed() { t.busy = busyTicks }

// Busy reports whether a recent tick was delayed. Probes tell the peers.
func (t *Table) Busy() bool { return t.busy > 0 }

// SetPeerBusy records the peer's own result of Busy.
func (t *Table) SetPeerBusy(id raftid.StoreID, busy bool) {
	if p := t.peers[id]; p != nil {
		p.busy = busy
	}
}

// Patience returns for how many ticks open streams should stay on a route that has stopped working. It is zero unless
// a busy store explains the silence. A closed link needs no explanation.
func (t *Table) Patience(id raftid.StoreID) int {
	p := t.peers[id]
	if p != nil && (p.busy || t.Busy()) && p.links[Outgoing].timedOut {
		return SuspectTicks
	}
	return 0
}
