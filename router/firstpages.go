package router

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/internal/budget"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region/regionpb"
)

// A transaction evaluates its ranges in turn. The first pages of their remote regions are read beforehand, with one call
// for each store, so that a small range needs no round trip of its own.

// firstRegionsMax bounds the regions of one range that are read beforehand. A longer scan reads ahead by itself.
const firstRegionsMax = 8

// firstPages are the pages that were read for scans which have not begun. It may be nil.
type firstPages map[scanKey]prefetch

// scanKey is everything that decides what a scan returns, so a wrong prediction only wastes a read.
type scanKey struct {
	countKey
	sel selection
}

// take returns the pages of a scan, if there are any. They are used once, because a response keeps and changes them.
func (f firstPages) take(v view, sel selection, span mvcc.Span) prefetch {
	if len(f) == 0 {
		return prefetch{}
	}
	key := scanKey{countKeyOf(span, v.rev), sel}
	pages := f[key]
	delete(f, key)
	return pages
}

// plannedScan is a scan that a transaction will probably make. limit is that of its first read.
type plannedScan struct {
	v     view
	sel   selection
	span  mvcc.Span
	limit int64
}

// readFirstPages returns nil if there is at most one scan, or no memory to spare.
func (r *reader) readFirstPages(ctx context.Context, scans []plannedScan) firstPages {
	account := budget.From(ctx)
	if len(scans) < 2 || !account.TryGrow(r.opts.PageBytes) {
		return nil
	}
	defer account.Shrink(r.opts.PageBytes) // a scan charges each page that it takes
	directory := r.directory.Regions()
	var pieces []pdpb.Descriptor
	var owners []*plannedScan // of each piece
	for i := range scans {
		regions := overlapping(directory, scans[i].span)
		if len(regions) > 1 && scans[i].sel.last > 0 {
			continue // only the regions' counts say where it begins
		}
		for _, d := range regions[:min(len(regions), firstRegionsMax)] {
			d.Span = d.Span.Intersect(scans[i].span)
			pieces, owners = append(pieces, d), append(owners, &scans[i])
		}
	}
	pageBytes := r.pageShare(len(pieces))
	pages := r.readRemote(ctx, pieces, func(i int) *regionpb.ReadRequest {
		return owners[i].sel.request(&pieces[i], owners[i].v, pieces[i].Span, owners[i].limit, pageBytes)
	})
	first := firstPages{}
	for lo, hi := 0, 0; lo < len(pieces); lo = hi {
		s, read := owners[lo], false
		for ; hi < len(pieces) && owners[hi] == s; hi++ {
			read = read || pages[hi] != nil
		}
		if read {
			first[scanKey{countKeyOf(s.span, s.v.rev), s.sel}] = prefetch{regions: pieces[lo:hi], pages: pages[lo:hi]}
		}
	}
	return first
}

// appendCompareScans adds the ranges that a transaction compares, inner ones too.
func appendCompareScans(scans []plannedScan, v view, req *pb.TxnRequest) []plannedScan {
	for _, c := range req.Compare {
		if len(c.RangeEnd) > 0 {
			scans = append(scans, plannedScan{v: v, sel: compareSelection(c), span: rangeSpan(c.Key, c.RangeEnd)})
		}
	}
	for _, branch := range [...][]*pb.RequestOp{req.Success, req.Failure} {
		for _, op := range branch {
			if t := op.GetRequestTxn(); t != nil {
				scans = appendCompareScans(scans, v, t)
			}
		}
	}
	return scans
}

// scanCount returns how many operations of a path are not served by the single keys that are read ahead.
func (w *path) scanCount() (n int) {
	for _, op := range w.ops {
		if r := op.GetRequestRange(); r != nil && !plainGet(r) || len(op.GetRequestDeleteRange().GetRangeEnd()) > 0 {
			n++
		}
	}
	for _, inner := range w.nested {
		n += inner.scanCount()
	}
	return n
}

// scanPlanner predicts the scans of a path's operations.
type scanPlanner struct {
	p       point
	limit   int64   // of the reads of evaluation.each
	changed spanSet // by the operations so far
	scans   []plannedScan
}

func (pl *scanPlanner) add(way *path) {
	nested := way.nested
	for _, op := range way.ops {
		switch o := op.Request.(type) {
		case *pb.RequestOp_RequestRange:
			pl.addRange(o.RequestRange)
		case *pb.RequestOp_RequestPut:
			pl.changed.add(mvcc.Key(o.RequestPut.Key))
		case *pb.RequestOp_RequestDeleteRange:
			req := o.RequestDeleteRange
			span := rangeSpan(req.Key, req.RangeEnd)
			if len(req.RangeEnd) > 0 {
				pl.scans = append(pl.scans, plannedScan{pl.p.view(pl.p.rev), deleteSelection(req.PrevKv), span, pl.limit})
			}
			pl.changed.add(span)
		case *pb.RequestOp_RequestTxn:
			pl.add(nested[0])
			nested = nested[1:]
		}
	}
}

func (pl *scanPlanner) addRange(req *pb.RangeRequest) {
	span := rangeSpan(req.Key, req.RangeEnd)
	rev, err := pl.p.resolve(req.Revision)
	switch {
	case err != nil || plainGet(req): // the transaction's check reports an invalid revision
	case req.Revision <= 0 && pl.changed.overlaps(span):
		pl.scans = append(pl.scans, plannedScan{pl.p.view(rev), ownRangeSelection(req), span, pl.limit})
	default:
		sel, limit := rangeScan(req, span)
		pl.scans = append(pl.scans, plannedScan{pl.p.view(rev), sel, span, limit})
	}
}
