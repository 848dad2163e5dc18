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
func (r *reader) readRemote(ctx context.Context, regions []pdpb.Descriptor, request func(i int) *regionpb.ReadRequest) []*regionpb.ReadResponse {
	if len(regions) > 1 {
		return r.replicas.ReadRemote(ctx, regions, request)
	}
	return make([]*regionpb.ReadResponse, len(regions))
}

// pageShare returns the page size for each of several reads that are made together.
func (r *reader) pageShare(reads int) int64 { return max(r.opts.PageBytes/int64(max(reads, 1)), 1) }

// A window of more than narrowWindow regions is used only while they turn out to hold little. Its pages are small, and each
// region that does not fit needs a round trip of its own.
const narrowWindow, windowMax = 64, 4096

// prefetch holds the first pages of the regions ahead of a scan. Its window grows with the number of
// regions in a row that took one response each, so a scan that stops early wastes little, and one
// over large regions reads nothing ahead.
type prefetch struct {
	streak  int
	cost    int64 // of the streak's pages
	regions []pdpb.Descriptor
	pages   []*regionpb.ReadResponse
}

// observe takes the cost of a page, and whether that ended its region.
func (p *prefetch) observe(cost int64, whole bool) {
	if whole {
		p.streak, p.cost = p.streak+1, p.cost+cost
	} else {
		p.streak, p.cost = 0, 0
	}
}

// window returns how many regions like those of the streak fit into a page.
func (p *prefetch) window(pageBytes int64) int {
	fit := pageBytes * int64(p.streak) / max(p.cost, 1)
	return min(2*p.streak, int(min(max(fit, narrowWindow), windowMax)))
}

// count returns the number of keys of a span, if pages that were read with their counts cover exactly that.
func (p *prefetch) count(span mvcc.Span) (keys int64, ok bool) {
	for i := range p.regions {
		region, page := p.regions[i].Span, p.pages[i]
		if bytes.Compare(region.Start, span.Start) < 0 {
			continue
		}
		if page == nil || !bytes.Equal(region.Start, span.Start) {
			break
		}
		keys += page.Count
		if region.Covers(span) {
			return keys, true
		}
		span.Start = region.End
	}
	return 0, false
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
		regions = regions[:min(len(regions), p.window(s.r.opts.PageBytes))]
		r, v, sel, span := s.r, s.v, s.sel, s.span // keeps s off the heap
		pageBytes := r.pageShare(len(regions))
		p.regions, p.pages = regions, r.readRemote(ctx, regions, func(i int) *regionpb.ReadRequest {
			return sel.request(&regions[i], v, span.Intersect(regions[i].Span), limit, pageBytes)
		})
	}
	if len(p.regions) == 0 || p.pages[0] == nil {
		return nil
	}
	if read := s.span.Intersect(p.regions[0].Span); !read.Covers(clip) || !clip.Covers(read) {
		return nil // a later region, or one that has split or merged
	}
	page := p.pages[0]
	if len(p.pages) > narrowWindow && page.More && isPartial(p.pages[1]) { // the regions have become larger
		p.regions, p.pages = p.regions[:1], []*regionpb.ReadResponse{page}
	}
	if limit > 0 && int64(len(page.KVs)) > limit {
		page.KVs, page.LimitHit, page.More = page.KVs[:limit], true, false
	}
	return page
}

func isPartial(page *regionpb.ReadResponse) bool { return page != nil && page.More }

// scanSpans calls fn with what is selected in some ascending spans. It reads the first pages of remote regions in batches,
// where a scan of each span would take one round trip after another.
func (r *reader) scanSpans(ctx context.Context, v view, sel selection, spans []mvcc.Span, fn func(*mvccpb.KeyValue) error) error {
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
	for window := narrowWindow; len(pieces) > 0; {
		batch := pieces[:min(len(pieces), window)]
		pageBytes := r.pageShare(len(batch))
		pages := r.readRemote(ctx, batch, func(i int) *regionpb.ReadRequest { return sel.request(&batch[i], v, batch[i].Span, 0, pageBytes) })
		pieces, window = pieces[len(batch):], min(4*window, windowMax)
		if slices.ContainsFunc(pages, isPartial) {
			window = narrowWindow
		}
		for i := range batch {
			s := r.scan(v, sel, batch[i].Span)
			s.ahead = prefetch{regions: batch[i : i+1], pages: pages[i : i+1]}
			if err := s.each(ctx, fn); err != nil {
				return err
			}
		}
	}
	return nil
}
