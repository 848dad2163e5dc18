package watchsvc

import "braid/mvcc"

// Only Next's goroutine may call the methods of this file, and only for a watcher whose created response it has taken.

// Pause stops a watcher's responses until Resume. The watcher counts as behind meanwhile, so no progress response speaks
// for it. unsent is the first revision that the caller took from Next and has not sent, or mvcc.Latest.
func (s *Stream) Pause(id int64, unsent mvcc.Revision) {
	s.hub.mu.Lock()
	defer s.hub.mu.Unlock()
	w := s.rewind(id, unsent)
	if w != nil {
		w.paused = true
	}
}

// Resume lets a paused watcher catch up from its first revision that was not sent.
func (s *Stream) Resume(id int64) {
	s.hub.mu.Lock()
	defer s.hub.mu.Unlock()
	if w := s.watchers[id]; w != nil && w.group != nil && w.paused {
		w.paused = false
		s.shares[w.group].first = nil
		signal(s.ready)
	}
}

// rewind puts a watcher behind, so that it reads its queued events and those from unsent on again. It returns nil if
// the watcher has ended. Called with Hub.mu held.
func (s *Stream) rewind(id int64, unsent mvcc.Revision) *watcher {
	queued, canceled := s.unqueue(id)
	w := s.watchers[id]
	if canceled || w == nil || w.group == nil {
		return nil
	}
	next := w.next
	if w.synced {
		next = max(next, w.group.frontier+1)
		s.hold(w)
		w.group.synced.remove(w)
	}
	s.hub.fallBehind(w, min(next, queued, unsent))
	return w
}

// Revoke cancels a watcher with a reason, and drops its queued responses. The cancellation names a compaction.
func (s *Stream) Revoke(id int64, reason error, compacted mvcc.Revision) {
	current := s.hub.Current()
	s.hub.mu.Lock()
	defer s.hub.mu.Unlock()
	_, canceled := s.unqueue(id)
	w := s.watchers[id]
	if canceled || w == nil {
		return
	}
	s.end(w)
	s.remove(w)
	s.dropped.Store(true)
	s.control(Response{ID: id, Revision: current, Canceled: true, Compacted: compacted, Refused: reason, Tag: w.tag})
}
