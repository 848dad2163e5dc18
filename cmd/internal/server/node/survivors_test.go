package node

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/internal/backup/restore"
	"braid/pd/pdpb"
)

// Four of seven members are lost. The others hold every range between them, but none holds all.
func TestSnapshotFromSeveralSurvivors(t *testing.T) {
	if testing.Short() {
		t.Skip("starts seven nodes")
	}
	t.Parallel()
	c := newCluster(t, 7, threeReplicas, splitAt("b", "c", "d", "e", "f", "g"))
	c.start(c.nodes...)
	first := c.nodes[0]
	cl := first.client()
	lease := mustDo[*clientv3.LeaseGrantResponse](t)(cl.Grant(within(t), 1000))
	c.noError(second(cl.Put(within(t), "leased", "", clientv3.WithLease(lease.ID))))
	var rev int64
	for _, prefix := range "abcdefg" { // the regions are idle since different revisions, and need several pages
		for i := range 3 {
			rev = first.put(fmt.Sprintf("%c%d", prefix, i), strings.Repeat("v", 600<<10))
		}
	}
	var survivors []*testNode
	c.eventually("the replicas are spread", func() bool {
		survivors = coveringSurvivors(c.nodes, first.n.oracle.Regions(), first.n.oracle.PDGroup())
		return survivors != nil && len(first.n.table().Moves) == 0
	})
	for _, n := range survivors {
		listKeys(t, n.client()) // its replicas have applied everything
	}
	c.stop(slices.DeleteFunc(slices.Clone(c.nodes), func(n *testNode) bool { return slices.Contains(survivors, n) })...)

	for _, n := range survivors {
		saved, err := restore.Run(within(t), snapshot(t, n.client()), filepath.Join(t.TempDir(), "restored"), restore.Options{})
		if err != nil || int64(saved.Revision) != rev || saved.Keys != 22 || saved.Leases != 1 {
			t.Errorf("member %d saved %+v, %v; want revision %d", n.i, saved, err, rev)
		}
	}
	if survivors[0].countLogs("possibly stale") != 1 {
		t.Error("the snapshot is not logged as possibly stale")
	}
	c.stop(survivors[1:]...)
	if got := snapshotFailure(t, survivors[0].client()); !strings.Contains(got, "key ranges are missing") {
		t.Errorf("a snapshot of a member that lacks ranges: %s", got)
	}
}

// coveringSurvivors returns three nodes of which one has a replica of PD. Each region has a voter on one of them, and none
// has all regions.
func coveringSurvivors(nodes []*testNode, regions []pdpb.Descriptor, pd *pdpb.Descriptor) []*testNode {
	for set := range 1 << len(nodes) {
		var chosen []*testNode
		for i, n := range nodes {
			if set>>i&1 == 1 {
				chosen = append(chosen, n)
			}
		}
		voters := func(d *pdpb.Descriptor) (count int) {
			for _, n := range chosen {
				if d.HasRole(n.n.self, pdpb.Voter) {
					count++
				}
			}
			return count
		}
		holdsAll := func(n *testNode) bool { return len(n.n.host.All()) >= len(regions) }
		lost := func(d pdpb.Descriptor) bool { return voters(&d) == 0 }
		if len(chosen) == 3 && voters(pd) == 1 && !slices.ContainsFunc(chosen, holdsAll) && !slices.ContainsFunc(regions, lost) {
			return chosen
		}
	}
	return nil
}
