package fault

import (
	"context"
	"errors"
	"time"

	"braid/cmd/tests/proc"
)

// crashEvery leaves a restarted node time to serve and to be given leaders.
const crashEvery = 5 * time.Second

// Faults of processes.
var (
	// Kill is kill -9, and a start after Down.
	Kill = Fault{inject: func(ctx context.Context, r *Runner, v Victims) error {
		return r.restart(ctx, r.Cluster.Nodes[v.Node])
	}}
	// KillAllButSurvivors is Kill for every node after Runner.Survivors.
	KillAllButSurvivors = Fault{inject: func(ctx context.Context, r *Runner, _ Victims) error {
		return r.restart(ctx, r.Cluster.Nodes[r.Survivors:]...)
	}}
	// KillCluster kills all nodes, and starts them again at once.
	KillCluster = Fault{inject: killCluster}
	// Pause is SIGSTOP. To its peers, the node hangs with all connections open.
	Pause = Fault{inject: pause}
	// CrashLoop kills a node every few seconds, and starts it again at once.
	CrashLoop = Fault{inject: crashLoop}
)

// restart kills nodes and starts them again after Down.
func (r *Runner) restart(ctx context.Context, nodes ...*proc.Node) error {
	victims := proc.Cluster{Nodes: nodes}
	if err := victims.Kill(); err != nil {
		return err
	}
	if err := proc.Wait(ctx, r.Down); err != nil {
		return err
	}
	return victims.Start(ctx)
}

func killCluster(ctx context.Context, r *Runner, _ Victims) error {
	if err := r.Cluster.Kill(); err != nil {
		return err
	}
	return r.Cluster.Start(ctx)
}

func pause(ctx context.Context, r *Runner, v Victims) error {
	node := r.Cluster.Nodes[v.Node]
	if err := node.Pause(); err != nil {
		return err
	}
	return errors.Join(r.hold(ctx, r.Down), node.Resume())
}

func crashLoop(ctx context.Context, r *Runner, v Victims) error {
	node := r.Cluster.Nodes[v.Node]
	for range (r.Down + crashEvery - 1) / crashEvery {
		if err := errors.Join(node.Kill(), node.Launch(), proc.Wait(ctx, crashEvery)); err != nil {
			return err
		}
	}
	return r.hold(ctx, 0)
}
