package fault

import (
	"context"
	"errors"
	"time"

	"braid/cmd/tests/proc"
)

// stallDetection is how long a node may take to detect a stalled disk.
const stallDetection = 3 * time.Second

// Faults of disks.
var (
	// StallDisk blocks every sync until the node has detected that, and for Down more.
	StallDisk = Fault{Need: NeedsStrace, inject: func(ctx context.Context, r *Runner, v Victims) error {
		return r.Cluster.Nodes[v.Node].StallDisk(ctx, stallDetection+r.Down)
	}}
	// FullDisk takes all free space on a node's volume. Half of the time the node is also killed and started on the full
	// disk. Alarms are left to the caller.
	FullDisk = Fault{Need: NeedsVolumes, inject: fillDisk}
)

// SlowDisk delays every sync of a node.
func SlowDisk(delay time.Duration) Fault {
	return Fault{Need: NeedsStrace, inject: func(ctx context.Context, r *Runner, v Victims) error {
		return r.Cluster.Nodes[v.Node].SlowDisk(ctx, delay, r.Down)
	}}
}

func fillDisk(ctx context.Context, r *Runner, v Victims) error {
	node, volume := r.Cluster.Nodes[v.Node], r.Volumes[v.Node]
	err := errors.Join(volume.Fill(0), proc.Wait(ctx, r.Down), node.CheckRunning())
	if err == nil && r.Rand.IntN(2) == 0 {
		err = errors.Join(node.Kill(), node.Launch(), proc.Wait(ctx, r.Down))
	}
	return errors.Join(err, volume.Free(), node.WaitReady(ctx))
}
