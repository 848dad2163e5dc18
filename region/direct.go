package region

import (
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/mvcc"
	"braid/raftstore/raftid"
	"braid/region/regionpb"
)

// directPrepare is a prepare whose effects the leader computes when it grants the lock (T7).
type directPrepare struct {
	txn        pb.TxnRequest
	revocation *regionpb.DirectRevocation // if not nil, in place of txn
	// registration, if not nil, is made with txn.
	registration *regionpb.DirectRegistration
	request      regionpb.PrepareRequest
	reply        func(mvcc.Revision, error)
}

// PrepareDirect locks, evaluates and prepares one part of req for a coordinator on the store owner (T7). reply is
// called as Prepare.Reply is: with LockBusy if another attempt is in the way, and with WritesNothing if the success
// branch or the revocation cannot run here. Any goroutine.
func (r *Replica) PrepareDirect(owner raftid.StoreID, req *regionpb.DirectRequest, part *regionpb.DirectPart, reply func(mvcc.Revision, error)) {
	r.Lock(DirectLock(owner, req, part, reply))
}

// DirectLock returns the request with which Replica.Lock does what PrepareDirect does.
func DirectLock(owner raftid.StoreID, req *regionpb.DirectRequest, part *regionpb.DirectPart, reply func(mvcc.Revision, error)) *Lock {
	d := &directPrepare{
		txn:          pb.TxnRequest{Compare: part.Compares, Success: make([]*pb.RequestOp, len(part.Puts))},
		revocation:   req.Revocation,
		registration: req.Registration,
		request:      regionpb.PrepareRequest{Attempt: req.Attempt, Participants: req.Participants, Subs: part.Subs},
		reply:        reply,
	}
	for i, put := range part.Puts {
		d.txn.Success[i] = &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: put}}
	}
	l := &Lock{
		Attempt: req.Attempt, Age: req.Attempt, Owner: owner, Epoch: part.Epoch, Fence: req.Fence, Now: true, direct: d,
		Spans: regionpb.AppendTxnLocks(make([]regionpb.LockSpan, 0, len(part.Compares)+len(part.Puts)), &d.txn, true),
		Reply: func(_ regionpb.LockGrant, refusal error) { reply(0, refusal) },
	}
	if v := req.Revocation; v != nil {
		for _, lease := range v.Leases {
			l.Spans = append(l.Spans, regionpb.LockSpan{Lease: lease.ID, Exclusive: true})
		}
		if part.Region == v.Home {
			l.Term = v.Term
		}
	}
	if v := req.Registration; v != nil && part.Region == v.Home {
		l.Spans = append(l.Spans, regionpb.LockSpan{Lease: v.Lease, Exclusive: true})
	}
	return l
}

// evaluateDirect returns the prepare for a lock that was just granted, or refuses it and returns nil.
// The caller reports r.ev.err.
func (r *Replica) evaluateDirect(l *lock) *Prepare {
	d := l.direct
	l.direct, l.reply = nil, nil
	var ok bool
	switch {
	case d.revocation != nil:
		ok = d.evaluateRevocation(r, l)
	case d.registration == nil:
		ok = d.evaluatePuts(r)
	case d.registration.Home == r.pos.Descriptor.ID:
		ok = d.evaluateRecord(r, l)
	default:
		ok = d.registration.Keys.Covers(r.pos.Descriptor.Span) && d.evaluatePuts(r)
	}
	if !ok {
		r.locks.release(l.attempt)
		r.cfg.Wake() // for the attempts that wait behind it
		d.reply(0, regionpb.ErrorOf(regionpb.WritesNothing))
		return nil
	}
	d.request.Lock = l.id
	return &Prepare{Request: &d.request, Reply: d.reply}
}

// evaluatePuts sets the effects of a transaction's part, and reports whether it may be prepared.
func (d *directPrepare) evaluatePuts(r *Replica) bool {
	c, undo := &command{}, r.ov.mark()
	r.ev.leases.tokens = nil
	if d.registration != nil {
		// The attempt commits only if the record names this region, which is what a token stands for.
		r.ev.leases.tokens = []regionpb.LeaseToken{r.ev.leases.token(d.registration.Lease)}
	}
	v, err := r.ev.run(c, &d.txn)
	r.ov.rollback(undo) // nobody may build on an undecided attempt
	r.ev.leases.missing = false
	d.request.Effects, d.request.Records = c.effects, c.records
	ok := err == nil && v == evaluated && c.fault == nil && (c.tmpl.resp.Succeeded || r.cfg.Mutants.DirectNoFallback)
	// The second put of a key would depend on a pending revision, which a prepare cannot express.
	return ok && !slices.ContainsFunc(c.effects, func(f regionpb.Effect) bool { return f.CreateKind == regionpb.CreateResolve })
}

// evaluateRecord adds the other participant's span to the lease's record, and reports whether that may be prepared (L14).
func (d *directPrepare) evaluateRecord(r *Replica, l *lock) bool {
	v, keys := d.registration, l.attached
	l.attached = nil
	// The lock covers the lease's keys in this region, and the prepare would have to log them all.
	if escalated(l.spans) || len(keys) > 0 || !r.pos.Descriptor.Span.Contains(regionpb.LeasePlace(v.Lease)) {
		return false
	}
	rec := r.ev.leaseRecord(v.Lease)
	if rec == nil {
		return r.cfg.Mutants.DirectAnyLease
	}
	rec.AddSpan(v.Keys)
	d.request.Records = []regionpb.RecordEffect{{Key: regionpb.LeaseKey(v.Lease), Value: rec.Append(nil)}}
	return r.ev.err == nil
}

// evaluateRevocation sets the effects and records of a revocation's part, and reports whether it may be prepared (L13).
func (d *directPrepare) evaluateRevocation(r *Replica, l *lock) bool {
	v, keys := d.revocation, l.attached
	l.attached = nil
	home := r.pos.Descriptor.ID == v.Home
	if escalated(l.spans) || len(keys) > r.lim.BulkKeys {
		return false
	}
	// Each participant numbers its events from zero, so only one may have any.
	if home && (len(keys) > 0 && !r.cfg.Mutants.DirectHomeKeys || !d.recordsFit(r)) {
		return false
	}
	q := &d.request
	for i, k := range keys {
		q.Effects = append(q.Effects, regionpb.Effect{Key: k.Key, Delete: true, Detach: k.Lease})
		q.Subs = append(q.Subs, int64(i))
	}
	for _, lease := range v.Leases {
		key := regionpb.RegisteredKey(r.pos.Descriptor.Span.Start, lease.ID)
		if home {
			key = regionpb.LeaseKey(lease.ID)
		}
		q.Records = append(q.Records, regionpb.RecordEffect{Key: key})
	}
	// The engine writes sorted keys faster.
	slices.SortFunc(q.Records, func(a, b regionpb.RecordEffect) int { return a.Key.Compare(b.Key) })
	return r.ev.err == nil
}

// recordsFit reports whether this region has the record of every lease that is meant (L7), and the two participants
// cover all their registered spans (L2).
func (d *directPrepare) recordsFit(r *Replica) bool {
	v, span := d.revocation, r.pos.Descriptor.Span
	unlocked := func(s mvcc.Span) bool { return !span.Covers(s) && !v.Keys.Covers(s) && !r.cfg.Mutants.DirectAnySpans }
	for i, rec := range r.ev.leaseRecords(v.Leases) {
		if rec == nil || !span.Contains(regionpb.LeasePlace(v.Leases[i].ID)) || slices.ContainsFunc(rec.Spans, unlocked) {
			return false
		}
	}
	return true
}
