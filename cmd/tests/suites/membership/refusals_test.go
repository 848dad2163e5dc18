package membership

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

// refused returns a check that a command failed with an error that matches pattern.
func refused(t *testing.T, pattern string) func(string, error) {
	return func(out string, err error) {
		t.Helper()
		if err == nil || !regexp.MustCompile(pattern).MatchString(err.Error()) {
			t.Errorf("want an error that matches %q, got: %s%v", pattern, out, err)
		}
	}
}

// refusesToStart checks that a node exits with an error that matches pattern, and without a panic.
func refusesToStart(t *testing.T, n *proc.Node, pattern string) {
	t.Helper()
	tc.Must(t, n.Launch())
	code, err := n.ExitCode(bounds.Context(t))
	tc.Must(t, err)
	if code != 1 || !regexp.MustCompile(`(?m)^braid: .*(`+pattern+`)`).MatchString(n.LogTail()) {
		t.Errorf("%s exited with status %d, want 1 and %q:\n%s", n.Name, code, pattern, n.LogTail())
	}
}

// unchangedBy checks that requests leave members, replicas and keys as they were.
func (c *cluster) unchangedBy(requests func()) {
	c.T.Helper()
	state := func() string {
		return fmt.Sprint(c.ctl("member", "list"), c.Regions(), c.store(c.Nodes[0]).State, c.ctl("get", "", "--prefix"))
	}
	before := state()
	requests()
	if after := state(); after != before {
		c.T.Errorf("refused requests changed the cluster from\n%s\nto\n%s", before, after)
	}
}

func TestWrongRequests(t *testing.T) {
	t.Parallel()
	for name, mode := range map[string]string{"multi-group": multiGroup, "single-group": singleGroup} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newCluster(t, mode).bootstrap(1)
			c.awaitReplicas(1)
			c.ctl("put", "a/key", "value")
			first, learner := c.Nodes[0], c.NewNode()
			member := func(args ...string) (string, error) { return c.ctlAt(first, append([]string{"member"}, args...)...) }
			region := fmt.Sprint(c.Regions()[0].ID)
			c.unchangedBy(func() {
				refused(t, "not enough started members")(member("remove", c.id(first)))
				refused(t, "Peer URLs already exists")(member("add", "x", "--peer-urls="+first.PeerURL()))
				refused(t, "can only promote a learner member\n")(member("promote", c.id(first)))
				refused(t, "member not found")(member("remove", "1234"))
				refused(t, "member not found")(member("promote", "1234"))
				refused(t, "member not found")(member("update", "1234", "--peer-urls="+learner.PeerURL()))
				refused(t, "braid: .*(too few|not enough)")(c.Braid("store", "drain", first.Name).Result())
				refused(t, "cannot change to 7 replicas: (a single-group cluster|.*the cluster has 1\n)")(c.setReplicas(7))
				refused(t, "same store")(c.Braid("region", "move", region, first.Name, first.Name).Result())
			})

			c.add(learner, "--learner")
			id := c.id(learner)
			c.unchangedBy(func() {
				refused(t, "in sync with leader")(member("promote", id))
				refused(t, "too many learner")(c.tryCtl("member", "add", "x", "--learner", "--peer-urls=http://"+tc.FreeAddr(t)))
				refused(t, "Peer URLs already exists")(member("update", id, "--peer-urls="+first.PeerURL()))
				refused(t, "not enough started members")(member("remove", c.id(first)))
				refused(t, "bad leader transferee")(c.ctlAt(first, "move-leader", id))
			})

			other := newCluster(t, mode).bootstrap(1)
			other.awaitReplicas(1)
			other.unchangedBy(func() {
				right := learner.InitialCluster
				learner.InitialCluster = strings.Replace(right, first.Peer, other.Nodes[0].Peer, 1)
				refusesToStart(t, learner, "member add")
				learner.InitialCluster = right
			})

			// The failed attempt left nothing behind that prevents joining the right cluster.
			c.StartNodes(learner)
			refused(t, "not supported for learner")(c.ctlAt(learner, "put", "a/key", "other"))
			if out, err := c.ctlAt(learner, "get", "a/key", "--consistency=s"); out != "a/key\nvalue\n" {
				t.Errorf("serializable read on a learner: %q, %v", out, err)
			}

			tc.Must(t, learner.Kill())
			c.fill("a/big/", 8<<20)
			refused(t, "in sync with leader")(member("promote", id))
			for _, r := range c.Regions() {
				if voters := slices.DeleteFunc(r.Peers, func(p tc.Peer) bool { return p.Role == "learner" }); len(voters) != 1 {
					t.Errorf("after a refused promotion region %d has the voters %v", r.ID, voters)
				}
			}

			c.Wipe(learner)
			refusesToStart(t, learner, "member remove")
			c.remove(learner)
			c.awaitReplicas(1)
			c.ctl("put", "a/key", "still writable")
		})
	}
}
