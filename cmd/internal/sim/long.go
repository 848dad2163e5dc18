package sim

import "time"

// With aim.counting a large deletion counts its keys under locks for a long time, and an administrator asks for
// leadership transfers meanwhile. Each transfer would restart it, so that it never ends (T10).

const (
	renewEvery = 40 * time.Millisecond
	// transferMargin keeps requests away from both ends of a count. There a transfer may legitimately succeed: the
	// lock is not renewed yet, or it is released.
	transferMargin = 50 * time.Millisecond
)

// count is the time in which an attempt counts keys.
type count struct{ began, renewed time.Duration }

// counting reports whether an attempt that has all its locks is still counting, and renews them.
func (c *checker) counting(t *crossTxn) bool {
	w := c.w
	if !t.clears || w.aim.counting == 0 {
		return false
	}
	if t.count.began == 0 {
		t.count.began = w.now
	}
	if w.now-t.count.renewed >= renewEvery {
		t.count.renewed = w.now
		for _, p := range t.parts {
			if g := c.readableIn(p.locked, p.region.ID); g != nil {
				g.replica.Renew(t.lockID)
			}
		}
	}
	elapsed := w.now - t.count.began
	if elapsed > transferMargin && elapsed < w.aim.counting-transferMargin && !w.calm && w.chance(10) {
		p := pick(w, t.parts)
		to := w.anyPeer(p.region.ID)
		w.stores[t.store].postToGroup(p.locked.id, p.region.ID, func(g *group) { g.requestTransfer(to, false) })
	}
	return elapsed < w.aim.counting
}
