package remote

import (
	"braid/mvcc"
	"braid/pd/pdpb"
)

// PD's stream names each revision that a remote region is given. A segment that has the events of the last one is
// resolved through the stream's watermark, and its source has nothing to say (W13).

// resolution is what a segment's cursor needs to reach the stream's watermark.
type resolution int

const (
	// bySource: the stream has not acknowledged the region, or did so above the cursor.
	bySource resolution = iota
	// afterEvents: the region has changed above the cursor.
	afterEvents
	// byStream: it needs nothing from the source.
	byStream
)

// quietRevisions are the revisions in (after, through], at which a segment has no events.
type quietRevisions struct{ after, through mvcc.Revision }

// lastEventThrough returns a revision above which there is no event up to rev.
func (q quietRevisions) lastEventThrough(rev mvcc.Revision) mvcc.Revision {
	if rev <= q.through {
		return min(rev, q.after)
	}
	return rev
}

// resolve advances a remote segment, which lies in a region of the directory, as far as the stream allows.
func (s *Service) resolve(g *segment, region *pdpb.Descriptor) resolution {
	if region == nil {
		return bySource
	}
	changes, ok := s.cfg.Stream.Changes(region.ID)
	cursor := g.feed.Through()
	switch {
	case !ok || cursor < changes.Since:
		return bySource
	case cursor < changes.Last:
		return afterEvents
	}
	if cursor < changes.Through && s.version >= changes.Directory {
		g.quiet = quietRevisions{after: max(changes.Since, changes.Last), through: changes.Through}
		g.feed.Events(nil, changes.Through)
	}
	return byStream
}

// follow has the stream follow the regions of the wanted segments. It does not hold mu meanwhile, because PD's client
// may call local replicas, which need that to apply.
func (s *Service) follow() {
	regions, changed := s.takeWantedRegions()
	if changed {
		s.cfg.Stream.Follow(regions)
	}
}

func (s *Service) takeWantedRegions() (regions []pdpb.RegionID, changed bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.refollow {
		return nil, false
	}
	s.refollow = false
	for _, g := range s.wanted {
		if d := s.regionOf(g.span.Start); d != nil {
			regions = append(regions, d.ID)
		}
	}
	return regions, true
}
