package sim

import (
	"context"
	"errors"
	"slices"

	"braid/mvcc"
	"braid/region/regionpb"
	"braid/router"
)

// endsMax bounds the leases that are ended together. In single-group mode, where there are no attempts,
// each ends by itself.
const endsMax = 3

// expireLeases has a store's router end leases whose time is up.
func (c *checker) expireLeases(s *store, list []regionpb.LeaseLeft, term uint64, spans []mvcc.Span, over func(error)) {
	r := &request{}
	for _, l := range list {
		r.leases = append(r.leases, l.ID)
	}
	r.over = func(err error) {
		if c.countEnd(r); err == nil && len(list) > 1 {
			c.w.stats.EndsTogether++
		}
		over(err)
	}
	c.w.stats.Expiries += len(list)
	c.route(s, r, func(ctx context.Context, via *router.Router) error { return via.LeaseExpire(ctx, list, term, spans) })
}

// revokeLease ends a lease for a client, which grants it anew at once (L7).
func (c *checker) revokeLease(l *lease) {
	w := c.w
	s := w.anyStore()
	if !s.up {
		return
	}
	l.revoking = true
	w.stats.Revokes++
	r := &request{leases: []int64{l.id}, client: true}
	r.over = func(err error) {
		c.countEnd(r)
		switch re, refused := errors.AsType[*regionpb.Error](err); {
		case err != nil && !(refused && re.NotExecuted()):
			c.leases.doubtful[l.id] = true
		case refused && re.Code != regionpb.LeaseNotFound:
		case !l.gone && len(c.commits(r)) == 0:
			w.fail("L2: the revocation of lease %d has ended (%v), and the lease has not", l.id, err)
		case l.gone && c.leases.byID[l.id] == l && !c.leases.doubtful[l.id] && !w.calm:
			c.grantLease(l.id)
		}
	}
	c.route(s, r, func(ctx context.Context, via *router.Router) error {
		_, err := via.LeaseRevoke(ctx, l.id)
		return err
	})
}

func (c *checker) countEnd(r *request) { c.w.stats.SpreadEnds += len(c.commits(r)) }

// mayBeRevoked reports whether a client's revocation may still end whichever lease has an id.
func (c *checker) mayBeRevoked(id int64) bool {
	return c.leases.doubtful[id] || slices.ContainsFunc(c.requests, func(r *request) bool { return r.client && slices.Contains(r.leases, id) })
}
