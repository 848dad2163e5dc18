package sim

import (
	"context"
	"time"

	"braid/region/regionpb"
)

// With aim.counting a large deletion counts its keys under locks for a long time, and an administrator asks for
// leadership transfers meanwhile. Each transfer would restart it, so that it never ends (T10).

// transferMargin keeps requests away from both ends of a count. There a transfer may legitimately succeed: the
// lock is not renewed yet, or it is released.
const transferMargin = 50 * time.Millisecond

// delayCount makes the counts of an attempt last until aim.counting after its first one.
func (f *frontend) delayCount(ctx context.Context, req *regionpb.ReadRequest) error {
	w, r := f.s.w, requestOf(ctx)
	if w.aim.counting == 0 || !req.CountOnly || len(r.attempts) == 0 {
		return nil
	}
	e := &errand{key: "count from " + string(req.Span.Start)}
	_, err := await(ctx, f, e, func(done func(struct{}, error)) {
		a := r.attempts[len(r.attempts)-1]
		if a.counting == 0 {
			a.counting = w.now
		}
		e.poll = func() {
			if w.now-a.counting >= w.aim.counting {
				done(struct{}{}, nil)
			}
		}
	})
	return err
}

// disturbCounts asks for transfers of the regions whose keys are being counted.
func (c *checker) disturbCounts() {
	w := c.w
	for _, r := range c.requests {
		if len(r.attempts) == 0 {
			continue
		}
		a := r.attempts[len(r.attempts)-1]
		if elapsed := w.now - a.counting; a.counting > 0 && elapsed > transferMargin && elapsed < w.aim.counting-transferMargin && !w.calm && w.chance(10) {
			g := pick(w, a.grants)
			to := w.anyPeer(g.region)
			r.front.s.postToGroup(g.store, g.region, func(g *group) { g.requestTransfer(to, false) })
		}
	}
}
