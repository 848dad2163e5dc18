package txn

import (
	"slices"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/internal/raftid"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region/regionpb"
)

// A refusal wastes the other participants' prepares, so large transactions lock first.
const (
	directOpsMax   = 256
	directBytesMax = 1 << 20
)

// NewDirect returns the coordinator of a direct attempt (T7). Its parts are the calls from PlanDirect, and it asks
// only for Prepare, AskAbort and Done.
func NewDirect(calls int) *Coordinator {
	return &Coordinator{parts: make([]partState, calls), direct: true}
}

// CanPrepareDirect reports whether each region can evaluate its share of req alone, and the response follows from the
// revision. A range compare does not qualify, because its result depends on whether any region has a key.
func CanPrepareDirect(req *pb.TxnRequest) bool {
	if len(req.Success) == 0 || len(req.Compare)+len(req.Success) > directOpsMax {
		return false
	}
	size := 0
	for _, c := range req.Compare {
		if len(c.RangeEnd) > 0 {
			return false
		}
		size += len(c.Key) + len(c.GetValue())
	}
	for _, op := range req.Success {
		put := op.GetRequestPut()
		if put == nil || put.PrevKv || put.IgnoreValue {
			return false
		}
		size += len(put.Key) + len(put.Value)
	}
	return size <= directBytesMax
}

// DirectCall is a direct attempt's request to one store.
type DirectCall struct {
	Store   raftid.StoreID
	Request regionpb.DirectRequest
}

// PlanDirect divides a transaction that CanPrepareDirect by region, and the regions by their leaders' stores. It
// returns nil if a region or a leader is unknown.
func PlanDirect(req *pb.TxnRequest, attempt pdpb.AttemptID, fence pdpb.Fence,
	regionOf func(key []byte) (*pdpb.Descriptor, bool), leaderOf func(*pdpb.Descriptor) raftid.StoreID) []DirectCall {
	type place struct{ call, part int }
	var calls []DirectCall
	var participants []pdpb.RegionID
	places := map[pdpb.RegionID]place{}
	partOf := func(key []byte) *regionpb.DirectPart {
		d, ok := regionOf(key)
		if !ok {
			return nil
		}
		at, ok := places[d.ID]
		if !ok {
			store := leaderOf(d)
			if store == 0 {
				return nil
			}
			if at.call = slices.IndexFunc(calls, func(c DirectCall) bool { return c.Store == store }); at.call < 0 {
				at.call, calls = len(calls), append(calls, DirectCall{Store: store})
			}
			r := &calls[at.call].Request
			at.part, r.Parts = len(r.Parts), append(r.Parts, regionpb.DirectPart{Region: d.ID, Epoch: d.Epoch})
			places[d.ID], participants = at, append(participants, d.ID)
		}
		return &calls[at.call].Request.Parts[at.part]
	}
	for _, c := range req.Compare {
		p := partOf(c.Key)
		if p == nil {
			return nil
		}
		p.Compares = append(p.Compares, c)
	}
	for i, op := range req.Success {
		put := op.GetRequestPut()
		p := partOf(put.Key)
		if p == nil {
			return nil
		}
		p.Puts, p.Subs = append(p.Puts, put), append(p.Subs, int64(i))
	}
	slices.Sort(participants)
	for i := range calls {
		r := &calls[i].Request
		r.Attempt, r.Fence, r.Participants = attempt, fence, participants
	}
	return calls
}

// CanRegisterDirect reports whether a direct attempt can register a region for all leases of req, which takes one (L14).
func CanRegisterDirect(req *pb.TxnRequest, lease int64) bool {
	hasAnother := func(op *pb.RequestOp) bool {
		id := op.GetRequestPut().GetLease()
		return id != 0 && id != lease
	}
	return CanPrepareDirect(req) && !slices.ContainsFunc(req.Success, hasAnother)
}

// PlanRegistration is PlanDirect for a transaction whose keys lie in a region that is not registered for a lease yet.
// The lease's record takes part too (L14). It returns nil unless that makes two participants.
func PlanRegistration(req *pb.TxnRequest, lease int64, attempt pdpb.AttemptID, fence pdpb.Fence,
	regionOf func(key []byte) (*pdpb.Descriptor, bool), leaderOf func(*pdpb.Descriptor) raftid.StoreID) []DirectCall {
	calls := PlanDirect(req, attempt, fence, regionOf, leaderOf)
	if calls == nil || len(calls[0].Request.Participants) != 1 {
		return nil
	}
	keys, haveKeys := regionOf(req.Success[0].GetRequestPut().Key)
	home, haveHome := regionOf(regionpb.LeasePlace(lease))
	if !haveKeys || !haveHome || home.ID == keys.ID {
		return nil
	}
	store := leaderOf(home)
	if store == 0 {
		return nil
	}
	if store != calls[0].Store {
		calls = append(calls, DirectCall{Store: store, Request: regionpb.DirectRequest{Attempt: attempt, Fence: fence}})
	}
	last := &calls[len(calls)-1].Request
	last.Parts = append(last.Parts, regionpb.DirectPart{Region: home.ID, Epoch: home.Epoch})
	for i := range calls {
		r := &calls[i].Request
		r.Participants = []pdpb.RegionID{min(home.ID, keys.ID), max(home.ID, keys.ID)}
		r.Registration = &regionpb.DirectRegistration{Lease: lease, Home: home.ID, Keys: keys.Span}
	}
	return calls
}

// Direct returns the planned revocation as a direct attempt takes it, or nil unless it has two participants, one of
// which has all records (L13).
func (v *Revocation) Direct() *regionpb.DirectRevocation {
	if len(v.parts) != 2 {
		return nil
	}
	home, other := &v.parts[0].Region, &v.parts[1].Region
	if !home.Span.Contains(regionpb.LeasePlace(v.Leases[0].ID)) {
		home, other = other, home
	}
	if slices.ContainsFunc(v.Leases, func(l regionpb.LeaseLeft) bool { return !home.Span.Contains(regionpb.LeasePlace(l.ID)) }) {
		return nil
	}
	return &regionpb.DirectRevocation{Leases: v.Leases, Term: v.Term, Home: home.ID, Keys: other.Span}
}

// PlanDirect divides the participants of a revocation whose Direct is not nil by their leaders' stores. It returns nil
// if a leader is unknown.
func (v *Revocation) PlanDirect(attempt pdpb.AttemptID, fence pdpb.Fence, leaderOf func(*pdpb.Descriptor) raftid.StoreID) []DirectCall {
	a, b := v.parts[0].Region.ID, v.parts[1].Region.ID
	request := regionpb.DirectRequest{Attempt: attempt, Fence: fence, Participants: []pdpb.RegionID{min(a, b), max(a, b)}, Revocation: v.Direct()}
	var calls []DirectCall
	for i := range v.parts {
		d := &v.parts[i].Region
		store := leaderOf(d)
		if store == 0 {
			return nil
		}
		if len(calls) == 0 || calls[0].Store != store {
			calls = append(calls, DirectCall{Store: store, Request: request})
		}
		r := &calls[len(calls)-1].Request
		r.Parts = append(r.Parts, regionpb.DirectPart{Region: d.ID, Epoch: d.Epoch})
	}
	return calls
}

// DirectResponse is the response to a transaction whose direct attempt committed at rev.
func DirectResponse(req *pb.TxnRequest, rev mvcc.Revision) *pb.TxnResponse {
	resp := &pb.TxnResponse{Header: &pb.ResponseHeader{Revision: int64(rev)}, Succeeded: true, Responses: make([]*pb.ResponseOp, len(req.Success))}
	for i := range resp.Responses {
		op, put := regionpb.NewPutResponse()
		resp.Responses[i], put.Header.Revision = op, int64(rev)
	}
	return resp
}

// The costs of DirectBudget, in which a skipped attempt repays 1. Direct attempts continue while fewer than one in five
// is refused. If all are refused, one transaction in 33 still makes one.
const (
	refusalCost  = 32
	commitCredit = 8
	debtLimit    = 8 * refusalCost
)

// DirectBudget suspends direct attempts while contention or failing compares make many of them abort. The zero value
// is ready for concurrent use.
type DirectBudget struct{ debt atomic.Int32 }

// Allow reports whether the next transaction should make a direct attempt.
func (b *DirectBudget) Allow() bool {
	if b.debt.Load() <= debtLimit {
		return true
	}
	b.add(-1)
	return false
}

// Record takes the outcome of a direct attempt.
func (b *DirectBudget) Record(o Outcome) {
	if o == Committed {
		b.add(-commitCredit)
	} else {
		b.add(refusalCost)
	}
}

func (b *DirectBudget) add(n int32) {
	for {
		old := b.debt.Load()
		if next := min(max(old+n, 0), 2*debtLimit); next == old || b.debt.CompareAndSwap(old, next) {
			return
		}
	}
}
