package router

import (
	"cmp"
	"context"
	"errors"
	"math"
	"math/rand/v2"
	"slices"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region/regionpb"
	"braid/router/txn"
)

// LeaseGrant makes a lease, at its place in the order, and returns the revision of the store there.
// ttl is in seconds.
func (r *Router) LeaseGrant(ctx context.Context, id, ttl int64) (mvcc.Revision, error) {
	grant := 1 + rand.Uint64N(math.MaxUint64) // L7; never 0
	return r.lease(ctx, &regionpb.LeaseCommand{Op: regionpb.LeaseGrant, ID: id, Grant: grant, TTL: ttl})
}

// LeaseRevoke ends a lease and deletes its keys, at one revision, which it returns.
func (r *Router) LeaseRevoke(ctx context.Context, id int64) (mvcc.Revision, error) {
	return r.LeaseRevokeGrant(ctx, id, 0)
}

// LeaseRevokeGrant is LeaseRevoke for one grant of an id, or for any with 0 (L7).
func (r *Router) LeaseRevokeGrant(ctx context.Context, id int64, grant uint64) (mvcc.Revision, error) {
	return retry(ctx, r.backoff(), overloaded, func() (mvcc.Revision, error) { return r.revokeOnce(ctx, id, grant) })
}

func (r *Router) revokeOnce(ctx context.Context, id int64, grant uint64) (mvcc.Revision, error) {
	permit, _ := ctx.Value(keysPermitKey{}).(KeysPermit)
	c := &regionpb.LeaseCommand{Op: regionpb.LeaseRevoke, ID: id, Grant: grant, Only: permit != nil, WantSpans: true}
	if permit == nil {
		return r.lease(ctx, c)
	}
	rctx, cancel := r.deadline(ctx)
	defer cancel()
	// Most leases have no keys, for which nobody needs a permit.
	for {
		rev, err := r.lease(rctx, c)
		if codeOf(err) != regionpb.LeaseHasMore {
			return rev, settle(ctx, err)
		}
		_, keys, _, err := r.LeaseLook(rctx, id, true)
		if err != nil {
			return 0, settle(ctx, err)
		}
		rctx = WithPermit(rctx, permit(keys))
		next := *c // what was handed over may still be in somebody's hands
		next.Keys = keys
		c = &next
	}
}

// LeaseExpire ends leases whose records lie in one region, as leader of that region's term (L5): by one
// command if all their keys lie there as well, else by one attempt. Those that are ended together end at
// one revision, unless they have too much for that. Of what has ended already nothing is said, also when
// its id was granted anew since (L7).
//
// spans are those of other regions in which the leases may have keys, as far as the caller knows: with the
// right ones an attempt need not find out first whom to lock.
func (r *Router) LeaseExpire(ctx context.Context, list []regionpb.LeaseLeft, term uint64, spans []mvcc.Span) error {
	if len(list) == 0 {
		return nil
	}
	// What lies together is read quickest in order.
	list = slices.SortedFunc(slices.Values(list), func(a, b regionpb.LeaseLeft) int { return cmp.Compare(a.ID, b.ID) })
	err := r.expire(ctx, list, term, spans)
	switch full, noSpace := errors.AsType[*NoSpaceError](err); {
	case noSpace && len(list) == 1:
		r.opts.Space.ExpiryPostponed(ctx, list[0].ID, full)
		return err
	case noSpace, codeOf(err) == regionpb.TooLarge && len(list) > 1:
		n := len(list) / 2
		return errors.Join(r.LeaseExpire(ctx, list[:n], term, spans), r.LeaseExpire(ctx, list[n:], term, spans))
	case codeOf(err) != regionpb.LeaseNotFound:
		return err
	}
	return nil
}

func (r *Router) expire(ctx context.Context, list []regionpb.LeaseLeft, term uint64, spans []mvcc.Span) error {
	home, ok := r.LeaseHome(list[0].ID)
	if !ok || !slices.ContainsFunc(spans, func(s mvcc.Span) bool { return !home.Span.Covers(s) }) {
		_, err := r.lease(ctx, regionpb.ManyLeases(regionpb.LeaseRevoke, list, term))
		return err
	}
	rctx, cancel := r.deadline(ctx)
	defer cancel()
	resp, err := r.attempts(rctx, r.newRevokeJob(list, term, spans))
	if err != nil {
		return settle(ctx, err)
	}
	r.told.raise(resp.Header.GetRevision())
	return nil
}

// LeaseCheckpoint records what leases have left, whose records lie in one region, by one command. With
// a term, only the leader of that term does it.
func (r *Router) LeaseCheckpoint(ctx context.Context, left []regionpb.LeaseLeft, term uint64) error {
	if len(left) == 0 {
		return nil
	}
	_, err := r.lease(ctx, regionpb.ManyLeases(regionpb.LeaseCheckpoint, left, term))
	return err
}

// lease has a command executed by the leader that has the lease's record.
func (r *Router) lease(ctx context.Context, c *regionpb.LeaseCommand) (mvcc.Revision, error) {
	rctx, cancel := r.deadline(ctx)
	defer cancel()
	resp, err := r.propose(rctx, &regionpb.WriteRequest{Lease: c})
	if err != nil {
		return 0, settle(ctx, err)
	}
	return mvcc.Revision(resp.GetHeader().GetRevision()), nil
}

// LeaseHome returns the region that has a lease's record.
func (r *Router) LeaseHome(id int64) (pdpb.Descriptor, bool) {
	d, ok := find(r.oracle.Regions(), regionpb.LeasePlace(id))
	if !ok {
		return pdpb.Descriptor{}, false
	}
	return *d, true
}

// register has a region's span added to the record of a lease, as the region's leader asked for
// (L1, L3), and returns the write with the leader's token.
func (r *Router) register(ctx context.Context, w *regionpb.WriteRequest, t regionpb.LeaseToken) (*regionpb.WriteRequest, error) {
	next := *w
	next.Tokens = append(slices.DeleteFunc(slices.Clone(w.Tokens), func(o regionpb.LeaseToken) bool { return o.Lease == t.Lease }), t)
	for _, d := range r.oracle.Regions() {
		if d.ID == w.Region {
			_, err := r.propose(ctx, &regionpb.WriteRequest{Lease: &regionpb.LeaseCommand{Op: regionpb.LeaseRegister, ID: t.Lease, Span: d.Span}})
			return &next, err
		}
	}
	return &next, nil // the region is gone; the write will find its successor
}

// notRegistered returns the token of an error by which a leader asks to be registered for a lease.
func notRegistered(err error) (regionpb.LeaseToken, bool) {
	var re *regionpb.Error
	if errors.As(err, &re) && re.Code == regionpb.LeaseNotRegistered {
		return re.Token, true
	}
	return regionpb.LeaseToken{}, false
}

// registeredSpans returns the spans that a refusal of a revocation names, if any.
func registeredSpans(err error) []mvcc.Span {
	if re, ok := errors.AsType[*regionpb.Error](err); ok && re.Record != nil {
		return re.Record.Spans
	}
	return nil
}

// Leases lists the leases of the store. Concurrent calls share one walk of the regions, and so the records, which must
// not be changed.
func (r *Router) Leases(ctx context.Context) ([]regionpb.Lease, mvcc.Revision, error) {
	rctx, cancel := r.deadline(ctx)
	defer cancel()
	var list []regionpb.Lease
	var rev mvcc.Revision
	err := r.at(rctx, false, nil, func(ctx context.Context, p point) (err error) {
		list, err = r.leaseReads.lists.Do(ctx, struct{}{}, []point{p}, func(ctx context.Context, points []point) ([]regionpb.Lease, error) {
			// Records have no history, so the newest point serves them all.
			newest := slices.MaxFunc(points, func(a, b point) int { return cmp.Compare(a.cut, b.cut) })
			return r.reader.allLeases(ctx, newest)
		})
		rev = p.rev
		return err
	})
	return slices.Clone(list), rev, settle(ctx, err)
}

// LeaseLook returns what is recorded of a lease, nil when there is none, and with keys what is
// attached to it, in order.
func (r *Router) LeaseLook(ctx context.Context, id int64, keys bool) (rec *regionpb.LeaseRecord, attached [][]byte, rev mvcc.Revision, err error) {
	rctx, cancel := r.deadline(ctx)
	defer cancel()
	err = r.at(rctx, false, nil, func(ctx context.Context, p point) error {
		rec, attached, rev = nil, nil, p.rev
		list, err := r.reader.leasesIn(ctx, p, mvcc.Key(regionpb.LeasePlace(id)))
		if err != nil || len(list) == 0 {
			return err
		}
		rec = list[0].Record
		if !keys {
			return nil
		}
		home, ok := r.LeaseHome(id)
		if !ok {
			return ErrNoRegion
		}
		return r.reader.scanSpans(ctx, p.view(p.rev), selection{lease: id}, txn.LeaseSpans(home.Span, rec), func(kv *mvccpb.KeyValue) error {
			attached = append(attached, kv.Key)
			return nil
		})
	})
	return rec, attached, rev, settle(ctx, err)
}

// leaseWrite is where a write with a command on a lease goes.
func leaseWrite(regions []pdpb.Descriptor, c *regionpb.LeaseCommand) (*pdpb.Descriptor, error) {
	place := regionpb.LeasePlace(c.ID)
	if c.Op == regionpb.LeaseAttach {
		place = c.Span.Start
	}
	d, ok := find(regions, place)
	if !ok {
		return nil, ErrNoRegion
	}
	return d, nil
}
