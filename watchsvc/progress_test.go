package watchsvc

import (
	"testing"
	"time"

	"braid/mvcc"
)

// newConfirmingLab returns a lab whose confirmations wait for the test.
func newConfirmingLab(t *testing.T, wait time.Duration) (*lab, chan func(mvcc.Revision)) {
	calls := make(chan func(mvcc.Revision), 8)
	return newLab(t, Options{ProgressWait: wait, Confirm: func(done func(mvcc.Revision)) { calls <- done }}), calls
}

// confirm waits for the hub's next confirmation, and returns the function that ends it.
func confirm(t *testing.T, calls chan func(mvcc.Revision)) func(mvcc.Revision) {
	t.Helper()
	select {
	case done := <-calls:
		return done
	case <-time.After(time.Minute):
		t.Fatal("the hub began no confirmation")
		return nil
	}
}

func (l *lab) wantProgress(s *Stream, rev mvcc.Revision) {
	l.t.Helper()
	if r := l.take(s); r.ID != AllWatchers || r.Revision != rev || len(r.Events) != 0 {
		l.t.Fatalf("got %+v, want progress at revision %d", r, rev)
	}
}

// TestProgressWaitsForQuietRegions: a progress response does not claim more than is known, and there is none
// while a watcher is not served.
func TestProgressWaitsForQuietRegions(t *testing.T) {
	l, calls := newConfirmingLab(t, time.Hour)
	s := l.hub.NewStream()
	defer s.Close()
	s.RequestProgress() // nobody: no answer
	l.watch(s, 0, mvcc.Span{Start: []byte("c")})
	rev := l.put(0, "a", true)
	s.RequestProgress()
	confirm(t, calls)(0)
	if r, ok, _ := s.Next(t.Context()); ok {
		t.Fatalf("%+v before the region was heard of", r)
	}
	l.regions[2].complete(rev)
	l.hub.Poke()
	if r := l.take(s); r.ID != AllWatchers || r.Revision != rev || len(r.Events) != 0 {
		t.Fatalf("%+v", r)
	}
	l.watch(s, rev+5, mvcc.Span{Start: []byte("c")})
	s.RequestProgress() // one begins in the future: no answer
	confirm(t, calls)(rev)
	l.answered()
	rev = l.put(2, "c", false)
	if r := l.take(s); r.ID != 0 || r.Revision != rev {
		t.Fatalf("%+v", r)
	}
}

// A write was acknowledged elsewhere, and this store has not heard of it.
func TestProgressCoversConfirmedRevision(t *testing.T) {
	for _, start := range []mvcc.Revision{0, 2} {
		l, calls := newConfirmingLab(t, time.Hour)
		s := l.hub.NewStream()
		l.watch(s, start, mvcc.Span{Start: []byte("c")})
		s.RequestProgress()
		confirm(t, calls)(2)
		rev := l.put(2, "c", true)
		if r := l.take(s); r.Revision != rev || len(r.Events) != 1 {
			t.Fatalf("got %+v before the event of revision %d", r, rev)
		}
		l.wantProgress(s, rev)
		s.Close()
	}
}

func TestProgressRequestsShareOnlyLaterConfirmations(t *testing.T) {
	l, calls := newConfirmingLab(t, time.Hour)
	streams := make([]*Stream, 4)
	for i := range streams {
		streams[i] = l.hub.NewStream()
		defer streams[i].Close()
		l.watch(streams[i], 0, mvcc.Span{Start: []byte("c")})
	}
	streams[0].RequestProgress()
	first := confirm(t, calls)
	for _, s := range streams[1:] {
		s.RequestProgress()
	}
	first(1)
	l.wantProgress(streams[0], 1)
	confirm(t, calls)(5)
	l.regions[2].complete(5)
	l.hub.Poke()
	for _, s := range streams[1:] {
		l.wantProgress(s, 5)
	}
	if len(calls) != 0 {
		t.Errorf("%d more confirmations began", len(calls))
	}
}

func TestProgressWithoutQuorum(t *testing.T) {
	l, calls := newConfirmingLab(t, time.Millisecond)
	s := l.hub.NewStream()
	defer s.Close()
	l.watch(s, 0, mvcc.Span{Start: []byte("c")})
	for range 3 {
		s.RequestProgress()
		l.wantProgress(s, 1)
	}
	confirm(t, calls)
	if len(calls) != 0 {
		t.Errorf("%d confirmations began while one was in flight", len(calls))
	}
}

// A confirmation arrives on the goroutine that delivers the read points of all reads.
func TestConfirmationDoesNotWaitForTheHub(t *testing.T) {
	l, calls := newConfirmingLab(t, time.Hour)
	s := l.hub.NewStream()
	defer s.Close()
	l.watch(s, 0, mvcc.Span{Start: []byte("c")})
	s.RequestProgress()
	done, returned := confirm(t, calls), make(chan struct{})
	l.hub.mu.Lock()
	defer l.hub.mu.Unlock()
	go func() {
		done(1)
		close(returned)
	}()
	select {
	case <-returned:
	case <-time.After(time.Minute):
		t.Error("the confirmation waits for the hub's lock")
	}
}

// The new watcher's region has not reached its start when the request's time is up.
func TestProgressWaitsForNewWatcher(t *testing.T) {
	l := newLab(t, Options{ProgressWait: time.Nanosecond})
	s := l.hub.NewStream()
	defer s.Close()
	rev := l.put(0, "a", true)
	l.watch(s, 0, mvcc.Key([]byte("c")))
	s.RequestProgress()
	l.wantNothing(s)
	l.regions[2].complete(rev)
	l.hub.Poke()
	l.wantProgress(s, rev)
}

// etcd has responded by the time that it creates the next watcher, whatever that is.
func TestProgressSurvivesLaterWatcher(t *testing.T) {
	const current = 2
	for name, start := range map[string]mvcc.Revision{"now": 0, "past": current, "next revision": current + 1, "future": current + 100} {
		t.Run(name, func(t *testing.T) {
			l, calls := newConfirmingLab(t, time.Hour)
			s := l.hub.NewStream()
			defer s.Close()
			l.put(0, "a", false)
			first := l.watch(s, 0, mvcc.Key([]byte("c"))).ID
			s.RequestProgress()
			second := l.watch(s, start, mvcc.Key([]byte("a"))).ID
			confirm(t, calls)(current)
			switch name {
			case "future": // a response for all would move it back
				if r := l.take(s); r.ID != first || r.Revision != current {
					t.Fatalf("got %+v, want progress of the first watcher", r)
				}
				l.wantNothing(s)
				return
			case "past":
				l.wantEvents(s, second, current)
			}
			l.wantProgress(s, current)
		})
	}
}

// As in etcd.
func TestNoProgressWhileReadingOldHistory(t *testing.T) {
	l := newLab(t, Options{})
	s := l.hub.NewStream()
	defer s.Close()
	rev := l.put(0, "a", false)
	id := l.watch(s, rev, mvcc.Key([]byte("a"))).ID
	s.RequestProgress()
	l.wantEvents(s, id, rev)
	l.answered()
	l.wantNothing(s)
}

// One region always lags the events of the other, so the watchers never share a revision.
func TestProgressWithLaggingRegion(t *testing.T) {
	l := newLab(t, Options{ProgressWait: time.Nanosecond, Confirm: func(func(mvcc.Revision)) {}})
	s := l.hub.NewStream()
	defer s.Close()
	near, far := l.watch(s, 0, mvcc.Key([]byte("a"))).ID, l.watch(s, 0, mvcc.Key([]byte("c"))).ID
	asked := l.put(0, "a", true)
	l.wantEvents(s, near, asked)
	s.RequestProgress()
	later := l.put(0, "a", true)
	l.wantEvents(s, near, later)
	l.regions[2].complete(asked)
	l.hub.Poke()
	for _, want := range []Response{{ID: near, Revision: later}, {ID: far, Revision: asked}} {
		if r := l.take(s); r.ID != want.ID || r.Revision != want.Revision || len(r.Events) > 0 {
			t.Fatalf("got %+v, want %+v", r, want)
		}
	}
}
