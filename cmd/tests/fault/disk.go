package fault

import (
	"context"
	"errors"

	"braid/cmd/tests/proc"
)

// fillDisk takes all free space on a node's volume for a while. Half of the time the node is also
// killed and started on the full disk. Alarms are left to the caller.
func (r *Runner) fillDisk(ctx context.Context, victim int) error {
	node, volume := r.Cluster.Nodes[victim], r.Volumes[victim]
	err := errors.Join(volume.Fill(0), proc.Wait(ctx, r.Down), node.CheckRunning())
	if err == nil && r.Rand.IntN(2) == 0 {
		err = errors.Join(node.Kill(), node.Launch(), proc.Wait(ctx, r.Down))
	}
	return errors.Join(err, volume.Free(), node.WaitReady(ctx))
}
