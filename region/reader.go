package region

import (
	"context"
	"sync"
	"sync/atomic"

	"braid/internal/stage"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region/keycount"
	"braid/region/regionpb"
)

// reader serves reads from the engine, on the caller's goroutine. It knows how far the replica has applied only from
// what the applier publishes, and lets callers wait for more.
//
// A replica is resolved, or complete, through a cut once it has applied all of its region's entries that were ordered at
// or before that cut (S2). Only then can it serve a read at the cut.
type reader struct {
	cfg *Config
	lim *Limits
	id  pdpb.RegionID

	counts      *keycount.Index      // may be nil
	gcThreshold func() mvcc.Revision // for counts; a closure per read would allocate
	needsCommit atomic.Bool

	mu published
}

// published is the applier's progress as other goroutines see it.
type published struct {
	sync.Mutex
	applied Position
	appliedStatus
	through pdpb.Cut      // the replica is resolved through this cut
	floor   mvcc.Revision // the compaction revision as of that cut
	waiters []appliedWaiter
	stopped bool
}

// appliedStatus is published with each position.
type appliedStatus struct {
	index, item uint64        // of the position
	own         bool          // the group orders its own entries
	resolved    mvcc.Revision // nothing more will be applied at or below it
	wanted      uint64        // see Wanted
	mustFlush   uint64        // see applier.mustFlush
	counters    applyCounters
}

// appliedWaiter waits until an item, an index, a cut and a revision are applied. woken is closed then.
type appliedWaiter struct {
	item, index uint64
	cut         pdpb.Cut
	rev         mvcc.Revision
	whileOwn    bool // the wait also ends with single-group mode
	woken       chan struct{}
}

func (p *published) reached(w *appliedWaiter) bool {
	return w.whileOwn && !p.own ||
		p.applied.Item >= w.item && p.applied.Index >= w.index && p.through >= w.cut && p.applied.Revision >= w.rev
}

func (p *published) checkOwner(span mvcc.Span) error {
	if p.stopped {
		return ErrStopped
	}
	if !p.applied.Descriptor.Span.Covers(span) {
		d := p.applied.Descriptor
		return &regionpb.Error{Code: regionpb.EpochMismatch, Descriptor: &d}
	}
	return nil
}

func newReader(cfg *Config, counts *keycount.Index) *reader {
	r := &reader{cfg: cfg, lim: &cfg.Limits, id: cfg.Position.Descriptor.ID, counts: counts}
	r.gcThreshold = func() mvcc.Revision { return r.Applied().Floor }
	return r
}

// Applied returns the applied position. Its slices must not be changed.
func (r *reader) Applied() Position {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.mu.applied
}

// AppliedIndex is Applied().Index.
func (r *reader) AppliedIndex() uint64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.mu.applied.Index
}

// Descriptor is Applied().Descriptor.
func (r *reader) Descriptor() pdpb.Descriptor {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.mu.applied.Descriptor
}

// Wanted returns the item from which the stream must deliver: the first that is neither held here nor applied and sealed.
func (r *reader) Wanted() uint64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.mu.wanted
}

// Owns reports whether the replica is running and its span covers span. A replica never regains keys, and they are
// discarded only after it has lost them, so true also holds for all earlier reads (X4).
func (r *reader) Owns(span mvcc.Span) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.mu.checkOwner(span) == nil
}

// PointAt returns the replica's read point, and whether it has applied index.
func (r *reader) PointAt(index uint64) (pdpb.ReadPoint, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return pdpb.ReadPoint{Cut: r.mu.applied.Cut, Rev: r.mu.resolved, Floor: r.mu.floor, Fence: r.mu.applied.Fence}, r.mu.applied.Index >= index
}

// CompleteThrough returns a revision at or below which nothing more will be applied here. It rises with pd's marks even
// while the region is idle (S4). All events through it have been passed to Observer.Events.
func (r *reader) CompleteThrough() mvcc.Revision {
	var mark pdpb.Mark
	var newest uint64
	var ok bool
	if r.cfg.Order != nil {
		mark, newest, ok = r.cfg.Order.State(r.id) // before the applied position, which only rises
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if ok && r.mu.applied.Item >= newest {
		return max(mark.Rev, r.mu.resolved)
	}
	return r.mu.resolved
}

// AwaitCut returns when the replica is resolved through a cut. It is for callers that read the engine themselves, or
// that must not hold shared resources while Read waits.
func (r *reader) AwaitCut(ctx context.Context, cut pdpb.Cut) error {
	if r.ResolvedThrough(cut) {
		return nil
	}
	return r.awaitComplete(ctx, cut)
}

// ResolvedThrough reports whether the replica has applied all of its region's entries through a cut.
func (r *reader) ResolvedThrough(cut pdpb.Cut) bool {
	return r.completeFor(&regionpb.ReadRequest{Cut: cut})
}

// completeFor reports whether the replica is resolved through the request's cut. Either the applier has found that
// already, or the stream has reached the cut and the newest item that it has delivered is applied (S2).
func (r *reader) completeFor(req *regionpb.ReadRequest) bool {
	r.mu.Lock()
	through, item := r.mu.through, r.mu.applied.Item
	r.mu.Unlock()
	if req.Cut <= through {
		return true
	}
	if r.cfg.Order == nil {
		return false
	}
	mark, newest, ok := r.cfg.Order.State(r.id)
	return ok && mark.Cut >= req.Cut && item >= newest
}

// awaitComplete waits until the replica is resolved through a cut.
func (r *reader) awaitComplete(ctx context.Context, cut pdpb.Cut) error {
	defer stage.Begin(ctx, stage.CatchUp).End()
	if r.cfg.Orderer != nil {
		// In single-group mode the group makes its own cuts, so it only has to apply this one.
		err := r.awaitApplied(ctx, appliedWaiter{cut: cut, whileOwn: true})
		if err != nil || r.completeFor(&regionpb.ReadRequest{Cut: cut}) {
			return err
		}
	}
	if err := r.cfg.Order.WaitMark(ctx, r.id, cut); err != nil {
		if ctx.Err() != nil {
			return err
		}
		return regionpb.ErrorOf(regionpb.NotComplete) // the stream has stopped
	}
	mark, newest, ok := r.cfg.Order.State(r.id)
	if !ok || mark.Cut < cut {
		return regionpb.ErrorOf(regionpb.NotComplete) // unsubscribed since
	}
	return r.awaitApplied(ctx, appliedWaiter{item: newest})
}

// WaitRevision waits until this replica has applied a revision of its own, or, if it has an Orderer, the
// conversion to multi-group mode.
func (r *reader) WaitRevision(ctx context.Context, rev mvcc.Revision) error {
	return r.awaitApplied(ctx, appliedWaiter{rev: rev, whileOwn: r.cfg.Orderer != nil})
}

// awaitApplied waits on the caller's goroutine until w is reached.
func (r *reader) awaitApplied(ctx context.Context, w appliedWaiter) error {
	r.mu.Lock()
	if r.mu.stopped {
		r.mu.Unlock()
		return ErrStopped
	}
	if r.mu.reached(&w) {
		r.mu.Unlock()
		return nil
	}
	w.woken = make(chan struct{})
	r.mu.waiters = append(r.mu.waiters, w)
	r.mu.Unlock()
	select {
	case <-w.woken:
	case <-ctx.Done():
		r.forget(w.woken)
		return ctx.Err()
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.mu.stopped {
		return ErrStopped
	}
	return nil
}

func (r *reader) forget(woken chan struct{}) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for i := range r.mu.waiters {
		if r.mu.waiters[i].woken == woken {
			r.mu.waiters = append(r.mu.waiters[:i], r.mu.waiters[i+1:]...)
			return
		}
	}
}

// NeedsCommit implements raftstore.StateMachine: until pd orders, only Raft tells followers what to apply.
func (r *reader) NeedsCommit() bool { return r.needsCommit.Load() }

func (r *reader) status() appliedStatus {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.mu.appliedStatus
}

// publishApplied implements publisher.
func (r *reader) publishApplied(pos *Position, s appliedStatus) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.applied, r.mu.appliedStatus, r.mu.through = *pos, s, max(r.mu.through, pos.Cut)
	r.needsCommit.Store(s.own || len(pos.Meta) > 0)
	kept := r.mu.waiters[:0]
	for _, w := range r.mu.waiters {
		if r.mu.reached(&w) {
			close(w.woken)
		} else {
			kept = append(kept, w)
		}
	}
	clear(r.mu.waiters[len(kept):])
	r.mu.waiters = kept
}

// publishResolved implements publisher.
func (r *reader) publishResolved(mark pdpb.Mark, wanted uint64) {
	r.mu.Lock()
	r.mu.resolved, r.mu.through, r.mu.floor, r.mu.wanted = mark.Rev, max(r.mu.through, mark.Cut), mark.Floor, wanted
	r.mu.Unlock()
}

// raiseFloor makes reads below floor fail before the applier has a position that says so. It returns the floor in force.
func (r *reader) raiseFloor(floor mvcc.Revision) mvcc.Revision {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.applied.Floor = max(r.mu.applied.Floor, floor)
	return r.mu.applied.Floor
}

func (r *reader) idle() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.mu.waiters) == 0
}

// stop ends all waits, and makes all later reads fail.
func (r *reader) stop() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, w := range r.mu.waiters {
		close(w.woken)
	}
	r.mu.stopped, r.mu.waiters = true, nil
}
