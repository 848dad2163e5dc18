package router

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region/regionpb"
)

// leasesIn reads the records of leases that lie in a span.
func (r *reader) leasesIn(ctx context.Context, p point, span mvcc.Span) ([]regionpb.Lease, error) {
	var list []regionpb.Lease
	err := r.scan(p.view(p.rev), selection{leases: true}, span).each(ctx, func(kv *mvccpb.KeyValue) error {
		l, err := leaseOf(kv)
		list = append(list, l)
		return err
	})
	if err != nil {
		return nil, err
	}
	return list, nil
}

// allLeases reads the records of all leases. It skips the regions that cannot hold any, which are most regions of a
// cluster whose keys share a prefix.
func (r *reader) allLeases(ctx context.Context, p point) (list []regionpb.Lease, err error) {
	var spans []mvcc.Span
	regions := r.directory.Regions()
	if len(regions) == 0 {
		return r.leasesIn(ctx, p, mvcc.Span{}) // which waits for the directory
	}
	for i := range regions {
		if regionpb.HasLeasePlace(regions[i].Span) {
			spans = append(spans, regions[i].Span)
		}
	}
	err = r.scanSpans(ctx, p.view(p.rev), selection{leases: true}, spans, func(kv *mvccpb.KeyValue) error {
		l, err := leaseOf(kv)
		list = append(list, l)
		return err
	})
	if err != nil {
		return nil, err
	}
	return list, nil
}

// leaseOf reads a lease from a reply.
func leaseOf(kv *mvccpb.KeyValue) (regionpb.Lease, error) {
	rec, err := regionpb.DecodeLeaseRecord(kv.Value)
	if err != nil || len(kv.Key) != 8 {
		return regionpb.Lease{}, errors.Join(errInvalid, err)
	}
	return regionpb.Lease{ID: int64(binary.BigEndian.Uint64(kv.Key)), Record: rec}, nil
}

// records reads the records of leases; those that there are not are missing from the result.
func (r *reader) records(ctx context.Context, p point, ids []int64) (map[int64]*regionpb.LeaseRecord, error) {
	out := make(map[int64]*regionpb.LeaseRecord, len(ids))
	for len(ids) > 0 {
		var here, others []int64
		resp, err := r.ask(ctx, regionpb.LeasePlace(ids[0]), func(d *pdpb.Descriptor) *regionpb.ReadRequest {
			here, others = nil, nil
			for _, id := range ids {
				if d.Span.Contains(regionpb.LeasePlace(id)) {
					here = append(here, id)
				} else {
					others = append(others, id)
				}
			}
			return &regionpb.ReadRequest{Cut: p.cut, Rev: p.rev, Span: d.Span, Leases: true, Of: here}
		})
		if err != nil {
			return nil, err
		}
		if resp.Count < 1 || resp.Count > int64(len(here)) {
			return nil, fmt.Errorf("%w: %d of %d leases", errInvalid, resp.Count, len(here))
		}
		for _, kv := range resp.KVs {
			l, err := leaseOf(kv)
			if err != nil {
				return nil, err
			}
			out[l.ID] = l.Record
		}
		ids = append(here[resp.Count:], others...)
	}
	return out, nil
}

// attached calls fn with the keys of a span that are attached to leases now, which is at the point or
// later, until it returns an error.
func (r *reader) attached(ctx context.Context, p point, span mvcc.Span, ids []int64, fn func(lease int64, key []byte) error) error {
	for len(ids) > 0 && !span.Empty() {
		var clip mvcc.Span // what one region has of the span
		resp, err := r.ask(ctx, span.Start, func(d *pdpb.Descriptor) *regionpb.ReadRequest {
			clip = span.Intersect(d.Span)
			return &regionpb.ReadRequest{Cut: p.cut, Span: clip, Of: ids, MaxBytes: r.opts.PageBytes}
		})
		if err != nil {
			return err
		}
		n := int(resp.Count)
		if n < 0 || n > len(ids) {
			return fmt.Errorf("%w: keys of %d of %d leases", errInvalid, n, len(ids))
		}
		for _, kv := range resp.KVs {
			if kv.Lease == 0 {
				return fmt.Errorf("%w: a key of no lease", errInvalid)
			}
			if err := fn(kv.Lease, kv.Key); err != nil {
				return err
			}
		}
		if n == 0 { // it has more keys than one reply holds
			s := r.scan(p.view(0), selection{lease: ids[0]}, clip)
			if err := s.each(ctx, func(kv *mvccpb.KeyValue) error { return fn(ids[0], kv.Key) }); err != nil {
				return err
			}
			n = 1
		}
		if err := r.attached(ctx, p, clip, ids[n:], fn); err != nil {
			return err
		}
		if clip.End == nil {
			return nil
		}
		span.Start = clip.End
	}
	return nil
}

// attachable asks a region whether its keys may be attached to a lease.
func (r *reader) attachable(ctx context.Context, p point, span mvcc.Span, lease int64) (found bool, err error) {
	err = r.scan(p.view(p.rev), selection{leases: true, lease: lease}, span).each(ctx, func(*mvccpb.KeyValue) error {
		found = true
		return nil
	})
	return found, err
}
