package watchsvc

import (
	"slices"

	"braid/mvcc"
)

// The history skips revisions that did not change a span (W8). A watcher that is far behind and finds little therefore
// reads many revisions at a time, and only its own span.

const (
	// reachScans is the longest read, in units of Options.ScanRevisions. By default that is about one page of
	// a remote replica's index.
	reachScans = 64
	// windowAdvantage is about how many events of the window can be passed over for one that is read from history.
	windowAdvantage = 64
	// separateMax is how many watchers of a stream and group read separately. More share one read of all keys
	// between them, because reading an event costs about as much as passing over so many index records.
	separateMax = 32
)

func (o *Options) reachMax() mvcc.Revision { return reachScans * mvcc.Revision(o.ScanRevisions) }

// reach returns how many revisions the next read of the history covers.
func (c *catchup) reach() mvcc.Revision {
	return max(c.first.reach, mvcc.Revision(c.o.ScanRevisions))
}

func (c *catchup) setReach(reach mvcc.Revision) {
	for _, w := range c.members {
		w.reach = min(reach, c.o.reachMax())
	}
}

// adaptToHistory sizes the next read to meet ScanRevisions revisions with events, given how many this one covered.
func (c *catchup) adaptToHistory(covered mvcc.Revision) {
	c.setReach(covered * mvcc.Revision(c.o.ScanRevisions) / mvcc.Revision(max(c.revisions, 1)))
}

// adaptToWindow sends watchers to the history if they wanted few of the window's events.
func (c *catchup) adaptToWindow() {
	if c.refs*windowAdvantage < c.revisions && len(c.members) <= separateMax {
		c.setReach(c.o.reachMax())
	}
}

// prefersHistory reports whether the history is cheaper than the window, and as certain to be available.
func (c *catchup) prefersHistory(g *group) bool {
	return c.reach() == c.o.reachMax() && !g.remote()
}

// narrowed leaves out the members that would widen the read beyond the span of the first.
func (c *catchup) narrowed() *catchup {
	if len(c.members) > separateMax || c.first.span.Covers(c.hull) {
		return c
	}
	members := slices.DeleteFunc(slices.Clone(c.members), func(w *watcher) bool { return !c.first.span.Covers(w.span) })
	narrow := newCatchup(c.o, members, c.first.next)
	narrow.bytesMax = c.bytesMax
	return narrow
}
