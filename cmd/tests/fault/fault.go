// Package fault injects faults into a cluster of real processes and repairs them.
package fault

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"braid/cmd/tests/control"
	"braid/cmd/tests/netns"
	"braid/cmd/tests/proc"
)

// Kind names a fault.
type Kind string

const (
	KillLeader        Kind = "kill -9 a region's leader"
	KillOracle        Kind = "kill -9 the oracle's leader"
	KillAny           Kind = "kill -9 a node"
	KillAll           Kind = "kill -9 all nodes"
	StopLeader        Kind = "stop a region's leader"
	StopOracle        Kind = "stop the oracle's leader"
	StopAny           Kind = "stop a node"
	Transfers         Kind = "leader transfers"
	PartitionLeader   Kind = "partition a region's leader"
	PartitionOracle   Kind = "partition the oracle's leader"
	PartitionPair     Kind = "partition two nodes"
	PartitionOneWay   Kind = "partition one way"
	StallLeader       Kind = "stall the disk of a region's leader"
	StallOracle       Kind = "stall the disk of the oracle's leader"
	MoveReplicas      Kind = "move three replicas"
	MoveAndKill       Kind = "move a replica and kill -9 a node"
	ReplaceLost       Kind = "replace a lost member"
	ReplaceOracle     Kind = "replace the oracle's leader"
	KillVictims       Kind = "kill -9 all but the survivors"
	FillDisk          Kind = "fill a disk"
	PowerCutWrites    Kind = "power cuts during writes"
	PowerCutElections Kind = "power cuts during elections"
)

// Moves reports whether the fault needs more nodes than replicas.
func (f Kind) Moves() bool { return f == MoveReplicas || f == MoveAndKill }

// FollowsRegion reports whether the fault waits for a particular region, which must not be merged away.
func (f Kind) FollowsRegion() bool { return f.Moves() || f == Transfers }

// CutsPower reports whether the fault needs Runner.Disks.
func (f Kind) CutsPower() bool { return f == PowerCutWrites || f == PowerCutElections }

// Partitions reports whether the fault needs network namespaces.
func (f Kind) Partitions() bool { return strings.HasPrefix(string(f), "partition") }

// stallDetection is how long a node may take to detect a stalled disk.
const stallDetection = 3 * time.Second

// Runner injects faults into Mover's cluster, one at a time.
type Runner struct {
	control.Mover
	// Down is how long a fault lasts. It should outlast an election.
	Down time.Duration
	// Net is required for partitions.
	Net *netns.Net
	// Volumes hold the nodes' data directories. They are required for FillDisk.
	Volumes []*proc.Volume
	// Disks hold the nodes' data directories. They are required for power cuts.
	Disks []*proc.Disk
	// Retire disposes of a removed member's data directory. It is required for replacements.
	Retire func(*proc.Node) error
	// Survivors is how many nodes, from the first on, keep their process under every fault but KillAll.
	Survivors int
}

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

// victim chooses the node that a fault hits.
func (r *Runner) victim(ctx context.Context, kind Kind, now control.Leaders) (int, error) {
	first := 0
	switch kind {
	case KillLeader, KillOracle, KillAny, ReplaceLost, ReplaceOracle, FillDisk:
		first = r.Survivors
	}
	var group string
	switch kind {
	case KillLeader, StopLeader, PartitionLeader, StallLeader:
		regions := now.Regions()
		group = regions[r.Rand.IntN(len(regions))]
	case KillOracle, StopOracle, PartitionOracle, StallOracle, ReplaceOracle:
		group = control.Oracle
	default:
		return first + r.Rand.IntN(len(r.Cluster.Nodes)-first), nil
	}
	leader := now[group]
	if leader.Node >= first {
		return leader.Node, nil
	}
	// A survivor leads, so another voter takes over first.
	to := slices.Max(leader.Voters)
	if to < first {
		return 0, fmt.Errorf("only survivors vote in group %s", group)
	}
	leader.Voters = []int{to}
	return to, r.Move(ctx, control.Leaders{group: leader}, group)
}

// Inject causes a fault and repairs it, given the current leaders. Only ctx bounds the repair.
func (r *Runner) Inject(ctx context.Context, kind Kind, now control.Leaders) error {
	victim, err := r.victim(ctx, kind, now)
	if err != nil {
		return err
	}
	node := r.Cluster.Nodes[victim]
	var outbound, inbound [][2]int
	for i := 1; i < len(r.Cluster.Nodes); i++ {
		other := (victim + i) % len(r.Cluster.Nodes)
		outbound, inbound = append(outbound, [2]int{victim, other}), append(inbound, [2]int{other, victim})
	}
	switch kind {
	case KillLeader, KillOracle, KillAny:
		return r.restart(ctx, node)
	case KillVictims:
		return r.restart(ctx, r.Cluster.Nodes[r.Survivors:]...)
	case PowerCutWrites, PowerCutElections:
		return r.cutPowerRepeatedly(ctx, kind == PowerCutElections)
	case FillDisk:
		return r.fillDisk(ctx, victim)
	case StallLeader, StallOracle:
		return node.StallDisk(ctx, stallDetection+r.Down)
	case MoveReplicas:
		for range 3 {
			if err := r.moveReplica(ctx, false); err != nil {
				return err
			}
		}
		return nil
	case MoveAndKill:
		return r.moveReplica(ctx, true)
	case ReplaceLost:
		if err := node.Kill(); err != nil {
			return err
		}
		return r.replaceMember(ctx, victim)
	case ReplaceOracle:
		return r.replaceMember(ctx, victim)
	case KillAll:
		if err := r.Cluster.Kill(); err != nil {
			return err
		}
		return r.Cluster.Start(ctx)
	case StopLeader, StopOracle, StopAny:
		if err := node.Pause(); err != nil {
			return err
		}
		return errors.Join(proc.Wait(ctx, r.Down), node.Resume())
	case PartitionLeader, PartitionOracle:
		return r.cut(ctx, append(outbound, inbound...))
	case PartitionPair:
		return r.cut(ctx, [][2]int{outbound[0], inbound[0]})
	case PartitionOneWay:
		return r.cut(ctx, outbound)
	case Transfers:
		for range 4 {
			now, err := r.Find(ctx)
			if err != nil {
				return err
			}
			groups := append(now.Regions(), control.Oracle)
			if err := r.Move(ctx, now, groups[r.Rand.IntN(len(groups))]); err != nil {
				return err
			}
			if err := proc.Wait(ctx, 400*time.Millisecond); err != nil {
				return err
			}
		}
		return nil
	}
	return fmt.Errorf("unknown fault %q", kind)
}

// cut drops the packets of these directions for a while.
func (r *Runner) cut(ctx context.Context, ways [][2]int) error {
	for _, w := range ways {
		if err := r.Net.Cut(w[0], w[1]); err != nil {
			return errors.Join(err, r.Net.Heal())
		}
	}
	return errors.Join(proc.Wait(ctx, r.Down), r.Net.Heal())
}
