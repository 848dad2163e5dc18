package leasesvc

import (
	"context"

	"braid/internal/raftid"
	"braid/pd/pdpb"
	"braid/region/regionpb"
)

// requestKind is what is asked of the node that keeps a lease's time.
type requestKind byte

const (
	askRenew requestKind = iota + 1
	askRemaining
)

// request is one question, on this node or in a batch.
type request struct {
	kind requestKind
	id   int64
}

// answer is its answer: seconds of a renewal, nanoseconds of what is left, or with Elsewhere the node that leads the
// region, if that is known.
type answer struct {
	out   Outcome
	value int64
}

// forget is an answer beside the core's outcomes: what is recorded must be taken back first.
const forget Outcome = Unconfirmed + 1

// Renew gives a lease its full time to live again, without a round of raft, and returns the seconds
// that it can promise (L6). A lease that is being ended is waited for.
func (s *Service) Renew(ctx context.Context, id int64) (int64, error) {
	for {
		out, ttl, err := s.ask(ctx, request{askRenew, id})
		if err != nil {
			return 0, err
		}
		if out == Renewed && ttl == 0 {
			return 0, ErrNotFound // it is retired
		}
		if out == Renewed {
			return ttl, nil
		}
		// A leader that was deposed and does not know it may not know the lease either, and a client
		// that hears of its end gives up: so that is confirmed.
		rec, _, _, err := s.cfg.Store.LeaseLook(ctx, id, false)
		if err != nil {
			return 0, err
		}
		if rec == nil {
			return 0, ErrNotFound
		}
	}
}

// Region returns the region that has a lease's record, or 0 if that is not known yet.
func (s *Service) Region(id int64) pdpb.RegionID {
	d, _ := s.cfg.Store.LeaseHome(id)
	return d.ID
}

// ask puts a question to the node that keeps the lease's time, wherever that is, until it is
// answered with Renewed or Unknown.
func (s *Service) ask(ctx context.Context, q request) (Outcome, int64, error) {
	for {
		pending := &asked{ctx: ctx, q: q, done: make(chan answer, 1)}
		s.try(pending)
		select {
		case a := <-pending.done:
			if a.out != forget {
				return a.out, a.value, nil
			}
		case <-ctx.Done():
			return 0, 0, ctx.Err()
		case <-s.ctx.Done():
			return 0, 0, regionpb.ErrorOf(regionpb.Stopped)
		}
		// Whichever lease has the id now: all of its time is never too little.
		if err := s.cfg.Store.LeaseCheckpoint(ctx, []regionpb.LeaseLeft{{ID: q.id}}, 0); err != nil {
			return 0, 0, err
		}
	}
}

// try serves a request, forwards it or makes it wait. It does not block.
func (s *Service) try(a *asked) {
	var leader raftid.StoreID
	var local bool
	d, ok := s.cfg.Store.LeaseHome(a.q.id)
	if ok {
		leader, local = s.cfg.Cluster.Leader(&d)
	}
	a.region = d.ID
	if !local && leader != 0 && s.peers.forward(leader, a) {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	result := answer{out: Wait}
	if local {
		result = s.answerLocked(a.q)
	}
	s.settleLocked(a, result)
}

// answerLocked answers a question from the core.
func (s *Service) answerLocked(q request) (a answer) {
	d, ok := s.cfg.Store.LeaseHome(q.id)
	if !ok {
		return answer{out: Elsewhere}
	}
	s.cfg.Cluster.CountRequest(d.ID, q.id)
	now := s.now()
	switch q.kind {
	case askRemaining:
		out, left := s.mu.core.Remaining(d.ID, q.id, now)
		a = answer{out, int64(left)}
	default:
		out, ttl, undo := s.mu.core.Renew(d.ID, q.id, now)
		if a = (answer{out, ttl}); undo.Kind == Checkpoint {
			a = answer{out: forget}
		}
	}
	s.confirmDueLocked(d.ID, now)
	if a.out == Elsewhere {
		if leader, here := s.cfg.Cluster.Leader(&d); !here {
			a.value = int64(leader)
		}
	}
	return a
}
