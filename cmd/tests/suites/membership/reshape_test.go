package membership

import (
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

// fillRegions writes values that do not compress into each region.
func (c *cluster) fillRegions(bytesEach int) {
	c.T.Helper()
	value := make([]byte, 256<<10)
	for _, region := range []string{"a", "b", "c", "d"} {
		for i := range bytesEach / len(value) {
			tc.Value(rand.Read(value))(c.T)
			tc.Value(c.KV().Put(bounds.Context(c.T), fmt.Sprint(region, "-bulk/", i), string(value)))(c.T)
		}
	}
}

// killAndAwait wipes members, and waits until no running one sees them any more.
func (c *cluster) killAndAwait(nodes ...*proc.Node) {
	c.T.Helper()
	c.Wipe(nodes...)
	for _, n := range c.Running() {
		bounds.Eventually(c.T, "members shown as down", func(context.Context) error {
			var list tc.StoreList
			if err := c.Braid(append([]string{"store", "list", "-o=json"}, c.ConnectFlags(n)...)...).Decode(&list); err != nil {
				return err
			}
			for _, s := range list.Stores {
				if s.Alive && slices.ContainsFunc(nodes, func(dead *proc.Node) bool { return dead.Name == s.Name }) {
					return fmt.Errorf("%s still sees %s", n.Name, s.Name)
				}
			}
			return nil
		})
	}
}

// replace runs braid store replace, interrupts it, starts the new member, and runs the command again.
func (c *cluster) replace(dead, newcomer *proc.Node) {
	c.T.Helper()
	oldID, replicas := c.id(dead), c.store(dead).Replicas
	args := []string{"store", "replace", dead.Name}
	if newcomer.PeerURL() != dead.PeerURL() {
		args = append(args, "--peer-urls="+newcomer.PeerURL())
	}
	c.Braid(args...).AwaitOutput("--join").Signal(os.Interrupt).Fails("the replacement continues")
	c.Braid(append(args, "--no-wait")...).Succeeds("unstarted, 0 region replica")
	others := slices.DeleteFunc(slices.Clone(c.Nodes), func(n *proc.Node) bool { return n == dead })
	waiting := c.Braid(append(args, "-o=json")...).AwaitOutput("--join")
	newcomer.InitialCluster, newcomer.Args = "", append(newcomer.Args, "--join="+others[0].ClientURL())
	if c.Config.Username != "" {
		newcomer.Args = append(newcomer.Args, "--join-user=root:"+rootPassword)
	}
	c.start(newcomer)
	got := tc.Parse[struct{ Store tc.Store }](c.T, waiting.Text()).Store
	if got.State != "voter" || got.Replicas != replicas || fmt.Sprintf("%x", got.ID) == oldID {
		c.T.Errorf("the replacement of member %s with %d replicas is %+v", oldID, replicas, got)
	}
	c.setVoters(append(others, newcomer))
}

func TestReplaceAndRemove(t *testing.T) {
	t.Parallel()
	c := newCluster(t, multiGroup, "--region-replicas=3")
	c.RequireTLS("")
	c.bootstrap(6).enableAuth()
	l := c.startLoad()
	// The member with most replicas is replaced at its own address.
	dead := slices.MaxFunc(c.Nodes, func(a, b *proc.Node) int { return c.store(a).Replicas - c.store(b).Replicas })
	c.Braid("store", "replace", dead.Name).Fails("it responds")
	c.Braid("store", "replace", dead.Name, asReader).Fails("permission denied")
	c.Braid("store", "remove", dead.Name, asReader).Fails("permission denied")
	c.Braid("store", "remove", dead.Name, "nobody").Fails(`nothing was removed.*no store has the name or id "nobody"`)
	l.step("wipe "+dead.Name, func() { c.killAndAwait(dead) })
	c.Braid("store", "replace", dead.Name, "--peer-urls=nowhere").Fails("peer URLs")
	l.planned("replace "+dead.Name, func() { c.replace(dead, dead) })

	staying, leaving := slices.Clone(c.Nodes[3:]), c.Nodes[:3]
	args := []string{"store", "remove", leaving[0].Name, leaving[1].Name, leaving[2].Name}
	c.Braid(append(args, staying[0].Name, staying[1].Name, staying[2].Name)...).Fails("no voting member would be left")
	failures := len(l.Failures())
	l.planned("remove three", func() {
		c.Braid(slices.Concat(args, c.ConnectFlags(leaving[0]))...).Succeeds(leaving[2].Name + " is removed")
		for _, n := range leaving { // the clients still list them
			if code := tc.Value(n.ExitCode(bounds.Context(t)))(t); code != 0 {
				t.Errorf("%s exited with status %d", n.Name, code)
			}
		}
		c.setVoters(staying)
	})
	for _, f := range l.Failures()[failures:] {
		if f.Writer != nil && strings.Contains(f.String(), "error reading from server") {
			t.Errorf("a removed member cut off a write: %v", f)
		}
	}
	if again := tc.Parse[struct{ Removed []tc.Store }](t, c.Admin(append(args, "-o=json")...)); len(again.Removed) != 3 {
		t.Errorf("the repeated command reports %+v", again)
	}
	c.awaitReplicas(3)
	l.verify()
}

func TestReplaceAtAnotherAddress(t *testing.T) {
	t.Parallel()
	for name, mode := range map[string]string{"multi-group": multiGroup, "single-group": singleGroup} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newCluster(t, mode).bootstrap(3)
			c.ctl("put", "a/key", "value")
			dead := c.Nodes[2]
			c.killAndAwait(dead)
			c.replace(dead, c.NewNode())
			c.awaitReplicas(3)

			c.killAndAwait(c.Nodes[:2]...)
			c.Nodes = c.Nodes[2:]
			if got := c.ctl("get", "a/key", "--consistency=s", "--print-value-only"); got != "value\n" {
				t.Errorf("the replacement has %q", got)
			}
			c.Braid("store", "replace", "n1").Fails("no quorum.*braid recover")
		})
	}
}

func TestRemovalChecksTheRoom(t *testing.T) {
	t.Parallel()
	c := newCluster(t, multiGroup, "--region-replicas=3", "--quota-backend-bytes=9000000").bootstrap(4)
	c.fillRegions(2 << 20) // each member has three of the four regions, still in its memtable
	c.awaitSizes(3 * 8 << 20)
	c.Braid("store", "remove", c.Nodes[3].Name).Fails("nothing was removed.*do not fit")
	if s := c.store(c.Nodes[3]); s.State != "voter" {
		t.Errorf("the refused removal left %+v", s)
	}
}

// awaitSizes waits until the scheduler knows of most of so many bytes on all stores together.
func (c *cluster) awaitSizes(bytes int) {
	c.T.Helper()
	bounds.Eventually(c.T, "the regions' sizes", func(context.Context) error {
		sum := 0
		for _, s := range tc.Parse[struct{ Stores []struct{ Bytes int } }](c.T, c.Admin("scheduler", "status", "-o=json")).Stores {
			sum += s.Bytes
		}
		if sum < bytes*4/5 {
			return fmt.Errorf("%d of %d bytes", sum, bytes)
		}
		return nil
	})
}

// The copies take about ten seconds, and a request that does not advance times out after seven.
func TestRemovalOutlastsTheRequestTimeout(t *testing.T) {
	t.Parallel()
	c := newCluster(t, "--region-replicas=3", "--region-snapshot-rate=1048576").bootstrap(4)
	c.fillRegions(3 << 20)
	leaving := c.Nodes[slices.IndexFunc(c.Nodes, func(n *proc.Node) bool { return c.Regions()[0].Has(n.Name) })]
	id := c.id(leaving)
	c.Nodes = slices.DeleteFunc(c.Nodes, func(n *proc.Node) bool { return n == leaving })
	c.ctl("member", "remove", id)
	c.awaitReplicas(3)
}
