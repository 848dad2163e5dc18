package leasesvc

import "braid/mvcc"

// Stats describes the leases of one node.
type Stats struct {
	Leases  int    // whose timers run on this node
	Overdue int    // of those, expired and queued for revocation
	Granted uint64 // through this node, since it started
	Expired uint64 // revoked by this node's timers, since it started
}

// Stats returns the current figures.
func (s *Service) Stats() Stats {
	s.mu.Lock()
	defer s.mu.Unlock()
	overdue := s.mu.core.Over(func([]mvcc.Span) bool { return true })
	for _, p := range s.mu.todo.piles {
		if p.key.kind == Expire {
			overdue += len(p.actions)
		}
	}
	leases := 0
	for region := range s.mu.awake { // every region with leases, without the thousands that may be idle
		leases += s.mu.core.Len(region)
	}
	return Stats{Leases: leases, Overdue: overdue, Granted: s.granted.Load(), Expired: s.expired.Load()}
}
