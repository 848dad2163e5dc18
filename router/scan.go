package router

import (
	"bytes"
	"cmp"
	"context"
	"fmt"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"braid/internal/budget"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region/regionpb"
)

// view is one snapshot: reads of any regions through it agree with each other.
type view struct {
	cut pdpb.Cut
	rev mvcc.Revision
}

func (p point) view(rev mvcc.Revision) view { return view{cut: p.cut, rev: rev} }

// selection says what a scan returns.
type selection struct {
	keysOnly                             bool // neither value nor lease
	noValues                             bool
	minMod, maxMod, minCreate, maxCreate mvcc.Revision
	wantCount                            bool  // also count keys, filters and limit ignored
	leases                               bool  // records of leases instead of keys
	lease                                int64 // keys attached to this lease, if not 0
	countOnly                            bool  // only for firstPages
	// last, if not 0, says that only so many keys at the end of the span are needed. The scan may return more.
	last int64
}

func (sel selection) request(d *pdpb.Descriptor, v view, span mvcc.Span, limit, pageBytes int64) *regionpb.ReadRequest {
	return &regionpb.ReadRequest{
		Region: d.ID, Epoch: d.Epoch, Cut: v.cut, Rev: v.rev, Span: span, CountOnly: sel.countOnly, Last: sel.last > 0,
		Limit: cmp.Or(sel.last, limit), KeysOnly: sel.keysOnly, WantCount: sel.wantCount, MaxBytes: pageBytes,
		MinMod: sel.minMod, MaxMod: sel.maxMod, MinCreate: sel.minCreate, MaxCreate: sel.maxCreate,
		NoValues: sel.noValues, Leases: sel.leases, Lease: sel.lease,
	}
}

// scan walks a span in key order, one reply of one region at a time. It finds the region of its
// position anew for every reply, so that a region that splits or moves meanwhile does no harm.
type scan struct {
	r    *reader
	v    view
	sel  selection
	span mvcc.Span
	pos  []byte // everything of the span below has been read
	done bool

	count   int64  // keys in [span.Start, counted)
	counted []byte // nil with anyCount: up to the end of the key space
	// anyCount says that counted has a meaning.
	anyCount bool

	ahead prefetch
	// pageBytes, unless zero, replaces the size of a reply.
	pageBytes int64
	// sharesGets lets the read of a single key be part of a batch.
	sharesGets bool

	account *budget.Account // nil if pages are not charged
	charged int64
}

func (r *reader) scan(v view, sel selection, span mvcc.Span) *scan {
	return &scan{r: r, v: v, sel: sel, span: span, pos: span.Start, done: span.Empty()}
}

// next returns the keys of one reply, at most limit when that is not 0. It may return none
// without being done.
func (s *scan) next(ctx context.Context, limit int64) ([]*mvccpb.KeyValue, error) {
	b := s.r.backoff()
	for {
		kvs, err := s.step(ctx, limit)
		if err == nil || !readAgain(err) {
			return kvs, err
		}
		if werr := b.wait(ctx); werr != nil {
			return nil, werr
		}
	}
}

// each calls fn with all that is left of the scan, until it returns an error.
func (s *scan) each(ctx context.Context, fn func(*mvccpb.KeyValue) error) error {
	for !s.done {
		kvs, err := s.next(ctx, 0)
		if err != nil {
			return err
		}
		for _, kv := range kvs {
			if err := fn(kv); err != nil {
				return err
			}
		}
	}
	return nil
}

func (s *scan) step(ctx context.Context, limit int64) ([]*mvccpb.KeyValue, error) {
	d, ok := find(s.r.directory.Regions(), s.pos)
	if !ok {
		return nil, ErrNoRegion
	}
	clip := mvcc.Span{Start: s.pos, End: s.span.End}.Intersect(d.Span)
	wantCount := s.sel.wantCount
	if wantCount && s.anyCount && (s.counted == nil || bytes.Compare(s.pos, s.counted) < 0) {
		// A later reply of a part that is counted already. Were the region to have grown
		// since, it must not reach beyond that part without being counted.
		wantCount = false
		clip = clip.Intersect(mvcc.Span{Start: clip.Start, End: s.counted})
	}
	resp := s.prefetched(ctx, clip, limit)
	if resp == nil {
		req := s.sel.request(d, s.v, clip, limit, cmp.Or(s.pageBytes, s.r.opts.PageBytes))
		req.WantCount = wantCount
		var err error
		if resp, err = s.read(ctx, d, req); err != nil {
			return nil, raced(err)
		}
	} else if err := s.account.Grow(ctx, budget.Cost(resp.KVs...)); err != nil {
		return nil, err
	}
	cost := budget.Cost(resp.KVs...)
	s.charged += cost
	s.ahead.observe(cost, !resp.More && !resp.LimitHit)
	s.sel.last = 0 // any further reply must be complete
	if wantCount {
		s.count += resp.Count
		s.counted, s.anyCount = clip.End, true
	}
	switch {
	case resp.More:
		if bytes.Compare(resp.Resume, s.pos) <= 0 {
			return nil, fmt.Errorf("%w: region %d does not advance from %q", errInvalid, d.ID, s.pos)
		}
		s.pos = resp.Resume
	case resp.LimitHit:
		if len(resp.KVs) == 0 {
			return nil, fmt.Errorf("%w: region %d reached a limit of %d with no key", errInvalid, d.ID, limit)
		}
		last := resp.KVs[len(resp.KVs)-1].Key
		s.pos = append(append(make([]byte, 0, len(last)+1), last...), 0)
	case clip.End == nil:
		s.done = true
	default:
		s.pos = clip.End
	}
	if !s.done && s.span.End != nil && bytes.Compare(s.pos, s.span.End) >= 0 {
		s.done = true
	}
	return resp.KVs, nil
}

// read reads a page and charges it.
func (s *scan) read(ctx context.Context, d *pdpb.Descriptor, req *regionpb.ReadRequest) (*regionpb.ReadResponse, error) {
	if !s.sharesGets || !isGet(req, s.sel) {
		return s.r.readCharged(ctx, s.account, d, req)
	}
	return s.account.Read(ctx, req, func(req *regionpb.ReadRequest) (*regionpb.ReadResponse, error) { return s.r.gets.read(ctx, d, req) })
}

// skip advances a scan that does not count to the next key outside a set.
func (s *scan) skip(set *spanSet) {
	if span, ok := set.at(s.pos); ok && !s.done {
		s.done = span.Covers(mvcc.Span{Start: s.pos, End: s.span.End})
		s.pos = span.End
	}
}

// total returns the number of keys of the whole span. It has countRest count what the scan has not reached.
func (s *scan) total(ctx context.Context, countRest func(context.Context, view, mvcc.Span) (int64, error)) (int64, error) {
	rest := s.span
	if s.anyCount {
		if s.counted == nil {
			return s.count, nil
		}
		rest.Start = s.counted
	}
	if rest.Empty() {
		return s.count, nil
	}
	if n, ok := s.ahead.count(rest); ok {
		return s.count + n, nil
	}
	n, err := countRest(ctx, s.v, rest)
	return s.count + n, err
}

// raced translates a region's refusal of a revision that has been checked before: "compacted" can only mean that
// removal was faster, and "future revision" that the replica is behind.
func raced(err error) error {
	switch codeOf(err) {
	case regionpb.Compacted:
		return errRaced
	case regionpb.FutureRevision:
		return errBehind
	}
	return err
}

// count returns the number of keys of a span, over several regions at a time.
func (r *reader) count(ctx context.Context, v view, span mvcc.Span) (int64, error) {
	regions := overlapping(r.directory.Regions(), span)
	if len(regions) <= 1 {
		return r.countSpan(ctx, v, span)
	}
	each, err := r.countEach(ctx, v, span, regions)
	if err != nil {
		return 0, err
	}
	var total int64
	for _, keys := range each {
		total += keys
	}
	return total, nil
}

// countEach returns the number of keys of a span in each of some regions, even if they have split or merged since.
func (r *reader) countEach(ctx context.Context, v view, span mvcc.Span, regions []pdpb.Descriptor) ([]int64, error) {
	remote := r.readRemote(ctx, regions, func(i int) *regionpb.ReadRequest { return countRequest(&regions[i], v, span) })
	each := make([]int64, len(regions))
	err := inParallel(ctx, r.opts.CountWorkers, len(regions), func(ctx context.Context, i int) (err error) {
		if resp := remote[i]; resp != nil && !resp.More {
			each[i] = resp.Count
			return nil
		}
		each[i], err = r.countSpan(ctx, v, span.Intersect(regions[i].Span))
		return err
	})
	return each, err
}

// countSpan counts on the caller's goroutine, region after region.
func (r *reader) countSpan(ctx context.Context, v view, span mvcc.Span) (int64, error) {
	sum, _, err := r.measureSpan(ctx, v, span, plainCount)
	return sum.Keys, err
}

// countKind is what a count asks of the replicas.
type countKind int

const (
	plainCount   countKind = iota
	withKeyBytes           // also adds up the lengths of the keys
	byScan                 // uses no stored or cached count
)

// measureSpan is countSpan of any kind. measured says that every replica has added up the lengths of its keys.
func (r *reader) measureSpan(ctx context.Context, v view, span mvcc.Span, kind countKind) (sum mvcc.KeyCount, measured bool, err error) {
	b := r.backoff()
	measured = true
	for !span.Empty() {
		resp, next, err := r.countStep(ctx, v, span, kind)
		switch {
		case err == nil:
			sum = sum.Plus(mvcc.KeyCount{Keys: resp.Count, KeyBytes: resp.KeyBytes})
			measured = measured && resp.Measured
			if next == nil {
				return sum, measured, nil
			}
			span.Start = next
		case !readAgain(err):
			return mvcc.KeyCount{}, false, err
		default:
			if werr := b.wait(ctx); werr != nil {
				return mvcc.KeyCount{}, false, werr
			}
		}
	}
	return sum, measured, nil
}

// countStep counts what one region has of the span, and says where to go on; nil is the end.
func (r *reader) countStep(ctx context.Context, v view, span mvcc.Span, kind countKind) (*regionpb.ReadResponse, []byte, error) {
	d, ok := find(r.directory.Regions(), span.Start)
	if !ok {
		return nil, nil, ErrNoRegion
	}
	clip := span.Intersect(d.Span)
	req := countRequest(d, v, span)
	req.WantKeyBytes, req.WantScan = kind == withKeyBytes, kind == byScan
	resp, err := r.replicas.Read(ctx, *d, req)
	if err != nil {
		return nil, nil, raced(err)
	}
	if resp.More && bytes.Compare(resp.Resume, clip.Start) > 0 {
		return resp, resp.Resume, nil
	}
	return resp, clip.End, nil
}

func countRequest(d *pdpb.Descriptor, v view, span mvcc.Span) *regionpb.ReadRequest {
	return &regionpb.ReadRequest{Region: d.ID, Epoch: d.Epoch, Cut: v.cut, Rev: v.rev, Span: span.Intersect(d.Span), CountOnly: true, WantCount: true}
}
