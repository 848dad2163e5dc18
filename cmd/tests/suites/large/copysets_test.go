package large

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/tests/etcdbin"
	tc "braid/cmd/tests/testcluster"
)

// These tests need ten nodes and an old release, so they are no stages of a life.
var testCopysets = flag.Bool("copysets", false, "run the tests of placement in copysets, on ten nodes")

func needCopysets(t *testing.T) {
	if !*testCopysets {
		t.Skip("needs -copysets")
	}
}

const (
	setsNodes, setsRegions = 10, 70
	// Each region stays below the size at which it would be split. Its size is known well only if values are small.
	setsSplitBytes, setsValueBytes = 1 << 20, 200
	setsTxns, setsPutsPerTxn       = 12, 128 // per region
	setsKeys                       = setsRegions * setsTxns * setsPutsPerTxn
)

var setsBounds = tc.Bounds{Timeout: 8 * time.Minute, Interval: 2 * time.Second, Attempt: 30 * time.Second, Command: time.Minute}

func regionKey(i int) string { return fmt.Sprintf("k%03d", i) }

func newSetsCluster(t *testing.T, bin string) *tc.Cluster {
	var keys []string
	for i := 1; i < setsRegions; i++ {
		keys = append(keys, regionKey(i))
	}
	return tc.New(t, setsBounds, bin, setsNodes, replicasFlag, "--region-split-keys="+strings.Join(keys, ","),
		fmt.Sprint("--region-split-bytes=", setsSplitBytes), "--unsafe-no-fsync", "--heartbeat-interval=500", "--election-timeout=5000").StartAll()
}

// meanPartners returns with how many others a node shares a region, on average.
func meanPartners(regions []tc.Region) float64 {
	nodes, pairs := map[uint64]bool{}, map[[2]uint64]bool{}
	for _, r := range regions {
		for _, a := range r.Peers {
			nodes[a.Store] = true
			for _, b := range r.Peers {
				pairs[[2]uint64{a.Store, b.Store}] = true
			}
		}
	}
	return float64(len(pairs))/float64(len(nodes)) - 1
}

func TestNewClusterIsOnSets(t *testing.T) {
	needCopysets(t)
	if got := meanPartners(newSetsCluster(t, tc.Braid(t)).Regions()); got > 2.5 {
		t.Errorf("%.1f partners for each node, want sets of four, three and three", got)
	}
}

func TestUpgradedClusterCopiesOnlyForANewMember(t *testing.T) {
	needCopysets(t)
	c := newSetsCluster(t, tc.Value(releaseWithoutSets())(t))
	c.Admin("scheduler", "pause")
	scatter(c)
	fillRegions(t, c)
	scattered := c.Regions()
	before := meanPartners(scattered)
	if before < 6 {
		t.Fatalf("only %.1f partners before the upgrade", before)
	}

	c.StopNodes(c.Nodes...)
	c.Bin = tc.Braid(t) // for the member that is added
	for _, n := range c.Nodes {
		n.Bin = c.Bin
	}
	c.StartAll()
	c.Admin("scheduler", "resume")
	awaitRest(t, c)
	upgraded := c.Regions()
	if n := newReplicas(scattered, upgraded); n > setsRegions*replicas/20 { // for sizes that are not quite even
		t.Errorf("%d replicas moved after the upgrade", n)
	}

	added := c.NewNode()
	c.Nodes = append(c.Nodes, added)
	c.SetInitialCluster()
	added.Existing = true
	tc.Value(c.Client(c.Nodes[0]).MemberAdd(setsBounds.Context(t), []string{added.PeerURL()}))(t)
	c.StartNodes(added)
	awaitRest(t, c)
	shares := float64(newReplicas(upgraded, c.Regions())) / (setsRegions * replicas / float64(len(c.Nodes)))
	t.Logf("one more node: %.2f shares moved, %.1f partners", shares, meanPartners(c.Regions()))
	if shares > 1.5 {
		t.Error("more than 1.5 shares moved")
	}
	resp := tc.Value(c.KV().Get(setsBounds.Context(t), "k", clientv3.WithPrefix(), clientv3.WithCountOnly()))(t)
	if resp.Count != setsKeys {
		t.Errorf("%d keys are left", resp.Count)
	}
}

func fillRegions(t *testing.T, c *tc.Cluster) {
	random, value := rand.NewChaCha8([32]byte{}), make([]byte, setsValueBytes)
	for txn := range setsRegions * setsTxns {
		var puts []clientv3.Op
		for i := range setsPutsPerTxn {
			tc.Value(random.Read(value))(t)
			puts = append(puts, clientv3.OpPut(fmt.Sprint(regionKey(txn/setsTxns), "/", txn, "/", i), string(value)))
		}
		tc.Value(c.KV().Txn(setsBounds.Context(t)).Then(puts...).Commit())(t)
	}
}

// awaitRest waits until the bytes are even and the scheduler has started nothing for a while.
func awaitRest(t *testing.T, c *tc.Cluster) {
	var scheduler schedulerActivity
	var mebibytes []float64
	setsBounds.Eventually(t, "an idle scheduler", func(context.Context) error {
		if scheduler.poll(c) || time.Since(scheduler.lastBusy) < 2*quietTime {
			return fmt.Errorf("%d operators so far", scheduler.started)
		}
		mebibytes, _ = holdings(c)
		if total(mebibytes)*mib < setsKeys*setsValueBytes*replicas {
			return fmt.Errorf("the scheduler knows of only %.0f MiB", total(mebibytes))
		}
		return checkEven("MiB", mebibytes, len(c.Nodes))
	})
	t.Logf("bytes on %d nodes: within %.0f%% of the mean", len(c.Nodes), 100*deviation(mebibytes))
}

// newReplicas counts the replicas that are on another node than before. No region splits or merges in these tests.
func newReplicas(before, after []tc.Region) (n int) {
	for i, r := range after {
		for _, p := range r.Peers {
			if !before[i].Has(p.StoreName) {
				n++
			}
		}
	}
	return n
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
