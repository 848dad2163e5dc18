package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/tests/etcdbin"
	tc "braid/cmd/tests/testcluster"
)

const (
	setsNodes, setsRegions = 10, 70
	// Each region stays below the size at which it would be split.
	setsSplitBytes, setsValues, setsValueBytes = 1 << 20, 4, 100 << 10
)

// Gathering takes a round of ten seconds for each replica that a store receives.
var setsBounds = tc.Bounds{Timeout: 8 * time.Minute, Interval: 2 * time.Second, Attempt: 30 * time.Second, Command: time.Minute}

func regionKey(i int) string { return fmt.Sprintf("k%03d", i) }

func newSetsCluster(t *testing.T, bin string) *tc.Cluster {
	var keys []string
	for i := 1; i < setsRegions; i++ {
		keys = append(keys, regionKey(i))
	}
	return tc.New(t, setsBounds, bin, setsNodes, "--region-replicas=3", "--region-split-keys="+strings.Join(keys, ","),
		fmt.Sprint("--region-split-bytes=", setsSplitBytes), "--unsafe-no-fsync", "--heartbeat-interval=500", "--election-timeout=5000").StartAll()
}

// meanPartners returns with how many others a node shares a region, on average.
func meanPartners(regions []tc.Region) float64 {
	pairs := map[[2]uint64]bool{}
	for _, r := range regions {
		for _, a := range r.Peers {
			for _, b := range r.Peers {
				pairs[[2]uint64{a.Store, b.Store}] = true
			}
		}
	}
	return float64(len(pairs))/setsNodes - 1
}

func TestNewClusterIsOnSets(t *testing.T) {
	tc.SkipIfShort(t)
	if got := meanPartners(newSetsCluster(t, tc.Braid(t)).Regions()); got > 2.5 {
		t.Errorf("%.1f partners for each node, want sets of four, three and three", got)
	}
}

func TestUpgradedClusterGathersOnSets(t *testing.T) {
	tc.SkipIfShort(t)
	c := newSetsCluster(t, tc.Value(releaseWithoutSets())(t))
	c.Admin("scheduler", "pause")
	scatter(c)
	random, value := rand.NewChaCha8([32]byte{}), make([]byte, setsValueBytes)
	for i := range setsRegions * setsValues {
		tc.Value(random.Read(value))(t)
		tc.Value(c.KV().Put(setsBounds.Context(t), fmt.Sprint(regionKey(i/setsValues), "/", i), string(value)))(t)
	}
	before := meanPartners(c.Regions())
	if before < 6 {
		t.Fatalf("only %.1f partners before the upgrade", before)
	}

	c.StopNodes(c.Nodes...)
	for _, n := range c.Nodes {
		n.Bin = tc.Braid(t)
	}
	c.StartAll()
	c.Admin("scheduler", "resume")
	began := time.Now()
	setsBounds.Eventually(t, "few partners", func(context.Context) error {
		if got := meanPartners(c.Regions()); got > 3.5 {
			return fmt.Errorf("%.1f for each node", got)
		}
		return nil
	})
	t.Logf("partners for each node fell from %.1f to %.1f in %v", before, meanPartners(c.Regions()), time.Since(began).Round(time.Second))

	var sizes []float64
	var mean float64
	for _, s := range tc.Parse[output](t, c.Admin("scheduler", "status", "-o", "json")).Stores {
		sizes = append(sizes, s.Bytes)
		mean += s.Bytes / setsNodes
	}
	t.Logf("bytes: %+.0f%% to %+.0f%% of the mean, %.0f", 100*(slices.Min(sizes)/mean-1), 100*(slices.Max(sizes)/mean-1), mean)
	if mean < setsRegions*setsValues*setsValueBytes*replicas/setsNodes/2 || slices.Max(sizes) > (1+tolerance)*mean || slices.Min(sizes) < (1-tolerance)*mean {
		t.Errorf("bytes for each node: %.0f", sizes)
	}
	resp := tc.Value(c.KV().Get(setsBounds.Context(t), "k", clientv3.WithPrefix(), clientv3.WithCountOnly()))(t)
	if resp.Count != setsRegions*setsValues {
		t.Errorf("%d keys are left", resp.Count)
	}
}

// releaseWithoutSets returns the binary of release 0.4.
func releaseWithoutSets() (string, error) {
	releases, err := etcdbin.Releases()
	if err != nil {
		return "", err
	}
	return releases[3].Binary()
}

// scatter does what the balancing of a release without sets does over time. It takes the last replica of each region
// of the round-robin layout to a further node, and so keeps the nodes even.
func scatter(c *tc.Cluster) {
	regions := c.Regions()
	var moves []*tc.Command
	for i, r := range regions {
		to := regions[(i+replicas+i/setsNodes%(setsNodes-replicas))%setsRegions].Peers[0]
		moves = append(moves, c.Braid("region", "move", fmt.Sprint(r.ID), r.Peers[replicas-1].StoreName, to.StoreName))
		if len(moves) == setsNodes {
			for _, move := range moves {
				move.Succeeds()
			}
			moves = nil
		}
	}
}
