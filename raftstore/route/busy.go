package route

import "braid/internal/raftid"

// A store that is short of CPU pauses on all of its connections at once. That looks like a failed link, but a detour
// ends at the same store, and costs it more CPU.

const (
	// delayTicks is what each delayed tick adds to the time for which a store counts as busy. One delay alone does
	// not make it busy, since every machine has those.
	delayTicks = 20
	// busyTicks bounds that time. Short delays are frequent while long ones occur.
	busyTicks = 80
)

// Delayed records that a tick had to wait for this store's CPU.
func (t *Table) Delayed() { t.busy = min(t.busy+delayTicks, delayTicks+busyTicks) }

// Busy reports whether several recent ticks were delayed. Probes tell the peers.
func (t *Table) Busy() bool { return t.busy > delayTicks }

// SetPeerBusy records the peer's own result of Busy.
func (t *Table) SetPeerBusy(id raftid.StoreID, busy bool) {
	if p := t.peers[id]; p != nil {
		p.busy = busy
	}
}

// PeerBusy returns what SetPeerBusy has recorded.
func (t *Table) PeerBusy(id raftid.StoreID) bool {
	p := t.peers[id]
	return p != nil && p.busy
}

// Patience returns for how many ticks open streams should stay on a route that has stopped working. It is zero unless
// a busy peer explains the silence. A closed link needs no explanation.
func (t *Table) Patience(id raftid.StoreID) int {
	p := t.peers[id]
	if p != nil && p.busy && p.links[Outgoing].timedOut {
		return SuspectTicks
	}
	return 0
}

// Answered records a response to a call. It counts like one to a probe only if the peer is busy, because the request
// may have arrived a while ago. A store that cannot write still answers calls, but it does not acknowledge probes. So
// Answered reports whether the response counts and also shows that the peer is healthy.
func (t *Table) Answered(id raftid.StoreID) bool {
	if p := t.peers[id]; p == nil || !p.busy {
		return false
	}
	t.Responded(id)
	l := t.outgoing(id)
	l.answered = probeTicks
	return l.acknowledged > 0
}
