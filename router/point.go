package router

import (
	"context"
	"errors"
	"fmt"

	"braid/internal/stage"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region/regionpb"
)

// point is where a read looks: the cut through which replicas must be complete (0: whatever is
// applied there), the revision that is current for this read, and the compaction floor.
type point struct {
	cut        pdpb.Cut
	rev, floor mvcc.Revision
}

// errRaced says that removal of old versions overtook a read whose revision had passed the check
// against the logical floor (C2). The read is repeated at a fresh point.
var errRaced = errors.New("router: removal of old versions overtook the read")

// errBehind says that a serializable read took its revision from one replica, and then reached only replicas that are
// behind it. An idle replica may never catch up, so the read takes a new revision.
var errBehind = fmt.Errorf("router: the replica is behind: %w", future())

// racesMax bounds how often one request starts over because of errRaced.
const racesMax = 4

// resolve gives the revision that a plain range of etcd reads at: rev <= 0 is the current one.
func (p point) resolve(rev int64) (mvcc.Revision, error) {
	switch {
	case rev > int64(p.rev):
		return 0, future()
	case rev <= 0:
		return p.rev, nil
	case rev < int64(p.floor):
		return 0, compacted()
	}
	return mvcc.Revision(rev), nil
}

// checkInner is etcd's check of a range inside a transaction, which takes negative revisions
// literally.
func (p point) checkInner(rev int64) error {
	switch {
	case rev == 0:
		return nil
	case rev > int64(p.rev):
		return future()
	case rev < int64(p.floor):
		return compacted()
	}
	return nil
}

// readPoint returns a point.
func (r *Router) readPoint(ctx context.Context) (point, error) {
	p, _, err := r.confirmedPoint(ctx)
	return p, err
}

// confirmedPoint asks the oracle until the request's time is up; the fence is in force at the point.
func (r *Router) confirmedPoint(ctx context.Context) (point, pdpb.Fence, error) {
	defer stage.Begin(ctx, stage.ReadPoint).End()
	p, err := retry(ctx, r.backoff(), readAgain, func() (pdpb.ReadPoint, error) { return r.oracle.ReadPoint(ctx) })
	if err != nil {
		return point{}, 0, err
	}
	return point{cut: p.Cut, rev: p.Rev, floor: p.Floor}, p.Fence, nil
}

// at runs a read at a point: a confirmed one, or for a serializable read one that this node can
// serve by itself. It starts over when the read loses a race against removal, or names a revision that this node has
// not reached; fn must therefore not have given anything away when it returns errRaced, errBehind or FutureRevision.
func (r *Router) at(ctx context.Context, serializable bool, spans []mvcc.Span, fn func(ctx context.Context, p point) error) error {
	defer stage.Begin(ctx, stage.Read).End()
	for i := 0; ; i++ {
		var err error
		// A lagging node's own point may be compacted elsewhere, however often it is tried.
		if serializable && i < racesMax/2 {
			err = r.atSerializable(ctx, spans, fn)
		} else {
			err = r.atConfirmed(ctx, ctx, fn)
		}
		if !errors.Is(err, errRaced) {
			return err
		}
		if i+1 == racesMax {
			return compacted()
		}
	}
}

// atConfirmed reads at a read point, for which it waits until pointCtx ends.
func (r *Router) atConfirmed(ctx, pointCtx context.Context, fn func(ctx context.Context, p point) error) error {
	p, fence, err := r.confirmedPoint(pointCtx)
	if err != nil {
		return err
	}
	if _, err := permitted(ctx, fence); err != nil {
		return err
	}
	defer r.told.raise(int64(p.rev))
	return fn(ctx, p)
}

// atSerializable reads at this node's own point, unless the read names a later revision. Another member may have
// returned that revision, so only a read point proves that it is in the future. The wait for one is short, because
// the client can then try a member that has the revision.
func (r *Router) atSerializable(ctx context.Context, spans []mvcc.Span, fn func(ctx context.Context, p point) error) error {
	if _, err := permitted(ctx, 0); err != nil {
		return err
	}
	err := r.atLocal(ctx, spans, fn)
	if codeOf(err) != regionpb.FutureRevision {
		return err
	}
	pointCtx, cancel := context.WithTimeout(ctx, 2*r.opts.LocalWait)
	defer cancel()
	return r.atConfirmed(ctx, pointCtx, fn)
}

// atLocal reads at the newest mark of this node, once that has come up to what the node has told and
// the replicas are complete through it; what is complete stays so, and the read itself needs no
// further care. A node that is cut off may know
// the mark and lack the entries; then, after some patience, the read takes what its replicas have
// applied, at the lowest revision among them, so that it is one snapshot all the same.
func (r *Router) atLocal(ctx context.Context, spans []mvcc.Span, fn func(ctx context.Context, p point) error) error {
	m := r.oracle.Mark()
	if told := mvcc.Revision(r.told.rev.Load()); m.Rev < told {
		wctx, cancel := context.WithTimeout(ctx, r.opts.LocalWait)
		wait := stage.Begin(ctx, stage.CatchUp)
		err := r.oracle.WaitRevision(wctx, told)
		wait.End()
		late := wctx.Err() != nil && ctx.Err() == nil
		cancel()
		if err != nil && !late {
			return err
		}
		m = r.oracle.Mark()
	}
	m.Floor = max(m.Floor, mvcc.Revision(r.aboveFloor.rev.Load()-1))
	if m.Rev > 0 {
		wctx, cancel := context.WithTimeout(ctx, r.opts.LocalWait)
		p, direct := point{cut: m.Cut, rev: m.Rev, floor: m.Floor}, singleKey(spans)
		var err error
		if direct {
			err = fn(wctx, p) // as cheap as a visit, and it can be repeated
		} else {
			_, _, err = r.reader.visit(wctx, spans, p.view(p.rev))
		}
		late := err != nil && wctx.Err() != nil && ctx.Err() == nil
		cancel()
		if err == nil && !direct {
			return fn(ctx, p)
		}
		if !late && !errors.Is(err, errBehind) {
			return err
		}
	}
	for b := r.backoff(); ; {
		p := point{rev: m.Rev, floor: m.Floor}
		rev, any, err := r.reader.visit(ctx, spans, view{})
		if err != nil {
			return err
		}
		if any {
			p.rev = rev
		}
		if err = fn(ctx, p); !errors.Is(err, errBehind) {
			return err
		}
		if werr := b.wait(ctx); werr != nil {
			return werr
		}
	}
}

func singleKey(spans []mvcc.Span) (single bool) {
	if len(spans) == 1 {
		_, single = spans[0].Single()
	}
	return single
}
