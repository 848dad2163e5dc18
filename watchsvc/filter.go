package watchsvc

import (
	"bytes"
	"slices"
	"sync/atomic"

	"braid/mvcc"
	"braid/watchsvc/internal/keyset"
)

// A remote source may leave out the events that nobody here watches. That is sound only while its filter covers every
// watcher (W10), and it leaves the window incomplete for other keys (W11).

const (
	// filterWatchersMax bounds the spans that are sorted under the hub's lock, to a few milliseconds.
	filterWatchersMax = 16 << 10
	// filterBytesMax is a quarter of a page, and fits a few thousand keys.
	filterBytesMax = 256 << 10
)

// Filter covers the keys of a region that are watched, until it is revoked.
type Filter struct {
	Keys    keyset.Set
	revoked atomic.Bool // written with Hub.win held
}

// Revoked reports whether the filter may lack a watcher's keys.
func (f *Filter) Revoked() bool { return f.revoked.Load() }

// filtering is what a source's part of the window may lack. Guarded by Hub.win.
type filtering struct {
	current *Filter // nil if it is revoked, or there is none
	// Through this revision, the window is complete only for the keys of kept.
	through mvcc.Revision
	kept    keyset.Set
	keptBy  *Filter // the last that narrowed kept
}

func (s *source) revokeFilter() {
	if f := s.filtering.current; f != nil {
		f.revoked.Store(true)
		s.filtering.current = nil
	}
}

// Filter revokes the region's filter and returns a new one, or nil if the watchers are too many or cover the region.
// It also returns the number of watchers, which its cost grows with. It may wait while events are dispatched.
func (f *Feed) Filter() (filter *Filter, watchers int) {
	h, s := f.hub, f.s
	h.mu.Lock()
	defer h.mu.Unlock()
	keys, watchers := h.watchedKeys(s)
	h.win.Lock()
	defer h.win.Unlock()
	s.revokeFilter()
	if len(keys) > 0 && !keys.Covers(s.span) && keys.Bytes() <= filterBytesMax {
		s.filtering.current = &Filter{Keys: keys}
	}
	return s.filtering.current, watchers
}

// watchedKeys returns the keys of a source that are watched, or none if it has too many watchers. Called with mu held.
func (h *Hub) watchedKeys(s *source) (keys keyset.Set, watchers int) {
	var spans []mvcc.Span
	for _, g := range h.order {
		if !g.includes(s) {
			continue
		}
		watchers += len(g.members)
		if watchers > filterWatchersMax {
			return nil, watchers
		}
		for _, w := range g.members {
			spans = append(spans, w.span.Intersect(s.span))
		}
	}
	return slices.Clone(keyset.New(spans)), watchers
}

func (g *group) includes(s *source) bool {
	_, found := slices.BinarySearchFunc(g.sources, s, func(a, b *source) int { return bytes.Compare(a.span.Start, b.span.Start) })
	return found
}

// FilteredEvents is Events for a batch that lacks the events outside a filter. If that is revoked, it takes nothing
// and returns false.
func (f *Feed) FilteredEvents(events []mvcc.Version, through mvcc.Revision, filter *Filter) bool {
	h, s := f.hub, f.s
	defer h.Poke()
	h.win.Lock()
	defer h.win.Unlock()
	if filter.Revoked() {
		return false
	}
	switch w := &s.filtering; {
	case w.through <= s.low:
		w.kept = filter.Keys
	case w.keptBy != filter:
		w.kept = w.kept.Intersect(filter.Keys)
	}
	h.win.m.Resize(h.windowBytesLocked())
	h.win.m.Feed(s, events, through)
	s.filtering.through, s.filtering.keptBy = s.through, filter
	return true
}

// coverLocked makes sure that a new watcher gets the events that filters leave out. Called with mu held.
func (h *Hub) coverLocked(w *watcher) {
	h.win.Lock()
	defer h.win.Unlock()
	for _, s := range w.group.sources {
		if f := s.filtering.current; f != nil && !f.Keys.Covers(w.span.Intersect(s.span)) {
			s.revokeFilter()
			s.live.FilterRevoked()
		}
		if w.next <= s.filtering.through && !s.filtering.kept.Covers(w.span.Intersect(s.span)) {
			h.win.m.dropFiltered(s)
		}
	}
}

// dropFiltered gives up the part of a source's window that may be incomplete. Whoever needs it reads the history.
func (m *Merger) dropFiltered(s *source) {
	if s.filtering.through > s.low {
		m.activate(s)
		s.low = s.filtering.through
	}
}

// Excerpt is what another store gets of a region's window.
type Excerpt struct {
	// Events are shared, and must not change.
	Events []mvcc.Version
	// Skipped counts the events outside the keys that were asked for.
	Skipped int
	// Through is the revision through which the excerpt is complete. With Gap, it is how far the region is.
	Through mvcc.Revision
	// Gap says that the window does not reach back far enough.
	Gap bool
}

// Excerpt returns the events above a revision, of some keys or, with nil, of all. It looks at no more than revsMax
// revisions, and takes no second one beyond bytesMax.
func (f *Feed) Excerpt(after mvcc.Revision, keys keyset.Set, revsMax, bytesMax int) Excerpt {
	h, s := f.hub, f.s
	complete := s.live.CompleteThrough() // before the window is looked at: what it counts on is in there
	h.win.Lock()
	defer h.win.Unlock()
	h.win.followed = true
	h.win.m.Complete(s, complete)
	x := Excerpt{Through: s.through}
	if s.through <= after {
		return x
	}
	if after < s.low || after < s.filtering.through {
		x.Gap = true
		return x
	}
	rest := eventsAbove(s.events, after)
	if keys == nil && len(rest) > 0 {
		x.Events = make([]mvcc.Version, 0, min(len(rest), revsMax, 1+bytesMax/rest[0].size()))
	}
	for revs, size := 0, 0; len(rest) > 0; revs++ {
		if revs == revsMax || len(x.Events) > 0 && size+rest[0].size() > bytesMax {
			x.Through = rest[0].Mod - 1
			break
		}
		revision := firstRevision(rest)
		for _, e := range revision {
			if keys != nil && !keys.Contains(e.Key) {
				x.Skipped++
				continue
			}
			x.Events = append(x.Events, e.Version)
			size += e.size()
		}
		rest = rest[len(revision):]
	}
	return x
}
