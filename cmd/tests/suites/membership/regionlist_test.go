package membership

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	tc "braid/cmd/tests/testcluster"
)

func TestRegionListIsTheSameOnEveryNode(t *testing.T) {
	t.Parallel()
	c := newCluster(t, multiGroup, "--region-replicas=3").bootstrap(4)
	c.awaitReplicas(3)
	c.Admin("scheduler", "pause")
	c.ctl("put", "b/k", "v")
	lists := func(args ...string) (all []string) {
		for _, n := range c.Nodes {
			all = append(all, c.Admin(append([]string{"region", "list", "--endpoints=" + n.ClientURL()}, args...)...))
		}
		return all
	}
	// Leaders and positions may change between two commands.
	bounds.Eventually(t, "equal tables", func(context.Context) error {
		if tables := slices.Compact(lists()); len(tables) > 1 || slices.Contains(strings.Fields(tables[0]), "-") {
			return fmt.Errorf("\n%s", strings.Join(tables, "\n"))
		}
		return nil
	})
	// Programs rely on JSON describing the endpoint's own replicas.
	withoutReplica := func(args ...string) (count int) {
		for _, out := range lists(append(args, "-o", "json")...) {
			var list struct {
				Regions []struct{ AppliedIndex uint64 }
			}
			tc.Must(t, json.Unmarshal([]byte(out), &list))
			for _, r := range list.Regions {
				if r.AppliedIndex == 0 {
					count++
				}
			}
		}
		return count
	}
	if local, leader := withoutReplica(), withoutReplica("--replica=leader"); local != len(prefixes) || leader != 0 {
		t.Errorf("%d entries lack a local position and %d the leader's, want %d and 0", local, leader, len(prefixes))
	}
}
