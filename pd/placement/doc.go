// Package placement decides where replicas and leaders belong.
//
// It has no IO, clock or goroutine: a view of the cluster goes in, and steps with reasons come out. Steps are
// advice (K1). A group's leader checks each one again, so a stale or repeated step is harmless. Only the member
// table is replicated; a new leader of the placement group derives unfinished work from the descriptors.
//
// Plan has two layers. Once per tick the scheduler (schedule.go) runs its rules, each a type in its own file. They turn
// store statistics into operators: repairs, moves, leadership transfers, splits and merges. In every round the planner
// (plan.go) turns those and the member table's requests into steps. Runner turns rounds into requests and tracks those
// in flight. LocalView holds the few decisions that a store must make without pd.
package placement
