package fault

import (
	"context"
	"fmt"
	"slices"

	"braid/cmd/tests/control"
)

// Kind names a fault and the role of its victim.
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
	LossyLinks        Kind = "lose packets on all links"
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

// role says among which nodes a victim is drawn.
type role int

const (
	anyNode role = iota
	regionLeader
	oracleLeader
)

type aimed struct {
	fault Fault
	role  role
	// sparesSurvivors is set if the fault may end its victim's process.
	sparesSurvivors bool
}

var kinds = map[Kind]aimed{
	KillLeader:        {fault: Kill, role: regionLeader, sparesSurvivors: true},
	KillOracle:        {fault: Kill, role: oracleLeader, sparesSurvivors: true},
	KillAny:           {fault: Kill, sparesSurvivors: true},
	KillAll:           {fault: KillCluster},
	KillVictims:       {fault: KillAllButSurvivors},
	StopLeader:        {fault: Pause, role: regionLeader},
	StopOracle:        {fault: Pause, role: oracleLeader},
	StopAny:           {fault: Pause},
	PartitionLeader:   {fault: Links(Around, Cut), role: regionLeader},
	PartitionOracle:   {fault: Links(Around, Cut), role: oracleLeader},
	PartitionPair:     {fault: Links(Between, Cut)},
	PartitionOneWay:   {fault: Links(Outbound, Cut)},
	LossyLinks:        {fault: Links(Everywhere, Lossy)},
	StallLeader:       {fault: StallDisk, role: regionLeader},
	StallOracle:       {fault: StallDisk, role: oracleLeader},
	FillDisk:          {fault: FullDisk, sparesSurvivors: true},
	PowerCutWrites:    {fault: PowerCuts(false)},
	PowerCutElections: {fault: PowerCuts(true)},
	Transfers:         {fault: TransferLeaders},
	MoveReplicas:      {fault: MoveThreeReplicas},
	MoveAndKill:       {fault: KillDuringMove},
	ReplaceLost:       {fault: KillAndReplace, sparesSurvivors: true},
	ReplaceOracle:     {fault: Replace, role: oracleLeader, sparesSurvivors: true},
}

// Need returns what the fault requires.
func (f Kind) Need() Need { return kinds[f].fault.Need }

// Moves reports whether the fault needs more nodes than replicas.
func (f Kind) Moves() bool { return f.Need() == NeedsSpareNodes }

// FollowsRegion reports whether the fault waits for a particular region, which must not be merged away.
func (f Kind) FollowsRegion() bool { return f.Moves() || f == Transfers }

// CutsPower reports whether the fault needs Runner.Disks.
func (f Kind) CutsPower() bool { return f.Need() == NeedsDisks }

// Partitions reports whether the fault needs network namespaces.
func (f Kind) Partitions() bool { return f.Need() == NeedsNamespaces || f.Need() == NeedsMesh }

// Inject draws a victim, given the current leaders, and applies the fault.
func (r *Runner) Inject(ctx context.Context, kind Kind, now control.Leaders) error {
	a, known := kinds[kind]
	if !known {
		return fmt.Errorf("unknown fault %q", kind)
	}
	victim, err := r.victim(ctx, a, now)
	if err != nil {
		return err
	}
	return r.Apply(ctx, a.fault, Victims{Node: victim, Peer: (victim + 1) % len(r.Cluster.Nodes)})
}

func (r *Runner) victim(ctx context.Context, a aimed, now control.Leaders) (int, error) {
	first := 0
	if a.sparesSurvivors {
		first = r.Survivors
	}
	if a.role == anyNode {
		return first + r.Rand.IntN(len(r.Cluster.Nodes)-first), nil
	}
	group := control.Oracle
	if a.role == regionLeader {
		regions := now.Regions()
		group = regions[r.Rand.IntN(len(regions))]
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
