package watchsvc

import (
	"cmp"
	"slices"
)

// Join is the inverse of Split: the keys of the next feed become this one's, and that feed must not be used again.
// It does nothing and returns false unless both are complete through the same revision.
func (f *Feed) Join(next *Feed) bool {
	h, left, right := f.hub, f.s, next.s
	h.mu.Lock()
	defer h.mu.Unlock()
	h.win.Lock()
	joined := h.win.m.join(left, right)
	h.win.Unlock()
	if !joined {
		return false
	}
	for _, g := range h.order {
		i := slices.Index(g.sources, right)
		switch {
		case i < 0:
			continue
		case i > 0:
			g.sources = slices.Delete(g.sources, i, i+1)
		default:
			g.sources[0] = left
			if left.groups++; left.groups == 1 {
				left.live.Watched(true)
			}
		}
		// Another group may have the key that fits now, so the watchers find theirs anew (W1).
		if g.key.first == right || g.key.last == right {
			h.loose = append(h.loose, looseGroup{group: g})
		}
	}
	signal(h.wake)
	return true
}

// join combines two adjacent sources and their parts of the window, if they are equally complete.
func (m *Merger) join(left, right *source) bool {
	m.activate(left)
	m.activate(right)
	if left.through != right.through {
		return false
	}
	// Each filter knew only of its own side.
	for _, s := range []*source{left, right} {
		s.revokeFilter()
		m.dropFiltered(s)
	}
	left.span.End, left.low = right.span.End, max(left.low, right.low)
	if len(right.events) > 0 {
		left.events, right.events = slices.Concat(left.events, right.events), nil
		slices.SortFunc(left.events, func(a, b *Event) int { return cmp.Or(cmp.Compare(a.Mod, b.Mod), cmp.Compare(a.Sub, b.Sub)) })
		for i := m.head; i < len(m.fed); i++ {
			if m.fed[i].s == right {
				m.fed[i].s = left
			}
		}
	}
	m.active = slices.DeleteFunc(m.active, func(s *source) bool { return s == right })
	m.sources = slices.DeleteFunc(m.sources, func(s *source) bool { return s == right })
	return true
}
