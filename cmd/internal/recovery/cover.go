package recovery

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"strings"

	"braid/mvcc"
	"braid/pd/pdpb"
)

// spanReader is the part of mvcc.Reader that reads a cover.
type spanReader interface {
	Scan(span mvcc.Span, at mvcc.Revision, opts mvcc.ScanOptions, fn func(v *mvcc.Version) bool) error
	Records(kind mvcc.RecordKind, span mvcc.Span, fn func(k mvcc.RecordKey, value []byte) bool) error
}

// replica is surviving state that can be read at any revision in [floor, through].
type replica struct {
	state          spanReader // nil if the span is known to be empty
	span           mvcc.Span
	floor, through mvcc.Revision
}

// Range is a region, or a part of one, and how much of it survives.
type Range struct {
	Region pdpb.RegionID
	Span   mvcc.Span
	// Through is the revision through which its best replica is complete; zero if it has none.
	Through mvcc.Revision
	// Peers are the region's replicas according to the directory.
	Peers []pdpb.Peer

	stores []pdpb.Store // for the members' names; optional
}

// nameMembers lets ranges name their members: no command can translate ids while the cluster is down.
func nameMembers(ranges []Range, stores []pdpb.Store) {
	for i := range ranges {
		ranges[i].stores = stores
	}
}

func (r Range) String() string {
	state := "no replica"
	if r.Through != 0 {
		state = fmt.Sprintf("complete through revision %d", r.Through)
	}
	members := make([]string, len(r.Peers))
	for i, p := range r.Peers {
		members[i] = p.Store.String()
		if at := slices.IndexFunc(r.stores, func(s pdpb.Store) bool { return s.ID == p.Store && s.Name != "" }); at >= 0 {
			members[i] += fmt.Sprintf(" %q", r.stores[at].Name)
		}
	}
	return fmt.Sprintf("region %d %v: %s (stored on members %s)", r.Region, r.Span, state, strings.Join(members, ", "))
}

// IncompleteError lists the ranges that prevent a consistent state. Each has no replica, or ends
// before a revision at which other ranges were compacted.
type IncompleteError struct{ Ranges []Range }

// rangesShown bounds the ranges in a message. gRPC limits the size of a status.
const rangesShown = 20

func (e *IncompleteError) Error() string {
	return "key ranges are missing, or older than the compaction revision of the others:" + listRanges(e.Ranges, rangesShown)
}

func listRanges(ranges []Range, limit int) string {
	var b strings.Builder
	for _, r := range ranges[:min(len(ranges), limit)] {
		fmt.Fprintf(&b, "\n  %v", r)
	}
	if len(ranges) > limit {
		fmt.Fprintf(&b, "\n  and %d more", len(ranges)-limit)
	}
	return b.String()
}

// cover is the key space at one revision, put together from replicas.
type cover struct {
	revision mvcc.Revision
	parts    []replica // in key order, without overlap
	lost     []Range
	limiting []Range // complete through revision and no further
	retire   bool    // makes the leases run out
}

// piece is a range that each replica contains entirely or not at all.
type piece struct {
	Range
	replicas []replica
}

// choose finds the highest revision through which every range is complete (U1). Reading all
// ranges at one revision is what keeps transactions whole. Regions in expendable do not hold the
// revision back, and are dropped if they cannot be read at it.
func choose(regions []pdpb.Descriptor, replicas []replica, expendable []pdpb.RegionID) (*cover, error) {
	optional := map[pdpb.RegionID]bool{}
	for i := range regions {
		optional[regions[i].ID] = false
	}
	for _, id := range expendable {
		if _, ok := optional[id]; !ok {
			return nil, fmt.Errorf("cannot accept the loss of region %d: no such region", id)
		}
		optional[id] = true
	}
	c := &cover{revision: 1}
	for _, r := range replicas {
		c.revision = max(c.revision, r.through)
	}
	pieces := partition(regions, replicas)
	for _, p := range pieces {
		if !optional[p.Region] && p.Through != 0 {
			c.revision = min(c.revision, p.Through)
		}
	}
	needed := c.revision
	for _, p := range pieces {
		best := p.readable(c.revision)
		switch {
		case best != nil && best.floor <= c.revision:
			c.parts = append(c.parts, replica{best.state, p.Span, best.floor, best.through})
			if p.Through == c.revision {
				c.limiting = append(c.limiting, p.Range)
			}
		case optional[p.Region]:
			c.lost = append(c.lost, p.Range)
		case best != nil:
			needed = max(needed, best.floor)
		}
	}
	var blocking []Range
	for _, p := range pieces {
		if !optional[p.Region] && p.Through < needed {
			blocking = append(blocking, p.Range)
		}
	}
	if len(blocking) > 0 {
		return nil, &IncompleteError{blocking}
	}
	return c, nil
}

// readable returns the best replica that is complete through rev: one that is not compacted above
// it if possible, and then the newest, since lease records have no history.
func (p *piece) readable(rev mvcc.Revision) (best *replica) {
	for i := range p.replicas {
		r := &p.replicas[i]
		switch {
		case r.through < rev:
		case best == nil, max(r.floor, rev) < max(best.floor, rev), r.floor <= rev && r.through > best.through:
			best = r
		}
	}
	return best
}

// partition cuts the key space at every boundary of a region or a replica. The two differ where a
// replica or the directory has missed a split. Regions are sorted and cover the key space.
func partition(regions []pdpb.Descriptor, replicas []replica) []piece {
	bounds := map[string]bool{}
	for i := range regions {
		bounds[string(regions[i].Span.Start)] = true
	}
	for _, r := range replicas {
		bounds[string(r.span.Start)], bounds[string(r.span.End)] = true, true
	}
	starts := slices.Sorted(maps.Keys(bounds))
	pieces := make([]piece, len(starts))
	for i, start := range starts {
		span := mvcc.Span{Start: []byte(start)}
		if i+1 < len(starts) {
			span.End = []byte(starts[i+1])
		}
		if len(regions) > 1 && bytes.Equal(regions[1].Span.Start, span.Start) {
			regions = regions[1:]
		}
		pieces[i].Range = Range{Region: regions[0].ID, Span: span, Peers: regions[0].Peers}
	}
	for _, r := range replicas {
		i, _ := slices.BinarySearch(starts, string(r.span.Start))
		for ; i < len(pieces) && r.span.Contains(pieces[i].Span.Start); i++ {
			pieces[i].replicas = append(pieces[i].replicas, r)
			pieces[i].Through = max(pieces[i].Through, r.through)
		}
	}
	return pieces
}
