package watchsvc

import (
	"fmt"
	"testing"

	"braid/mvcc"
)

// A few large revisions fill the window. A quiet watcher asks the history, which skips them, and a busy one does not.
func TestQuietWatcherSkipsLargeRevisions(t *testing.T) {
	s := newOrderedStore(t, 2, Options{})
	for i := range 40 {
		r := s.regions[i%2]
		r.order("a")
		for sub := range int64(124) {
			v := mvcc.Version{Key: fmt.Append(regionKey(i%2), "busy", sub), Mod: s.current, Sub: 1 + sub, Version: 1}
			s.events, r.pending = append(s.events, v), append(r.pending, v)
		}
	}
	s.regions[1].order("quiet")
	for _, r := range s.regions {
		r.apply(false)
	}
	s.hub.Turn()
	for _, tc := range []struct {
		span  mvcc.Span
		start mvcc.Revision
		reads int
	}{
		{mvcc.Key(append(regionKey(1), "quiet"...)), 2, 1},
		{mvcc.Key(append(regionKey(1), "quiet"...)), s.current - 4, 0},
		{regionSpan(0, 2), 2, 0},
	} {
		s.reads = 0
		c := s.newStream()
		c.watch(tc.span, tc.start)
		c.checkAndClose()
		if s.reads != tc.reads {
			t.Errorf("a watcher of %v from %d read the history %d times, want %d", tc.span, tc.start, s.reads, tc.reads)
		}
	}
}
