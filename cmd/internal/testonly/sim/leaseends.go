package sim

import (
	"context"
	"errors"
	"slices"

	"braid/internal/raftid"
	"braid/mvcc"
	"braid/pd/pdpb"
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

// hasPreparedEnd reports whether a store's replica holds an undecided attempt that deletes a lease's record.
func (s *store) hasPreparedEnd(home pdpb.RegionID, id int64) bool {
	return slices.ContainsFunc(s.groups[home].replica.Applied().Prepared, func(p regionpb.Prepared) bool {
		return slices.ContainsFunc(p.Records, func(x regionpb.RecordEffect) bool {
			return x.Key.Compare(regionpb.LeaseKey(id)) == 0 && len(x.Value) == 0
		})
	})
}

// stepInheritance deposes a leader that has prepared an expiry, and crashes pd's leader to delay the decision. The
// lease's client then tries to renew it.
func (w *World) stepInheritance() {
	if !w.aim.inheritExpiries {
		return
	}
	for _, l := range w.check.leases.all {
		if !l.acked || l.gone {
			continue
		}
		home := w.check.homeOf(l.id)
		for _, s := range w.stores {
			g := s.groups[home]
			if !s.up || g == nil || !g.leading || !s.hasPreparedEnd(home, l.id) {
				continue
			}
			if l.orphaned {
				w.check.renewLease(l)
				continue
			}
			l.orphaned = true
			w.event("s%d g%d is deposed during the expiry of lease %d", s.i, home, l.id)
			g.in.Transfer, g.ready = w.anyPeer(home), true
			for _, o := range w.stores {
				if pd := o.groups[raftid.PDGroup]; o.up && pd != nil && pd.leading {
					o.crash()
				}
			}
		}
	}
}

func (c *checker) countEnd(r *request) {
	for _, a := range c.commits(r) {
		c.w.stats.SpreadEnds++
		if a.direct {
			c.w.stats.DirectEnds++
		}
	}
}

// mayBeRevoked reports whether a client's revocation may still end whichever lease has an id.
func (c *checker) mayBeRevoked(id int64) bool {
	return c.leases.doubtful[id] || slices.ContainsFunc(c.requests, func(r *request) bool { return r.client && slices.Contains(r.leases, id) })
}
