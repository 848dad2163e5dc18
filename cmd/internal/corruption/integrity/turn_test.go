package integrity

import (
	"testing"
	"time"

	"braid/cmd/internal/rpc/peercall/peercalltest"
	"braid/internal/raftid"
	"braid/pd/pdpb"
)

func TestOneMemberRepairsAtATime(t *testing.T) {
	c := peercalltest.New(t, 4)
	all, rebuilding := map[raftid.StoreID]*turns{}, map[raftid.StoreID]bool{}
	for id := raftid.StoreID(1); id <= 3; id++ { // the fourth does not respond
		all[id] = &turns{peers: c.Endpoints[id], hold: time.Minute, rebuilding: func() bool { return rebuilding[id] }}
		turnCall.Handle(c.Endpoints[id], all[id].serve)
	}
	pass := func(d time.Duration) {
		for _, x := range all {
			x.since = x.since.Add(-d)
		}
	}
	try := func(when string, store raftid.StoreID, want bool) {
		t.Helper()
		err := all[store].take(t.Context())
		if (err == nil) != want {
			t.Fatalf("%s: store %d got %v", when, store, err)
		}
	}
	try("at first", 1, true)
	try("in its own turn", 1, true)
	try("before the other has stopped", 2, false)
	c.Down[1] = true
	pass(2 * time.Minute)
	try("while the other restarts", 2, false)
	c.Down[1], rebuilding[1] = false, true
	try("while the other rebuilds", 2, false)
	rebuilding[1] = false
	try("after the repair", 2, true)
	c.Down[2] = true
	pass(turnMax)
	try("when the other never returns", 3, true)
}

func TestRestartWaitsOnlyForQuorumsThatItWouldBreak(t *testing.T) {
	for words, want := range map[string]bool{
		"a a -": true, "a a a - -": true,
		"a a a": false, "a a a a -": false, "a a": false, "a": false, "a - -": false, "+a a a -": false,
	} {
		d, up := responses(words)
		if _, needed := neededBy([]pdpb.Descriptor{*d}, 1, func(s raftid.StoreID) bool { return up[s] != nil }); needed != want {
			t.Errorf("%s: needed=%t", words, needed)
		}
	}
}

// {1,2,3} is changing to {1,2,4}.
func TestRestartConsidersBothHalvesOfAChange(t *testing.T) {
	joint := pdpb.Descriptor{Peers: []pdpb.Peer{{Store: 1}, {Store: 2}, {Store: 3, Role: pdpb.Demoting}, {Store: 4, Role: pdpb.Incoming}}}
	for _, tc := range []struct {
		down, restarts raftid.StoreID
		needed         bool
	}{{3, 1, true}, {4, 1, true}, {2, 3, true}, {3, 4, false}, {0, 1, false}} {
		if _, needed := neededBy([]pdpb.Descriptor{joint}, tc.restarts, func(s raftid.StoreID) bool { return s != tc.down }); needed != tc.needed {
			t.Errorf("%+v: needed=%t", tc, needed)
		}
	}
}
