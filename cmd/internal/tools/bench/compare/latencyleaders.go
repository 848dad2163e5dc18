package compare

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"braid/cmd/internal/rpc/adminpb"
	"braid/cmd/internal/server/admin"
	"braid/cmd/internal/tools/bench"
	"braid/cmd/internal/tools/cluster"
)

// leaders says which nodes lead, by their indices.
type leaders struct {
	main    int   // leads PD, or the only group
	regions []int // how many each node leads
}

// busiestFollower is the node that leads the most regions, apart from the main leader.
func (l leaders) busiestFollower() int {
	regions := slices.Clone(l.regions)
	regions[l.main] = -1
	return slices.Index(regions, slices.Max(regions))
}

func (l leaders) describe(nodes []cluster.Node, victim int) string {
	parts := []string{nodes[l.main].Name + " leads"}
	if slices.ContainsFunc(l.regions, func(n int) bool { return n > 0 }) {
		parts = []string{"PD at " + nodes[l.main].Name, "regions by node " + strings.Trim(fmt.Sprint(l.regions), "[]")}
	}
	if victim >= 0 {
		parts = append(parts, "the fault is at "+nodes[victim].Name)
	}
	return strings.Join(parts, "; ")
}

func (c *delayedCluster) leaders(ctx context.Context) (l leaders, err error) {
	ctx, cancel := context.WithTimeout(ctx, placeTimeout)
	defer cancel()
	target := c.unharmed()
	conns, err := target.Dial(ctx, 1)
	if err != nil {
		return l, err
	}
	defer bench.CloseAll(conns)
	members, errMembers := conns[0].MemberList(ctx)
	status, errStatus := conns[0].Status(ctx, target.Endpoints[0])
	if err := errors.Join(errMembers, errStatus); err != nil {
		return l, fmt.Errorf("failed to find the leader: %w", err)
	}
	nodeOf := map[uint64]int{} // a store has the ID of its member
	for _, m := range members.Members {
		if i := slices.IndexFunc(c.state.Nodes, func(n cluster.Node) bool { return n.Name == m.Name }); i >= 0 {
			nodeOf[m.ID] = i
		}
	}
	main, ok := nodeOf[status.Leader]
	if !ok {
		return l, errors.New("the cluster has no leader")
	}
	l = leaders{main: main, regions: make([]int, len(c.state.Nodes))}
	if !c.hasScheduler() {
		return l, nil
	}
	err = admin.EachRegion(ctx, adminpb.NewAdminClient(conns[0].ActiveConnection()), false, func(r *adminpb.Region) error {
		if node, ok := nodeOf[r.LeaderStore]; ok {
			l.regions[node]++
		}
		return nil
	})
	return l, err
}
