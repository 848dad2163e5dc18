package region

import (
	"cmp"

	"braid/internal/raftid"
	"braid/pd/pdpb"
	"braid/raftstore"
	"braid/raftstore/reconfig"
	"braid/region/keycount"
	"braid/region/regionpb"
)

// leader evaluates writes, grants locks and proposes entries. It reads the engine and the applier's progress, and
// changes neither: what it has proposed lives in its overlay until the applier has written it.
//
// It belongs to the group's owner. On a follower it is empty, apart from the proposals of earlier terms whose outcome
// is still open.
type leader struct {
	cfg *Config
	lim *Limits
	id  pdpb.RegionID

	applied  appliedView
	log      logView
	dequeued func(n, bytes int) // frees the room of writes and metaWrites in the mailbox

	role  raftstore.Role
	clock int   // ticks so far
	err   error // a failure that the replica cannot survive; work returns it

	// These requests wait, in the order of their arrival.
	queue []*Write
	metas []*metaWrite
	txns  []txnRequest

	ov       *overlay
	ev       evaluator
	locks    lockTable
	inflight inflight

	sealed    uint64   // the highest item that any entry of the log seals
	idleTicks int      // since the last proposal
	asked     pdpb.Cut // the mark that was asked for, askedAge ticks ago
	askedAge  int

	peers    *reconfig.Driver
	pacer    reconfig.Pacer
	counters leadCounters
}

// appliedView is the applier as the leader sees it.
type appliedView interface {
	// position returns the applied position, which must not be changed.
	position() *Position
	// resolved returns how far the replica is resolved, with the fence and the compaction revision in force there.
	resolved() pdpb.Mark
	// sweeping reports whether a large operation is being applied.
	sweeping() bool
}

// logView is the applier's Intake as the leader sees it.
type logView interface {
	Last() uint64
	Committed() uint64
	Ordered() uint64
	OrdersItself() bool
	SealedInLog() uint64
	Seals(from uint64, max int) []pdpb.Item
}

func newLeader(cfg *Config, counts *keycount.Index, applied appliedView, log logView, peers *reconfig.Driver, dequeued func(n, bytes int)) *leader {
	return &leader{
		cfg: cfg, lim: &cfg.Limits, id: cfg.Position.Descriptor.ID, applied: applied, log: log, dequeued: dequeued,
		ov: newOverlay(), ev: evaluator{counts: counts}, peers: peers, pacer: reconfig.Pacer{HoldTicks: cfg.Limits.HoldTicks},
	}
}

func (ld *leader) pos() *Position { return ld.applied.position() }

// fence returns the fence with which entries are stamped (F2).
func (ld *leader) fence() pdpb.Fence { return ld.applied.resolved().Fence }

func (ld *leader) nextSeals() []pdpb.Item { return ld.log.Seals(ld.sealed+1, ld.lim.SealsMax) }

// accept takes the leader's share of the mail.
func (ld *leader) accept(m *mail) {
	for _, w := range m.writes {
		w.since = ld.clock
	}
	ld.queue = append(ld.queue, m.writes...)
	ld.metas = append(ld.metas, m.metas...)
	ld.txns = append(ld.txns, m.txns...)
	clear(m.writes)
	if !m.leading && len(ld.queue)+len(ld.metas)+len(ld.txns) > 0 {
		// They were admitted before the leadership was lost.
		ld.refuseAll(&regionpb.Error{Code: regionpb.NotLeader, Leader: m.leader})
	}
	ld.clock += m.ticks
}

// work is the leader's part of a turn. It returns true if it stopped at its budget.
func (ld *leader) work(h raftstore.Handle, ticks int) (again bool, err error) {
	if !ld.mayEvaluate(h) {
		return false, nil
	}
	if ld.askedAge += ticks; ld.askedAge > askMarkTicks {
		ld.asked = 0
	}
	ld.leadLeases()
	ld.serveTxns(h, ticks)
	if ld.err == nil && !ld.awaitsCut(h) {
		again, err = ld.proposeQueue(h)
	}
	if err == nil && ld.err == nil {
		ld.idleTicks += ticks
		ld.sealIdle(h)
	}
	return again, cmp.Or(err, ld.err)
}

// mayEvaluate reports whether this replica leads and has applied all earlier terms. Evaluation sees only applied state
// and this term's overlay, so it would miss any other entry (E2).
func (ld *leader) mayEvaluate(h raftstore.Handle) bool {
	if !ld.role.Leading {
		return false
	}
	if open, ok := h.Leading(); !ok || open != ld.role.Open || h.Term() != ld.role.Term {
		return false // the role has changed; Update will say so
	}
	return ld.pos().Index >= ld.role.Open
}

// setRole follows Raft's role. Refusals name the store leader. Proposals stay, because they may still commit (E6).
func (ld *leader) setRole(role raftstore.Role, leader raftid.StoreID) {
	was := ld.role
	ld.role = role
	if endsTerm(was, role) {
		ld.endLeases()
		ld.ov.reset()
		ld.refuseTxns(&regionpb.Error{Code: regionpb.NotLeader, Leader: leader})
	}
	if beginsTerm(was, role) {
		ld.sealed, ld.idleTicks = ld.log.SealedInLog(), 0
	}
	if !role.Leading {
		ld.refuseQueue(&regionpb.Error{Code: regionpb.NotLeader, Leader: leader})
	}
}

func (ld *leader) useRecent(t recentTerm) { ld.ev.recent = t }

// refuseAll refuses all requests that were not proposed.
func (ld *leader) refuseAll(err *regionpb.Error) {
	ld.refuseQueue(err)
	ld.refuseTxns(err)
}

// abandonProposals tells the clients of all proposals that the outcome is unknown.
func (ld *leader) abandonProposals() {
	for _, p := range ld.inflight.drain() {
		p.fail(regionpb.ErrorOf(regionpb.Unknown))
	}
	ld.ov.reset()
}

func (ld *leader) stop() {
	ld.peers.Stop()
	ld.abandonProposals()
}

func (ld *leader) idle() bool {
	return len(ld.queue)+len(ld.metas)+len(ld.txns) == 0 && ld.inflight.empty() && ld.locks.empty() && ld.peers.Idle()
}

// describe completes a status that the applier has started.
func (ld *leader) describe(s *status) {
	c, st := &ld.counters, &s.stats
	st.Evaluated, st.Deferred, st.Proposed, st.Seals = c.evaluated, c.deferred, c.proposed, c.seals
	st.Inflight, st.InflightSize, st.OverlayKeys = len(ld.inflight.list), ld.inflight.bytes, ld.ov.len()
	st.Locks, st.Pinned = ld.locks.len(), ld.locks.pinned()
	s.busy = s.busy || len(ld.queue) > 0 || !ld.inflight.empty() || ld.role.Leading && ld.hasTimers()
}

// hasTimers reports whether a lock may expire, a prepared attempt may need an abort, or an item waits for its seal.
func (ld *leader) hasTimers() bool {
	pos := ld.pos()
	return !ld.locks.empty() || len(ld.txns) > 0 || len(pos.Prepared) > 0 || !ld.log.OrdersItself() && ld.sealed < pos.Item
}

// The methods of applyListener follow.

func (ld *leader) takeProposal(index uint64) (at *proposal, passed []*proposal) {
	return ld.inflight.take(index)
}

func (ld *leader) batchVisible(index, term uint64) (lost []*proposal) {
	ld.ov.prune(index)
	// Other entries took their places, or a later leader's log lacks them.
	return append(ld.inflight.below(index+1), ld.inflight.superseded(term)...)
}

// itemApplied counts as progress for a split that waits for its lock. A slow worker may yet have to count the ticks
// for which the item's entries were in flight.
func (ld *leader) itemApplied() { ld.locks.ended++ }

// fenceRaised drops the overlay and the locks that are not prepared, so that nothing builds on void entries (F3).
func (ld *leader) fenceRaised(prepared []regionpb.Prepared) {
	ld.ov.reset()
	ld.locks.fence(prepared)
}

func (ld *leader) attemptPrepared(id pdpb.AttemptID) {
	if l := ld.locks.find(id); l != nil {
		l.state, l.ticks = lockPrepared, 0
	}
}

func (ld *leader) attemptDecided(id pdpb.AttemptID) { ld.locks.release(id) }

func (ld *leader) sweepBegins(commits []pdpb.Decision) {
	for _, p := range ld.inflight.list {
		replyEarly(p.prepares, commits)
	}
}

// splitApplied ends the split's lock, and refuses all waiters, whose keys may be the other region's now.
func (ld *leader) splitApplied(child pdpb.RegionID, left *pdpb.Descriptor) {
	ld.locks.release(pdpb.AttemptID(child))
	for _, w := range ld.locks.takeWaiting() {
		w.reply(regionpb.LockGrant{}, &regionpb.Error{Code: regionpb.EpochMismatch, Descriptor: left})
	}
}

func (ld *leader) leaseApplied(id int64, rec *regionpb.LeaseRecord) { ld.ev.leases.note(id, rec) }

func (ld *leader) orderHandedOver(sealed uint64) { ld.sealed = max(ld.sealed, sealed) }

func (ld *leader) leaseTerm() uint64 { return ld.ev.leases.term }
