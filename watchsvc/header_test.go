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
