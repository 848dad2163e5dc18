//go:build linux

package failover

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"braid/cmd/tests/control"
	"braid/cmd/tests/netns"
	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

// newMesh returns links that end with the test. A process has one netns.Net at a time, so its users are not parallel.
func newMesh(t *testing.T, size int) *netns.Mesh {
	tc.SkipIfShort(t)
	if err := netns.CheckTUN(); err != nil {
		t.Skip("needs namespaces: ", err)
	}
	net, err := netns.New(size)
	if err != nil {
		t.Skip("needs namespaces: ", err)
	}
	t.Cleanup(func() { tc.Must(t, net.Close()) })
	mesh := tc.Value(net.Mesh(0, size))(t)
	t.Cleanup(func() { tc.Must(t, mesh.Close()) })
	return mesh
}

// place moves the nodes into the mesh's namespaces before they start.
func (c *cluster) place(mesh *netns.Mesh) {
	for i, n := range c.Nodes {
		p := mesh.Places()[i]
		n.Client, n.Peer, n.Wrap = p.Client, p.Peer, p.Wrap
	}
	c.SetInitialCluster()
}

// The copy for a new member fills the leader's network interface, which is as fast as everybody else's.
func TestCopyOnNarrowLinksChangesNoStanding(t *testing.T) {
	const members, bytesPerSecond = 4, 50_000_000 / 8
	mesh := newMesh(t, members)
	tc.Must(t, mesh.UseReno())
	c := newCluster(t, 1)
	c.place(mesh)
	c.start()
	c.fill(c.n1, 0, 120<<20)
	for from := range members {
		for to := range members {
			mesh.Set(from, to, netns.Link{BytesPerSecond: bytesPerSecond, Shared: true})
		}
	}
	c.startLoad()
	before := c.terms()

	learner := c.NewNode()
	learner.Existing = true
	c.Nodes = append(c.Nodes, learner)
	c.place(mesh)
	bounds.Eventually(t, "adding the learner", func(ctx context.Context) error {
		return tc.ErrOf(c.Client(c.n1).MemberAddAsLearner(ctx, []string{learner.PeerURL()}))
	})
	began := time.Now()
	c.StartNodes(learner)
	region := c.Regions()[0].ID
	for !t.Failed() && !slices.Contains(c.groupsLogging(learner, restoredSnapshot), region) {
		if time.Since(began) > bounds.Timeout {
			t.Fatal("the learner has received no copy")
		}
		tc.Must(t, proc.Wait(t.Context(), time.Second))
		c.checkNormal()
	}
	t.Logf("observed for %.1f s", time.Since(began).Seconds())
	if elected, transferred := c.terms().Since(before); elected+transferred > 0 {
		t.Errorf("a group had %d elections, and one had %d transfers", elected, transferred)
	}
}

// Two members are far from each other and from the three others. Only one of them is declared a last choice, and the
// other shows when the cluster has noticed the distance.
func TestDeclaredFarMemberRaisesNoFinding(t *testing.T) {
	const members, declared, undeclared, finding = 5, 3, 4, "unfit-member"
	mesh := newMesh(t, members)
	c := newCluster(t, 1)
	c.AddFounders(members - len(c.Nodes))
	c.place(mesh)
	c.Nodes[declared].Args = append(c.Nodes[declared].Args, "--last-choice")
	c.start()
	far := netns.Link{Delay: 40 * time.Millisecond}
	for other := range members {
		for _, node := range []int{declared, undeclared} {
			mesh.Set(node, other, far)
			mesh.Set(other, node, far)
		}
	}
	c.startLoad()

	ctl := control.Braid{Cluster: c.Cluster.Cluster}
	bounds.Eventually(t, "waiting for the finding about the undeclared member", func(context.Context) error {
		findings, err := ctl.Findings(bounds.Context(t), 0, undeclared)
		if err == nil && !slices.Contains(findings, finding) {
			return fmt.Errorf("the findings are %v", findings)
		}
		return err
	})
	tc.Must(t, proc.Wait(t.Context(), noticeTime))
	if findings := tc.Value(ctl.Findings(bounds.Context(t), 0, declared))(t); slices.Contains(findings, finding) {
		t.Errorf("the doctor reports the declared member: %v", findings)
	}
	// The alert is a rule over this metric.
	if cause := tc.Value(tc.LastChoice(bounds.Context(t), c.Nodes[declared]))(t); cause != "" {
		t.Errorf("the declared member reports a time as a last choice: %s", cause)
	}
}
