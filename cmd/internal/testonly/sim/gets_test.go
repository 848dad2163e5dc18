package sim

import "testing"

// TestGetsShareReads keeps the scenarios of gets at their purpose: a router stops sharing where that fails.
func TestGetsShareReads(t *testing.T) {
	const want, seedsMax = 10, 4
	for _, name := range []string{"gets", "getsmerge"} {
		var total Stats
		for seed := uint64(1); seed <= seedsMax && total.LargeBatches < want; seed++ {
			res := run(t, Config{Seed: seed, Steps: 2000, Aim: name})
			total.Add(res.Stats)
			if res.Err != nil {
				t.Errorf("%s, seed %d: %v", name, seed, res.Err)
			}
		}
		if total.LargeBatches < want {
			t.Errorf("%s had %d batches of at least %d gets", name, total.LargeBatches, largeBatch)
		}
	}
}
