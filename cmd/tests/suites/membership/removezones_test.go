package membership

import "testing"

func TestRemovalChecksTheZones(t *testing.T) {
	t.Parallel()
	c := newCluster(t, multiGroup)
	c.AddFounders(5)
	for i, zone := range []string{"a", "b", "c", "a", "b"} {
		c.Nodes[i].Args = append(c.Nodes[i].Args, "--zone="+zone)
	}
	c.start(c.Nodes...)
	n := c.Nodes
	c.Braid("store", "remove", n[4].Name).Fails(`nothing was removed.*loss of zone "a".*--accept-zone-risk`)
	if s := c.store(n[4]); s.State != "voter" {
		t.Errorf("the refused removal left %+v", s)
	}
	c.Braid("store", "remove", n[3].Name, n[4].Name).Succeeds(n[4].Name + " is removed")
	c.setVoters(n[:3])
	c.Braid("store", "remove", n[2].Name, "--accept-zone-risk").Succeeds(n[2].Name + " is removed")
	c.setVoters(n[:2])
}
