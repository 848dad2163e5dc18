// Package fault injects faults into a cluster of real processes and repairs them.
//
// A Fault says what happens, and not to whom. A suite that chooses the victims itself calls Runner.Apply. A suite that
// leaves the choice to chance calls Runner.Inject with a Kind, which is a Fault aimed at a role.
package fault

import (
	"context"
	"fmt"
	"time"

	"braid/cmd/tests/control"
	"braid/cmd/tests/netns"
	"braid/cmd/tests/proc"
)

// Need is what a fault requires beyond processes on loopback.
type Need int

const (
	NeedsNothing    Need = iota
	NeedsStrace          // and the permission to trace
	NeedsNamespaces      // Runner.Net or Runner.Mesh
	NeedsMesh            // Runner.Mesh
	NeedsAuthority       // Runner.Mesh and Runner.Authority
	NeedsVolumes         // Runner.Volumes
	NeedsDisks           // Runner.Disks
	NeedsRetire          // Runner.Retire
	NeedsSpareNodes      // more nodes than replicas
)

// Fault is one way to harm a cluster.
type Fault struct {
	Need Need
	// inject returns when the fault is repaired.
	inject func(context.Context, *Runner, Victims) error
}

// Victims are the numbers of the nodes that a fault hits. Only a fault between two nodes uses Peer.
type Victims struct{ Node, Peer int }

// Runner injects faults into Mover's cluster, one at a time.
type Runner struct {
	control.Mover
	// Down is how long a fault lasts. It should outlast an election.
	Down time.Duration
	// Net can cut links. It is not used if there is a Mesh.
	Net *netns.Net
	// Mesh carries the peer traffic, and can also delay, narrow and filter it.
	Mesh *netns.Mesh
	// Authority has signed the peers' certificates.
	Authority *Authority
	// Volumes hold the nodes' data directories, and can be filled.
	Volumes []*proc.Volume
	// Disks hold the nodes' data directories, and can lose power.
	Disks []*proc.Disk
	// Retire disposes of a removed member's data directory.
	Retire func(*proc.Node) error
	// Drained, if set, is a node that takes no replicas.
	Drained *proc.Node
	// Survivors is how many nodes, from the first on, keep their process under every Kind but KillAll.
	Survivors int
	// BeforeRepair, if set, runs at the end of a pause, a crash loop or a fault of links or certificates.
	BeforeRepair func(context.Context) error
}

// Apply causes a fault and repairs it. Only ctx bounds the repair.
func (r *Runner) Apply(ctx context.Context, f Fault, v Victims) error {
	if field := r.lacks(f.Need); field != "" {
		return fmt.Errorf("the fault needs Runner.%s", field)
	}
	return f.inject(ctx, r, v)
}

// lacks names a field that a need requires and that is not set.
func (r *Runner) lacks(need Need) string {
	switch {
	case need == NeedsNamespaces && r.Net == nil && r.Mesh == nil:
		return "Net"
	case (need == NeedsMesh || need == NeedsAuthority) && r.Mesh == nil:
		return "Mesh"
	case need == NeedsAuthority && r.Authority == nil:
		return "Authority"
	case need == NeedsVolumes && r.Volumes == nil:
		return "Volumes"
	case need == NeedsDisks && r.Disks == nil:
		return "Disks"
	case need == NeedsRetire && r.Retire == nil:
		return "Retire"
	}
	return ""
}

// hold lets a fault last for d.
func (r *Runner) hold(ctx context.Context, d time.Duration) error {
	err := proc.Wait(ctx, d)
	if err != nil || r.BeforeRepair == nil {
		return err
	}
	return r.BeforeRepair(ctx)
}
