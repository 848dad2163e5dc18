package router

import (
	"context"
	"errors"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/pd/pdpb"
	"braid/region/regionpb"
)

// tokensMax is how many lease tokens a write collects. Each costs another try, and all end with the leader's term.
// A transaction that needs more uses attempts, whose registrations last but cost one more commit each.
const tokensMax = 4

// propose executes a write, and repeats it while it is certain to have had no effect and the request's time lasts.
// Only a registration is also repeated when its outcome is unknown.
func (r *Router) propose(ctx context.Context, w *regionpb.WriteRequest) (*pb.TxnResponse, error) {
	p := proposer{r: r, write: w, backoff: r.backoff(), hold: fenceHold{take: r.opts.HoldFence}}
	defer p.hold.end()
	for {
		p.sent = time.Now()
		resp, err := r.proposeOnce(ctx, p.write)
		if err != nil {
			resp, err = p.handle(ctx, err)
		}
		switch err {
		case errProposeAgain:
			continue
		case nil:
			r.told.raise(resp.Header.GetRevision())
			r.leaseReads.horizon.noteWrite(w.Txn, resp.Header.GetRevision())
		}
		return resp, err
	}
}

// errProposeAgain means that a proposer's write is ready for another try. It never leaves propose.
var errProposeAgain = errors.New("router: propose the write again")

// proposer is the state of one write between its tries.
type proposer struct {
	r        *Router
	write    *regionpb.WriteRequest
	backoff  backoff
	hold     fenceHold
	sent     time.Time // when the last try began
	tokens   int       // that the write had after its last registration
	restarts int       // of the request timeout
}

// handle takes the error of a try. It executes the write in another way, prepares the next try, or gives up.
func (p *proposer) handle(ctx context.Context, err error) (*pb.TxnResponse, error) {
	r, w, code := p.r, p.write, codeOf(err)
	token, unregistered := notRegistered(err)
	switch {
	case code == regionpb.WritesNothing:
		return p.read(ctx)
	case errors.Is(err, errSeveral), code == regionpb.Large && w.Lease == nil:
		return p.attempts(ctx, &txnJob{r: r, req: w.Txn})
	case code == regionpb.LeaseSpread, code == regionpb.Large:
		return p.attempts(ctx, r.newRevokeJob(w.Lease.Leases(), w.Lease.Term, registeredSpans(err)))
	case unregistered && len(w.Tokens) >= tokensMax:
		return p.attempts(ctx, &txnJob{r: r, req: w.Txn, unregistered: true})
	case unregistered:
		if resp, err := p.registerDirect(ctx, token.Lease); err != errRegisterFirst {
			return resp, err
		}
		return p.register(ctx, token)
	case notExecuted(err):
		return nil, p.pause(ctx, code)
	case isRegistration(w) && (code == regionpb.Unknown || errors.Is(err, ErrUnknownOutcome)):
		return nil, p.pause(ctx, 0)
	}
	return nil, err
}

// isRegistration reports whether a write only registers a region for a lease (L3). A second execution changes nothing
// that a client sees, and the client's own write has not been executed yet, so an unknown outcome need not fail it.
func isRegistration(w *regionpb.WriteRequest) bool {
	return w.Lease != nil && (w.Lease.Op == regionpb.LeaseRegister || w.Lease.Op == regionpb.LeaseAttach)
}

// attempts executes the write as a transaction, which holds the fence itself if it has to.
func (p *proposer) attempts(ctx context.Context, j job) (*pb.TxnResponse, error) {
	p.hold.end()
	return p.r.attempts(ctx, j)
}

// read serves a transaction that would have written nothing at its leader. A read point is also within the request's
// time, so its result is valid if it too takes a branch that only reads.
func (p *proposer) read(ctx context.Context) (*pb.TxnResponse, error) {
	resp, err := p.r.readTxn(ctx, p.write.Txn)
	if !errors.Is(err, errWrites) {
		return resp, err
	}
	p.write = new(*p.write)
	p.write.IfWrites = false
	return nil, errProposeAgain
}

// register adds the write's region to a lease's record, and the leader's token to the write.
func (p *proposer) register(ctx context.Context, token regionpb.LeaseToken) (*pb.TxnResponse, error) {
	r, txn := p.r, p.write.Txn
	next, err := r.register(ctx, p.write, token)
	if codeOf(err) == regionpb.LeaseNotFound && txn != nil && compares(txn) {
		// Whether that matters depends on the branch, which must be chosen while the lease's record is locked.
		return p.attempts(ctx, &txnJob{r: r, req: txn, homes: []int64{token.Lease}})
	}
	if err != nil {
		return nil, err
	}
	// A token that replaces another means that the lease is being revoked, or that there is a new leader.
	if len(next.Tokens) == p.tokens {
		if err := p.backoff.wait(ctx); err != nil {
			return nil, err
		}
	}
	p.write, p.tokens = next, len(next.Tokens)
	return nil, errProposeAgain
}

// pause backs off after a try that had no effect. code is 0 unless a region refused it.
func (p *proposer) pause(ctx context.Context, code regionpb.Code) error {
	// Otherwise the delays at successive leaders could add up to a timeout (Z4).
	if p.restarts < timeoutRestartsMax && code != 0 && time.Since(p.sent) > p.r.opts.RequestTimeout/heldDivisor {
		p.restarts++
		Progress(ctx)
	}
	p.hold.onRefusal(code)
	if err := p.backoff.wait(ctx); err != nil {
		return err
	}
	p.write = new(*p.write) // the receiver may still hold the last one
	if code == regionpb.FenceRaised {
		p.write.Fence++ // so that the permit is checked against a newer fence
	}
	return errProposeAgain
}

func (r *Router) proposeOnce(ctx context.Context, w *regionpb.WriteRequest) (*pb.TxnResponse, error) {
	if r.mustClaim(w) {
		return nil, regionpb.ErrorOf(regionpb.Large)
	}
	var d *pdpb.Descriptor
	var err error
	if w.Lease != nil {
		d, err = leaseWrite(r.oracle.Regions(), w.Lease)
	} else {
		d, err = place(r.oracle.Regions(), w.Txn)
	}
	if err != nil {
		return nil, err
	}
	w.Fence, err = r.permitted(ctx, w.Fence)
	if err != nil {
		return nil, err
	}
	w.Region, w.Epoch = d.ID, d.Epoch
	resp, err := r.leaders.Write(ctx, *d, w)
	if err != nil {
		return nil, unknown(err)
	}
	return resp, nil
}
