package reconfig

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/cryptotest"

	"braid/internal/raftid"
	"braid/pd/pdpb"
)

var seeds = flag.Uint64("seeds", 80, "number of schedules that TestRandomChanges runs")

// TestRandomChanges changes a group at random while messages are lost and reordered, replicas crash,
// and removed ones are destroyed. Replicas must apply the same entries, checkpoints and snapshots must
// hold the configuration of their index, and once the faults end the group must work and fall asleep.
func TestRandomChanges(t *testing.T) {
	count := *seeds
	if testing.Short() {
		count = 10
	}
	var ran, changes uint64
	for seed := range count {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			cryptotest.SetGlobalRandom(t, seed)
			rng := rand.New(rand.NewPCG(seed, 1))
			c := newCluster(t, 1+rng.IntN(3), options{eager: seed%2 == 0})
			for range 5 {
				for range 3000 {
					c.randomStep(rng)
				}
				c.net = nil
				c.run(150)
				if !c.write() {
					t.Error("the group cannot commit")
				}
				c.run(60)
				c.requireAsleep()
			}
			ran, changes = ran+1, changes+c.newest.Epoch-1
		})
	}
	if t.Logf("%d changes", changes); changes < 5*ran {
		t.Error("too few changes succeeded")
	}
}

func (c *cluster) randomStep(rng *rand.Rand) {
	n := c.nodes[rng.IntN(len(c.nodes))]
	switch k := rng.IntN(400); {
	case k < 230 && len(c.net) > 0:
		i := 0
		if rng.IntN(4) == 0 {
			i = rng.IntN(len(c.net))
		}
		p := c.net[i]
		if rng.IntN(30) > 0 {
			c.net = slices.Delete(c.net, i, i+1)
		}
		if rng.IntN(12) > 0 {
			c.deliver(p)
		}
		n = c.node(p.to)
	case n.group == nil:
	case k < 290:
		n.log.Flush(rng.IntN(4))
	case k < 330:
		n.in.Ticks = 1
	case k < 345:
		n.propose()
	case k < 380:
		n.driver.Change(randomChange(rng, &n.desc), func(error) {})
	case k < 386:
		c.reconcile()
	case k < 392:
		c.finishTransfers()
	case k < 395:
		n.checkpoint()
	case k < 397:
		n.in.Transfer = c.nodes[rng.IntN(len(c.nodes))].replica
	case k < 398:
		n.in.Campaign = true
	default:
		n.restart()
		for _, other := range c.nodes {
			other.in.Down = append(other.in.Down, n.store)
		}
	}
	n.turn()
}

func randomChange(rng *rand.Rand, d *pdpb.Descriptor) (c pdpb.PeerChange) {
	for range 20 {
		c = pdpb.PeerChange{Group: d.ID, Epoch: d.Epoch, Kind: pdpb.AddLearner + pdpb.ChangeKind(rng.IntN(4)),
			Add: raftid.StoreID(rng.IntN(6)), Remove: raftid.StoreID(rng.IntN(6))}
		if _, err := d.Change(c); err == nil {
			break
		}
	}
	return c
}
