package region

import (
	"cmp"
	"fmt"
	"slices"

	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region/regionpb"
)

// deciding is a prepare that was proposed here and waits for its decision.
type deciding struct {
	attempt pdpb.AttemptID
	reply   func(mvcc.Revision, error)
}

// applyPrepares makes the prepares of an entry part of the position.
func (a *applier) applyPrepares(e *regionpb.Entry, p *proposal) error {
	if p != nil && len(p.prepares) != len(e.Prepares) {
		return fmt.Errorf("%w: entry %d has %d prepares, %d were proposed", ErrDiverged, e.Index, len(e.Prepares), len(p.prepares))
	}
	if n := len(e.Prepares); n > 0 {
		a.copyPrepared(n)
	}
	for i := range e.Prepares {
		x := e.Prepares[i]
		j, ok := a.prepared(x.Attempt)
		if ok {
			return fmt.Errorf("%w: attempt %d is prepared twice", ErrDiverged, x.Attempt)
		}
		a.pos.Prepared = slices.Insert(a.pos.Prepared, j, x)
		if pdpb.IsFreeze(x.Participants) {
			a.applyFreeze(e.Index)
		}
		a.listener.attemptPrepared(x.Attempt)
		if p != nil {
			a.deciding = append(a.deciding, p.prepares[i])
		}
	}
	return nil
}

// copyPrepared makes the prepared set safe to change: published positions share the old slice.
func (a *applier) copyPrepared(room int) {
	if !a.ownsPrepared {
		a.pos.Prepared = append(make([]regionpb.Prepared, 0, len(a.pos.Prepared)+room), a.pos.Prepared...)
		a.ownsPrepared = true
	}
}

func (a *applier) prepared(attempt pdpb.AttemptID) (int, bool) {
	return slices.BinarySearchFunc(a.pos.Prepared, attempt, func(p regionpb.Prepared, id pdpb.AttemptID) int { return cmp.Compare(p.Attempt, id) })
}

// applyDecisions ends attempts, after the item's entries (P3).
func (a *applier) applyDecisions(batch mvcc.Batch, it *pdpb.Item) (err error) {
	if len(it.Decisions) == 0 {
		return nil
	}
	a.copyPrepared(0)
	if a.cfg.Observer.Events != nil {
		a.events = slices.Grow(a.events, a.committedEffects(it.Decisions))
	}
	for _, d := range it.Decisions {
		i, ok := a.prepared(d.Attempt)
		if !ok {
			return fmt.Errorf("%w: item %d decides attempt %d, which is not prepared here (P3)", ErrDiverged, it.N, d.Attempt)
		}
		p := a.pos.Prepared[i]
		if d.Commit && len(p.Effects) > 0 {
			if err := a.putEffects(batch, p.Effects, p.Subs, d.Rev, false); err != nil {
				return err
			}
			a.counters.writes++
			a.counters.crossed++
		}
		if d.Commit {
			if err := a.putRecords(batch, p.Records); err != nil {
				return err
			}
		}
		if f := a.cfg.Observer.Decided; f != nil {
			p := p // only this copy escapes
			if d.Commit && p.Bulk() {
				if p, err = a.expanded(&p, d.Rev); err != nil {
					return err
				}
			}
			f(it, &p, d)
		}
		a.pos.Prepared = slices.Delete(a.pos.Prepared, i, i+1)
		a.listener.attemptDecided(d.Attempt)
		for k := range a.deciding {
			if w := a.deciding[k]; w.attempt == d.Attempt {
				x := answer{prepare: w.reply, rev: d.Rev}
				if !d.Commit {
					x.err = regionpb.ErrorOf(regionpb.Aborted)
				}
				a.reply(x)
				a.deciding = slices.Delete(a.deciding, k, k+1)
				break
			}
		}
	}
	if len(a.pos.Prepared) == 0 {
		a.pos.Prepared = nil // an idle replica keeps no room
	}
	return nil
}

// committedEffects counts the effects of the attempts that decisions commit.
func (a *applier) committedEffects(decisions []pdpb.Decision) (n int) {
	for _, d := range decisions {
		i, ok := a.prepared(d.Attempt)
		if ok && d.Commit {
			n += len(a.pos.Prepared[i].Effects)
		}
	}
	return n
}

// failDeciding tells the waiting coordinators that the outcome of their prepares is unknown.
func (a *applier) failDeciding() {
	list := a.deciding
	a.deciding = nil
	for _, w := range list {
		w.reply(0, regionpb.ErrorOf(regionpb.Unknown))
	}
}
