package node

import (
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"braid/cmd/internal/base/config"
	"braid/pd/pdpb"
)

const (
	initialCheckFinished   = "finished initial corruption check"
	initialCheckIncomplete = "initial corruption check is incomplete"
)

func checkAtStart(c *config.Config) { c.FeatureGates = map[string]bool{"InitialCorruptCheck": true} }

func (n *testNode) countLogs(snippet string) int { return n.logs.FilterMessageSnippet(snippet).Len() }

func (n *testNode) comparisons(result string) float64 {
	return n.scrapeValue(`braid_corruption_checks_total{result="` + result + `"}`)
}

// The member's own hash is missing while it catches up, and the other two agree.
func TestInitialCheckWaitsForLaggingReplica(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	c := newCluster(t, 3)
	c.start(c.nodes...)
	n, other := c.nodes[0], c.nodes[1]
	n.putApplied("z", "right")
	n.diverge("z", "wrong")
	c.stop(n)
	for i := range 100 {
		other.putApplied(fmt.Sprint("backlog", i), blobValue(byte(i)))
	}

	// Small memtables and slow flushes make the backlog last until slow is cleared.
	var slow atomic.Bool
	n.testCluster = &testCluster{t: t, tune: c.tune, nodes: c.nodes}
	n.tune.memTableBytes = 256 << 10
	n.tune.stateFS = errorfs.Wrap(vfs.Default, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if slow.Load() && op.Kind == errorfs.OpCreate && strings.HasSuffix(op.Path, ".sst") {
			time.Sleep(time.Second)
		}
		return nil
	}))
	slow.Store(true)
	const lag = 9 * time.Second // a replica gets 5 s to reach the read point of a comparison
	defer time.AfterFunc(lag, func() { slow.Store(false) }).Stop()
	checkAtStart(n.cfg)
	n.logs.TakeAll()
	c.start(n)

	if n.countLogs("replica hashes differ") == 0 && n.countLogs(initialCheckIncomplete) == 0 {
		t.Fatalf("the member serves, has not found the difference, and counts %v matches", n.comparisons("match"))
	}
	c.eventually("the replica is rebuilt", func() bool { return n.repaired("z", "right") })
}

// A region that cannot be compared does not keep the member from starting. It is named, and compared later.
func TestInitialCheckContinuesAfterStart(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	c := newCluster(t, 5, threeReplicas)
	c.start(c.nodes...)
	d := c.nodes[0].regionOf("z")
	holders := slices.DeleteFunc(slices.Clone(c.nodes), func(n *testNode) bool { return !d.HasRole(n.n.self, pdpb.Voter) })
	n, absent := holders[0], holders[1:]
	n.putApplied("z", "right")
	n.diverge("z", "wrong")
	c.stop(absent...) // the region loses its quorum, and PD does not
	checkAtStart(n.cfg)
	c.restart(n)
	if n.countLogs(initialCheckFinished) > 0 || n.countLogs(initialCheckIncomplete) == 0 {
		t.Fatal("the member does not say that its check is incomplete")
	}
	c.start(absent...)
	c.eventually("the replica is rebuilt", func() bool { return n.repaired("z", "right") })
}

func TestInitialCheckOfHealthyMember(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	c := newCluster(t, 3, splitAt("m"))
	c.start(c.nodes...)
	n := c.nodes[0]
	n.putApplied("z", "right")
	checkAtStart(n.cfg)
	c.restart(n)
	c.eventually("the check finishes", func() bool { return n.countLogs(initialCheckFinished) == 1 })
	if match, partial := n.comparisons("match"), n.comparisons("partial"); match != 2 || partial != 0 || n.countLogs(initialCheckIncomplete) > 0 {
		t.Errorf("with all members up: %v matches, %v partial, %d warnings", match, partial, n.countLogs(initialCheckIncomplete))
	}

	// The majority vouches for this member, but not for the one that is down.
	c.stop(c.nodes[2], n)
	c.start(n)
	c.eventually("the check finishes without a peer", func() bool { return n.countLogs(initialCheckFinished) == 2 })
	if match, partial := n.comparisons("match"), n.comparisons("partial"); match != 0 || partial != 2 {
		t.Errorf("with a member down: %v matches, %v partial", match, partial)
	}
}

func TestPeriodicCheckNamesWhatItSkipped(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	c := newCluster(t, 3, checkOften)
	c.start(c.nodes...)
	c.nodes[0].putApplied("z", "right")
	c.stop(c.nodes[2])
	c.nodes = c.nodes[:2]
	n := c.replicaOf("z", true)
	n.logs.TakeAll()
	c.eventually("the leader warns", func() bool { return n.countLogs("did not compare every replica") > 0 })
	matches, partial := n.comparisons("match"), n.comparisons("partial")
	c.eventually("passes go on", func() bool { return n.comparisons("partial") > partial+2 })
	if now := n.comparisons("match"); now != matches {
		t.Errorf("%v matches were counted without a member", now-matches)
	}
}
