package usage

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"braid/cmd/tests/largecluster"
	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

type clusterSize struct {
	Keys, LogicalBytes, PhysicalBytes int64
	Estimated                         bool
	MembersUnreported                 int
}

func (c *cluster) size() clusterSize {
	return tc.Parse[struct{ Size clusterSize }](c.T, c.Admin("store", "list", "-o", "json")).Size
}

// expectSize writes keys of which most are in one region, and compares the reported size with a scan's.
func (c *cluster) expectSize() {
	t := c.T
	for i := range 40 {
		tc.Must(t, tc.ErrOf(c.client.Put(bounds.Context(t), fmt.Sprint([]string{"a", "c", "c", "c"}[i%4], i%30), "value")))
	}
	scanned := tc.Parse[report](t, c.Admin("usage", "-o", "json")).Total
	logical := scanned.LiveBytes + scanned.HistoryBytes
	leader := c.Leader().ClientURL()
	bounds.Eventually(t, "the size", func(ctx context.Context) error {
		got := c.size()
		if got.Keys != scanned.Keys || got.LogicalBytes != logical || got.PhysicalBytes <= logical || got.Estimated {
			return fmt.Errorf("got %+v, and a scan finds %+v", got, scanned)
		}
		return errors.Join(
			tc.CheckMetric(ctx, leader, "braid_cluster_keys", func(v float64) bool { return v == float64(scanned.Keys) }),
			tc.CheckMetric(ctx, leader, "braid_cluster_logical_bytes", func(v float64) bool { return v == float64(logical) }))
	})
	c.Braid("store", "list").Succeeds(fmt.Sprintf(`cluster size: %d key\(s\) and `, scanned.Keys))
}

func TestSizeOfLargeCluster(t *testing.T) {
	t.Parallel()
	c := newCluster(t, largecluster.Members, largecluster.Flags([]string{"b", "c", "d", "e"})...).start()
	layout := tc.Value(largecluster.Arrange(bounds.Context(t), c.Cluster.Cluster))(t)
	c.Flags = []string{"--endpoints=" + layout.Drained.Endpoint()}
	c.expectSize()
	c.KillNodes(layout.RegionsOnly)
	if got := c.size(); !got.Estimated || got.MembersUnreported != 1 || got.Keys == 0 {
		t.Errorf("without a member, the size is %+v", got)
	}
}

func TestSizeOfSingleGroup(t *testing.T) {
	t.Parallel()
	newCluster(t, 3, "--single-group").start().expectSize()
}

func TestBusiestPrefix(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1).start()
	for key, value := range map[string]string{"/a/k": "large value", "/b/k": "large value", "/busy/k": "", "/c/k": "large value"} {
		tc.Must(t, tc.ErrOf(c.client.Put(bounds.Context(t), key, value)))
	}
	go func() {
		for proc.Wait(t.Context(), 10*time.Millisecond) == nil {
			_, _ = c.client.Get(t.Context(), "/busy/k") // without these requests, the checks below fail
		}
	}()
	c.Braid("usage", "--top=2").Succeeds(`the busiest prefix is not listed: "/busy/"`)
	c.Braid("usage", "--top=2", "--sort=requests").Succeeds(`PREFIX +UNITS/S\n +1 +39 B .*"/busy/" +[1-9]\d*\n.*"/a/" +0\n.*2 more`)
	c.Braid("usage", "--sort=age").Exits(2, "use size, keys, history, requests or units")
}
