package watchsvc

import "braid/mvcc"

// Revoke cancels a watcher whose created response Next has returned, and drops its queued responses. The cancellation
// has the reason, and names a compaction unless that is 0. Only Next's goroutine may call it.
func (s *Stream) Revoke(id int64, reason error, compacted mvcc.Revision) {
	current := s.hub.Current()
	s.hub.mu.Lock()
	defer s.hub.mu.Unlock()
	canceled := s.unqueue(id)
	w := s.watchers[id]
	if canceled || w == nil {
		return
	}
	s.end(w)
	s.remove(w)
	s.dropped.Store(true)
	s.control(Response{ID: id, Revision: current, Canceled: true, Compacted: compacted, Refused: reason, Tag: w.tag})
}
