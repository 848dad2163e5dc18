package region

import (
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/internal/raftid"
	"braid/mvcc"
	"braid/region/regionpb"
)

// An ordinary attempt takes two round trips: it locks, and then sends each participant its effects. A direct attempt
// sends each participant the request itself, and the leader locks, evaluates and prepares it in one step (T7). That works
// only if each participant can evaluate its part alone. Otherwise it refuses, and an ordinary attempt follows.
//
// A part is one of three kinds:
//
//   - compares and puts of a transaction, which evaluatePuts handles;
//   - the record of a lease in its home region, for a put that is the lease's first in another region (evaluateRecord);
//   - either half of a revocation: the keys in one region, or the lease's record in its home (evaluateRevocation).

// directPrepare is a prepare whose effects the leader computes when it grants the lock (T7).
type directPrepare struct {
	txn        pb.TxnRequest
	revocation *regionpb.DirectRevocation // if not nil, in place of txn
	// registration, if not nil, is made with txn.
	registration *regionpb.DirectRegistration
	request      regionpb.PrepareRequest
	reply        func(mvcc.Revision, error)
}

// DirectLock returns the request with which Replica.Lock locks, evaluates and prepares one part of req for a coordinator
// on the store owner (T7). reply is called as Prepare.Reply is: with LockBusy if another attempt is in the way, and
// with WritesNothing if the success branch or the revocation cannot run here.
func DirectLock(owner raftid.StoreID, req *regionpb.DirectRequest, part *regionpb.DirectPart, reply func(mvcc.Revision, error)) *Lock {
	d := &directPrepare{
		txn:          pb.TxnRequest{Compare: part.Compares, Success: make([]*pb.RequestOp, len(part.Puts))},
		revocation:   req.Revocation,
		registration: req.Registration,
		request:      regionpb.PrepareRequest{Attempt: req.Attempt, Participants: req.Participants, Subs: part.Subs},
		reply:        reply,
	}
	ops := make([]struct {
		op  pb.RequestOp
		put pb.RequestOp_RequestPut
	}, len(part.Puts))
	for i, put := range part.Puts {
		ops[i].put.RequestPut, ops[i].op.Request = put, &ops[i].put
		d.txn.Success[i] = &ops[i].op
	}
	l := &Lock{
		Attempt: req.Attempt, Age: req.Attempt, Owner: owner, Epoch: part.Epoch, Fence: req.Fence,
		Now:    true, // participants lock in any order, so two attempts could wait for each other
		Spans:  d.lockSpans(part),
		Reply:  func(_ regionpb.LockGrant, refusal error) { reply(0, refusal) },
		direct: d,
	}
	if req.Revocation != nil && part.Region == req.Revocation.Home {
		l.Term = req.Revocation.Term
	}
	return l
}

// lockSpans returns the keys of a part, and the leases whose records or keys it changes.
func (d *directPrepare) lockSpans(part *regionpb.DirectPart) []regionpb.LockSpan {
	spans := make([]regionpb.LockSpan, 0, len(part.Compares)+len(part.Puts))
	spans = regionpb.AppendTxnLocks(spans, &d.txn, true)
	if d.revocation != nil {
		for _, lease := range d.revocation.Leases {
			spans = append(spans, regionpb.LockSpan{Lease: lease.ID, Exclusive: true})
		}
	}
	if d.registration != nil && part.Region == d.registration.Home {
		spans = append(spans, regionpb.LockSpan{Lease: d.registration.Lease, Exclusive: true})
	}
	return spans
}

// evaluateDirect returns the prepare for a lock that was just granted, or refuses it and returns nil.
// The caller reports ld.ev.err.
func (ld *leader) evaluateDirect(l *lock) *Prepare {
	d := l.direct
	l.direct, l.reply = nil, nil
	prepared := d.evaluate(ld, l)
	if !prepared {
		ld.locks.release(l.attempt)
		ld.cfg.Wake() // for the attempts that wait behind it
		d.reply(0, regionpb.ErrorOf(regionpb.WritesNothing))
		return nil
	}
	d.request.Lock = l.id
	return &Prepare{Request: &d.request, Reply: d.reply}
}

// evaluate fills in d.request, and reports whether it may be prepared.
func (d *directPrepare) evaluate(ld *leader, l *lock) bool {
	region := &ld.pos().Descriptor
	switch {
	case d.revocation != nil:
		return d.evaluateRevocation(ld, l)
	case d.registration == nil:
		return d.evaluatePuts(ld)
	case d.registration.Home == region.ID:
		return d.evaluateRecord(ld, l)
	case !d.registration.Keys.Covers(region.Span):
		return false // the lease's record would name only a part of this region
	}
	return d.evaluatePuts(ld)
}

// evaluatePuts sets the effects of a transaction's part, and reports whether it may be prepared.
func (d *directPrepare) evaluatePuts(ld *leader) bool {
	ld.ev.leases.tokens = nil
	if d.registration != nil {
		// The attempt commits only if the record names this region, which is what a token stands for.
		ld.ev.leases.tokens = []regionpb.LeaseToken{ld.ev.leases.token(d.registration.Lease)}
	}
	c := &command{}
	undo := ld.ov.mark()
	verdict, err := ld.ev.run(c, &d.txn)
	ld.ov.rollback(undo) // nobody may build on an undecided attempt
	ld.ev.leases.missing = false
	d.request.Effects, d.request.Records = c.effects, c.records
	if err != nil || verdict != evaluated || c.fault != nil {
		return false // the ordinary attempt waits, or reports the error
	}
	if !c.tmpl.resp.Succeeded {
		return false // the other participants have only the success branch
	}
	// The second put of a key would depend on a pending revision, which a prepare cannot express.
	return !slices.ContainsFunc(c.effects, func(f regionpb.Effect) bool { return f.CreateKind == regionpb.CreateResolve })
}

// evaluateRecord adds the other participant's span to the lease's record, and reports whether that may be prepared (L14).
func (d *directPrepare) evaluateRecord(ld *leader, l *lock) bool {
	lease, localKeys := d.registration.Lease, l.attached
	l.attached = nil
	if escalated(l.spans) || len(localKeys) > 0 {
		return false // the lock covers the lease's keys in this region, and the prepare would have to log them all
	}
	if !ld.pos().Descriptor.Span.Contains(regionpb.LeasePlace(lease)) {
		return false
	}
	record := ld.ev.leaseRecord(lease)
	if record == nil {
		return false
	}
	record.AddSpan(d.registration.Keys)
	d.request.Records = []regionpb.RecordEffect{{Key: regionpb.LeaseKey(lease), Value: record.Append(nil)}}
	return ld.ev.err == nil
}

// evaluateRevocation sets the effects and records of a revocation's part, and reports whether it may be prepared (L13).
func (d *directPrepare) evaluateRevocation(ld *leader, l *lock) bool {
	keys := l.attached
	l.attached = nil
	if escalated(l.spans) || len(keys) > ld.lim.BulkKeys {
		return false // too many keys for one entry
	}
	home := ld.pos().Descriptor.ID == d.revocation.Home
	if home && len(keys) > 0 {
		return false // each participant numbers its events from zero, so only one may have any
	}
	if home && !d.recordsFit(ld) {
		return false
	}
	d.deleteKeys(keys)
	d.deleteRecords(ld.pos().Descriptor.Span, home)
	return ld.ev.err == nil
}

func (d *directPrepare) deleteKeys(keys []regionpb.Attachment) {
	for i, k := range keys {
		d.request.Effects = append(d.request.Effects, regionpb.Effect{Key: k.Key, Delete: true, Detach: k.Lease})
		d.request.Subs = append(d.request.Subs, int64(i))
	}
}

// deleteRecords deletes the leases themselves in their home, and elsewhere the region's registrations for them.
func (d *directPrepare) deleteRecords(region mvcc.Span, home bool) {
	for _, lease := range d.revocation.Leases {
		key := regionpb.RegisteredKey(region.Start, lease.ID)
		if home {
			key = regionpb.LeaseKey(lease.ID)
		}
		d.request.Records = append(d.request.Records, regionpb.RecordEffect{Key: key})
	}
	// The engine writes sorted keys faster.
	slices.SortFunc(d.request.Records, func(a, b regionpb.RecordEffect) int { return a.Key.Compare(b.Key) })
}

// recordsFit reports whether this region has the record of every lease that is meant (L7), and the two participants
// cover all their registered spans (L2).
func (d *directPrepare) recordsFit(ld *leader) bool {
	leases := d.revocation.Leases
	local, remote := ld.pos().Descriptor.Span, d.revocation.Keys
	unlocked := func(s mvcc.Span) bool { return !local.Covers(s) && !remote.Covers(s) }
	for i, record := range ld.ev.leaseRecords(leases) {
		if record == nil || !local.Contains(regionpb.LeasePlace(leases[i].ID)) {
			return false
		}
		if slices.ContainsFunc(record.Spans, unlocked) {
			return false
		}
	}
	return true
}
