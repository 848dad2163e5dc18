package host

import (
	"context"
	"time"

	"go.uber.org/zap"

	"braid/internal/raftid"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/raftstore"
	"braid/region"
)

// Config connects a Host to its store.
type Config struct {
	// Replica is the template for every replica. The host sets Replica, Engine, Position, Wake, Flush, Snapshots and
	// Observer. Fatal also receives the host's own errors that have no caller to return to.
	Replica region.Config
	Engine  Engine
	Groups  Groups
	Logs    Logs
	// Subscriber is nil in single-group mode.
	Subscriber Subscriber
	// Restored is nil unless the cluster was restored from a backup.
	Restored *Restored
	// Observe returns the observer of a new replica; optional. The embedded region.Replica is not set yet.
	Observe func(*Replica) Observer
	// Preferred reports whether this store should be the first leader of a bootstrap region; optional.
	Preferred func(pdpb.Descriptor) bool
	// RecoveryDelay is how long a recovered region waits before it elects a leader, so that the old region's lease
	// renewals have ended (U7).
	RecoveryDelay time.Duration
	// Wake asks for a step function to be called soon; optional. Any goroutine calls it, and it must not block
	// or call the host.
	Wake   func(Task)
	GC     GCOptions
	Logger *zap.Logger // optional
}

// Task names a step function of Host.
type Task int

// The step functions that Config.Wake asks for.
const (
	TaskReconcile Task = iota
	TaskStartChildren
	TaskDiscard
	TaskCollect
	TaskFlush
	NumTasks
)

// Engine is the state that all replicas of a store share. The methods are those of mvcc/engine.
type Engine interface {
	mvcc.Store
	region.SnapshotBackend
	Position(group uint64) ([]byte, bool, error)
	Positions() (map[uint64][]byte, error)
	DurablePositionsOf(groups []uint64) (map[uint64][]byte, error)
	Flush() error
	GCRanges(ctx context.Context, ranges []mvcc.GCRange, pace func() error) (mvcc.GCStats, error)
	Drop(span mvcc.Span, groups ...uint64) (dropped bool, err error)
}

// Groups runs Raft groups, as raftstore.Store does.
type Groups interface {
	// AddGroup starts a group. The host leaves timing, limits and the logger unset.
	AddGroup(raftstore.GroupConfig) error
	// Remove returns when the group no longer calls its state machine or appends to its log.
	Remove(raftid.GroupID) error
	// Waker is called once for each replica, before AddGroup.
	Waker(raftid.GroupID) func()
	Campaign(raftid.GroupID) error
}

// Logs holds the Raft logs of a store.
type Logs interface {
	Log(raftid.GroupID) raftstore.LogStore
	// LoggedGroups returns the groups that have a log.
	LoggedGroups() []raftid.GroupID
	// Destroyed returns the replicas of a group that left a tombstone.
	Destroyed(raftid.GroupID) []raftid.ReplicaID
}

// Subscriber connects initialized replicas to pd's order stream.
type Subscriber interface {
	Register(*Replica)
	Unregister(pdpb.RegionID)
}

// Restored describes the backup that the bootstrap regions start from.
type Restored struct {
	Revision, Floor mvcc.Revision
	// Term is the lowest Raft term of the first region, whose term clients see in single-group mode.
	Term uint64
}

// Observer follows one replica. Nil functions are skipped, and none may call a step function.
type Observer struct {
	region.Observer
	// Created is called before lookups find the replica and before its group runs. parent is the replica that
	// is applying the split that created it, or nil.
	Created func(parent *Replica)
	// Removed is called when the replica has stopped for good, before its data is discarded.
	Removed func()
}

// GCOptions pace MVCC garbage collection. With the zero value, Collect never blocks.
type GCOptions struct {
	// Grace is how long collection lags behind a compaction, so that running reads can finish (C2).
	Grace time.Duration
	// FloorWait is how long Collect waits for the replicas to record the compaction revision. A replica that
	// takes longer is collected by a later call.
	FloorWait time.Duration
	// Pacer returns a function to call between the chunks of one collection; optional. It may sleep.
	Pacer func(context.Context) func() error
	// Pins hold collection back for exports (C4); optional.
	Pins Pins
}

// Pins is pin.Table or pin.Service. The host's owner polls the members before it calls Collect.
type Pins interface {
	// Allowed returns how far the store may collect. It does not block.
	Allowed() mvcc.Revision
}
