package zones

import (
	"fmt"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	"braid/cmd/internal/rpc/peercall/peercalltest"
	"braid/internal/raftid"
	"braid/pd/order"
	"braid/pd/pdpb"
)

// parseGroup reads stores as digits, each followed by l, i or d if it is a learner, incoming or demoting.
func parseGroup(id raftid.GroupID, peers string) pdpb.Descriptor {
	g := pdpb.Descriptor{ID: id}
	for _, c := range peers {
		if role, ok := map[rune]pdpb.Role{'l': pdpb.Learner, 'i': pdpb.Incoming, 'd': pdpb.Demoting}[c]; ok {
			g.Peers[len(g.Peers)-1].Role = role
		} else {
			g.Peers = append(g.Peers, pdpb.Peer{Store: raftid.StoreID(c - '0')})
		}
	}
	return g
}

func TestAssess(t *testing.T) {
	// A member is its zone or -, then ! if it is down and ? if it is not eligible. The groups are 1 (PD), 2, and so on.
	for _, tc := range []struct {
		name, members, groups string
		regionVoters          int
		want                  string
	}{
		{"no zones", "- - -", "123 123", 0, ""},
		{"one zone", "a a a", "123 123", 0, ""},
		{"one zone, partly named", "a a -", "123 123", 0, ""},
		{"one zone and a remote learner", "a a a b?", "1234l 1234l", 0, ""},
		{"three zones", "a a b b c", "12345 135 245", 0, ""},
		{"three zones with one down", "a b c!", "123 123", 0, ""},
		{"members without a zone do not share one", "a b - - -", "12345 345", 0, ""},
		{"two members", "a b", "12 12", 0, "a[1 2]add-zone b[1 2]add-zone"},
		{"two zones", "a a b b", "1234 123 124", 0, "a[1 2 3]add-zone b[1]add-zone"},
		{"the smaller of two zones can go", "a a b", "123 123", 0, "a[1 2]add-zone"},
		{"a region is not spread yet", "a a b b c", "12345 135 123", 0, "a[3]rebalance"},
		{"a member without a zone helps", "a a b b -", "12345 123", 0, "a[2]rebalance"},
		{"repair doubled up", "a a b b c!", "12345 123", 0, "a[2]start-members"},
		{"the third zone is drained", "a a b b c?", "12345 123", 0, "a[2]add-zone"},
		{"PD has more voters than the regions", "a a a b c", "12345 145", 0, "a[1]add-members"},
		{"the worst remedy counts", "a a a b c", "12345 124", 0, "a[1 2]add-members"},
		{"old half of a joint configuration", "a a b b c", "12345 12d35i", 0, "a[2]rebalance"},
		{"new half of a joint configuration", "a a b b c", "12345 12i35d", 0, "a[2]rebalance"},
		{"a safe joint configuration", "a a b b c", "12345 1d2i35", 0, ""},
		{"learners do not vote", "a a b b c", "12345 1234l5l", 0, "a[2]rebalance"},
		{"a recovered region will grow", "a b c", "123 2", 3, "b[2]rebalance"},
	} {
		l := Layout{RegionVoters: tc.regionVoters}
		for i, m := range strings.Fields(tc.members) {
			l.Members = append(l.Members, Member{raftid.StoreID(i + 1), strings.Trim(m, "-!?"), !strings.Contains(m, "?"), !strings.Contains(m, "!")})
		}
		for i, peers := range strings.Fields(tc.groups) {
			l.Regions = append(l.Regions, parseGroup(raftid.GroupID(i+1), peers))
		}
		l.PD, l.Regions = &l.Regions[0], l.Regions[1:]
		var got []string
		for _, r := range Assess(l) {
			got = append(got, fmt.Sprintf("%s%d%v", r.Zone, r.Groups, r.Remedy))
		}
		if strings.Join(got, " ") != tc.want {
			t.Errorf("%s: got %q, want %q", tc.name, got, tc.want)
		}
	}
}

type fakePlacement struct {
	dir    order.Directory
	leader raftid.StoreID
}

func (p *fakePlacement) Directory() *order.Directory      { return &p.dir }
func (p *fakePlacement) PDGroup() *pdpb.Descriptor        { return &p.dir.Cluster.PD }
func (p *fakePlacement) Leader() (raftid.StoreID, uint64) { return p.leader, 1 }

func TestTracker(t *testing.T) {
	c := peercalltest.New(t, 5)
	c.Table.Replicas, c.Table.PD = 3, parseGroup(raftid.PDGroup, "12345")
	pd := &fakePlacement{order.Directory{Version: 1, Mode: pdpb.MultiGroup, Cluster: c.Table, Regions: []pdpb.Descriptor{parseGroup(7, "123")}}, 1}
	start := func(id raftid.StoreID, zone string) *Tracker {
		return NewTracker(Config{Zone: zone, Peers: c.Endpoints[id], Placement: pd, Logger: zap.NewNop()})
	}
	tracker, registry := start(1, "a"), prometheus.NewPedanticRegistry()
	for i, zone := range []string{"a", "b", "b", "c"} {
		start(raftid.StoreID(i+2), zone)
	}
	registry.MustRegister(tracker)
	expect := func(when, want string) {
		t.Helper()
		tracker.poll(t.Context(), true)
		tracker.assess()
		families, err := registry.Gather()
		got := ""
		for _, f := range families {
			if f.GetName() != "braid_zone_vulnerable_groups" {
				continue
			}
			for _, m := range f.Metric {
				got += fmt.Sprintf("%s %s %v;", m.Label[1].GetValue(), m.Label[0].GetValue(), m.Gauge.GetValue())
			}
		}
		if got != want || err != nil {
			t.Errorf("%s: got %q (%v), want %q", when, got, err, want)
		}
	}
	expect("at first", "a rebalance 1;")
	c.Down[5] = true
	if expect("with a member down", "a start-members 1;"); tracker.Zone(5) != "c" {
		t.Error("forgot the zone of the member that is down")
	}
	pd.leader = 2
	expect("on a follower", "")
	pd.leader = 1
	expect("as the leader again", "a start-members 1;")
	pd.dir.Version, pd.dir.Regions[0] = 2, parseGroup(7, "135")
	expect("after a move", "")
	start(3, "a")
	expect("after a restart in another zone", "a add-members 2;")
}
