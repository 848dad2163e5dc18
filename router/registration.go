package router

import (
	"context"
	"errors"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/internal/budget"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region/regionpb"
)

// registerWorkers bounds the registrations that a transaction makes at a time. They share syncs and cuts, and the
// default --max-txn-ops takes four rounds.
const registerWorkers = 32

// errPermitOutdated ends registrations when the fence rises. The next attempt asks for a new permit.
var errPermitOutdated = errors.New("router: the permit is outdated")

// leasedPuts appends the puts on the path that name a lease, in request order.
func (w *path) leasedPuts(puts []*pb.PutRequest) []*pb.PutRequest {
	nested := w.nested
	for _, op := range w.ops {
		switch o := op.Request.(type) {
		case *pb.RequestOp_RequestPut:
			if o.RequestPut.Lease != 0 {
				puts = append(puts, o.RequestPut)
			}
		case *pb.RequestOp_RequestTxn:
			puts = nested[0].leasedPuts(puts)
			nested = nested[1:]
		}
	}
	return puts
}

// unregistered returns the registrations that a path lacks, each with the first put that needs it.
func (w *path) unregistered(ctx context.Context, r *Router, p point) (missingLeases, error) {
	puts := w.leasedPuts(nil)
	if len(puts) == 0 {
		return nil, nil
	}
	regions, seen := r.oracle.Regions(), map[leaseAt]bool{}
	var needed []missingLease
	for _, put := range puts {
		d, ok := find(regions, put.Key)
		if !ok {
			return nil, ErrNoRegion
		}
		if at := (leaseAt{d.ID, put.Lease}); !seen[at] {
			seen[at] = true
			needed = append(needed, missingLease{put.Key, at})
		}
	}
	found := make([]bool, len(needed))
	err := inParallel(ctx, r.opts.CountWorkers, len(needed), func(ctx context.Context, i int) (err error) {
		found[i], err = r.reader.attachable(ctx, p, mvcc.Key(needed[i].key), needed[i].lease)
		return err
	})
	if err != nil {
		return nil, err
	}
	var missing missingLeases
	for i, m := range needed {
		if !found[i] {
			missing = append(missing, m)
		}
	}
	return missing, nil
}

// registerForDirect makes the registrations that the success branch lacks, if the compares hold. It reports whether
// another direct attempt may succeed. It reads without locks, because that attempt checks everything again (T7).
func (j *txnJob) registerForDirect(ctx context.Context) (bool, error) {
	if !slices.ContainsFunc(j.req.Success, func(op *pb.RequestOp) bool { return op.GetRequestPut().GetLease() != 0 }) {
		return false, nil
	}
	err := j.r.at(ctx, false, nil, func(ctx context.Context, p point) error {
		defer budget.From(ctx).Reset()
		way, _, err := j.r.decide(ctx, p, wanted{}, j.req)
		if err == nil && way.succeeded {
			j.missing, err = way.unregistered(ctx, j.r, p)
		}
		return err
	})
	if err != nil || len(j.missing) == 0 {
		return false, err
	}
	_, err = j.between(ctx)
	return err == nil && len(j.homes) == 0, err
}

// between makes the missing registrations.
func (j *txnJob) between(ctx context.Context) (news bool, err error) {
	missing := j.missing
	j.missing = nil
	ctx, err = j.withFixedPermit(ctx)
	if err != nil {
		return false, err
	}
	notFound := make([]bool, len(missing))
	err = inParallel(ctx, registerWorkers, len(missing), func(ctx context.Context, i int) error {
		m := missing[i]
		if !j.tried[m.leaseAt] {
			Progress(ctx)
		}
		attach := &regionpb.LeaseCommand{Op: regionpb.LeaseAttach, ID: m.lease, Span: mvcc.Key(m.key)}
		_, err := j.r.propose(ctx, &regionpb.WriteRequest{Lease: attach})
		if codeOf(err) == regionpb.LeaseNotFound {
			notFound[i] = true
			return nil
		}
		return err
	})
	if err != nil && !errors.Is(err, errPermitOutdated) {
		return false, err
	}
	if i := slices.Index(notFound, true); i >= 0 {
		// Whether that matters depends on the branch that is taken, and it must be so at the same
		// point at which the branch is decided.
		j.homes = append(j.homes, missing[i].lease)
	}
	if j.tried == nil {
		j.tried = map[leaseAt]bool{}
	}
	for _, m := range missing {
		news = news || !j.tried[m.leaseAt]
		j.tried[m.leaseAt] = true
	}
	return news, nil
}

// withFixedPermit asks for a request's permit once, for all writes under the returned context. A Permit checks the
// whole request each time, and need not be safe for concurrent use. Leaders still refuse an outdated one (F5).
func (j *txnJob) withFixedPermit(ctx context.Context) (context.Context, error) {
	fence, err := j.r.permitted(ctx, 0)
	if err != nil {
		return nil, err
	}
	return WithPermit(ctx, func(_ context.Context, least pdpb.Fence) (pdpb.Fence, error) {
		if least > fence {
			return 0, errPermitOutdated
		}
		return fence, nil
	}), nil
}
