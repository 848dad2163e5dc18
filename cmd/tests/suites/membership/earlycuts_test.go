package membership

import (
	"context"
	"errors"
	"testing"
	"time"

	"braid/cmd/tests/etcdbin"
	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

// Members of the previous release must apply the transactions in a newer leader's early cuts, and inherit the last one
// when that leader crashes.
func TestOlderMembersInheritEarlyTransactions(t *testing.T) {
	t.Parallel()
	c := newCluster(t, multiGroup, "--region-leaders=together")
	c.AddFounders(3)
	newer, released := c.Nodes[0], release(t, etcdbin.Previous)
	for _, n := range c.Nodes[1:] {
		c.use(n, released)
	}
	c.start(c.Nodes...)

	l := &load{Load: c.NewLoad(), c: c, client: c.Dial(c.Nodes[1:]...), pinned: map[*proc.Node]*tc.Watcher{}}
	c.load, l.Base = l, tc.Value(l.client.Get(bounds.Context(t), "a"))(t).Header.Revision
	l.roaming = l.watch("any member", l.client)
	l.followMembers()
	// Nothing else writes, so every early cut has a transaction over all regions.
	l.Start(&tc.Writer{Client: l.client, Prefixes: prefixes, Interval: time.Millisecond, Timeout: writeTimeout})
	for range 2 {
		bounds.Eventually(t, "early cuts of "+newer.Name, func(ctx context.Context) error {
			_, err := c.tryCtl("move-leader", c.id(newer))
			return errors.Join(err, tc.CheckMetric(ctx, newer.ClientURL(), `braid_pd_early_cuts_total{outcome="kept"}`, func(n float64) bool { return n >= 20 }))
		})
		l.step("a crash of the leader", func() { tc.Must(t, newer.Kill()) })
		c.start(newer)
	}
	l.verify()
}
