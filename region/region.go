// Package region is the state machine of one region: one replica of a Raft group that owns a span of keys.
//
// A Replica has three parts, each with its own state, and a mailbox through which other goroutines reach them:
//
//   - The leader evaluates requests against the applied state and an overlay of its own pending writes. It proposes
//     their effects, which have no revision yet (leader.go).
//   - The applier, on every replica, numbers the committed entries by the order items that pd sends for this region,
//     and writes their effects into the engine. It evaluates nothing, so replicas cannot diverge (applier.go).
//   - The reader serves reads from the engine, as far as the applier has published its progress (reader.go).
//
// The package knows nothing of other regions, clients, watches or Pebble, and starts no goroutine. The Raft group
// drives a Replica through raftstore.StateMachine.
//
// The life of a write:
//
//	Write    any goroutine puts it into the bounded mailbox and wakes the group
//	evaluate the leader evaluates it with others and proposes one entry, in one step (propose.go, eval*.go)
//	report   once committed, the entry is in the report that pd's client fetches (report.go)
//	apply    the item that covers the entry numbers it; one batch holds data and position (apply.go)
//	reply    the response that evaluation prepared gets its revisions and is sent (template.go)
//
// Rule names such as E4 refer to docs/design/rules.md.
package region

import (
	"context"
	"errors"
	"io"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/internal/raftid"
	"braid/internal/stage"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region/regionpb"
)

// Position is a replica's applied position (D1).
type Position = regionpb.Position

// Order is how a replica knows the order of its region: pd's stream to this store. All methods
// may be called from any goroutine and, WaitMark apart, do not block.
type Order interface {
	// State returns what the stream has delivered for a region, read atomically: everything
	// through mark.Cut was handed to Replica.Deliver, and newest is the highest item of that.
	// ok is false while the subscription is not acknowledged (S2).
	State(id pdpb.RegionID) (mark pdpb.Mark, newest uint64, ok bool)
	// Report says that Replica.BuildReport has changed.
	Report(id pdpb.RegionID)
	// WaitMark returns once State(id).mark.Cut >= cut, asking for a mark if need be (S4).
	WaitMark(ctx context.Context, id pdpb.RegionID, cut pdpb.Cut) error
	// WaitMarkFunc is WaitMark with a callback, which it calls once.
	WaitMarkFunc(id pdpb.RegionID, cut pdpb.Cut, done func(error))
}

// Orderer numbers the entries of a single-group store, in place of pd's cuts: it makes one item,
// and so one cut, for each entry that is not silent. It must be a function of the sequence of its
// calls, because every replica has its own. The group's owner calls it.
type Orderer interface {
	OrderCommitted(r pdpb.Report) pdpb.Item
	// Mark is the position after the last call.
	Mark() pdpb.Mark
}

// MetaMachine is the placement machine of a single-group store: its commands are entries of the
// region's log. The group's owner calls it.
type MetaMachine interface {
	// ApplyMeta applies a command at its place in the order.
	ApplyMeta(index, term uint64, payload []byte)
	// AppendState appends the machine's whole state (the Orderer's too, if it is one thing with
	// it) to b; it is kept with the applied position.
	AppendState(b []byte) []byte
	// LoadState replaces the state, at start and after a snapshot. Empty means a new store, whose
	// order goes on from the position.
	LoadState(state []byte, position *Position) error
}

// SnapshotBackend pins and replaces the state of one group in the state engine.
type SnapshotBackend interface {
	// Pin returns the engine's state as it is now.
	Pin() (PinnedState, error)
	// Import opens a staging area for a span's state in the framing that PinnedState.Export made.
	Import(group uint64, span mvcc.Span) (StateImport, error)
}

// PinnedState is a pinned view of the state engine.
type PinnedState interface {
	Position(group uint64) ([]byte, bool, error)
	// Export streams the span's state in bounded memory.
	Export(ctx context.Context, span mvcc.Span, w io.Writer) error
	Close() error
}

// StateImport stages a span's state.
type StateImport interface {
	io.Writer
	// Install replaces the span's state and the group's position durably (D3).
	Install(position []byte) error
	Close() error
}

// Observer sees what a replica applies; nil functions are skipped. The group's owner calls them,
// after the batch is visible and before clients are answered. They must not block.
type Observer struct {
	// Applied is called for each entry at its place in the order. rev is the last revision given
	// out before the entry, void says that it has no effect (E1, F2).
	Applied func(index, term uint64, item *pdpb.Item, e *regionpb.Entry, rev mvcc.Revision, void bool)
	// Reconfigured is called instead of Applied for a configuration change, which can be all that its item holds.
	Reconfigured func(index uint64, item *pdpb.Item)
	// Decided is called for each decision at its place, before p leaves the prepared set. The bulk effects
	// of a commit are expanded for it, which takes memory for each key.
	Decided func(item *pdpb.Item, p *regionpb.Prepared, d pdpb.Decision)
	// Position is called after each batch.
	Position func(p *Position)
	// Events is called after each batch, before Applied moves, with the batch's events in
	// (revision, sub) order: the replica is complete through a revision, and feeds nothing at or
	// below it any more (I7). The callee may keep the slices and must not change them.
	Events func(events []mvcc.Version, through mvcc.Revision)
	// Leader is called when the known leader, 0 for none, or the term may have changed.
	Leader func(d *pdpb.Descriptor, leader raftid.StoreID, term uint64)
	// Elected is called when this replica wins a term, before LeaseTerm, with those of its predecessors that it knows.
	Elected func(term uint64, span mvcc.Span, from []regionpb.Predecessor)
	// Resigned is called when that term ends, before LeaseTerm. It was planned if by a transfer or a merge.
	Resigned func(planned bool)
	// LeasesSplit is called with the span that a split has removed, before Leases reports its records as gone.
	LeasesSplit func(span mvcc.Span)
	// LeaseTerm is called when this replica begins to lead a term and everything before it is
	// applied, and with 0 when it does not lead any more.
	LeaseTerm func(term uint64)
	// LeasesInDoubt is called with all leases whose revocation an earlier term has prepared and that is not decided:
	// before LeaseTerm if there are any, and then whenever they change, down to none.
	LeasesInDoubt func(ids []int64)
	// Leases is called after each batch that changes records of leases, on any replica, in order.
	Leases func(changes []LeaseChange)
	// Split is called when the region was split, before Applied moves, with the position from which a replica
	// of the new region begins here: everything of its keys up to its revision has been fed, and nothing above
	// it will be by this replica.
	Split func(child *Position)
	// Installed is called when a snapshot has replaced the state, before Applied moves: the events
	// up to its revision were not all fed (W3).
	Installed func(p *Position)
	// Swept replaces the events of an item with bulk effects or a sparse import, which must be read from history (T9). It is called
	// before Applied moves.
	Swept func(p *Position)
	// Emptied is called for each span of which a sweep has deleted all keys, once the tombstones are in the engine.
	Emptied func(mvcc.Span)
	// Mismatch is called when a bulk effect does not match this replica's state: some replica is damaged, or the
	// entry was built on a wrong count.
	Mismatch func(error)
}

// ErrStopped is returned to what waits in a replica that is stopped.
var ErrStopped = regionpb.ErrorOf(regionpb.Stopped)

// ErrDiverged reports that this replica's own count of an item, or what it holds of the log,
// contradicts what the cluster agreed on (O3). Only this replica sees it: the process must stop.
var ErrDiverged = errors.New("region: replica diverged from the order")

// Write is a transaction, or a command on a lease, for the region's leader.
type Write struct {
	Txn   *pb.TxnRequest         // must not change any more
	Lease *regionpb.LeaseCommand // instead of Txn; its answer is a header
	// Import is instead of Txn too. Its response is empty, and its error may also be ErrImportMisplaced or ErrImportInvalid.
	Import *regionpb.Import
	Tokens []regionpb.LeaseToken // of leases that the region is to be registered for
	// Cut: evaluate only when complete through it; 0 for none (C5).
	Cut pdpb.Cut
	// Fence is the one under which it was permitted; with a higher one in force it is refused (F5).
	Fence pdpb.Fence
	// IfWrites: a transaction that would change nothing is refused with WritesNothing.
	IfWrites bool
	// Done, if not nil, is closed when nobody waits for the answer any more. A write that is still
	// queued then is dropped: a queue that stood still must not be executed long after its clients
	// have given up, in front of those who have not.
	Done <-chan struct{}
	// Trace, if not nil, is told when the write is proposed, committed and ordered.
	Trace *stage.Trace
	// Reply is called exactly once and must not block: by the group's owner, or by Write itself
	// when the request is refused at once. An error is a *regionpb.Error.
	Reply func(*pb.TxnResponse, error)

	size  int
	ahead *ReadAhead          // finished; may be nil
	since int                 // the owner's clock when it took it
	locks []regionpb.LockSpan // made when it first meets a lock
	long  bool                // it needs more keys than a whole turn allows, and is to be refused as Large
}

// Config makes a Replica. All fields without "optional" are needed.
type Config struct {
	Store    raftid.StoreID
	Replica  raftid.ReplicaID
	Life     uint64 // of the store: higher than in any life before
	Engine   mvcc.Store
	Position Position // as loaded from the engine, or InitialPosition
	// Order is the stream from pd; nil with an Orderer, unless Meta is Convertible.
	Order Order
	// Early takes entries that are not committed yet; optional.
	Early EarlyOrder
	// ShortOfCPU reports whether the store has lately used nearly all of its processors; optional. Any goroutine.
	ShortOfCPU func() bool
	// Orderer and Meta make it the one group of a single-group store; optional.
	Orderer Orderer
	Meta    MetaMachine
	// Recent is the store's table of newest versions; optional.
	Recent *Recent
	// ReadAhead has another goroutine call Read and then Finish. It must not block. Optional: without it or
	// Recent, the group's owner does all reads of evaluation.
	ReadAhead func(*ReadAhead)
	// Tallies are the store's; optional.
	Tallies *Tallies
	// Wake asks the group's worker to call Work soon. Any goroutine; must not block.
	Wake func()
	// Abort asks pd to abort an attempt whose decision does not come (T6); optional. The group's
	// owner calls it; it must not block, and need not succeed: it is called again.
	Abort func(pdpb.AttemptID)
	// Fatal is called for what only this replica sees and cannot survive (a failed engine, O3).
	// The process must stop; the replica does nothing more.
	Fatal func(error)
	// Stalled says that the engine makes writers wait, or soon will; optional. Any goroutine.
	Stalled func() bool
	// Flush asks for the engine to be flushed soon, and DurableAt to be called then (G2). It is called
	// repeatedly until that happens and must not block. Optional: without it, a configuration change
	// after a split waits for the engine's next flush.
	Flush func()
	// Limits; zero fields mean DefaultLimits.
	Limits Limits
	// SharedFsync reports whether this store is the only voter of the region and of pd, and their logs share one ordered
	// sync. Reports then cover what is appended (A1). It is called before each report, when all entries that the report
	// can name are in the WAL's queue, so its result may change at any time (N6). Optional.
	SharedFsync func() bool
	Snapshots   SnapshotBackend // optional: without it the group sends and takes no snapshots
	Observer    Observer        // optional
}

func (c *Config) sharesFsync() bool { return c.SharedFsync != nil && c.SharedFsync() }

// InitialPosition is the position of a replica of a region that has just been created: nothing
// is applied, the log starts after the descriptor's start.
func InitialPosition(d pdpb.Descriptor, rev mvcc.Revision) Position {
	return Position{
		Index: d.StartIndex, Term: d.StartTerm,
		Upto: d.StartIndex, UptoTerm: d.StartTerm,
		Revision: rev, Floor: -1, ConfIndex: d.StartIndex, Descriptor: d,
	}
}
