package membership

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

func TestRemovalComparesFirst(t *testing.T) {
	t.Parallel()
	c := newCluster(t, multiGroup).bootstrap(3)
	region, holders, _ := c.placeValue()
	wrong := holders[0]
	c.falsify(wrong)
	c.Admin("region", "transfer", region, wrong.Name)
	c.Braid("store", "remove", holders[1].Name, holders[2].Name).Succeeds(holders[2].Name + " is removed")
	c.setVoters([]*proc.Node{wrong})
	c.awaitValue(wrong, true)
}

func TestRemovalWithoutComparisons(t *testing.T) {
	t.Parallel()
	c := newCluster(t, multiGroup, "--corrupt-check-time=0").bootstrap(3)
	_, holders, _ := c.placeValue()
	c.falsify(holders[0])
	c.Braid("store", "remove", holders[1].Name, holders[2].Name).Succeeds(holders[2].Name + " is removed")
	c.setVoters(holders[:1])
	c.awaitValue(holders[0], false)
}

// The right replica faces a wrong one and its copy, which then dies.
func TestUndecidedDifferenceBlocksRemovalButNotRepair(t *testing.T) {
	t.Parallel()
	c := newCluster(t, multiGroup, "--region-replicas=3", "--store-repair-after=20s").bootstrap(5)
	region, holders, others := c.placeValue()
	wrong, right, lost, copied, spare := holders[0], holders[1], holders[2], others[0], others[1]
	c.falsify(wrong)
	c.Admin("region", "transfer", region, wrong.Name)
	c.killAndAwait(lost)
	c.Nodes = slices.DeleteFunc(c.Nodes, func(n *proc.Node) bool { return n == lost })
	c.Admin("region", "move", region, lost.Name, copied.Name)
	c.awaitValue(copied, false)
	c.Admin("store", "remove", lost.Name)

	c.Braid("store", "remove", right.Name).AwaitOutput("--keep chooses a copy").Signal(os.Interrupt).Fails("run this command again")
	bounds.Eventually(t, "a removal that names the difference", func(context.Context) error {
		out, err := c.ctlAt(wrong, "member", "remove", c.id(right))
		if err == nil {
			t.Fatal("the right replica was removed")
		}
		if !strings.Contains(out+err.Error(), "--keep chooses a copy") {
			return err
		}
		return nil
	})

	c.Admin("scheduler", "resume")
	c.killAndAwait(copied)
	c.Nodes = slices.DeleteFunc(c.Nodes, func(n *proc.Node) bool { return n == copied })
	bounds.Eventually(t, "the repair", func(context.Context) error {
		voters := slices.DeleteFunc(c.Regions()[1].Peers, func(p tc.Peer) bool { return p.Role != "voter" })
		if r := (tc.Region{Peers: voters}); !r.Has(spare.Name) || !r.Has(right.Name) || r.Has(copied.Name) {
			return fmt.Errorf("the voters are %v", voters)
		}
		return nil
	})
	c.awaitValue(right, true)
}
