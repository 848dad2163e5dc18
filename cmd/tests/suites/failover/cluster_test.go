//go:build linux

// Package failover checks who leads after a failure, and how soon, when another member is already weakened.
package failover

import (
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"braid/cmd/tests/control"
	"braid/cmd/tests/elections"
	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

var bounds = tc.Bounds{Timeout: 2 * time.Minute, Interval: 50 * time.Millisecond, Attempt: 5 * time.Second}

const (
	// slowCopies makes a copy of a few megabytes take as long as that of a full region at the default rate.
	slowCopies = "--region-snapshot-rate=2097152"
	// valueBytes writes a backlog in few syncs, and is well below the largest request.
	valueBytes = 256 << 10
	// loadInterval is the pace of a light load.
	loadInterval = 20 * time.Millisecond
)

// cluster has three founders. After start, n1 leads every group.
type cluster struct {
	*tc.Cluster
	regions    int
	n1, n2, n3 *proc.Node
}

func key(region int, name string) string { return fmt.Sprintf("r%d/%s", region, name) }

// newCluster prepares a cluster without starting it. Raft's own lines need the debug level.
func newCluster(t *testing.T, regions int, flags ...string) *cluster {
	var splits []string
	for region := 1; region < regions; region++ {
		splits = append(splits, key(region, ""))
	}
	if splits != nil {
		flags = append(flags, "--region-split-keys="+strings.Join(splits, ","))
	}
	c := tc.New(t, bounds, tc.Braid(t), 3, append(flags, "--log-level=debug")...)
	return &cluster{Cluster: c, regions: regions, n1: c.Nodes[0], n2: c.Nodes[1], n3: c.Nodes[2]}
}

func (c *cluster) start() *cluster {
	c.T.Helper()
	c.StartAll()
	c.awaitReady(c.Nodes...)
	c.moveLeaders(c.n1)
	return c
}

// moveLeaders returns when a node leads every group.
func (c *cluster) moveLeaders(to *proc.Node) {
	c.T.Helper()
	ctl, node := control.Braid{Cluster: c.Cluster.Cluster}, slices.Index(c.Nodes, to)
	bounds.Eventually(c.T, "moving all leaders to "+to.Name, func(ctx context.Context) error {
		leaders, err := ctl.Leaders(ctx, node)
		if err != nil {
			return err
		}
		if !leaders.Known() {
			return fmt.Errorf("a group has no leader: %v", leaders)
		}
		// PD goes first, because the scheduler keeps the regions' leaders with its leader.
		for _, group := range append([]string{control.Oracle}, leaders.Regions()...) {
			if leaders[group].Node == node {
				continue
			}
			if err := ctl.Transfer(ctx, group, leaders[group], node); err != nil {
				return err
			}
			return fmt.Errorf("group %s had another leader", group)
		}
		return nil
	})
}

// awaitReady waits for /readyz, which includes that a node has caught up.
func (c *cluster) awaitReady(nodes ...*proc.Node) {
	c.T.Helper()
	for _, n := range nodes {
		bounds.Eventually(c.T, "waiting for /readyz of "+n.Name, func(ctx context.Context) error {
			page, err := tc.Fetch(ctx, nil, n.ClientURL()+"/readyz")
			if err == nil && strings.TrimSpace(page) != "ok" {
				return fmt.Errorf("not ready: %s", page)
			}
			return err
		})
	}
}

// restart starts a node that has ended, and waits until it has caught up.
func (c *cluster) restart(n *proc.Node) {
	c.T.Helper()
	c.StartNodes(n)
	c.awaitReady(n)
}

// fill writes values that compression does not shrink.
func (c *cluster) fill(through *proc.Node, region, bytes int) {
	c.T.Helper()
	ctx, value := bounds.Context(c.T), make([]byte, valueBytes)
	for i := range bytes / valueBytes {
		rand.Read(value)
		tc.Must(c.T, tc.ErrOf(c.Client(through).Put(ctx, key(region, fmt.Sprint("fill/", i)), string(value))))
	}
}

// truncateLogs makes the running nodes drop the entries that they keep for an absent follower, as more writes would.
func (c *cluster) truncateLogs() {
	c.T.Helper()
	for _, n := range c.Running() {
		tc.Must(c.T, tc.ErrOf(c.Client(n).Defragment(bounds.Context(c.T), n.ClientURL())))
	}
}

// startLoad puts small values through n1 until the test ends. Members measure their round trips only under a load.
func (c *cluster) startLoad() {
	c.NewLoad().Start(&tc.Writer{Client: c.Client(c.n1), Prefixes: []string{key(0, "")}, Interval: loadInterval, Timeout: bounds.Attempt})
}

// awaitWrite repeats a put until it succeeds.
func (c *cluster) awaitWrite(through *proc.Node, region int) {
	c.T.Helper()
	client := c.Client(through)
	bounds.Eventually(c.T, fmt.Sprint("writing to region ", region), func(ctx context.Context) error {
		return tc.ErrOf(client.Put(ctx, key(region, "probe"), ""))
	})
}

func (c *cluster) awaitWrites(through *proc.Node) {
	c.T.Helper()
	for region := range c.regions {
		c.awaitWrite(through, region)
	}
}

// replaceLeader kills n1 and starts a node that was away. It does not wait for that node, which may need a leader.
func (c *cluster) replaceLeader(returning *proc.Node) (killed time.Time) {
	c.T.Helper()
	c.KillNodes(c.n1)
	killed = time.Now()
	tc.Must(c.T, returning.Launch())
	return killed
}

func (c *cluster) terms() elections.Terms {
	c.T.Helper()
	return tc.Value(elections.Read(c.Nodes))(c.T)
}

// checkNormal fails the test if a running node is a last choice.
func (c *cluster) checkNormal() {
	c.T.Helper()
	for _, n := range c.Running() {
		if cause := tc.Value(tc.LastChoice(bounds.Context(c.T), n))(c.T); cause != "" {
			c.T.Errorf("%s is a last choice: %s", n.Name, cause)
		}
	}
}
