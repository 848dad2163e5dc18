package router

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/raftstore/raftid"
	"braid/region/regionpb"
	"braid/router/stage"
	"braid/router/txn"
)

// DirectStores is implemented by Stores that can lock, evaluate and prepare in one call (T7).
type DirectStores interface {
	// LeaderStore returns the store that presumably leads a region, or 0.
	LeaderStore(region *pdpb.Descriptor) raftid.StoreID
	// PrepareDirect sends a request without blocking. It calls reply once, with a result like that of Stores.Prepare,
	// and possibly after ctx has ended. reply must not block.
	PrepareDirect(ctx context.Context, store raftid.StoreID, req *regionpb.DirectRequest, reply func(mvcc.Revision, error))
}

func (r *Router) directEnabled() bool {
	return r.opts.Level != nil && r.opts.Level() >= pdpb.LevelDirect
}

// directTxn returns the job if it is a transaction that should begin with a direct attempt, or nil.
func (r *Router) directTxn(j job) *txnJob {
	t, ok := j.(*txnJob)
	if _, can := r.stores.(DirectStores); ok && can && r.directEnabled() && len(t.homes) == 0 && !t.unregistered && txn.CanPrepareDirect(t.req) && r.direct.Allow() {
		return t
	}
	return nil
}

// tryDirect makes a direct attempt, and a second one if the first lacked only registrations for its leases.
// The budget hears of the last, so that new leases do not suspend the direct attempts of other clients.
func (a *attempt) tryDirect(ctx context.Context, j *txnJob) (*pb.TxnResponse, error) {
	resp, err := a.runDirect(ctx, j.req)
	if a.again && codeOf(err) == regionpb.WritesNothing {
		registered, failure := j.registerForDirect(ctx)
		a.again = failure == nil && !registered
		if failure != nil {
			return nil, failure
		}
		if registered {
			resp, err = a.runDirect(ctx, j.req)
		}
	}
	if a.c != nil {
		a.r.direct.Record(a.c.Result().Outcome)
	}
	return resp, err
}

// runDirect is run for a direct attempt.
func (a *attempt) runDirect(ctx context.Context, req *pb.TxnRequest) (_ *pb.TxnResponse, err error) {
	r, stores := a.r, a.r.stores.(DirectStores)
	if a.id, err = r.oracle.Attempt(ctx, false); err != nil {
		a.again = readAgain(err)
		return nil, err
	}
	a.lockID = a.id
	regions := r.oracle.Regions()
	calls := txn.PlanDirect(req, a.id, a.fence, func(key []byte) (*pdpb.Descriptor, bool) { return find(regions, key) }, stores.LeaderStore)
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
			select {
			case p := <-replies:
				todo = a.c.Prepared(p.part, p.rev, p.err)
			case <-ctx.Done():
				todo = a.c.GiveUp(ctx.Err())
			}
			continue
		}
		do := todo[0]
		switch todo = todo[1:]; do.Kind {
		case txn.Prepare:
			call := &calls[do.Part]
			stores.PrepareDirect(ctx, call.Store, &call.Request, func(rev mvcc.Revision, err error) { replies <- reply{part: do.Part, rev: rev, err: err} })
		case txn.AskAbort:
			todo = append(todo, a.c.Asked(a.abort(ctx))...)
		}
	}
	a.out.fill = func(rev mvcc.Revision) *pb.TxnResponse { return txn.DirectResponse(req, rev) }
	return a.finish(ctx)
}
