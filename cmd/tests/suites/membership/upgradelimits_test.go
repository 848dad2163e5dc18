package membership

import (
	"context"
	"crypto/rand"
	"fmt"
	"regexp"
	"strings"
	"testing"

	"braid/cmd/tests/etcdbin"
	tc "braid/cmd/tests/testcluster"
)

// firstWithLimits is an index of etcdbin.Releases.
const firstWithLimits = 3

// TestLimitsAcrossReleases checks that each build enforces the limits that the other has stored, whichever leads.
func TestLimitsAcrossReleases(t *testing.T) {
	t.Parallel()
	previous := tc.Value(etcdbin.FindRelease(etcdbin.Previous))(t)
	for _, release := range tc.Releases(t, firstWithLimits) {
		t.Run(release.Commit[:7], func(t *testing.T) {
			t.Parallel()
			released, current := tc.Value(release.Binary())(t), tc.Braid(t)
			c := newCluster(t, multiGroup)
			c.Bin = released
			c.bootstrap(3)
			c.exceedNewLimit(released, "a/")

			if release.Commit != previous.Commit { // only the previous release can run beside this build
				tc.Must(t, c.Kill())
				for _, n := range c.Nodes {
					c.use(n, current)
				}
				c.start(c.Nodes...)
				c.checkLimits("a/")
				return
			}
			c.crashInto(current)
			for _, leader := range c.Nodes[:2] {
				c.Admin("pd", "transfer", leader.Name)
				c.checkLimits("a/")
			}

			for _, n := range c.Nodes[1:] {
				c.StopNodes(n)
				c.use(n, current)
				c.start(n)
			}
			c.exceedNewLimit(current, "b/")
			c.checkLimits("a/", "b/")

			for _, n := range c.Nodes {
				c.StopNodes(n)
				c.use(n, released)
				c.start(n)
			}
			c.checkLimits("a/", "b/")
		})
	}
}

// exceedNewLimit fills a prefix, and then gives it a smaller quota with a build's command.
func (c *cluster) exceedNewLimit(bin, prefix string) {
	c.T.Helper()
	client := c.Dial(c.Nodes...)
	defer client.Close()
	tc.Value(client.Put(bounds.Context(c.T), prefix+"big", strings.Repeat("v", 2048)))(c.T)
	bounds.Run(c.T, bin, "limit", "set", prefix, "--size=1KiB", "--rate=500", "--weight=7",
		"--command-timeout=30s", "--endpoints="+c.Nodes[0].ClientURL()).Succeeds()
}

// checkLimits waits until every member lists the limits of the prefixes and refuses new keys there, but not elsewhere.
func (c *cluster) checkLimits(full ...string) {
	c.T.Helper()
	for _, n := range c.Nodes {
		client := c.Dial(n)
		for _, prefix := range full {
			c.Braid("limit", "list", "--endpoints="+n.ClientURL()).Succeeds(regexp.QuoteMeta(prefix) + ` +1.0 KiB +500/s +7 `)
			bounds.Eventually(c.T, "the quota of "+prefix+" on "+n.Name, func(ctx context.Context) error {
				_, err := client.Put(ctx, prefix+rand.Text(), "")
				if err == nil || !strings.Contains(err.Error(), "prefix quota exceeded") {
					return fmt.Errorf("a put returned %v", err)
				}
				return nil
			})
		}
		tc.Value(client.Put(bounds.Context(c.T), "c/"+rand.Text(), ""))(c.T)
		client.Close()
	}
}
