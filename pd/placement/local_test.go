package placement

import (
	"testing"

	"braid/internal/raftid"
	"braid/pd/pdpb"
)

func founders(n int) (stores []pdpb.Store) {
	for i := range n {
		stores = append(stores, pdpb.Store{ID: raftid.StoreID(i + 1)})
	}
	return stores
}

// localView has two regions on stores 1 and 2, both led by store 1. Store 2 leads pd.
func localView(self raftid.StoreID) *LocalView {
	v := &LocalView{Self: self, PDLeader: 2, Cluster: &pdpb.Cluster{}, Alive: func(raftid.StoreID) bool { return true }}
	for _, s := range founders(2) {
		v.Cluster.Members = append(v.Cluster.Members, pdpb.Member{Store: s})
	}
	for id := range pdpb.RegionID(2) {
		v.Regions = append(v.Regions, LocalRegion{Leader: 1, Descriptor: pdpb.Descriptor{ID: id + 2, Peers: initialPeers(founders(2), 0, 2)}})
	}
	return v
}

// TestLeaderEligibility asks every policy whether store 2 should lead.
func TestLeaderEligibility(t *testing.T) {
	addLearner := func(c *pdpb.Cluster, r *LocalRegion, state pdpb.MemberState) {
		r.Peers = append(r.Peers, pdpb.Peer{Replica: 3, Store: 3, Role: pdpb.Learner})
		c.Members = append(c.Members[:2], pdpb.Member{Store: pdpb.Store{ID: 3}, State: state})
	}
	for name, c := range map[string]struct {
		change   func(*pdpb.Cluster, *LocalRegion)
		eligible bool
	}{
		"voter":    {func(*pdpb.Cluster, *LocalRegion) {}, true},
		"incoming": {func(_ *pdpb.Cluster, r *LocalRegion) { r.Peers[1].Role = pdpb.Incoming }, true},
		"learner":  {func(_ *pdpb.Cluster, r *LocalRegion) { r.Peers[1].Role = pdpb.Learner }, false},
		"demoting": {func(_ *pdpb.Cluster, r *LocalRegion) { r.Peers[1].Role = pdpb.Demoting }, false},
		"leaving":  {func(c *pdpb.Cluster, _ *LocalRegion) { c.Members[1].Leaving = true }, false},
		"draining": {func(c *pdpb.Cluster, _ *LocalRegion) { c.Members[1].Draining = true }, false},
		"source of a move": {func(c *pdpb.Cluster, r *LocalRegion) {
			c.Moves = append(c.Moves, pdpb.Move{Group: r.ID, From: 2, To: 3})
		}, false},
		"during a promotion":      {func(c *pdpb.Cluster, r *LocalRegion) { addLearner(c, r, pdpb.MemberPromoting) }, true},
		"beside a learner member": {func(c *pdpb.Cluster, r *LocalRegion) { addLearner(c, r, pdpb.MemberLearner) }, true},
	} {
		check := func(policy string, got, want bool) {
			if got != want {
				t.Errorf("%s: %s chooses store 2: %t, want %t", name, policy, got, want)
			}
		}
		v := localView(1)
		for i := range v.Regions {
			c.change(v.Cluster, &v.Regions[i])
		}
		d := &v.Regions[0].Descriptor
		_, ok := v.Successor(d, 0, false)
		check("shutdown", ok, c.eligible)
		check("first election", v.PreferredLeader(d, true) == 2, c.eligible)
		check("stall", len(new(Stall).Transfers(v, 0)) > 0, c.eligible)
	}
}

func TestStallTransfersOnce(t *testing.T) {
	var s Stall
	v := localView(1)
	if first, again, next := s.Transfers(v, 1), s.Transfers(v, 1), s.Transfers(v, 2); len(first) != 2 || len(again) != 0 || len(next) != 2 {
		t.Errorf("first %v, again %v, in the next stall %v", first, again, next)
	}
}

func TestInitialPlacement(t *testing.T) {
	for n, pdVoters := range map[int]int{1: 1, 2: 1, 3: 3, 4: 3, 5: 5, 6: 5, 7: 5} {
		if got := len(InitialPD(founders(n)).Peers); got != pdVoters {
			t.Errorf("%d founders: %d voters of pd, want %d", n, got, pdVoters)
		}
		for i, d := range InitialRegions(founders(n), [][]byte{{1}, {2}}, 5) {
			if len(d.Peers) != min(n, 5) || int(d.Peers[0].Store) != i%n+1 {
				t.Errorf("%d founders: region %v", n, &d)
			}
		}
	}
}
