package region

import (
	"errors"
	"fmt"

	"go.etcd.io/raft/v3/raftpb"

	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/raftstore"
	"braid/region/keycount"
	"braid/region/regionpb"
)

// applier brings the log and the order items together, and writes the numbered effects into the engine. It runs alike
// on every replica, and evaluates nothing. It owns the applied position.
//
// It belongs to the group's owner, or to the detached task that it has asked for (detach.go).
type applier struct {
	cfg *Config
	lim *Limits
	id  pdpb.RegionID

	readers      publisher
	listener     applyListener
	reconfigured func() // is called when the descriptor's peers may have changed

	pos    Position // what the engine's newest batch holds, or the batch being built will
	in     *Intake
	loaded bool // in holds the log
	// mark is how far the replica is resolved, with the fence and the compaction revision in force there. It only rises.
	// It can be ahead of pos, because most cuts order nothing of this region.
	mark pdpb.Mark
	// shownMark and shownWanted are what readers were last told.
	shownMark   pdpb.Mark
	shownWanted uint64
	reportDue   bool // pd needs the next report even if it has not changed

	splitIndex uint64 // at or after the last applied split or freeze
	// mustFlush is the index of the split or freeze that the engine must flush before this replica counts as a copy (G2).
	mustFlush uint64

	sweep    *sweep          // of the next item, until that is applied
	floors   []*floorRequest // that wait for their turn
	task     func() error    // what this turn leaves to be done outside the worker
	deciding []deciding      // applied prepares whose coordinators wait here
	counts   *keycount.Index // may be nil
	recent   recentWriter
	counters applyCounters

	// These describe the batch being built.
	events       []mvcc.Version // for Observer.Events; never reused
	leaseChanges []LeaseChange
	replies      *answers  // nil for none
	born         *Position // of the region that it splits off
	unannounced  bool      // it has a sparse import
	ownsPrepared bool      // pos.Prepared is a copy that no published position shares

	// These only save allocations.
	entry    regionpb.Entry
	version  mvcc.Version
	creates  map[string]mvcc.Revision
	posBytes []byte
}

// publisher is the reader as the applier sees it.
type publisher interface {
	// publishApplied follows each visible batch, and wakes those who waited for it.
	publishApplied(*Position, appliedStatus)
	// publishResolved reports progress that needed no batch.
	publishResolved(mark pdpb.Mark, wanted uint64)
}

// applyListener is the leader as the applier sees it. It is called on followers too, since a former leader still has
// clients that wait.
type applyListener interface {
	// takeProposal hands over the proposal at an index, if there is one, and all earlier ones. The applier responds to
	// their clients.
	takeProposal(index uint64) (at *proposal, passed []*proposal)
	// batchVisible says that the engine holds the log through an entry. It hands over the proposals that can no longer commit.
	batchVisible(index, term uint64) (lost []*proposal)
	itemApplied()
	// fenceRaised says that all that is in flight is void.
	fenceRaised(prepared []regionpb.Prepared)
	attemptPrepared(pdpb.AttemptID)
	attemptDecided(pdpb.AttemptID)
	// sweepBegins gives the commits whose outcome is final although their item is not applied yet.
	sweepBegins(commits []pdpb.Decision)
	// splitApplied gives what is left of the region.
	splitApplied(child pdpb.RegionID, left *pdpb.Descriptor)
	// leaseApplied gives a lease's new record, or nil if this region no longer has it.
	leaseApplied(id int64, rec *regionpb.LeaseRecord)
	// orderHandedOver says that pd orders from now on, and that the items through sealed need no seal.
	orderHandedOver(sealed uint64)
	// leaseTerm returns the term in which lease timers run here, or 0.
	leaseTerm() uint64
}

// newApplier returns an applier that needs a listener, and then a call of adopt.
func newApplier(cfg *Config, counts *keycount.Index, readers publisher, reconfigured func()) *applier {
	p := &cfg.Position
	a := &applier{
		cfg: cfg, lim: &cfg.Limits, id: p.Descriptor.ID, readers: readers, reconfigured: reconfigured, counts: counts,
		in: NewIntake(p, &cfg.Limits), mark: pdpb.Mark{Floor: -1},
	}
	if p.Descriptor.Origin.Region != 0 && p.Index == p.Descriptor.StartIndex {
		a.mustFlush = p.Index // it may come from a split that was applied just now
	}
	return a
}

// adopt makes p the applied position, at the start and after a snapshot.
func (a *applier) adopt(p Position) error {
	a.pos, a.splitIndex, a.sweep = p, p.Index, nil
	a.reconfigured()
	a.resetCounts()
	a.in.Reset(&p)
	a.loaded = false
	// The replica that wrote the floor was resolved through it, which may be above the region's newest revision.
	// Otherwise a current read would fail as compacted until the stream is back (B7).
	a.mark.Rev = max(a.mark.Rev, p.Revision, p.Floor)
	a.mark.Cut = max(a.mark.Cut, p.Cut)
	a.mark.Floor = max(a.mark.Floor, p.Floor)
	a.mark.Fence = max(a.mark.Fence, p.Fence)
	if err := a.loadMachine(&p); err != nil {
		return err
	}
	a.publishApplied()
	return nil
}

// follow takes new entries and Raft's commit index. After adopt, it reads the whole log instead.
func (a *applier) follow(h raftstore.Handle, appended []*raftpb.Entry, committed uint64) (err error) {
	if a.loaded {
		err = a.in.Append(appended)
	} else {
		err = a.load(h)
	}
	if err == nil {
		a.in.Commit(committed)
	}
	return err
}

// ensureLoaded reads the log if a turn comes before any update.
func (a *applier) ensureLoaded(h raftstore.Handle) error {
	if a.loaded {
		return nil
	}
	return a.follow(h, nil, h.Committed())
}

func (a *applier) load(h raftstore.Handle) error {
	const chunk = 4 << 20
	for lo, last := a.in.Last()+1, h.LastIndex(); lo <= last; lo = a.in.Last() + 1 {
		entries, err := h.Entries(lo, last+1, chunk)
		if err != nil {
			return fmt.Errorf("region %d: reading its log from %d: %w", a.id, lo, err)
		}
		if err := a.in.Append(entries); err != nil {
			return err
		}
		if a.in.Last() < lo {
			return fmt.Errorf("%w: the log does not hold entry %d", ErrDiverged, lo)
		}
	}
	a.loaded = true
	return nil
}

// accept takes the applier's share of the mail.
func (a *applier) accept(items []pdpb.Item, floors []*floorRequest) error {
	a.floors = append(a.floors, floors...)
	for i := range items {
		if err := a.in.AddItem(&items[i]); err != nil {
			return err
		}
	}
	return nil
}

// work applies one batch and raises the floor, or leaves a task for that. It returns true if more can be applied at once.
func (a *applier) work(h raftstore.Handle) (again bool, err error) {
	again, err = a.apply(h)
	switch {
	case err != nil || a.hasTask():
		return again, err
	case len(a.floors) > 0 && a.stalled():
		a.task = a.raiseFloor
		return again, nil
	}
	if err := a.raiseFloor(); err != nil {
		return false, err
	}
	a.lookAtMark()
	return again, nil
}

// lookAtMark adopts the stream's mark if all items through it are applied (S2).
func (a *applier) lookAtMark() {
	mark, ok := a.complete()
	if !ok {
		return
	}
	a.mark.Rev = max(a.mark.Rev, mark.Rev)
	a.mark.Cut = max(a.mark.Cut, mark.Cut)
	a.mark.Floor = max(a.mark.Floor, mark.Floor)
	a.raiseFence(mark.Fence)
}

// complete returns the stream's mark, and whether all items through it are applied.
func (a *applier) complete() (pdpb.Mark, bool) {
	if a.in.own {
		// The orderer may have made an item that still waits for its batch.
		return a.cfg.Orderer.Mark(), a.in.Wanted() == a.pos.Item+1
	}
	mark, newest, ok := a.cfg.Order.State(a.id)
	return mark, ok && a.pos.Item >= newest
}

func (a *applier) raiseFence(f pdpb.Fence) {
	if f > a.mark.Fence {
		a.mark.Fence = f
		a.listener.fenceRaised(a.pos.Prepared)
	}
}

// floorRequest is a call of RaiseFloor.
type floorRequest struct {
	rev  mvcc.Revision
	done chan mvcc.Revision // buffered
}

// raiseFloor serves the floor requests. It writes the floor before it responds, so the engine has it before any of the
// deletions, and no crash keeps a deletion and loses the floor (C1).
func (a *applier) raiseFloor() error {
	if len(a.floors) == 0 {
		return nil
	}
	a.lookAtMark()
	want := a.pos.Floor
	for _, q := range a.floors {
		// A collection would miss versions that are applied after it has passed their revision (B13).
		want = max(want, min(q.rev, a.mark.Rev))
	}
	if want > a.pos.Floor {
		a.pos.Floor = want
		batch := a.cfg.Engine.NewBatch()
		if err := errors.Join(a.writePosition(batch), batch.Close()); err != nil {
			return err
		}
		a.publishApplied()
	}
	for _, q := range a.floors {
		q.done <- min(q.rev, a.pos.Floor)
	}
	a.floors = nil
	return nil
}

func (a *applier) publishApplied() {
	a.shownWanted, a.ownsPrepared = a.in.Wanted(), false
	a.readers.publishApplied(&a.pos, appliedStatus{
		index: a.pos.Index, item: a.pos.Item, own: a.in.own,
		resolved: a.mark.Rev, wanted: a.shownWanted, mustFlush: a.mustFlush, counters: a.counters,
	})
}

// publishResolved takes the readers' lock only if there is news for them.
func (a *applier) publishResolved() {
	if wanted := a.in.Wanted(); a.mark != a.shownMark || wanted != a.shownWanted {
		a.shownMark, a.shownWanted = a.mark, wanted
		a.readers.publishResolved(a.mark, wanted)
	}
}

// repeatReport has the next report announced even if it is the same. A new leader must report at once, because the last
// one's report of its seals may have been lost (P4).
func (a *applier) repeatReport() { a.reportDue = true }

// describe starts a status, and reports whether pd is to be told of its report.
func (a *applier) describe(s *status) (announce bool) {
	in := a.in
	in.shared = a.cfg.sharesFsync()
	report, changed := in.Report()
	s.report, s.reportOK, s.backlog, s.busy = report, !in.own, in.backlog(), a.sweep != nil
	in.describe(&s.log)
	s.stats.OrderedIndex, s.stats.AppliedIndex = max(in.index, in.items[in.Wanted()-1].Upto), in.index
	s.stats.Window, s.stats.Prepared = len(in.window)-in.head, len(a.pos.Prepared)
	if in.own || !changed && !a.reportDue {
		return false
	}
	a.reportDue = false
	return true
}

func (a *applier) useRecent(t recentTerm) { a.recent = recentWriter{recentTerm: t} }

func (a *applier) idle() bool { return a.in.Quiet() && len(a.floors) == 0 && len(a.pos.Prepared) == 0 }

// stop fails the requests that wait here, and some more floor requests.
func (a *applier) stop(floors []*floorRequest) {
	for _, q := range append(a.floors, floors...) {
		close(q.done)
	}
	a.floors = nil
	a.failDeciding()
}

// The methods of appliedView follow.

func (a *applier) position() *Position { return &a.pos }
func (a *applier) resolved() pdpb.Mark { return a.mark }
func (a *applier) sweeping() bool      { return a.sweep != nil }
