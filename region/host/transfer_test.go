package host

import (
	"testing"

	"braid/internal/raftid"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/raftstore"
	"braid/region"
	"braid/region/regionpb"
)

func TestLongAttemptRefusesTransfers(t *testing.T) {
	const attempt = 7
	s, d := newTestStore(t, Config{}), whole
	d.Peers = []pdpb.Peer{{Replica: 1, Store: localStore}}
	s.settle(d)
	s.turn(d.ID, raftstore.Input{Campaign: true})
	for range 3 {
		s.disk.Flush(-1)
	}
	r, granted := s.Get(d.ID), false
	expect := func(when string, refused bool) {
		t.Helper()
		s.turn(d.ID, raftstore.Input{})
		if err := s.CheckTransfer(d.ID); (err != nil) != refused {
			t.Errorf("%s: got %v, want refused=%v", when, err, refused)
		}
		s.must(s.CheckTransfer(raftid.PDGroup))
	}
	r.Lock(&region.Lock{Attempt: attempt, Age: attempt, Owner: localStore, Spans: []regionpb.LockSpan{{Span: mvcc.Key([]byte("a")), Exclusive: true}},
		Reply: func(_ regionpb.LockGrant, err error) { granted = err == nil }})
	if expect("locked", false); !granted {
		t.Fatal("the lock was not granted")
	}
	r.Renew(attempt)
	expect("renewed", true)
	r.Release(attempt)
	expect("released", false)
}
