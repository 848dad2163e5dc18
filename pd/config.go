package pd

import (
	"cmp"
	"time"

	"braid/internal/raftid"
	"braid/pd/early"
	"braid/pd/order"
	"braid/pd/pdpb"
)

// Local is the order.Client of the member's own store. Calls come from the worker that owns the
// group and must not block; they may call back into the replica's inbox.
type Local interface {
	// HandleFrame takes the next frame of this store's stream.
	HandleFrame(from raftid.StoreID, f *order.Frame)
	// HandleRole tells about pd's leadership as this member knows it.
	HandleRole(r order.Role)
	// PullReports appends what this store's replicas have to report; called when this member
	// leads.
	PullReports(into []pdpb.Report) []pdpb.Report
	// HandleDirectory tells that the directory changed.
	HandleDirectory(d *order.Directory)
}

// CutStats describes one cut, for metrics.
type CutStats struct {
	Parts, Items int
	Bytes        int
	Revisions    uint64
	// Latency is the time from proposal to apply; zero on members that did not propose it.
	Latency time.Duration
}

// Metrics are called by the owner of the replica; nil fields are not.
type Metrics struct {
	// Cut: one was applied.
	Cut func(CutStats)
	// Verdict: a report was judged, see order.Verdict. Conflicts deserve an alarm.
	Verdict func(order.Verdict)
	// EarlyCut: one was kept or dropped while this member led.
	EarlyCut func(early.Outcome)
}

// Limits bound a replica's inbox and work; zero means the default.
type Limits struct {
	ReportsMax      int // reports in the inbox (131,072); more are dropped: stores repeat them
	ReadsMax        int // unanswered read points (65,536); more get ErrOverloaded
	ProposalsMax    int // events not applied (4,096); more get ErrOverloaded
	StreamReqsMax   int // subscription changes in the inbox (4,096); more are dropped: stores repeat them
	EarlyPauseTicks int // calls of Tick without early cuts after one was dropped (20)
	DecisionsMax    int // remembered decisions of attempts (16,384); the same on all replicas
	ApplyBytesMax   uint64
	CheckpointEvery uint64 // entries (10,000)
	CheckpointBytes uint64 // bytes of log (16 MiB)
}

func (l *Limits) setDefaults() {
	l.ReportsMax = cmp.Or(l.ReportsMax, 131072)
	l.ReadsMax = cmp.Or(l.ReadsMax, 65536)
	l.ProposalsMax = cmp.Or(l.ProposalsMax, 4096)
	l.StreamReqsMax = cmp.Or(l.StreamReqsMax, 4096)
	l.EarlyPauseTicks = cmp.Or(l.EarlyPauseTicks, 20)
	l.ApplyBytesMax = cmp.Or(l.ApplyBytesMax, 4<<20)
	l.CheckpointEvery = cmp.Or(l.CheckpointEvery, 10000)
	l.CheckpointBytes = cmp.Or(l.CheckpointBytes, 16<<20)
}

// Config is what a Replica needs. Only Store and Wake are required.
type Config struct {
	Store raftid.StoreID
	// Life differs from that of every earlier start of this store. Streams carry it, because a
	// member that restarted has forgotten them.
	Life uint64
	// Wake makes the group's owner call Work soon. Any goroutine, never blocks.
	Wake func()
	// StoreOf finds the store of a replica of pd's group, to tell others where the leader is.
	StoreOf func(raftid.ReplicaID) (raftid.StoreID, bool)
	// Bootstrap is proposed when this member leads and the cluster does not exist; nil: never.
	Bootstrap *Bootstrap
	// Local is this store's client, nil when there is none.
	Local Local
	// Sender carries frames to other stores; nil drops them.
	Sender Sender
	// Net forwards requests to the leader for stores that cannot reach it (S5); nil: it does not.
	Net order.Net
	// Fates tells what the local replicas of regions know about entries (Y6), as order.Client.Fates does. Nil: nothing.
	Fates func([]pdpb.EntryID) []pdpb.Fate
	// OrderWAL switches the WAL to or from writing all groups' records in order, as wal.Log.SharedFsync
	// does. Nil disables shared fsync. Called by the group's owner.
	OrderWAL func(on bool)
	// Now is a monotonic time for metrics and pacing; nil turns both off.
	Now     func() time.Duration
	Pacing  Pacing
	Cutter  order.CutterOptions
	Limits  Limits
	Metrics Metrics
	// OnApply is told every entry and what it did, in order; for checkers and logs.
	OnApply func(index, term uint64, e *Entry, res Result)
}
