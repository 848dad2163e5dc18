package region

import (
	"cmp"
	"fmt"
	"slices"

	"braid/internal/raftid"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/raftstore"
	"braid/region/regionpb"
)

// The life of a region's part in a transaction over several regions:
//
//	lock     the leader grants all spans at once, when the earlier writes to them are applied
//	read     the coordinator takes a read point and reads the locked keys there. The grant itself
//	         describes single keys, and the leases that the attempt revokes
//	prepare  the leader of the lock's term puts effects and locks into the log, with all participants (T1, T2)
//	report   once committed, the prepare is a fact of the report's interval (P2)
//	apply    once ordered, it is in the position of every replica: prepared (D1)
//	decide   an item brings the decision after its entries (P3): a commit's effects become the
//	         events of its revision, the locks end, the coordinator is answered
//
// A prepared part whose decision does not come asks pd for an abort (T6).

// Lock asks for an attempt's locks in this region.
type Lock struct {
	Attempt pdpb.AttemptID
	Age     pdpb.AttemptID      // the transaction's first attempt; lower ones go first
	Owner   raftid.StoreID      // where its coordinator runs
	Spans   []regionpb.LockSpan // must not change any more
	Epoch   uint64              // if not 0: of the region to which all of Spans belong
	Term    uint64              // if not 0: only a leader of that term may grant (L5)
	Heads   bool                // the grant is to include the metadata of single keys
	Now     bool                // refused with LockBusy rather than made to wait for another attempt (T5)
	Fence   pdpb.Fence          // the fence at which it was authorized (F5)
	// Reply is called exactly once and must not block, when the locks are granted or never will be.
	Reply func(regionpb.LockGrant, error)

	direct *directPrepare // takes the grant instead of Reply
	ahead  *ReadAhead
}

// Prepare asks the leader that granted a lock to prepare the attempt.
type Prepare struct {
	Request *regionpb.PrepareRequest // must not change any more
	// Reply is called exactly once and must not block: with the revision of the commit, or an
	// error. Unknown leaves the outcome open; after Aborted the attempt is aborted; after any other
	// this region is not prepared and never will be.
	Reply func(mvcc.Revision, error)
}

// txnRequest is a request that concerns the lock table. Exactly one of the fields before waited is set.
type txnRequest struct {
	split   *Split
	freeze  *freeze
	lock    *Lock
	prepare *Prepare
	release pdpb.AttemptID
	renew   pdpb.AttemptID
	down    raftid.StoreID
	waited  int // ticks for which a split has waited for the quorum
}

func (q *txnRequest) refuse(err *regionpb.Error) {
	switch {
	case q.lock != nil:
		q.lock.Reply(regionpb.LockGrant{}, err)
	case q.prepare != nil:
		q.prepare.Reply(0, err)
	case q.split != nil:
		q.split.Reply(err)
	case q.freeze != nil:
		q.freeze.done(err)
	}
}

// Lock hands a request to the leader.
func (m *mailbox) Lock(l *Lock) {
	l.ahead = m.aheadOfLock(l)
	m.addTxn(txnRequest{lock: l})
}

// Prepare hands a request to the leader.
func (m *mailbox) Prepare(p *Prepare) { m.addTxn(txnRequest{prepare: p}) }

// Release gives up an attempt's lock, unless it is used for a prepare already.
func (m *mailbox) Release(attempt pdpb.AttemptID) { m.addTxn(txnRequest{release: attempt}) }

// Renew restarts the lifetime of an attempt's lock, if it is still granted (T10).
func (m *mailbox) Renew(attempt pdpb.AttemptID) { m.addTxn(txnRequest{renew: attempt}) }

// OwnerDown releases the locks of the coordinators on a failed store, and asks pd to abort their prepared attempts.
// A coordinator that is alive after all is refused when it prepares (T1).
func (m *mailbox) OwnerDown(store raftid.StoreID) { m.addTxn(txnRequest{down: store}) }

// refuseTxns empties the lock table at the end of a term, and refuses the requests for locks and prepares.
func (ld *leader) refuseTxns(err *regionpb.Error) {
	for _, w := range ld.locks.end() {
		w.reply(regionpb.LockGrant{}, err)
	}
	txns := ld.txns
	ld.txns = nil
	for i := range txns {
		txns[i].refuse(err)
	}
}

// serveTxns expires locks, takes new requests, grants what it can, and proposes the prepares.
func (ld *leader) serveTxns(h raftstore.Handle, ticks int) {
	if ld.locks.term != ld.role.Term {
		ld.locks.begin(ld.role.Term, ld.pos().Prepared, ld.lim)
	}
	if ld.locks.empty() && len(ld.txns) == 0 {
		return
	}
	ld.beginEvaluation()
	late, orphans := ld.locks.tick(ticks, ld.inflight.empty() || ld.applied.sweeping(), ld.lim)
	for _, l := range late {
		l.reply(regionpb.LockGrant{}, regionpb.ErrorOf(regionpb.LockLost))
	}
	for _, id := range orphans {
		if ld.cfg.Abort != nil {
			ld.cfg.Abort(id)
		}
	}
	txns := ld.txns
	ld.txns = nil
	var prepares []*Prepare
	for i := range txns {
		switch q := &txns[i]; {
		case q.lock != nil:
			ld.takeLock(q.lock)
		case q.prepare != nil:
			prepares = append(prepares, q.prepare)
		case q.split != nil && ld.pacer.Lags(ld.clock):
			if q.waited += ticks; q.waited > ld.lim.LockWaitTicksMax {
				q.refuse(regionpb.ErrorOf(regionpb.TooManyRequests))
			} else {
				ld.txns = append(ld.txns, *q)
			}
		case q.split != nil:
			ld.takeSplit(q.split)
		case q.freeze != nil:
			ld.takeFreeze(q.freeze)
		case q.renew != 0:
			ld.locks.renew(q.renew)
		case q.down != 0:
			ld.ownerDown(q.down)
		default:
			ld.takeRelease(q.release)
		}
	}
	prepares = append(prepares, ld.grantLocks(h)...)
	held := len(ld.locks.held)
	for len(prepares) > 0 && ld.err == nil && !ld.gatheringPrepares(prepares) {
		n := ld.proposePrepares(h, prepares)
		if n == 0 {
			break
		}
		prepares = prepares[n:]
	}
	for _, p := range prepares {
		ld.txns = append(ld.txns, txnRequest{prepare: p}) // gathering, no room in flight, or the role is about to change
	}
	if len(ld.locks.held) < held {
		ld.cfg.Wake() // a refused prepare has released its lock
	}
}

// grantLocks serves the waiting lock requests, and returns the prepares of the direct ones.
func (ld *leader) grantLocks(h raftstore.Handle) (prepares []*Prepare) {
	ld.ev.left = ld.lim.TurnKeysMax
	granted, refused := ld.locks.grant(grantRules{fence: ld.fence(), withKeys: ld.withKeys, quiet: ld.inflight.empty(), inFlight: ld.inFlight, goesFirst: ld.goesFirst})
	for _, l := range refused {
		l.reply(regionpb.LockGrant{}, regionpb.ErrorOf(l.refused))
	}
	for _, l := range granted {
		if l.freeze != nil {
			ld.proposeFreeze(h, l)
			continue
		}
		if l.split != nil {
			ld.proposeSplit(h, l)
			continue
		}
		for i := range l.spans {
			if l.spans[i].Exclusive {
				ld.ev.leases.revokeToken(l.spans[i].Lease)
			}
		}
		if l.direct != nil {
			if p := ld.evaluateDirect(l); p != nil {
				prepares = append(prepares, p)
			}
			continue
		}
		l.reply(ld.granted(l), nil)
		l.reply = nil
	}
	if ld.ev.err != nil {
		ld.err = fmt.Errorf("granting locks: %w", ld.ev.err)
	}
	return prepares
}

func (ld *leader) takeLock(q *Lock) {
	if q.Term != 0 && q.Term != ld.role.Term {
		q.Reply(regionpb.LockGrant{}, regionpb.ErrorOf(regionpb.LeaseTermOver))
		return
	}
	d := ld.pos().Descriptor
	if q.Epoch != 0 && q.Epoch != d.Epoch ||
		slices.ContainsFunc(q.Spans, func(s regionpb.LockSpan) bool { return s.Lease == 0 && !d.Span.Covers(s.Span) }) {
		q.Reply(regionpb.LockGrant{}, &regionpb.Error{Code: regionpb.EpochMismatch, Descriptor: &d})
		return
	}
	if ld.locks.len() >= ld.lim.LocksMax {
		q.Reply(regionpb.LockGrant{}, regionpb.ErrorOf(regionpb.TooManyRequests))
		return
	}
	if !ld.locks.request(&lock{attempt: q.Attempt, age: q.Age, owner: q.Owner, since: ld.clock, spans: q.Spans, heads: q.Heads, now: q.Now, fence: q.Fence, direct: q.direct, ahead: q.ahead, reply: q.Reply}) {
		q.Reply(regionpb.LockGrant{}, regionpb.ErrorOf(regionpb.LockLost))
	}
}

func (ld *leader) takeRelease(attempt pdpb.AttemptID) {
	if l := ld.locks.cancel(attempt); l != nil {
		l.reply(regionpb.LockGrant{}, regionpb.ErrorOf(regionpb.LockLost))
	}
	// A release frees only the attempt's own lock (A3). Once its prepare is in the log, only a decision does.
	if l := ld.locks.find(attempt); l != nil && l.state == lockGranted {
		ld.locks.release(attempt)
	}
}

// ownerDown serves OwnerDown. It asks for aborts at once, without the usual wait (T6).
func (ld *leader) ownerDown(store raftid.StoreID) {
	for _, attempt := range ld.locks.ownedBy(store) {
		ld.takeRelease(attempt)
		if l := ld.locks.find(attempt); l != nil && l.state >= lockProposed && ld.cfg.Abort != nil {
			ld.cfg.Abort(attempt)
		}
	}
}

// Locks lists the holders and waiters of locks. Only the group's owner may call it.
func (r *Replica) Locks() string { return r.leader.locks.String() }

// inFlight reports whether a lock on spans must wait for writes that are evaluated and not applied.
func (ld *leader) inFlight(spans []regionpb.LockSpan) bool {
	if ld.ev.err != nil {
		return true // a lease's keys could not be read
	}
	for i := range spans {
		if l := spans[i].Lease; l == 0 && ld.ov.any(spans[i].Span) || l != 0 && ld.ov.leasePending(ld.pos().Descriptor.Span.Start, l, spans[i].Exclusive) {
			return true
		}
	}
	return false
}

// goesFirst reports whether the n-th waiter, which wants a lock on spans, must yield to a write that has waited long.
func (ld *leader) goesFirst(spans []regionpb.LockSpan, n int) bool {
	var set spanSet
	for made, i := false, 0; i < len(ld.queue); i++ {
		if w := ld.queue[i]; ld.aged(w) {
			if !made {
				set, made = newSpanSet(spans), true
			}
			if set.conflicts(w.spans()) && ld.waitersBefore(w) <= n {
				return true
			}
		}
	}
	return false
}

// spans returns the keys and leases that a write uses, and caches them.
func (w *Write) spans() []regionpb.LockSpan {
	if w.locks == nil && w.Lease != nil {
		w.locks = leaseLocks(w.Lease)
	} else if w.locks == nil {
		w.locks = regionpb.AppendTxnLocks(nil, w.Txn, true)
	}
	return w.locks
}

func (ld *leader) aged(w *Write) bool { return ld.clock-w.since > ld.lim.StandBackTicks }

// waitersBefore returns how many of the waiters for locks go before a write.
func (ld *leader) waitersBefore(w *Write) int {
	if !ld.aged(w) {
		return len(ld.locks.waiting)
	}
	return ld.locks.before(w.since)
}

// blocked reports whether a write must wait for a lock of a transaction over several regions.
func (ld *leader) blocked(w *Write) bool {
	if ld.locks.empty() {
		return false
	}
	spans := w.spans()
	if w.Lease != nil && w.Lease.Op == regionpb.LeaseRevoke {
		// Which keys it deletes may change while it waits.
		spans, _ = ld.withKeys(spans)
	}
	return ld.locks.inFront(spans, ld.waitersBefore(w))
}

// proposePrepares puts the first of some prepares into one entry and proposes it in the same step.
// It returns how many it has proposed or refused, which is 0 if nothing can be proposed now.
func (ld *leader) proposePrepares(h raftstore.Handle, list []*Prepare) (taken int) {
	if ld.full() {
		return 0
	}
	p := &proposal{index: h.LastIndex() + 1, term: ld.role.Term}
	e := regionpb.Entry{Term: p.term, Index: p.index, Fence: ld.fence()}
	bytes, bytesPrepared := 0, 0
	for i := range ld.pos().Prepared {
		bytesPrepared += ld.pos().Prepared[i].Size()
	}
	var used []*lock
	for _, q := range list {
		if len(e.Prepares) >= ld.lim.EntryCommandsMax || (bytes >= ld.lim.EntryBytesMax && bytes > 0) {
			break
		}
		taken++
		l := ld.locks.find(cmp.Or(q.Request.LockedAs, q.Request.Attempt))
		// The coordinator's reads are still valid only if it has held the lock ever since (T1).
		if l == nil || l.state != lockGranted || l.id != q.Request.Lock {
			q.Reply(0, regionpb.ErrorOf(regionpb.LockLost))
			continue
		}
		l.attempt = q.Request.Attempt
		x := regionpb.Prepared{Attempt: l.attempt, Participants: q.Request.Participants, Locks: l.spans,
			Effects: q.Request.Effects, Subs: q.Request.Subs, Records: q.Request.Records}
		size, refusal := x.Size(), regionpb.Code(0)
		if size > ld.lim.CommandBytesMax {
			refusal = regionpb.TooLarge
		} else if bytesPrepared+bytes+size > ld.lim.PreparedBytesMax && bytesPrepared+bytes > 0 {
			refusal = regionpb.TooManyRequests
		}
		if refusal != 0 {
			ld.locks.release(l.attempt) // the attempt never commits: others need not wait until its lock runs out
			q.Reply(0, regionpb.ErrorOf(refusal))
			continue
		}
		l.state = lockProposed // no second prepare of it
		bytes += size
		used = append(used, l)
		e.Prepares = append(e.Prepares, x)
		p.prepares = append(p.prepares, deciding{l.attempt, q.Reply})
	}
	if len(e.Prepares) == 0 {
		return taken
	}
	e.Seals = ld.nextSeals()
	p.bytes = bytes + 256*len(e.Prepares)
	p.participants = e.Prepares[0].Participants
	if !ld.propose(h, p, &e) {
		// The role is about to change, or Raft has too much in flight. These are certainly not prepared (E1).
		for i, l := range used {
			ld.locks.release(l.attempt)
			p.prepares[i].reply(0, regionpb.ErrorOf(regionpb.LockLost))
		}
	}
	return taken
}
