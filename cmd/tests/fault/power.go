package fault

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"braid/cmd/tests/control"
	"braid/cmd/tests/proc"
)

const (
	// powerCutsPerFault is enough to reach several stages of an election in one history.
	powerCutsPerFault = 4
	// syncDelayMax widens the time in which a node has written something and not synced it. It stays below what makes
	// a leader give up its groups.
	syncDelayMax = 150 * time.Millisecond
	// Peers notice a killed node after 250 ms. The elections that follow take about four syncs.
	electionsBegin = 250 * time.Millisecond
	electionSyncs  = 5
)

// PowerCuts cuts the power of several nodes during writes or elections, and starts them again at once.
func PowerCuts(duringElections bool) Fault {
	return Fault{Need: NeedsDisks, inject: func(ctx context.Context, r *Runner, _ Victims) error {
		return r.cutPowerRepeatedly(ctx, duringElections)
	}}
}

func (r *Runner) cutPowerRepeatedly(ctx context.Context, duringElections bool) error {
	for range powerCutsPerFault {
		now, err := r.Find(ctx)
		if err != nil {
			return err
		}
		if err := r.cutPowerOnce(ctx, now[control.Oracle].Node, duringElections); err != nil {
			return err
		}
		if err := proc.Wait(ctx, r.Down/2); err != nil {
			return err
		}
	}
	return nil
}

func (r *Runner) cutPowerOnce(ctx context.Context, leader int, duringElections bool) error {
	nodes := r.Cluster.Nodes
	delay := time.Duration(1+r.Rand.Int64N(syncDelayMax.Milliseconds())) * time.Millisecond
	slowCtx, endDelays := context.WithCancel(ctx)
	defer endDelays()
	delayed := make(chan error, len(nodes))
	for _, n := range nodes {
		pid := n.PID()
		go func() { delayed <- proc.DelaySyncs(slowCtx, pid, delay) }()
	}
	if err := proc.Wait(ctx, r.Down/4); err != nil {
		return err
	}
	if len(delayed) > 0 {
		return fmt.Errorf("failed to delay syncs: %w", <-delayed)
	}

	victims := r.Rand.Perm(len(nodes))
	if duringElections {
		if err := nodes[leader].Kill(); err != nil {
			return err
		}
		if err := proc.Wait(ctx, electionsBegin+time.Duration(r.Rand.Int64N(int64(electionSyncs*delay)))); err != nil {
			return err
		}
		others := slices.DeleteFunc(victims, func(i int) bool { return i == leader })
		victims = append(others[r.Rand.IntN(len(others)):], leader)
	}
	var down proc.Cluster
	for _, i := range victims {
		down.Nodes = append(down.Nodes, nodes[i])
	}
	if err := down.Kill(); err != nil {
		return err
	}
	// strace ends with its process, or here. Only an end before the kills was a failure.
	endDelays()
	for range nodes {
		<-delayed
	}
	var errs []error
	for _, i := range victims {
		errs = append(errs, r.Disks[i].CutPower())
	}
	if err := errors.Join(errs...); err != nil {
		return err
	}
	return down.Start(ctx)
}
