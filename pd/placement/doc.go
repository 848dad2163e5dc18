// Package placement decides where replicas and leaders belong.
//
// It has no IO, clock or goroutine: a view of the cluster goes in, and steps with reasons come out. Steps are
// advice (K1). A group's leader checks each one again, so a stale or repeated step is harmless. Only the member
// table is replicated; a new leader of the placement group derives unfinished work from the descriptors.
package placement
