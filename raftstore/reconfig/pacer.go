package reconfig

import (
	"slices"

	"braid/internal/raftid"
	"braid/pd/pdpb"
	"braid/raftstore"
)

const (
	// A leader polls after both pollTicks and pollEntries, so that polls are a small part of its messages.
	pollTicks, pollEntries = 3, 8
	// A paced leader may be ahead of its quorum by aheadMin entries, plus what that applies in aheadTicks.
	aheadMin, aheadTicks = 2, 6
	// Pacing ends calmTicks after the quorum was last behind.
	calmTicks = 50
	// lagTicksMax bounds how long a split may leave the new region without a quorum.
	lagTicksMax = 20
)

// Pacer slows a leader's writes to the rate at which a quorum applies them (Z4). Raft only waits for followers to
// append, so their backlog would have no bound. Only the group's owner may use it.
//
// Within a term, applied never falls or exceeds the log, and limit only rises until it is lifted. Only Work ends a
// pause, and it then says so, or the held writes would wait for HoldTicks. A replica that does not lead holds nothing.
// Once the quorum has caught up, pacing and polling end within calmTicks and one poll.
type Pacer struct {
	// HoldTicks bounds the wait of a write, and that for a quorum's progress: waiting does not help followers that are
	// down or blocked. An overloaded one can take two seconds for a batch of entries.
	HoldTicks int

	term    uint64
	poll    raftstore.Poll
	polling bool
	// polled is the leader's applied index at the last regular poll, and recent that at the one before.
	polled, recent uint64
	// applied is the quorum's index.
	applied uint64
	// limit, unless zero, is the last index that writes may take.
	limit uint64
	// Ticks of the last regular poll, the last result, the quorum's last progress, and the end of pacing.
	polledAt, judgedAt, movedAt, until int
	// The leader applied mark at tick markedAt. The quorum took lag ticks to reach the mark before it.
	mark          uint64
	markedAt, lag int
}

// Holds reports whether a write that has waited for some ticks should wait on, given the log's last index.
func (p *Pacer) Holds(last uint64, waited int) bool {
	return p.limit != 0 && last >= p.limit && waited < p.HoldTicks
}

// Lags reports whether a quorum is seconds behind. A region that was split off now would have no leader for that long.
func (p *Pacer) Lags(clock int) bool {
	return clock < p.until && max(p.lag, clock-p.markedAt) > lagTicksMax
}

// Work is called like Driver.Work, with the ticks so far. It reports whether a pause has ended.
func (p *Pacer) Work(h raftstore.Handle, s State, clock int) (resumed bool) {
	was := p.Holds(h.LastIndex(), 0)
	if _, leading := h.Leading(); !leading || p.term != h.Term() {
		*p = Pacer{HoldTicks: p.HoldTicks, term: h.Term(), polled: s.Applied, polledAt: clock, markedAt: clock}
		return was
	}
	if p.polling {
		peers, final := h.PollResult(p.poll)
		applied, silent := quorumApplied(s.Descriptor, peers)
		if p.polling = applied < p.recent && silent && !final; !p.polling {
			p.judge(max(applied, p.applied), h.LastIndex(), clock)
			if p.applied >= p.mark {
				p.mark, p.markedAt, p.lag = s.Applied, clock, clock-p.markedAt
			}
		}
	}
	paused := p.Holds(h.LastIndex(), 0)
	switch {
	case p.polling:
	case clock >= p.polledAt+pollTicks && (p.limit != 0 || s.Applied >= p.polled+pollEntries):
		p.poll, p.polling, p.polledAt, p.recent, p.polled = h.PollPeers(), true, clock, p.polled, s.Applied
	case paused && clock > p.judgedAt:
		p.poll, p.polling = h.PollPeers(), true
	}
	return was && !paused
}

func (p *Pacer) judge(applied, last uint64, clock int) {
	if applied > p.applied {
		p.movedAt = clock
	}
	if applied < p.recent {
		p.until = clock + calmTicks
	}
	switch {
	case clock >= p.until || applied < p.recent && clock >= p.movedAt+p.HoldTicks:
		p.limit = 0
	case p.limit == 0:
		p.limit = last + 1
	default:
		p.limit = max(p.limit, applied+aheadMin+(applied-p.applied)*aheadTicks/uint64(max(clock-p.judgedAt, pollTicks)))
	}
	p.applied, p.judgedAt = applied, clock
}

// quorumApplied returns the highest index that a quorum is known to have applied, and whether a replica has not responded.
func quorumApplied(d *pdpb.Descriptor, peers []raftstore.PeerProgress) (index uint64, silent bool) {
	for _, candidate := range peers {
		silent = silent || candidate.State == raftstore.StateUnknown
		if candidate.Applied > index && d.QuorumOf(func(store raftid.StoreID) bool {
			peer, _ := d.PeerOn(store)
			return slices.ContainsFunc(peers, func(p raftstore.PeerProgress) bool {
				return p.Replica == peer.Replica && p.Applied >= candidate.Applied
			})
		}) {
			index = candidate.Applied
		}
	}
	return index, silent
}
