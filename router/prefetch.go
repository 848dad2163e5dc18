package router

import (
	"bytes"
	"context"
	"slices"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region/regionpb"
)

// readRemote is Replicas.ReadRemote, except that it leaves a single region to Read.
func (r *reader) readRemote(ctx context.Context, regions []pdpb.Descriptor, request func(*pdpb.Descriptor) *regionpb.ReadRequest) []*regionpb.ReadResponse {
	if len(regions) > 1 {
		return r.replicas.ReadRemote(ctx, regions, request)
	}
	return make([]*regionpb.ReadResponse, len(regions))
}

// prefetchMax bounds the regions that a scan reads ahead.
const prefetchMax = 64

// prefetch holds the first pages of the regions ahead of a scan. Its window grows with the number of
// regions in a row that took one response each, so a scan that stops early wastes little, and one
// over large regions reads nothing ahead.
type prefetch struct {
	streak  int
	regions []pdpb.Descriptor
	pages   []*regionpb.ReadResponse
}

// prefetched returns the response for clip, which begins at the scan's position, or nil.
func (s *scan) prefetched(ctx context.Context, clip mvcc.Span, limit int64) *regionpb.ReadResponse {
	p := &s.ahead
	for len(p.regions) > 0 && bytes.Compare(p.regions[0].Span.Start, s.pos) < 0 {
		p.pages[0] = nil
		p.regions, p.pages = p.regions[1:], p.pages[1:]
	}
	if len(p.regions) == 0 && p.streak > 1 && s.account.TryGrow(s.r.opts.PageBytes) {
		defer s.account.Shrink(s.r.opts.PageBytes) // step charges each page that it takes
		regions := overlapping(s.r.directory.Regions(), mvcc.Span{Start: s.pos, End: s.span.End})
		regions = regions[:min(len(regions), 2*p.streak, prefetchMax)]
		r, v, sel, span := s.r, s.v, s.sel, s.span // keeps s off the heap
		pageBytes := max(r.opts.PageBytes/int64(max(len(regions), 1)), 1)
		p.regions, p.pages = regions, r.readRemote(ctx, regions, func(d *pdpb.Descriptor) *regionpb.ReadRequest {
			return sel.request(d, v, span.Intersect(d.Span), limit, pageBytes)
		})
	}
	if len(p.regions) == 0 || p.pages[0] == nil {
		return nil
	}
	if read := s.span.Intersect(p.regions[0].Span); !read.Covers(clip) || !clip.Covers(read) {
		return nil // a later region, or one that has split or merged
	}
	page := p.pages[0]
	if limit > 0 && int64(len(page.KVs)) > limit {
		page.KVs, page.LimitHit, page.More = page.KVs[:limit], true, false
	}
	return page
}

// scanSpans calls fn with what is selected in some ascending spans. It reads the first pages of remote regions in batches,
// where a scan of each span would take one round trip after another.
func (r *reader) scanSpans(ctx context.Context, v view, sel selection, spans []mvcc.Span, fn func(*mvccpb.KeyValue)) error {
	regions := r.directory.Regions()
	if len(regions) == 0 {
		return ErrNoRegion
	}
	var pieces []pdpb.Descriptor // each narrowed to the part that is read
	for _, span := range spans {
		for _, d := range overlapping(regions, span) {
			d.Span = d.Span.Intersect(span)
			pieces = append(pieces, d)
		}
	}
	for batch := range slices.Chunk(pieces, prefetchMax) {
		pageBytes := max(r.opts.PageBytes/int64(len(batch)), 1)
		pages := r.readRemote(ctx, batch, func(d *pdpb.Descriptor) *regionpb.ReadRequest { return sel.request(d, v, d.Span, 0, pageBytes) })
		for i := range batch {
			s := r.scan(v, sel, batch[i].Span)
			s.ahead = prefetch{regions: batch[i : i+1], pages: pages[i : i+1]}
			for !s.done {
				kvs, err := s.next(ctx, 0)
				if err != nil {
					return err
				}
				for _, kv := range kvs {
					fn(kv)
				}
			}
		}
	}
	return nil
}
