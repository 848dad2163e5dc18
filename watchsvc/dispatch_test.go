package watchsvc

import (
	"testing"

	"braid/mvcc"
)

func TestOnlyBacklogsShareResponses(t *testing.T) {
	for name, tc := range map[string]struct {
		revisions, valueBytes, responses int
		prevKV                           bool
	}{
		"a few revisions": {revisions: burstRevisions - 1, responses: burstRevisions - 1},
		"a burst":         {revisions: batchingBacklog - 1, responses: batchingBacklog - 1},
		"a backlog":       {revisions: 300, responses: 10},
		"large values":    {revisions: 20, valueBytes: 8 << 10, responses: 20},
		"previous values": {revisions: 100, prevKV: true, responses: 100},
	} {
		t.Run(name, func(t *testing.T) {
			hub := New(Options{})
			feed, stream := hub.Attach(mvcc.Span{}, 1, quietSource{through: 1}), hub.NewStream()
			defer stream.Close()
			if err := stream.Watch(t.Context(), Request{PrevKV: tc.prevKV}); err != nil {
				t.Fatal(err)
			}
			if r, _, err := stream.Next(t.Context()); !r.Created {
				t.Fatal(r, err)
			}
			last := mvcc.Revision(1 + tc.revisions)
			for rev := mvcc.Revision(2); rev <= last; rev++ {
				feed.Events([]mvcc.Version{{Key: []byte("k"), Value: make([]byte, tc.valueBytes), Mod: rev, Version: 1}}, rev)
			}
			hub.Turn()
			responses := 0
			for next := mvcc.Revision(2); next <= last; responses++ {
				r, ok, err := stream.Next(t.Context())
				if !ok {
					t.Fatalf("waiting for revision %d: %v", next, err)
				}
				for _, e := range r.Events {
					if mvcc.Revision(e.Kv.ModRevision) != next {
						t.Fatalf("got revision %d, want %d", e.Kv.ModRevision, next)
					}
					next++
				}
				if r.Revision != next-1 {
					t.Errorf("events through %d have the header %d", next-1, r.Revision)
				}
			}
			if counted := hub.Stats().Responses; responses != tc.responses || counted != uint64(responses) {
				t.Errorf("%d responses, %d counted, want %d", responses, counted, tc.responses)
			}
		})
	}
}

// busyStream is a stream that watches all keys of a hub.
type busyStream struct {
	*Stream
	t          *testing.T
	feed       *Feed
	fed, taken mvcc.Revision
}

func newBusyStream(t *testing.T) *busyStream {
	hub := New(Options{})
	s := &busyStream{t: t, feed: hub.Attach(mvcc.Span{}, 1, quietSource{through: 1}), Stream: hub.NewStream(), fed: 1, taken: 1}
	t.Cleanup(s.Close)
	return s
}

func (s *busyStream) watch(req Request) {
	s.t.Helper()
	err := s.Watch(s.t.Context(), req)
	if err != nil {
		s.t.Fatal(err)
	}
	s.take()
}

// release releases so many revisions together.
func (s *busyStream) release(revisions int) {
	for range revisions {
		s.fed++
		s.feed.Events([]mvcc.Version{{Key: []byte("k"), Mod: s.fed, Version: 1}}, s.fed)
	}
	s.hub.Turn()
}

// take returns the number of revisions in the next response.
func (s *busyStream) take() int {
	s.t.Helper()
	r, ok, err := s.Next(s.t.Context())
	if !ok {
		s.t.Fatalf("no response after revision %d: %v", s.taken, err)
	}
	for _, e := range r.Events {
		s.taken++
		if mvcc.Revision(e.Kv.ModRevision) != s.taken || r.Revision < s.taken {
			s.t.Fatalf("got revision %d under the header %d, want %d", e.Kv.ModRevision, r.Revision, s.taken)
		}
	}
	return len(r.Events)
}

// A client that takes one response for each burst keeps up only if bursts share responses.
func TestSlowClientKeepsUpWithBursts(t *testing.T) {
	s := newBusyStream(t)
	s.watch(Request{})
	for range 1000 {
		s.release(20)
		s.take()
		if s.hub.Stats().Behind > 0 {
			t.Fatalf("behind at revision %d of %d", s.taken, s.fed)
		}
	}
	for s.taken < s.fed {
		s.take()
	}
	s.release(20)
	for s.taken < s.fed {
		if n := s.take(); n != 1 {
			t.Fatalf("%d revisions in a response after the backlog has ended", n)
		}
	}
	if queued := s.hub.queued.Load(); queued != 0 {
		t.Errorf("%d bytes count as queued", queued)
	}
}

// Had the burst been one response, the queue would be empty when the single revisions fill it.
func TestDividedBurstTakesNoRoom(t *testing.T) {
	s := newBusyStream(t)
	s.watch(Request{})
	s.release(20)
	s.take()
	for range s.hub.o.QueueMax {
		s.release(1)
	}
	if s.hub.Stats().Behind > 0 {
		t.Error("the watcher fell behind")
	}
}

func TestRequestedHistorySharesAResponse(t *testing.T) {
	s := newBusyStream(t)
	s.release(10)
	s.watch(Request{Start: 2})
	if n := s.take(); n != 10 {
		t.Errorf("%d revisions in the response, want 10 as from etcd", n)
	}
	s.release(10)
	if n := s.take(); n != 1 {
		t.Errorf("%d revisions in a response after catching up", n)
	}
}
