package zones

import (
	"strings"
	"testing"

	"go.uber.org/zap"

	"braid/cmd/internal/rpc/peercall/peercalltest"
	"braid/internal/raftid"
	"braid/pd/order"
	"braid/pd/pdpb"
)

func TestRiskWithout(t *testing.T) {
	// A member is its zone or -, then x if it is removed, ! if it is down and ? if it is drained.
	for members, want := range map[string]string{
		"a a b bx c": "a", "a a b bx? c": "a", "a b cx": "a", "a bx cx": "a", "a a a b bx c cx": "a", "a a b bx c cx!": "a",
		"a ax b bx c": "", "a a b b c cx": "", "a ax b bx c cx": "", "a a b b! c cx": "",
		"a a b bx! c": "", "a a b b cx!": "", // the member is dead
		"a a b cx": "", "a a bx": "", "a a ax": "", "- - -x": "", "a - -x": "", // no zone could be lost before
	} {
		words := strings.Fields(members)
		c := peercalltest.New(t, len(words))
		c.Table.Replicas = 3
		trackers, removed := map[raftid.StoreID]*Tracker{}, []raftid.StoreID{}
		for i, word := range words {
			id := raftid.StoreID(i + 1)
			trackers[id] = NewTracker(Config{Zone: strings.Trim(word, "-x!?"), Peers: c.Endpoints[id], Logger: zap.NewNop()})
			c.Down[id], c.Table.Members[i].Draining = strings.Contains(word, "!"), strings.Contains(word, "?")
			if strings.Contains(word, "x") {
				removed = append(removed, id)
			}
		}
		if got := trackers[1].RiskWithout(t.Context(), &order.Directory{Mode: pdpb.MultiGroup, Cluster: c.Table}, removed); got != want {
			t.Errorf("%s: got %q, want %q", members, got, want)
		}
	}
}
