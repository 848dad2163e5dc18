package watchsvc

import (
	"testing"

	"braid/mvcc"
)

func TestElectionsInDifferentRegionsAreNoOutage(t *testing.T) {
	l := newLab(t, tiny)
	s := l.hub.NewStream()
	defer s.Close()
	l.watch(s, 0, mvcc.Span{})
	l.watch(s, 0, mvcc.Key([]byte("a"))) // a second group, which shares the first region
	outages := NewOutages(s)
	for i, step := range []struct {
		leaderless [3]bool
		want       int
	}{
		{[3]bool{true, false, false}, 1},
		{[3]bool{false, true, false}, 1},
		{[3]bool{false, false, true}, 1},
		{[3]bool{true, false, true}, 2},
		{[3]bool{true, false, true}, 3},
		{[3]bool{true, false, false}, 3},
		{[3]bool{}, 0},
		{[3]bool{true, false, false}, 1},
	} {
		for region, leaderless := range step.leaderless {
			l.regions[region].leaderless.Store(leaderless)
		}
		if got := outages.Check(); got != step.want {
			t.Errorf("check %d: an outage of %d checks, want %d", i, got, step.want)
		}
	}
}
