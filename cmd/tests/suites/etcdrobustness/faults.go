package main

import (
	"context"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"time"

	"go.uber.org/zap"

	"braid/cmd/tests/control"
	"braid/cmd/tests/fault"
	"braid/cmd/tests/proc"
)

// faults in the order in which rounds take them.
var faults = []fault.Kind{
	fault.KillLeader, fault.PartitionOracle, fault.Transfers, fault.KillOracle, fault.PartitionLeader, fault.StopOracle,
	fault.KillAny, fault.PartitionPair, fault.StopLeader, fault.KillAll, fault.PartitionOneWay, fault.StopAny,
	fault.MoveReplicas, fault.StallLeader, fault.ReplaceLost, fault.MoveAndKill, fault.StallOracle, fault.ReplaceOracle,
	fault.LossyLinks,
}

// inject does the round's fault and repairs it.
func (r *round) inject(ctx context.Context, now control.Leaders) error {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	runner := fault.Runner{Mover: r.mover, Net: r.net, Mesh: r.mesh, Down: 1500 * time.Millisecond, Retire: func(node *proc.Node) error {
		// The old member's journal is still part of the committed order.
		former := filepath.Join(node.Dir, "former")
		r.formerDirs = append(r.formerDirs, former)
		return os.Rename(node.DataDir(), former)
	}}
	if r.layout != nil {
		runner.Drained = r.layout.Drained
	}
	return runner.Inject(ctx, r.fault, now)
}

// churnLead is how long regions change before the fault, and again after it.
const churnLead = 3 * time.Second

// startChurn splits, merges and moves regions until stop is called, if the round asks for that.
func (r *round) startChurn(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	if r.churn {
		wg.Go(func() {
			r.churned = control.Braid{Cluster: r.cluster}.Churn(ctx, rand.New(rand.NewPCG(r.seed, 3)), r.profile.splits)
			r.log.Info("changed regions", zap.Stringer("completed", r.churned), zap.NamedError("last-failure", r.churned.LastFailure))
		})
	}
	return func() { cancel(); wg.Wait() }
}
