package placement

import (
	"flag"
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"braid/internal/raftid"
	"braid/pd/pdpb"
)

var copiesLong = flag.Bool("copies.long", false, "run the tests of copies at every size and seed")

const copiesSeeds, copiesRegionsPerStore = 8, 20

// memberChanges each return the shares that they copied. Store 2 does not lead pd.
var memberChanges = []struct {
	name string
	run  func(setsWorld) float64
}{
	{"add", func(w setsWorld) float64 {
		w.add()
		return w.phase("add").copied
	}},
	{"add, then remove", func(w setsWorld) float64 {
		w.add()
		copied := w.phase("add").copied
		w.expect(pdpb.Command{Kind: pdpb.RemoveMember, Member: 2}, nil)
		return copied + w.phase("remove").copied
	}},
	{"repair, then add", func(w setsWorld) float64 {
		w.down[2] = true
		copied := w.phase("repair").copied
		w.add()
		w.expect(pdpb.Command{Kind: pdpb.RemoveMember, Member: 2}, nil)
		return copied + w.phase("add").copied
	}},
}

// restingWorld is a scattered cluster or one with the first layout, once balancing has ended.
func restingWorld(t *testing.T, stores int, firstLayout bool, seed uint64) setsWorld {
	w := seededWorld(t, stores, 3, 0, copiesRegionsPerStore, seed)
	w.policy.RepairAfter = 5 * time.Second
	if firstLayout {
		w.useFirstLayout()
	}
	w.phase("rest")
	return w
}

// copiedWithoutSets is what the planner of release 0.4 copied in memberChanges, by the number of stores. It has the
// mean of copiesSeeds for a scattered cluster, and for one with the first layout.
var copiedWithoutSets = map[int][2][3]float64{
	4:  {{1.029, 1.836, 1.738}, {0.983, 1.812, 1.728}},
	5:  {{0.992, 1.897, 1.781}, {1.029, 1.907, 1.774}},
	6:  {{0.994, 1.953, 1.853}, {1.006, 1.973, 1.841}},
	7:  {{1.024, 2.010, 1.852}, {1.015, 2.027, 1.869}},
	8:  {{1.093, 2.149, 1.863}, {1.071, 2.123, 1.916}},
	9:  {{1.131, 2.207, 1.937}, {1.033, 2.106, 1.998}},
	10: {{1.103, 2.173, 2.009}, {1.041, 2.145, 1.988}},
	11: {{1.084, 2.198, 1.980}, {1.072, 2.185, 2.039}},
	12: {{1.107, 2.275, 2.019}, {1.110, 2.252, 2.060}},
	13: {{1.164, 2.329, 2.084}, {1.141, 2.329, 2.110}},
	14: {{1.150, 2.330, 2.078}, {1.143, 2.305, 2.085}},
	15: {{1.136, 2.303, 2.066}, {1.164, 2.334, 2.120}},
	16: {{1.168, 2.331, 2.087}, {1.137, 2.277, 2.048}},
	17: {{1.142, 2.317, 2.067}, {1.130, 2.373, 2.075}},
	18: {{1.150, 2.409, 2.074}, {1.184, 2.392, 2.128}},
	19: {{1.143, 2.373, 2.073}, {1.190, 2.380, 2.073}},
	20: {{1.132, 2.364, 2.054}, {1.172, 2.367, 2.055}},
	21: {{1.137, 2.367, 2.024}, {1.208, 2.398, 2.087}},
	22: {{1.100, 2.320, 2.053}, {1.140, 2.355, 2.030}},
	23: {{1.129, 2.386, 2.018}, {1.154, 2.341, 2.030}},
	24: {{1.158, 2.400, 2.019}, {1.143, 2.341, 2.036}},
	25: {{1.090, 2.312, 1.997}, {1.183, 2.389, 2.032}},
	26: {{1.121, 2.358, 2.007}, {1.135, 2.406, 2.017}},
	27: {{1.110, 2.348, 2.038}, {1.237, 2.490, 2.037}},
	28: {{1.067, 2.313, 2.033}, {1.194, 2.473, 2.059}},
	29: {{1.100, 2.327, 2.025}, {1.111, 2.338, 2.003}},
	30: {{1.124, 2.386, 1.973}, {1.207, 2.446, 2.037}},
}

func TestCopiesOfOneMemberChange(t *testing.T) {
	sizes := []int{6, 9, 14} // sets begin at seven stores
	if *copiesLong {
		sizes = slices.Sorted(maps.Keys(copiedWithoutSets))
	}
	for _, stores := range sizes {
		for layout, name := range []string{"scattered", "first layout"} {
			for i, change := range memberChanges {
				t.Run(fmt.Sprintf("%d stores,%s,%s", stores, name, change.name), func(t *testing.T) {
					var copied float64
					for seed := range uint64(copiesSeeds) {
						copied += change.run(restingWorld(t, stores, layout == 1, seed)) / copiesSeeds
					}
					before := copiedWithoutSets[stores][layout][i]
					t.Logf("mean: %.2f shares, %+.0f%% against release 0.4", copied, 100*(copied/before-1))
					if copied > 1.1*before {
						t.Error("more than 10% above release 0.4")
					}
				})
			}
		}
	}
}

// On sets, two stores send all of a repair's copies. A scattered cluster has many senders, and must stay scattered.
func TestRepairTime(t *testing.T) {
	const stores = 30
	seeds := uint64(1)
	if *copiesLong {
		seeds = copiesSeeds
	}
	for firstLayout, limit := range map[bool]time.Duration{false: 8 * time.Second, true: 22 * time.Second} {
		var took time.Duration
		for seed := range seeds {
			w := restingWorld(t, stores, firstLayout, seed)
			for i := range raftid.StoreID(stores) {
				w.store(i + 1).CatchingUp = false
			}
			w.phase("leaders")
			w.down[2] = true
			began := w.now + w.policy.RepairAfter
			for w.holdings()[2][replicaBytes] > 0 && w.now < began+time.Minute {
				w.advance(time.Second)
			}
			took += (w.now - began) / time.Duration(seeds)
		}
		t.Logf("first layout %v: the repair took %v of simulated time", firstLayout, took)
		if took > limit {
			t.Errorf("want at most %v", limit)
		}
	}
}
