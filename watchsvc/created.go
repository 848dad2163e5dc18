package watchsvc

import "braid/mvcc"

func (s *source) remote() bool { return s.live.Remote() }

// createdRevision returns the header of a watcher's created response. That is the current revision, as in etcd. But
// some clients resume after it, and etcd follows it with the earlier events at once. If those depend on another store
// or on an election, the stream may end first, so the header stays below them (W7). Called with Hub.mu held.
func (w *watcher) createdRevision(current mvcc.Revision) mvcc.Revision {
	if w.start == 0 || w.start > current {
		return current
	}
	for _, s := range w.group.sources {
		stalled := w.group.frontier < current && !s.live.Led()
		if s.remote() || stalled {
			return max(w.start-1, 1) // revision 1 has no events
		}
	}
	return current
}
