package node

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/cmd/internal/server/diagnose/health"
)

func (c *testCluster) hastenHealth() {
	c.tune.health = health.Limits{Leaderless: 500 * time.Millisecond, Stalled: 500 * time.Millisecond}
}

func (n *testNode) probePage(path string) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	n.n.gateway.MetricsHandler().ServeHTTP(w, httptest.NewRequest(http.MethodGet, "http://localhost"+path, nil))
	return w
}

func (n *testNode) awaitProbe(path string, status int, text string) {
	n.t.Helper()
	n.eventually(fmt.Sprintf("%s of %s is %d with %q", path, n.cfg.Name, status, text), func() bool {
		w := n.probePage(path)
		return w.Code == status && strings.Contains(w.Body.String(), text)
	})
}

func (n *testNode) scrapeValue(series string) float64 {
	_, rest, _ := strings.Cut(n.probePage("/metrics").Body.String(), "\n"+series+" ")
	text, _, _ := strings.Cut(rest, "\n")
	value, err := strconv.ParseFloat(text, 64)
	n.noError(err)
	return value
}

// replicaOf returns a node that leads, or follows, the region of a key.
func (c *testCluster) replicaOf(key string, leading bool) *testNode {
	var i int
	c.eventually("there is such a replica", func() bool {
		i = slices.IndexFunc(c.nodes, func(n *testNode) bool {
			r := n.n.host.Served(n.regionOf(key).ID)
			return r != nil && r.Leading() == leading
		})
		return i >= 0
	})
	return c.nodes[i]
}

func TestHealthNamesUnavailableRegion(t *testing.T) {
	if testing.Short() {
		t.Skip("runs a cluster")
	}
	t.Parallel()
	c := newCluster(t, 5, threeReplicas, splitAt("e", "j", "o", "t"))
	c.hastenHealth()
	c.start(c.nodes...)
	c.eventually("the scheduler is paused", func() bool { return c.nodes[0].n.membership.PauseScheduler(within(t), true) == nil })
	holders, outsider := c.nodes[0].holders("a")
	region := outsider.regionOf("a").ID
	c.eventually("all members vote in PD", func() bool { return len(outsider.n.oracle.PDGroup().Voters()) == 5 })
	expect := func(problem string) {
		t.Helper()
		for _, n := range []*testNode{holders[2], outsider} {
			n.awaitProbe("/health", http.StatusServiceUnavailable, fmt.Sprintf("region %d %s", region, problem))
			for _, path := range []string{"/livez", "/health?serializable=true", "/readyz"} {
				n.awaitProbe(path, http.StatusOK, "")
			}
			c.eventually("the metric and the log show it", func() bool {
				return n.scrapeValue("braid_regions_unavailable") > 0 && n.logs.FilterMessage("region "+problem).Len() > 0
			})
		}
	}
	for _, n := range holders[:2] { // their stores stay up
		c.noError(n.n.host.Suspend(region))
	}
	c.noError(holders[2].n.raft.Campaign(region)) // wakes it
	expect("has no leader")
	c.stop(holders[:2]...)
	expect("has no quorum")
	c.start(holders[:2]...)
	for _, n := range c.nodes {
		n.awaitProbe("/health", http.StatusOK, `"true"`)
	}
	c.eventually("probes let the regions sleep", func() bool {
		healthy := holders[2].probePage("/health").Code == http.StatusOK && holders[2].probePage("/readyz").Code == http.StatusOK
		status, _ := holders[2].n.raft.Status(region)
		return healthy && status.Quiesced
	})
}

func TestNotReadyWithoutWritableRegion(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	c := newCluster(t, 3)
	c.hastenHealth()
	c.start(c.nodes...)
	last := c.nodes[2]
	last.putApplied("k", "v")
	region := last.regionOf("k").ID
	for _, n := range c.nodes[:2] {
		c.noError(n.n.host.Suspend(region))
	}
	c.noError(last.n.raft.Campaign(region)) // wakes it
	last.awaitProbe("/readyz", http.StatusServiceUnavailable, "no region is writable")
}

func TestHealthNamesStalledReplica(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, splitAt("m"))
	c.hastenHealth()
	c.start(c.nodes...)
	c.nodes[0].putApplied("z", "1")
	n := c.replicaOf("z", false)
	other, region := c.nodes[(n.i+1)%3], n.regionOf("z").ID
	release := make(chan struct{})
	resume := sync.OnceFunc(func() { close(release) })
	defer resume()
	n.n.host.Get(region).ReadIndex(func(uint64, error) { <-release }) // blocks the group's worker
	c.eventually("the stall is reported", func() bool {
		return second(other.kv.Put(within(t), &pb.PutRequest{Key: []byte("z")})) == nil && n.scrapeValue("braid_replicas_stalled") > 0
	})
	n.awaitProbe("/health", http.StatusServiceUnavailable, fmt.Sprintf("region %d has stopped applying", region))
	n.awaitProbe("/livez", http.StatusOK, "")
	resume()
	n.awaitProbe("/health", http.StatusOK, `"true"`)
}

func TestHealthNamesRegionWhoseOnlyCopyIsDown(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	c := newCluster(t, 3)
	c.hastenHealth()
	c.start(c.nodes...)
	holder, rest := c.nodes[0], c.nodes[1:]
	holder.putApplied("a", "1")
	holder.fillRegion("b")
	region := holder.regionOf("a").ID
	had, _ := holder.n.raft.Status(region)
	c.awaitTruncation(region, "c", had.Last)
	for _, n := range rest {
		c.stop(n)
		c.noError(os.RemoveAll(filepath.Join(n.cfg.DataDir, "state")))
		crawlingSnapshots(n.cfg)
		c.start(n)
	}
	knowsLeader := func(n *testNode) bool { st, _ := n.n.raft.Status(region); return st.Leader != 0 }
	c.eventually("the replicas without state know their leader", func() bool { return knowsLeader(rest[0]) && knowsLeader(rest[1]) })
	c.stop(holder)
	for _, n := range rest {
		n.awaitProbe("/health", http.StatusServiceUnavailable, fmt.Sprintf("region %d has no quorum", region))
		if got := n.scrapeValue("braid_regions_unavailable"); got != 1 {
			t.Errorf("%s counts %v unavailable regions", n.cfg.Name, got)
		}
		c.eventually("the leader is forgotten", func() bool { return !knowsLeader(n) })
	}
	if findings := rest[0].diagnosis(); !strings.Contains(findings, "no quorum in 1 region") || strings.Contains(findings, "member remove") {
		t.Errorf("the doctor must name the region, and not suggest removing its only copy: %s", findings)
	}
}
