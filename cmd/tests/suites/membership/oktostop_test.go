package membership

import (
	"slices"
	"testing"

	"braid/cmd/tests/etcdbin"
	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

// The exit statuses of ok-to-stop.
const (
	stopOK     = 0
	stopNotNow = 3
	stopNever  = 4
)

func (c *cluster) okToStop(args ...string) *tc.Command {
	return c.Braid(append([]string{"store", "ok-to-stop"}, args...)...)
}

// TestOkToStop runs the command of this release against a cluster of the previous one, as an upgrade does.
func TestOkToStop(t *testing.T) {
	t.Parallel()
	c := newCluster(t, multiGroup, "--region-replicas=3")
	c.Bin = release(t, etcdbin.Previous)
	c.RequireTLS("")
	c.bootstrap(7)
	c.enableAuth()
	c.Admin("scheduler", "pause")
	region := c.Regions()[0]
	var holders []*proc.Node
	for _, n := range c.Nodes {
		if region.Has(n.Name) {
			holders = append(holders, n)
		}
	}
	a, b := holders[0], holders[1]

	c.okToStop(a.Name, "--wait").Exits(stopOK, "ok to stop "+a.Name)
	never, denied, misnamed := c.okToStop(a.Name, b.Name, "--wait"), c.okToStop(a.Name, "--wait", asReader), c.okToStop("nobody", "--wait")
	never.Exits(stopNever, `region \d+ \["", "b"\).*`+a.Name+" to be stopped", "Waiting cannot help")
	denied.Fails("permission denied")
	misnamed.Fails(`no store has the name or id "nobody"`)

	// The others still take a to be alive when the command asks.
	tc.Must(t, a.Pause())
	var verdict struct {
		OK            bool
		NotResponding []string
		Groups        []struct{ Group uint64 }
	}
	frozen := c.okToStop(b.Name, "-o", "json", "--endpoints="+b.ClientURL(), "--command-timeout=5s")
	frozen.Exits(stopNotNow)
	tc.Must(t, frozen.Decode(&verdict))
	var want, got []uint64
	c.KillNodes(a)
	for _, r := range c.Regions() {
		if r.Has(a.Name) && r.Has(b.Name) {
			want = append(want, r.ID)
		}
	}
	for _, g := range verdict.Groups {
		got = append(got, g.Group)
	}
	if verdict.OK || !slices.Equal(got, want) || !slices.Equal(verdict.NotResponding, []string{a.Name}) {
		t.Errorf("with %s frozen: %+v, want the regions %v", a.Name, verdict, want)
	}

	// The only endpoint is the member that is being upgraded.
	waiting := c.okToStop(b.Name, "--wait", "--endpoints="+a.ClientURL()).AwaitOutput("waiting: ")
	c.okToStop(a.Name).Exits(stopOK)
	c.use(a, tc.Braid(t))
	tc.Must(t, a.Launch())
	waiting.Exits(stopOK)
	c.KillNodes(b)
	for _, prefix := range prefixes {
		c.ctl("put", prefix, "v")
	}
	c.start(b)
}

func TestOkToStopTwoMembers(t *testing.T) {
	t.Parallel()
	c := newCluster(t, singleGroup).bootstrap(2)
	c.okToStop(c.Nodes[0].Name, "--wait").Exits(stopNever, "Waiting cannot help")
	c.join(c.joiner())
	c.okToStop(c.Nodes[0].Name, "--wait").Exits(stopOK)
}
