package watchsvc

import (
	"testing"
	"time"

	"braid/mvcc"
)

func (l *lab) wantEvents(s *Stream, id int64, revisions ...mvcc.Revision) {
	l.t.Helper()
	for len(revisions) > 0 {
		r := l.take(s)
		if r.ID != id || len(r.Events) == 0 || len(r.Events) > len(revisions) {
			l.t.Fatalf("got %+v, want the revisions %v for watcher %d", r, revisions, id)
		}
		for _, e := range r.Events {
			if mvcc.Revision(e.Kv.ModRevision) != revisions[0] {
				l.t.Fatalf("got %v, want revision %d", e, revisions[0])
			}
			revisions = revisions[1:]
		}
	}
}

func (l *lab) wantNothing(s *Stream) {
	l.t.Helper()
	l.hub.resolve(time.Now())
	if r, ok, err := s.Next(l.t.Context()); ok || err != nil {
		l.t.Fatalf("got %+v, %v; want no response", r, err)
	}
}

// The watcher is paused with one event taken, one queued, and a progress response queued behind that.
func TestPausedWatcherResumesWithoutGap(t *testing.T) {
	l := newLab(t, Options{})
	s := l.hub.NewStream()
	defer s.Close()
	paused, other := l.watch(s, 0, mvcc.Key([]byte("a"))).ID, l.watch(s, 0, mvcc.Key([]byte("a2"))).ID
	taken := l.put(0, "a", false)
	l.wantEvents(s, paused, taken)
	queued := l.put(0, "a", false)
	s.RequestProgress()
	l.answered()

	s.Pause(paused, taken)
	later := l.put(0, "a", false)
	last := l.put(0, "a2", false)
	l.wantEvents(s, other, last)
	s.Progress(paused)
	l.wantNothing(s)

	s.Resume(paused)
	l.wantEvents(s, paused, taken, queued, later)
	l.wantProgress(s, last)
}

func TestPausedIdleWatcherNeedsNoOldHistory(t *testing.T) {
	l := newLab(t, Options{})
	s := l.hub.NewStream()
	defer s.Close()
	idle, busy := l.watch(s, 0, mvcc.Key([]byte("a"))).ID, l.watch(s, 0, mvcc.Key([]byte("a2"))).ID
	for range 3 {
		l.wantEvents(s, busy, l.put(0, "a2", false))
	}
	l.s.mu.Lock()
	l.s.floor = l.s.current
	l.s.mu.Unlock()
	s.Pause(idle, mvcc.Latest)
	rev := l.put(0, "a", false)
	s.Resume(idle)
	l.wantEvents(s, idle, rev)
}
