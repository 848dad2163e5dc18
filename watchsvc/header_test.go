package watchsvc

import (
	"context"
	"slices"
	"testing"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"braid/mvcc"
)

// Each limit that divides a backlog leaves headers after which a client can resume (W7).
func TestHeadersOfADividedBacklog(t *testing.T) {
	for name, o := range map[string]Options{
		"response bytes":     {BatchBytes: 3 * eventOverheadBytes},
		"response revisions": {BatchRevisions: 3},
		"scan bytes":         {WindowBytes: 1, ScanBytes: 3 * eventOverheadBytes},
		"scan revisions":     {WindowBytes: 1, ScanRevisions: 5},
		"unread revisions":   {WindowBytes: 1, ScanBytes: 1},
	} {
		t.Run(name, func(t *testing.T) {
			l := newLab(t, o)
			var unsent []mvcc.Revision
			for range 20 {
				unsent = append(unsent, l.put(0, "a", false))
				l.put(1, "b", false)
			}
			s := l.hub.NewStream()
			defer s.Close()
			if err := s.Watch(t.Context(), Request{Span: mvcc.Key([]byte("a")), Start: 2, Fragment: true}); err != nil {
				t.Fatal(err)
			}
			l.take(s) // created
			for len(unsent) > 0 {
				r := l.take(s)
				got := revisionsOf(t.Context(), t, r)
				covered, _ := slices.BinarySearch(unsent, r.Revision+1)
				if !slices.Equal(got, unsent[:covered]) {
					t.Fatalf("a response at revision %d has %v, want %v", r.Revision, got, unsent[:covered])
				}
				unsent = unsent[covered:]
			}
		})
	}
}

func revisionsOf(ctx context.Context, t *testing.T, r Response) (revs []mvcc.Revision) {
	add := func(events []*mvccpb.Event, _ bool) error {
		for _, e := range events {
			revs = append(revs, mvcc.Revision(e.Kv.ModRevision))
		}
		return nil
	}
	var err error
	if r.Unread != nil {
		err = r.Unread.Read(ctx, add)
	} else {
		err = add(r.Events, true)
	}
	if err != nil {
		t.Fatal(err)
	}
	return revs
}

// As in etcd, the response that completes a backlog names the current revision.
func TestHeaderOfACompletedBacklog(t *testing.T) {
	l := newLab(t, Options{})
	first := l.put(0, "a", false)
	current := l.put(1, "b", false)
	s := l.hub.NewStream()
	defer s.Close()
	l.watch(s, first, mvcc.Key([]byte("a")))
	if r := l.take(s); len(r.Events) != 1 || r.Revision != current {
		t.Errorf("got %+v, want one event at revision %d", r, current)
	}
}

// A client that resumes after the created response must not skip what a leaderless region holds up.
func TestCreatedHeaderWhileARegionStalls(t *testing.T) {
	l := newLab(t, Options{})
	l.put(0, "a", false)
	start := l.put(0, "a", true)
	current := l.put(0, "a", true)
	s := l.hub.NewStream()
	defer s.Close()
	if r := l.watch(s, start, mvcc.Span{}); r.Revision != current {
		t.Errorf("with leaders, created at revision %d, want %d", r.Revision, current)
	}
	l.regions[1].leaderless.Store(true)
	for from, want := range map[mvcc.Revision]mvcc.Revision{start: start - 1, 0: current, current + 5: current} {
		if r := l.watch(s, from, mvcc.Span{}); r.Revision != want {
			t.Errorf("a watch from %d was created at revision %d, want %d", from, r.Revision, want)
		}
	}
}

// After a split, a watcher can move to a group that has not reached the events it was already sent.
func TestProgressDoesNotFallAfterRegrouping(t *testing.T) {
	l := newLab(t, Options{})
	l.hub.Close() // the test takes the hub's turns
	s, other := l.hub.NewStream(), l.hub.NewStream()
	defer s.Close()
	defer other.Close()
	id := l.watch(s, 1, mvcc.Key([]byte("b1"))).ID
	if _, _, err := s.Next(t.Context()); err != nil { // catches up
		t.Fatal(err)
	}
	l.split("b5")
	l.watch(other, 0, mvcc.Key([]byte("b2"))) // the left half's group
	const backlog = 4 * pumpRevisions
	for range backlog - 1 {
		l.put(1, "b3", false)
	}
	sent := l.put(1, "b1", false)
	for range backlog / pumpRevisions { // each advances only the group of both halves
		l.watch(other, 0, mvcc.Span{Start: []byte("b4"), End: []byte("b6")})
	}
	if r := l.take(s); r.Revision != sent {
		t.Fatalf("got %+v, want revision %d", r, sent)
	}
	l.hub.pump()
	s.Progress(id)
	l.hub.Turn()
	s.Progress(id)
	if r := l.take(s); r.Revision != sent {
		t.Errorf("progress at revision %d after an event of %d", r.Revision, sent)
	}
}
