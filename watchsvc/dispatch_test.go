package watchsvc

import (
	"testing"

	"braid/mvcc"
)

func TestBurstsShareResponses(t *testing.T) {
	for name, tc := range map[string]struct {
		revisions, valueBytes, responses int
		prevKV                           bool
	}{
		"a few revisions": {revisions: burstRevisions - 1, responses: burstRevisions - 1},
		"a burst":         {revisions: 300, responses: 10},
		"large values":    {revisions: 20, valueBytes: 8 << 10, responses: 20},
		"previous values": {revisions: 100, prevKV: true, responses: 100},
	} {
		t.Run(name, func(t *testing.T) {
			hub := New(Options{})
			feed, stream := hub.Attach(mvcc.Span{}, 1, gap{through: 1}), hub.NewStream()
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
