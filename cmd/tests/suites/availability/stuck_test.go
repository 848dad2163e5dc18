package main

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"braid/cmd/tests/control"
	"braid/cmd/tests/fault"
	"braid/cmd/tests/netns"
	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

// One voter of a region is dead, and entries cannot pass between the other two. They keep electing leaders, and PD is
// not affected, so only the lack of commits shows that the region is stuck.
func TestStuckRegionFailsHealth(t *testing.T) {
	six := cell{shape: shapes[len(shapes)-1]}
	if err := checkMachine([]cell{six}); err != nil {
		t.Skip(err)
	}
	systems, err := findSystems("braid")
	tc.Must(t, err)
	net, err := netns.New(nodesMax)
	tc.Must(t, err)
	defer func() { tc.Must(t, net.Close()) }()
	mesh, err := net.Mesh(0, nodesMax)
	tc.Must(t, err)
	c := &cluster{system: systems[0], cell: six, mesh: mesh}
	defer func() { tc.Must(t, c.close()) }()
	ctx, cancel := context.WithTimeout(t.Context(), 2*stepTimeout)
	defer cancel()
	tc.Must(t, c.start(ctx, t.TempDir()))
	leaders, err := c.placeLeaders(ctx)
	tc.Must(t, err)

	pd, region, voters := leaders[control.Oracle].Node, -1, []int(nil)
	for i, group := range regionsInKeyOrder(leaders) {
		if !slices.Contains(leaders[group].Voters, pd) {
			region, voters = i, leaders[group].Voters
		}
	}
	if region < 0 {
		t.Fatalf("PD's leader has every region: %v", leaders)
	}
	tc.Must(t, c.Nodes[voters[0]].Kill())
	c.faults().SetLinks(fault.Between, fault.Victims{Node: voters[1], Peer: voters[2]}, fault.Filtered)
	client := c.clients[pd]
	health := func(healthy bool) {
		t.Helper()
		var last error
		err := proc.Poll(ctx, round, func() (bool, error) {
			put, cancel := context.WithTimeout(ctx, round)
			defer cancel()
			failed := client.putRandom(put, key(region, "object"), objectBytes) != nil
			last = client.get(ctx, "/health")
			return healthy && !failed && last == nil || !healthy && failed && last != nil && strings.Contains(last.Error(), "region"), nil
		})
		if err != nil {
			t.Fatalf("waiting for health to be %v: %v: %v", healthy, err, last)
		}
	}
	health(false)
	// The first failure may be that of one stalled leader. Its successors take ten seconds to show.
	tc.Must(t, proc.Wait(ctx, 12*time.Second))
	for range 20 {
		if client.get(ctx, "/health") == nil {
			t.Error("/health succeeds while the region is stuck")
		}
		tc.Must(t, errors.Join(client.get(ctx, readyz), proc.Wait(ctx, round)))
	}
	c.mesh.Heal()
	health(true)
}
