package router

import (
	"context"
	"errors"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/internal/raftid"
	"braid/internal/stage"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region/regionpb"
	"braid/router/txn"
)

func (j *txnJob) wantsDirect(context.Context) bool {
	return len(j.homes) == 0 && !j.unregistered && txn.CanPrepareDirect(j.req) && j.r.direct.Allow()
}

// tryDirect makes a direct attempt, and a second one if the first lacked only registrations for its leases.
// The budget hears of the last, so that new leases do not suspend the direct attempts of other clients.
func (j *txnJob) tryDirect(ctx context.Context, a *attempt) (*pb.TxnResponse, error) {
	a.out.fill = func(rev mvcc.Revision) *pb.TxnResponse { return txn.DirectResponse(j.req, rev) }
	resp, err := a.runDirect(ctx, j.planDirect)
	if a.again && codeOf(err) == regionpb.WritesNothing {
		registered, failure := j.registerForDirect(ctx)
		a.again = failure == nil && !registered
		if failure != nil {
			return nil, failure
		}
		if registered {
			resp, err = a.runDirect(ctx, j.planDirect)
		}
	}
	if a.c != nil {
		a.r.direct.Record(a.c.Result().Outcome)
	}
	return resp, err
}

func (j *txnJob) planDirect(id pdpb.AttemptID, fence pdpb.Fence, leaderOf func(*pdpb.Descriptor) raftid.StoreID) []txn.DirectCall {
	regions := j.r.oracle.Regions()
	return txn.PlanDirect(j.req, id, fence, func(key []byte) (*pdpb.Descriptor, bool) { return find(regions, key) }, leaderOf)
}

// wantsDirect is false if the keys must be seen before they are deleted: to permit that, or to claim disk space.
func (j *revokeJob) wantsDirect(ctx context.Context) bool {
	r := j.r
	if permit, _ := ctx.Value(keysPermitKey{}).(KeysPermit); permit != nil || len(j.spans) == 0 || r.opts.Space != nil && r.opts.Space.Short() {
		return false
	}
	// An error is for the attempt that locks first, which plans again.
	_, err := j.core.PlanSpans(directory(r.oracle.Regions()), j.spans)
	return err == nil && j.core.Direct() != nil && r.directRevocations.Allow()
}

func (j *revokeJob) tryDirect(ctx context.Context, a *attempt) (*pb.TxnResponse, error) {
	a.out.fill = revocationResponse
	resp, err := a.runDirect(ctx, j.core.PlanDirect)
	if a.c != nil {
		j.r.directRevocations.Record(a.c.Result().Outcome)
	}
	return resp, err
}

// errRegisterFirst means that a write was not executed, and needs a separate registration. It never leaves propose.
var errRegisterFirst = errors.New("router: register the region first")

// registerDirect executes a write in one attempt with its region's registration for a lease, which saves a cut (L14).
func (p *proposer) registerDirect(ctx context.Context, lease int64) (*pb.TxnResponse, error) {
	r, w := p.r, p.write
	if w.Txn == nil || len(w.Tokens) > 0 || !txn.CanRegisterDirect(w.Txn, lease) || !r.directRegistrations.Allow() {
		return nil, errRegisterFirst
	}
	defer stage.Enter(ctx, stage.Other)
	// A pointer into p would move the proposer of every write to the heap.
	hold := p.hold
	defer func() { p.hold = hold }()
	a := &attempt{r: r, hold: &hold, fence: w.Fence}
	a.out.fill = func(rev mvcc.Revision) *pb.TxnResponse { return txn.DirectResponse(w.Txn, rev) }
	regions := r.oracle.Regions()
	regionOf := func(key []byte) (*pdpb.Descriptor, bool) { return find(regions, key) }
	resp, err := a.runDirect(ctx, func(id pdpb.AttemptID, fence pdpb.Fence, leaderOf func(*pdpb.Descriptor) raftid.StoreID) []txn.DirectCall {
		return txn.PlanRegistration(w.Txn, lease, id, fence, regionOf, leaderOf)
	})
	if a.c != nil {
		r.directRegistrations.Record(a.c.Result().Outcome)
	}
	if a.again {
		return nil, errRegisterFirst
	}
	return resp, err
}

// directPlan returns the calls of a direct attempt, or nil if a region or a leader is unknown.
type directPlan func(id pdpb.AttemptID, fence pdpb.Fence, leaderOf func(*pdpb.Descriptor) raftid.StoreID) []txn.DirectCall

// runDirect is run for a direct attempt. a.out.fill makes its response.
func (a *attempt) runDirect(ctx context.Context, plan directPlan) (_ *pb.TxnResponse, err error) {
	r := a.r
	if a.id, err = r.oracle.Attempt(ctx, false); err != nil {
		a.again = readAgain(err)
		return nil, err
	}
	a.lockID = a.id
	calls := plan(a.id, a.fence, r.leaders.LeaderStore)
	if calls == nil {
		a.again = true
		return nil, regionpb.ErrorOf(regionpb.NotLeader)
	}
	stage.Enter(ctx, stage.TxnCommit)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	replies := make(chan reply, len(calls))
	a.c = txn.NewDirect(len(calls))
	for todo := a.c.Start(); a.c.Result().Outcome == txn.Open; {
		if len(todo) == 0 {
			p, ok := nextReply(ctx, replies)
			if ok {
				todo = a.c.Prepared(p.part, p.rev, p.err)
			} else {
				todo = a.c.GiveUp(ctx.Err())
			}
			continue
		}
		do := todo[0]
		switch todo = todo[1:]; do.Kind {
		case txn.Prepare:
			call := &calls[do.Part]
			r.leaders.PrepareDirect(ctx, call.Store, &call.Request, func(rev mvcc.Revision, err error) { replies <- reply{part: do.Part, rev: rev, err: err} })
		case txn.AskAbort:
			todo = append(todo, a.c.Asked(a.abort(ctx))...)
		}
	}
	return a.finish(ctx)
}
