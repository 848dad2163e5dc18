package placement

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"braid/internal/raftid"
	"braid/pd/membership"
	"braid/pd/pdpb"
)

// zonedLife has a store for each letter of zones, in that zone, and starts without regard to them.
func zonedLife(t *testing.T, zones string, replicas int) lifeWorld {
	w := newLife(t, len(zones), replicas, 0, 28, 1)
	for i, zone := range zones {
		w.store(raftid.StoreID(i + 1)).Zone = string(zone)
	}
	w.phase("zones")
	w.copiedBytes = 0
	return w
}

func (w *world) votersIn(g *pdpb.Descriptor, zone string) (n int) {
	for _, store := range g.Voters() {
		n += boolToInt(w.store(store).Zone == zone)
	}
	return n
}

// majorZone checks that all groups have their majority in one zone and a voter in the other, and returns the former.
func (w *world) majorZone() string {
	w.t.Helper()
	major := "a"
	if w.votersIn(&w.dir.Regions[0], "b") > w.votersIn(&w.dir.Regions[0], "a") {
		major = "b"
	}
	for g := range membership.Groups(&w.dir) {
		if n := w.votersIn(g, major); n < raftid.Quorum(len(g.Voters())) || n == len(g.Voters()) {
			w.t.Fatalf("%v has %d voters in zone %s", g, n, major)
		}
	}
	return major
}

func TestTwoZonesKeepEveryMajorityInTheLarger(t *testing.T) {
	for zones, want := range map[string]string{"aaaabbb": "a", "abababb": "b", "baaaaaa": "a"} {
		for _, replicas := range []int{3, 5} {
			t.Run(fmt.Sprint(zones, replicas), func(t *testing.T) {
				w := zonedLife(t, zones, replicas)
				if got := w.majorZone(); got != want {
					t.Errorf("zone %s has the majorities", got)
				}
				// Two members are down for a while, and a new scheduler never hears their zones.
				w.down[raftid.StoreID(strings.LastIndex(zones, want)+1)], w.down[4] = true, true
				w.advance(time.Minute)
				w.term++
				w.advance(time.Minute)
				if got := w.majorZone(); got != want {
					t.Errorf("while two members are down, zone %s has the majorities", got)
				}
			})
		}
	}
}

func TestEqualZonesKeepTheirRoles(t *testing.T) {
	w := zonedLife(t, "bbbbaaa", 3)
	leaving := w.bytesOn(4)
	w.remove(4)
	w.expectCopies("removal", leaving)
	w.expectNoMovesByNewLeader()

	lost := w.bytesOn(3)
	id := w.replaceDead(3, time.Second)
	w.advance(time.Minute)
	w.start(id)
	w.expectCopies("replacement", lost)
	if got := w.majorZone(); got != "b" {
		t.Errorf("zone %s has the majorities", got)
	}
}

func TestRepairAndDiskSpaceComeBeforeTheLargerZone(t *testing.T) {
	t.Run("repair", func(t *testing.T) {
		w := zonedLife(t, "aaabb", 3)
		w.policy.RepairAfter = time.Second
		for _, id := range []raftid.StoreID{2, 3} {
			w.down[id] = true
			w.phase("repair")
			if w.bytesOn(id) > 0 {
				t.Fatalf("store %s keeps replicas", id)
			}
		}
		clear(w.down)
		w.phase("return")
		if got := w.majorZone(); got != "a" {
			t.Errorf("zone %s has the majorities", got)
		}
	})
	t.Run("disk", func(t *testing.T) {
		w := zonedLife(t, "aaabb", 3)
		capacity := uint64(0.65 * w.dataBytes())
		for id := range raftid.StoreID(3) {
			w.store(id + 1).DiskCapacity = capacity
		}
		w.phase("disk")
		for id := range raftid.StoreID(3) {
			if used := w.store(id + 1).DiskUsed; float64(used) > diskFull*float64(capacity) {
				t.Errorf("store %s uses %d of %d bytes", id+1, used, capacity)
			}
		}
		w.expectNoMovesByNewLeader()
	})
}

// moveLeader gives a store a vote in the placement group, as a request for its leadership does.
func (w *world) moveLeader(to raftid.StoreID) {
	w.t.Helper()
	if stale, ok := StaleLeaderMove(w.dir.Cluster, to); ok {
		w.expect(pdpb.Command{Kind: pdpb.CancelMove, Move: stale}, nil)
	}
	move := LeaderMove(w.view(), 1, to, func(id raftid.StoreID) string { return w.store(id).Zone })
	w.expect(pdpb.Command{Kind: pdpb.StartMove, Move: move}, nil)
	w.advance(5 * time.Second)
}

func TestLeaderMoveFollowsAHungOneAndKeepsTheZones(t *testing.T) {
	for _, zones := range []string{"aabbcab", "aabbcba", "abbacaa", "aabbcdd", "aaabbab", "abbaaaa"} {
		t.Run(zones, func(t *testing.T) {
			w := zonedLife(t, zones, 3)
			pd := func() *pdpb.Descriptor { return &w.dir.Cluster.PD }
			most := func() int { return max(w.votersIn(pd(), "a"), w.votersIn(pd(), "b"), w.votersIn(pd(), "c")) }
			before, inA := most(), w.votersIn(pd(), "a")
			outside := without([]raftid.StoreID{1, 2, 3, 4, 5, 6, 7}, pd().Voters())
			w.slow[outside[0]] = true
			w.moveLeader(outside[0])
			w.moveLeader(outside[1])
			if !pd().HasRole(outside[1], pdpb.Voter) || len(pd().Peers) != 5 || most() > before || inA == 3 && w.votersIn(pd(), "a") != 3 {
				t.Errorf("the placement group is %v", pd())
			}
		})
	}
}

func TestLeaderMoveReplacesAVoterThatIsDown(t *testing.T) {
	m := newModel(t, 6, 3, 1)
	m.down[3] = true
	if move := LeaderMove(m.view(), 1, 6, func(raftid.StoreID) string { return "" }); move.From != 3 {
		t.Errorf("the move is %+v", move)
	}
}
