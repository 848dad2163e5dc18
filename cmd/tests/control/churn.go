package control

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"braid/cmd/tests/proc"
)

// Churned counts the changes that Churn completed.
type Churned struct {
	Splits, Merges, Moves int
	// Failed commands are expected under faults. LastFailure is the newest one's error.
	Failed      int
	LastFailure error
}

func (c Churned) String() string {
	return fmt.Sprintf("%d splits, %d merges, %d moves (%d commands failed)", c.Splits, c.Merges, c.Moves, c.Failed)
}

// churnTimeout bounds one command, which may have been sent to a node that is stopped or cut off.
const churnTimeout = 5 * time.Second

// Churn merges regions, splits them at keys and moves their replicas, in turn and through random nodes, until ctx ends.
func (c Braid) Churn(ctx context.Context, rng *rand.Rand, keys []string) (done Churned) {
	for turn := 0; proc.Wait(ctx, 20*time.Millisecond) == nil; turn++ {
		if err := c.churnOnce(ctx, rng, keys, turn, &done); err != nil && ctx.Err() == nil {
			done.Failed, done.LastFailure = done.Failed+1, err
		}
	}
	return done
}

func (c Braid) churnOnce(ctx context.Context, rng *rand.Rand, keys []string, turn int, done *Churned) error {
	ctx, cancel := context.WithTimeout(ctx, churnTimeout)
	defer cancel()
	nodes := c.Cluster.Nodes
	via := rng.IntN(len(nodes))
	byID, err := c.regions(ctx, via)
	if err != nil {
		return err
	}
	regions := slices.SortedFunc(maps.Values(byID), func(a, b region) int { return bytes.Compare(a.Start, b.Start) })
	unused := slices.DeleteFunc(slices.Clone(keys), func(key string) bool {
		return slices.ContainsFunc(regions, func(r region) bool { return string(r.Start) == key })
	})
	change := func(count *int, args ...string) error {
		_, err := c.run(ctx, via, append([]string{"region"}, args...)...)
		if err == nil {
			*count++
		}
		return err
	}
	switch r := regions[rng.IntN(len(regions))]; {
	case turn%3 == 0 && len(regions) > 1:
		i := rng.IntN(len(regions) - 1)
		return change(&done.Merges, "merge", fmt.Sprint(regions[i].ID), fmt.Sprint(regions[i+1].ID))
	case turn%3 == 1 && len(unused) > 0:
		return change(&done.Splits, "split", unused[rng.IntN(len(unused))])
	case turn%3 == 2 && len(r.Peers) < len(nodes):
		pd, err := c.pd(ctx, via)
		if err != nil {
			return err
		}
		voters := c.voters(pd, r)
		spare := slices.DeleteFunc(rng.Perm(len(nodes)), func(i int) bool { return slices.Contains(voters, i) })
		return change(&done.Moves, "move", fmt.Sprint(r.ID), nodes[voters[rng.IntN(len(voters))]].Name, nodes[spare[0]].Name)
	}
	return nil
}
