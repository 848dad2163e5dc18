package remote

import (
	"bytes"
	"slices"
)

// Segments are joined again after their regions merge, as soon as their cursors meet. Otherwise the table would only
// grow, and a remote region's events would be fetched once for each of its segments.

// join tries to remove the boundary at the start of the i-th segment. Both sides must have the same source.
func (s *Service) join(i int) bool {
	left, right := s.segments[i-1], s.segments[i]
	if left.feed.Through() != right.feed.Through() || !left.feed.Join(right.feed) {
		return false
	}
	left.span.End, left.handover = right.span.End, max(left.handover, right.handover)
	left.floor.raise(right.floor.load())
	left.quiet = quietRevisions{}
	left.upstream.poll, right.upstream.poll = nil, nil // a poll in flight may name a region that covers only one side
	s.segments = slices.Delete(s.segments, i, i+1)
	s.invalidate()
	return true
}

// joinLocal joins the segments that a replica feeds, and returns those that it covers afterwards.
func (s *Service) joinLocal(r *replica) []*segment {
	segments := s.overlapping(r.span)
	if len(segments) == 1 {
		return segments
	}
	first := s.find(r.span.Start)
	for i := first + len(segments) - 1; i > first; i-- {
		if s.segments[i-1].source.Load() == r && s.segments[i].source.Load() == r {
			s.join(i)
		}
	}
	return s.overlapping(r.span)
}

// seam reports whether the i-th segment and the one before it lie in one remote region.
func (s *Service) seam(i int) bool {
	if i == 0 || s.segments[i-1].holder != nil || s.segments[i].holder != nil {
		return false
	}
	start := s.segments[i].span.Start
	d := s.regionOf(start)
	return d != nil && !bytes.Equal(d.Span.Start, start)
}

func (s *Service) findSeams() {
	s.seams = s.seams[:0]
	for i, g := range s.segments {
		if s.seam(i) {
			s.seams = append(s.seams, g.span.Start)
		}
	}
}

// joinRemote joins the segments at the seams, or brings their cursors together.
func (s *Service) joinRemote() {
	s.seams = slices.DeleteFunc(s.seams, func(key []byte) bool {
		i := s.find(key)
		if !s.seam(i) {
			return true
		}
		behind, ahead := s.segments[i-1], s.segments[i]
		if behind.feed.Through() > ahead.feed.Through() {
			behind, ahead = ahead, behind
		}
		if !behind.watched.Load() {
			behind.feed.Reset(ahead.feed.Through()) // nobody polls for it (W3)
		} else if ahead.watched.Load() && ahead.upstream.store != 0 {
			behind.upstream.store = ahead.upstream.store // one response then ends both at the same revision
		}
		return s.join(i)
	})
}
