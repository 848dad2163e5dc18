package placement

import (
	"fmt"
	"testing"

	"braid/pd/pdpb"
	"braid/raftstore/raftid"
)

// TestShed: a node gives away what makes the stores even, and nothing that only changes places.
func TestShed(t *testing.T) {
	all := []raftid.StoreID{2, 3}
	region := func(id pdpb.RegionID, leader raftid.StoreID, writes uint64) regionLoad {
		return regionLoad{id: id, leader: leader, writes: writes, others: all}
	}
	for name, c := range map[string]struct {
		list []regionLoad
		want string
	}{
		"nothing":             {nil, "[]"},
		"one hot region":      {[]regionLoad{region(10, 1, 900)}, "[]"},
		"one hot, one warm":   {[]regionLoad{region(10, 1, 900), region(11, 1, 100)}, "[{11 2}]"},
		"even already":        {[]regionLoad{region(10, 1, 100), region(11, 2, 100), region(12, 3, 100)}, "[]"},
		"idle ones stay":      {[]regionLoad{region(10, 1, 100), region(11, 1, 0)}, "[]"},
		"six over three":      {[]regionLoad{region(10, 1, 50), region(11, 1, 50), region(12, 1, 50), region(13, 1, 50), region(14, 1, 50), region(15, 1, 50)}, "[{10 2} {11 3} {12 2} {13 3}]"},
		"not to who has more": {[]regionLoad{region(10, 1, 50), region(11, 1, 50), region(12, 2, 300)}, "[{10 3}]"},
		"a hair's breadth":    {[]regionLoad{region(10, 1, 51), region(11, 1, 4), region(12, 2, 50), region(13, 3, 50)}, "[]"},
		"nobody else":         {[]regionLoad{{id: 10, leader: 1, writes: 5}, {id: 11, leader: 1, writes: 5}}, "[]"},
	} {
		if got := fmt.Sprint(shed(1, c.list)); got != c.want {
			t.Errorf("%s: %s, want %s", name, got, c.want)
		}
	}
	var many []regionLoad
	for i := range 100 {
		many = append(many, region(pdpb.RegionID(i+10), 1, 10))
	}
	if n := len(shed(1, many)); n != shedMax {
		t.Errorf("%d moves at once, at most %d are allowed", n, shedMax)
	}
}

func founders(n int) (stores []pdpb.Store) {
	for i := range n {
		stores = append(stores, pdpb.Store{ID: raftid.StoreID(i + 1)})
	}
	return stores
}

// localView has two regions on stores 1 and 2, both led by store 1. Store 2 leads pd.
func localView(self raftid.StoreID) *LocalView {
	v := &LocalView{Self: self, PDLeader: 2, PDTerm: 1, HoldsAll: true, Cluster: &pdpb.Cluster{}, Alive: func(raftid.StoreID) bool { return true }}
	for _, s := range founders(2) {
		v.Cluster.Members = append(v.Cluster.Members, pdpb.Member{Store: s})
	}
	for id := range pdpb.RegionID(2) {
		v.Regions = append(v.Regions, LocalRegion{Leader: 1, Descriptor: pdpb.Descriptor{ID: id + 2, Peers: initialPeers(founders(2), 0, 2)}})
	}
	return v
}

func sampleTransfers(l *Leaders, v *LocalView, cpu float64) (n int) {
	for range 5 {
		for i := range v.Regions {
			v.Regions[i].Writes += 100
		}
		a := l.Sample(v, cpu)
		n += len(a.Gather) + len(a.Shed)
	}
	return n
}

// TestLeaderEligibility asks every policy whether store 2 should lead.
func TestLeaderEligibility(t *testing.T) {
	addLearner := func(c *pdpb.Cluster, r *LocalRegion, state pdpb.MemberState) {
		r.Peers = append(r.Peers, pdpb.Peer{Replica: 3, Store: 3, Role: pdpb.Learner})
		c.Members = append(c.Members[:2], pdpb.Member{Store: pdpb.Store{ID: 3}, State: state})
	}
	for name, c := range map[string]struct {
		change           func(*pdpb.Cluster, *LocalRegion)
		urgent, optional bool
	}{
		"voter":    {func(*pdpb.Cluster, *LocalRegion) {}, true, true},
		"incoming": {func(_ *pdpb.Cluster, r *LocalRegion) { r.Peers[1].Role = pdpb.Incoming }, true, false},
		"learner":  {func(_ *pdpb.Cluster, r *LocalRegion) { r.Peers[1].Role = pdpb.Learner }, false, false},
		"demoting": {func(_ *pdpb.Cluster, r *LocalRegion) { r.Peers[1].Role = pdpb.Demoting }, false, false},
		"leaving":  {func(c *pdpb.Cluster, _ *LocalRegion) { c.Members[1].Leaving = true }, false, false},
		"draining": {func(c *pdpb.Cluster, _ *LocalRegion) { c.Members[1].Draining = true }, false, false},
		"source of a move": {func(c *pdpb.Cluster, r *LocalRegion) {
			c.Moves = append(c.Moves, pdpb.Move{Group: r.ID, From: 2, To: 3})
		}, false, false},
		"during a promotion":      {func(c *pdpb.Cluster, r *LocalRegion) { addLearner(c, r, pdpb.MemberPromoting) }, true, false},
		"beside a learner member": {func(c *pdpb.Cluster, r *LocalRegion) { addLearner(c, r, pdpb.MemberLearner) }, true, true},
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
		check("shutdown", ok, c.urgent)
		check("first election", v.PreferredLeader(d, true) == 2, c.urgent)
		check("stall", len(new(Stall).Transfers(v, 0)) > 0, c.urgent)
		check("shedding", sampleTransfers(&Leaders{BusyShare: BusyShare}, v, 1) > 0, c.optional)
		v.Self = 2
		check("gathering", sampleTransfers(&Leaders{BusyShare: BusyShare}, v, 0) > 0, c.optional)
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
