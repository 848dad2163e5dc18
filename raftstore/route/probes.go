package route

import "braid/internal/raftid"

// A store probes each peer every two ticks. In full probing, each probe asks for a response, and pings test a second
// connection. On a steady link, cheaper evidence replaces both:
//
//   - Each probe acknowledges the peer's probes. That is enough while this store sends nothing else to the peer.
//   - While it does, only a response counts, because an acknowledgement may be a probe interval old.
//   - A busy peer's responses to calls count too; see Answered.
//
// A peer that does not acknowledge always gets full probing.
const (
	// probeTicks is the interval between probes.
	probeTicks = 2
	// lateTicks is the last tick at which a response can still prevent a suspicion. One tick less would be reached
	// by ordinary jitter.
	lateTicks = SuspectTicks
	// steadyTicks without a late probe or a slow ping end full probing.
	steadyTicks = 40
	// pingTicks separate the pings of a steady link. It is less than steadyTicks, so a slow link never seems steady.
	pingTicks = 36
	// usedPingTicks apply instead while the link is in use. The check for slow stores samples round trips as often.
	usedPingTicks = 8
	// usedTicks is how long a peer counts as in use after a message to it. It spans the pauses of a light load.
	usedTicks = 16
)

// evidence is what spares probing on an outgoing link. The fields but steady count ticks down to zero.
type evidence struct {
	acknowledged int // the peer's latest probe acknowledged ours, and its next is not late
	answered     int // a call had a response within a probe interval
	used         int
	untilPing    int
	steady       int // at most steadyTicks
}

func (e *evidence) relaxed() bool { return e.steady == steadyTicks }

func (e *evidence) tick(silent int) {
	e.acknowledged = max(e.acknowledged-1, 0)
	e.answered = max(e.answered-1, 0)
	e.used = max(e.used-1, 0)
	e.untilPing = max(e.untilPing-1, 0)
	e.steady = min(e.steady+1, steadyTicks)
	if e.acknowledged == 0 || silent >= lateTicks {
		e.steady = 0
	}
}

// outgoing returns the outgoing link if it is up, or else a scratch value.
func (t *Table) outgoing(id raftid.StoreID) *link {
	if p := t.peers[id]; p != nil && p.links[Outgoing].up {
		return &p.links[Outgoing]
	}
	return &link{}
}

// Acknowledges reports whether a probe to the peer should say that the peer's own probes arrive.
func (t *Table) Acknowledges(id raftid.StoreID) bool {
	p := t.peers[id]
	return p != nil && p.links[Incoming].up && p.links[Incoming].silent <= probeTicks
}

// Acknowledged records what a probe on the incoming link said about the outgoing one. It reports whether that counts
// as a response from the peer.
func (t *Table) Acknowledged(id raftid.StoreID, acknowledged bool) bool {
	l := t.outgoing(id)
	if !acknowledged {
		l.acknowledged, l.steady = 0, 0
		return false
	}
	l.acknowledged = lateTicks
	if l.used > 0 {
		return false
	}
	l.silent = 0
	return true
}

// Used records a message to the peer other than a probe or a ping. It reports whether to probe at once, because
// acknowledgements no longer count.
func (t *Table) Used(id raftid.StoreID) bool {
	l := t.outgoing(id)
	first := l.relaxed() && l.used == 0 && l.silent > 0
	l.used = usedTicks
	return first
}

// Slow records a round trip of more than a tick. Responses must then be in flight all the time to arrive in time.
func (t *Table) Slow(id raftid.StoreID) { t.outgoing(id).steady = 0 }

// Late reports whether the outgoing link becomes unusable at the next tick, unless a probe or a ping is answered.
func (t *Table) Late(id raftid.StoreID) bool { return t.outgoing(id).silent == lateTicks }

// NeedsResponse reports whether the next probe must ask for a response.
func (t *Table) NeedsResponse(id raftid.StoreID) bool {
	l := t.outgoing(id)
	return !l.relaxed() || l.used > 0 && l.silent > 0
}

// TakePing reports whether to ping the peer in this probe interval, and assumes that the caller then does.
func (t *Table) TakePing(id raftid.StoreID) bool {
	l := t.outgoing(id)
	spared := l.relaxed() || l.acknowledged > 0 && l.answered > 0
	measured := l.used > 0 && !t.Busy() && !t.PeerBusy(id) // a busy store's round trips say nothing about the link
	due := l.untilPing == 0 || measured && l.untilPing <= pingTicks-usedPingTicks
	if spared && !due {
		return false
	}
	l.untilPing = pingTicks
	return true
}
