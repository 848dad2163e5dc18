package sim

import (
	"context"

	"braid/mvcc"
	"braid/pd/order"
	"braid/pd/pdpb"
)

// eventCall is an administrator's call that waits: nobody answers when its store crashes.
type eventCall struct {
	name  string
	store int
	life  uint64
	done  bool
}

func (c *checker) propose(s *store, e order.Event, done func(order.EventResult, error)) {
	call := &eventCall{name: e.String(), store: s.i, life: s.life}
	c.events = append(c.events, call)
	s.oracle.ProposeFunc(e, func(r order.EventResult, err error) {
		call.done = true
		done(r, err)
	})
}

// raiseFence has pd raise the fence, as a change of authorisations will.
func (c *checker) raiseFence(s *store) {
	if !s.up {
		return
	}
	c.w.stats.Fences++
	c.propose(s, order.Event{Kind: order.EventRaiseFence}, func(r order.EventResult, err error) {
		if err == nil {
			c.ackFence = max(c.ackFence, r.Mark.Fence)
		}
	})
}

// compact asks for a compaction near the newest revision, now and then beyond it.
func (c *checker) compact(s *store) {
	if !s.up {
		return
	}
	rev := max(0, c.mark.Rev+2-mvcc.Revision(c.w.rng.IntN(60)))
	c.w.stats.Compactions++
	c.propose(s, order.Event{Kind: order.EventCompact, Rev: rev}, func(r order.EventResult, err error) {
		if err == nil {
			c.ackFloor, s.ackFloor = max(c.ackFloor, rev), max(s.ackFloor, rev)
			s.hub.Compacted(rev)
		}
	})
}

// checkEvents holds what a cut's events did against their place in the sequence (C3, F1, P3). A recovery skips revisions
// after all of them (U8).
func (c *checker) checkEvents(m pdpb.Mark, skipped mvcc.Revision, events []order.Event, results []order.EventResult) {
	floor, fence := c.mark.Floor, c.mark.Fence
	m.Rev -= skipped
	for i := range events {
		want := order.Done
		switch e := &events[i]; {
		case e.Kind == order.EventAbort:
			continue // cutDecided has seen what came of it
		case e.Kind == order.EventCluster:
			c.commandApplied(e.Command, &results[i])
			continue
		case e.Kind == order.EventRaiseFence:
			fence++
		case e.Kind == order.EventCompact && e.Rev <= floor:
			want = order.Compacted
		case e.Kind == order.EventCompact && e.Rev > m.Rev:
			want = order.Future
		case e.Kind == order.EventCompact:
			floor = e.Rev
		}
		if got := results[i]; got.Outcome != want || got.Mark.Floor != floor || got.Mark.Fence != fence || got.Mark.Rev != m.Rev {
			c.w.fail("I3: event %v of cut %d came to %v", &events[i], m.Cut, &got)
		}
	}
	if skipped > 0 {
		floor = m.Rev + skipped
	}
	if m.Floor != floor || m.Fence != fence {
		c.w.fail("I3: after its events cut %d is %v, not floor %d and fence %d", m.Cut, m, floor, fence)
	}
}

// collect runs a store's MVCC garbage collection.
func (c *checker) collect(s *store) {
	for _, id := range s.ids {
		if g := s.groups[id]; g.replica != nil {
			c.checkFloor(s, g)
		}
	}
	floor := s.oracle.Mark().Floor
	s.pollPins(floor)
	_, _, err := s.host.Collect(context.Background(), floor, c.w.now)
	s.must(err)
}

// checkFloor checks that a region's floor is one that a cut has ordered (I5).
func (c *checker) checkFloor(s *store, g *group) {
	if at := g.replica.Applied().Floor; at > c.mark.Floor {
		c.w.fail("I5: store %d has floor %d of region %d, and cuts have ordered %d", s.i, at, g.id, c.mark.Floor)
	}
}
