package router

import (
	"context"
	"fmt"
	"slices"

	"braid/internal/stage"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region/regionpb"
	"braid/router/internal/coalesce"
	"braid/router/txn"
)

// A shared read allows leaseKeyBytes for each lease, which is about ten keys, and sharedKeyBytesMax in all, which costs
// about as much as the seeks that replace it for a larger lease.
const leaseKeyBytes, sharedKeyBytesMax = 1 << 10, 32 << 10

// KeySet is a set of keys that can be searched in order.
type KeySet interface {
	// Ceiling returns the least member that is not below key.
	Ceiling(key []byte) (member []byte, ok bool)
	Contains(key []byte) bool
}

// LeaseKeySearch asks for those keys of some leases that are in a set.
type LeaseKeySearch struct {
	Leases []int64
	Within KeySet
	// Serializable spares the read point. The search then covers MinRevision, the keys that were attached through this
	// router, and whatever else the replicas have applied. It does not wait for other writes, since replicas can lag by
	// seconds on an overloaded cluster, and a renewal that waits for them loses its lease.
	Serializable bool
	MinRevision  mvcc.Revision
	// Found is called for each key. An error ends the search.
	Found func(key []byte) error
}

// SearchLeaseKeys finds the keys that stay attached throughout the call; it is no snapshot. Concurrent searches share
// their reads, and a lease's keys outside the set add no more than a bounded cost.
func (r *Router) SearchLeaseKeys(ctx context.Context, q LeaseKeySearch) error {
	defer stage.Begin(ctx, stage.Read).End()
	timed, cancel := r.deadline(ctx)
	defer cancel()
	s := leaseSearch{LeaseKeySearch: q, r: r, regions: r.oracle.Regions()}
	return settle(ctx, s.run(timed))
}

// leaseReads is what a router's searches share. Each region has its own queues, so it delays only its own leases.
type leaseReads struct {
	records coalesce.Group[regionEpoch, leaseAtCut, txn.LeaseRecords]
	keys    coalesce.Group[regionEpoch, leaseAtCut, leaseKeys]
	lists   coalesce.Group[struct{}, point, []regionpb.Lease] // of all regions
	horizon searchHorizon
}

// leaseAtCut asks about a lease, of a replica that is resolved through the cut.
type leaseAtCut struct {
	id  int64
	cut pdpb.Cut
}

// leaseKeys are the keys that leases have in a region.
type leaseKeys struct {
	of     map[int64][][]byte
	unread map[int64]bool // leases that need reads of their own
}

type leaseSearch struct {
	LeaseKeySearch
	r       *Router
	regions []pdpb.Descriptor // as of before the cut was chosen
}

// leasesByRegion is keyed by elements of leaseSearch.regions.
type leasesByRegion map[*pdpb.Descriptor][]leaseAtCut

func (s *leaseSearch) run(ctx context.Context) error {
	cut, err := s.chooseCut(ctx)
	if err != nil {
		return err
	}
	for ids := range slices.Chunk(s.Leases, coalesce.BatchMax) {
		located, err := s.locate(ctx, ids, cut)
		if err != nil {
			return err
		}
		for d, leases := range located {
			if err := s.searchRegion(ctx, d, leases); err != nil {
				return err
			}
		}
	}
	return nil
}

func (s *leaseSearch) chooseCut(ctx context.Context) (pdpb.Cut, error) {
	if s.Serializable {
		return s.r.leaseReads.horizon.cut(ctx, s.r, s.Leases, s.MinRevision)
	}
	p, err := s.r.readPoint(ctx)
	return p.cut, err
}

// locate returns the regions in which leases may have keys.
func (s *leaseSearch) locate(ctx context.Context, ids []int64, cut pdpb.Cut) (leasesByRegion, error) {
	homes := leasesByRegion{}
	for _, id := range ids {
		if id == 0 {
			continue // a read would take it for no lease
		}
		d, ok := find(s.regions, regionpb.LeasePlace(id))
		if !ok {
			return nil, ErrNoRegion
		}
		homes[d] = append(homes[d], leaseAtCut{id, cut})
	}
	if len(s.regions) == 1 {
		return homes, nil
	}
	located := leasesByRegion{}
	for home, leases := range homes {
		records, err := s.r.leaseReads.records.Do(ctx, epochOf(home), leases, s.readRecords)
		if err != nil {
			return nil, err
		}
		// A record does not name a region that has merged with its own since.
		own := home.Span
		if now := overlapping(s.r.oracle.Regions(), own); len(now) > 0 {
			own = mvcc.Span{Start: now[0].Span.Start, End: now[len(now)-1].Span.End}
		}
		for _, l := range leases {
			if rec := records[l.id]; rec != nil {
				located.add(l, s.regions, txn.LeaseSpans(own, rec))
			}
		}
	}
	return located, nil
}

// add lists a lease once for each region that overlaps the spans.
func (m leasesByRegion) add(l leaseAtCut, regions []pdpb.Descriptor, spans []mvcc.Span) {
	for _, span := range spans {
		within := overlapping(regions, span)
		for i := range within {
			if list := m[&within[i]]; len(list) == 0 || list[len(list)-1] != l {
				m[&within[i]] = append(list, l)
			}
		}
	}
}

func (s *leaseSearch) searchRegion(ctx context.Context, d *pdpb.Descriptor, leases []leaseAtCut) error {
	if first, ok := s.Within.Ceiling(d.Span.Start); !ok || !d.Span.Contains(first) {
		return nil
	}
	keys, err := s.r.leaseReads.keys.Do(ctx, epochOf(d), leases, func(ctx context.Context, batch []leaseAtCut) (leaseKeys, error) {
		return s.readKeys(ctx, d.Span, batch)
	})
	if err != nil {
		return err
	}
	for _, l := range leases {
		if keys.unread[l.id] {
			err = s.skipScan(ctx, d.Span, l)
		} else {
			err = s.report(keys.of[l.id]...)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (s *leaseSearch) report(keys ...[]byte) error {
	for _, key := range keys {
		if !s.Within.Contains(key) {
			continue
		}
		if err := s.Found(key); err != nil {
			return err
		}
	}
	return nil
}

// mergeBatch returns the distinct leases of a batch in order, and a cut that suffices for all.
func mergeBatch(batch []leaseAtCut) (ids []int64, cut pdpb.Cut) {
	ids = make([]int64, len(batch))
	for i, l := range batch {
		ids[i] = l.id
		cut = max(cut, l.cut)
	}
	slices.Sort(ids)
	return slices.Compact(ids), cut
}

func (s *leaseSearch) readRecords(ctx context.Context, batch []leaseAtCut) (txn.LeaseRecords, error) {
	ids, cut := mergeBatch(batch)
	return s.r.reader.records(ctx, point{cut: cut}, ids)
}

// readKeys reads the keys of the small leases in a batch.
func (s *leaseSearch) readKeys(ctx context.Context, span mvcc.Span, batch []leaseAtCut) (leaseKeys, error) {
	ids, cut := mergeBatch(batch)
	keys := leaseKeys{of: map[int64][][]byte{}, unread: map[int64]bool{}}
	for len(ids) > 0 {
		req := regionpb.ReadRequest{Cut: cut, Of: ids, MaxBytes: min(int64(len(ids))*leaseKeyBytes, sharedKeyBytesMax)}
		resp, read, err := s.readFirstRegion(ctx, span, req)
		if err != nil {
			return keys, err
		}
		if resp.Count < 0 || resp.Count > int64(len(ids)) {
			return keys, fmt.Errorf("%w: keys of %d of %d leases", errInvalid, resp.Count, len(ids))
		}
		if !read.Covers(span) { // the region has split
			break
		}
		for _, kv := range resp.KVs {
			keys.of[kv.Lease] = append(keys.of[kv.Lease], kv.Key)
		}
		ids = ids[resp.Count:]
		if len(ids) > 0 { // this lease filled the response
			keys.unread[ids[0]] = true
			ids = ids[1:]
		}
	}
	for _, id := range ids {
		keys.unread[id] = true
	}
	return keys, nil
}

// skipScan searches one lease in small pages, each of which begins at a member of the set.
func (s *leaseSearch) skipScan(ctx context.Context, span mvcc.Span, l leaseAtCut) error {
	for {
		next, ok := s.Within.Ceiling(span.Start)
		if !ok || !span.Contains(next) {
			return nil
		}
		span.Start = next
		resp, read, err := s.readFirstRegion(ctx, span, regionpb.ReadRequest{Cut: l.cut, Lease: l.id, MaxBytes: leaseKeyBytes})
		if err != nil {
			return err
		}
		for _, kv := range resp.KVs {
			if err := s.report(kv.Key); err != nil {
				return err
			}
		}
		switch {
		case resp.More:
			span.Start = resp.Resume
		case read.End == nil:
			return nil
		default:
			span.Start = read.End
		}
	}
}

// readFirstRegion reads the part of a span that lies in its first region, and returns that part too.
func (s *leaseSearch) readFirstRegion(ctx context.Context, span mvcc.Span, req regionpb.ReadRequest) (resp *regionpb.ReadResponse, read mvcc.Span, err error) {
	resp, err = s.r.reader.ask(ctx, span.Start, func(d *pdpb.Descriptor) *regionpb.ReadRequest {
		read = span.Intersect(d.Span)
		try := req
		try.Span = read
		return &try
	})
	return resp, read, err
}
