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
	txn     pb.TxnRequest
	request regionpb.PrepareRequest
	reply   func(mvcc.Revision, error)
}

// PrepareDirect locks, evaluates and prepares one part of req for a coordinator on the store owner (T7). reply is
// called as Prepare.Reply is: with LockBusy if another attempt is in the way, and with WritesNothing if the success
// branch cannot run here. Any goroutine.
func (r *Replica) PrepareDirect(owner raftid.StoreID, req *regionpb.DirectRequest, part *regionpb.DirectPart, reply func(mvcc.Revision, error)) {
	d := &directPrepare{
		txn:     pb.TxnRequest{Compare: part.Compares, Success: make([]*pb.RequestOp, len(part.Puts))},
		request: regionpb.PrepareRequest{Attempt: req.Attempt, Participants: req.Participants, Subs: part.Subs},
		reply:   reply,
	}
	for i, put := range part.Puts {
		d.txn.Success[i] = &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: put}}
	}
	r.Lock(&Lock{
		Attempt: req.Attempt, Age: req.Attempt, Owner: owner, Epoch: part.Epoch, Fence: req.Fence, Now: true, direct: d,
		Spans: regionpb.AppendTxnLocks(make([]regionpb.LockSpan, 0, len(part.Compares)+len(part.Puts)), &d.txn, true),
		Reply: func(_ regionpb.LockGrant, refusal error) { reply(0, refusal) },
	})
}

// evaluateDirect returns the prepare for a lock that was just granted, or refuses it and returns nil.
func (r *Replica) evaluateDirect(l *lock) *Prepare {
	d, c, undo := l.direct, &command{}, r.ov.mark()
	l.direct, l.reply = nil, nil
	v, err := r.ev.run(c, &d.txn) // the caller reports r.ev.err
	r.ov.rollback(undo)           // nobody may build on an undecided attempt
	r.ev.leases.missing = false
	ok := err == nil && v == evaluated && c.fault == nil && (c.tmpl.resp.Succeeded || r.cfg.Mutants.DirectNoFallback)
	// The second put of a key would depend on a pending revision, which a prepare cannot express.
	if !ok || slices.ContainsFunc(c.effects, func(f regionpb.Effect) bool { return f.CreateKind == regionpb.CreateResolve }) {
		r.locks.release(l.attempt)
		r.cfg.Wake() // for the attempts that wait behind it
		d.reply(0, regionpb.ErrorOf(regionpb.WritesNothing))
		return nil
	}
	d.request.Lock, d.request.Effects = l.id, c.effects
	return &Prepare{Request: &d.request, Reply: d.reply}
}
