package placement

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"braid/internal/raftid"
)

var restSeeds = flag.Uint64("rest.seeds", 12, "clusters in TestEveryIdleClusterComesToRest")

// expectRest checks that an idle cluster stops all operators, also once its replicas may return to stores they left.
func (w setsWorld) expectRest() {
	w.t.Helper()
	for range 3 { // a rest may end just before a move may be undone, or a split merged
		w.converge(30 * time.Minute)
		w.advance(w.policy.Rest)
	}
	w.expectQuiet(3 * w.policy.Rest)
}

func TestSmallDisksComeToRest(t *testing.T) {
	for seed := range uint64(4) {
		w := seededWorld(t, 15, 5, 0, 30, seed)
		for id := raftid.StoreID(4); id <= 15; id += 4 {
			w.store(id).DiskCapacity = 2662 << 20
		}
		w.expectRest()
	}
}

func TestEveryIdleClusterComesToRest(t *testing.T) {
	for seed := range *restSeeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			rng := rand.New(rand.NewPCG(seed, 1))
			stores, perStore := 4+rng.IntN(13), 5+rng.IntN(30)
			w := seededWorld(t, stores, 3+2*rng.IntN(2), 0, perStore, seed)
			sizeMax, zones := uint64(16<<20)<<rng.IntN(5), rng.IntN(5)
			for _, d := range w.dir.Regions {
				w.regions[d.ID].bytes = rng.Uint64N(sizeMax)
			}
			share := float64(perStore) * float64(sizeMax) / 2
			for id := range raftid.StoreID(stores) {
				st := w.store(id + 1)
				st.CatchingUp = stores > 6 // the search for leadership transfers is slow on more
				if zones > 0 {
					st.Zone = fmt.Sprint("z", rng.IntN(zones))
				}
				switch limit := uint64(share * (0.4 + rng.Float64())); rng.IntN(6) {
				case 0, 1:
					st.DiskCapacity = limit
				case 2:
					st.QuotaBytes = compressionRatio * limit
				}
			}
			w.expectRest()
		})
	}
}
