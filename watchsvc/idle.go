package watchsvc

import (
	"bytes"
	"slices"

	"braid/mvcc"
)

// Every write advances all regions, but changes few. So the hub polls only the active sources, and the idle ones share
// one watermark (W9). Each source of a group is either active or idle.

// idlePolls is how often a source is polled after a change before it may become idle. A write takes two or three
// turns, so by then its groups have usually released its events.
const idlePolls = 8

// throughOf is the revision through which a source is complete.
func (m *Merger) throughOf(s *source) mvcc.Revision {
	if s.idle {
		return max(s.through, m.idle.through)
	}
	return s.through
}

// activate precedes each change of a source.
func (m *Merger) activate(s *source) {
	s.through = m.throughOf(s)
	s.idle, s.polls = false, 0
	if !s.active {
		s.active = true
		m.active = append(m.active, s)
	}
}

// lastChange is a revision above which the source has had no event.
func (s *source) lastChange() mvcc.Revision { return max(s.low, s.lastFed()) }

// reduce returns sources that stand for some adjacent ones above a revision. They are valid until the next call.
func (m *Merger) reduce(sources []*source, after mvcc.Revision) []*source {
	if len(sources) <= len(m.active) || after < m.idle.low {
		return sources
	}
	first, last := sources[0].span.Start, sources[len(sources)-1].span.Start
	m.reduced = append(m.reduced[:0], &m.idle)
	for _, s := range m.active {
		if bytes.Compare(first, s.span.Start) <= 0 && bytes.Compare(s.span.Start, last) <= 0 {
			m.reduced = append(m.reduced, s)
		}
	}
	return m.reduced
}

// poll finds out how far the watched sources are. Called with mu held.
func (h *Hub) poll() {
	active, unchanged := h.advanceIdle()
	h.refresh(active)
	for _, s := range unchanged {
		h.tryIdle(s)
	}
}

// advanceIdle raises the shared watermark. It returns the active sources, and those of them that may become idle.
func (h *Hub) advanceIdle() (active, unchanged []*source) {
	rev, woken := h.o.TakeWoken()
	h.win.Lock()
	defer h.win.Unlock()
	m := h.win.m
	for _, region := range woken {
		for _, s := range h.tracked[region] {
			if s.idle {
				m.activate(s)
			}
		}
		delete(h.tracked, region)
	}
	m.Complete(&m.idle, rev)
	active = h.scratch.sources[:0]
	for _, s := range m.active {
		s.active = !s.idle && s.groups > 0
		if !s.active {
			continue
		}
		active = append(active, s)
		s.polls++
		if s.polls%idlePolls == 0 {
			unchanged = append(unchanged, s)
		}
	}
	m.active = append(m.active[:0], active...)
	h.scratch.sources = active
	return active, unchanged
}

// tryIdle makes a source idle if its region is. It leaves the active list at the next poll.
func (h *Hub) tryIdle(s *source) {
	region, ok := s.live.TrackIdle()
	if !ok {
		return
	}
	h.win.Lock()
	defer h.win.Unlock()
	m := h.win.m
	// The source may have changed meanwhile. And after a reconnection, it can follow marks below the watermark.
	if s.polls == 0 || s.through != m.idle.through {
		return
	}
	s.idle = true
	m.idle.low = max(m.idle.low, s.lastChange())
	if !slices.Contains(h.tracked[region], s) {
		h.tracked[region] = append(h.tracked[region], s)
	}
}
