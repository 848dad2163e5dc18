package watchsvc

import "cmp"

// share is a stream's watchers in one group. A proxy's stream can have 100,000 watchers, so what is done often
// visits shares instead. Guarded by Hub.mu.
type share struct {
	watchers int
	late     map[*watcher]struct{} // behind
	first    *watcher              // caches mostBehind
}

// byNext orders watchers by how far behind they are. A tie must not depend on chance.
func byNext(a, b *watcher) int { return cmp.Or(cmp.Compare(a.next, b.next), cmp.Compare(a.id, b.id)) }

// mostBehind returns nil if no watcher is behind, or all that are must wait.
func (sh *share) mostBehind() *watcher {
	if sh.first != nil {
		return sh.first
	}
	for w := range sh.late {
		if !w.paused && !w.gathering() && (sh.first == nil || byNext(w, sh.first) < 0) {
			sh.first = w
		}
	}
	return sh.first
}

func (s *Stream) joinShare(g *group) {
	if s.shares[g] == nil {
		s.shares[g] = &share{late: map[*watcher]struct{}{}}
	}
	s.shares[g].watchers++
}

func (s *Stream) leaveShare(g *group) {
	s.shares[g].watchers--
	if s.shares[g].watchers == 0 {
		delete(s.shares, g)
	}
}

// lateIn returns the stream's watchers in a group that are behind.
func (s *Stream) lateIn(g *group) map[*watcher]struct{} {
	if sh := s.shares[g]; sh != nil {
		return sh.late
	}
	return nil
}

// late yields all of the stream's watchers that are behind.
func (s *Stream) late(yield func(*watcher) bool) {
	for _, sh := range s.lagging {
		for w := range sh.late {
			if !yield(w) {
				return
			}
		}
	}
}
