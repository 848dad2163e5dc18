package node

import (
	"strings"
	"testing"

	"braid/internal/raftid"
)

func TestConcurrentRemovalsOfAllMembersEnd(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	c := newCluster(t, 2)
	c.start(c.nodes...)
	service := c.nodes[0].n.membership
	stays, leaves := []raftid.StoreID{c.nodes[0].n.self}, []raftid.StoreID{c.nodes[1].n.self}
	c.noError(service.StartRemovals(within(t), stays, false))
	c.noError(service.StartRemovals(within(t), leaves, false))
	c.eventually("the second request has removed its member", func() bool {
		c.noError(second(service.ContinueRemovals(within(t), leaves)))
		return c.nodes[0].n.table().IsRemoved(leaves[0])
	})
	waiting, err := service.ContinueRemovals(within(t), stays)
	if err == nil || !strings.Contains(err.Error(), "no voting member would be left") {
		t.Errorf("the first request got %v, and waits for %q", err, waiting)
	}
}
