package router

import (
	"context"
	"math"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"braid/internal/budget"
	"braid/internal/etcdrule"
	"braid/mvcc"
)

// Range answers a range over any number of regions, at one revision. The response's header holds
// only the revision.
func (r *Router) Range(ctx context.Context, req *pb.RangeRequest) (*pb.RangeResponse, error) {
	return retryIfRelease(ctx, r.backoff(), req, func() (*pb.RangeResponse, error) {
		rctx, cancel := r.deadline(ctx)
		defer cancel()
		span := rangeSpan(req.Key, req.RangeEnd)
		var resp *pb.RangeResponse
		err := r.at(rctx, req.Serializable, []mvcc.Span{span}, func(ctx context.Context, p point) error {
			rev, err := p.resolve(req.Revision)
			if err != nil {
				return err
			}
			resp, err = budget.Build(ctx, budget.From(ctx), func() (*pb.RangeResponse, error) { return r.reader.rangeAt(ctx, req, span, p, rev, nil) })
			return err
		})
		if err != nil {
			return nil, settle(ctx, err)
		}
		return resp, nil
	})
}

func selectionOf(req *pb.RangeRequest) selection {
	return selection{
		noValues:  etcdrule.NeedsNoValues(req),
		minMod:    mvcc.Revision(req.MinModRevision),
		maxMod:    mvcc.Revision(req.MaxModRevision),
		minCreate: mvcc.Revision(req.MinCreateRevision),
		maxCreate: mvcc.Revision(req.MaxCreateRevision),
	}
}

// limitOf returns the limit of a range, or 0.
func limitOf(req *pb.RangeRequest) int64 {
	if req.Limit > 0 && req.Limit < math.MaxInt64 {
		return req.Limit
	}
	return 0
}

// rangeScan returns what a range selects, and after how many keys its scan can stop, or 0.
func rangeScan(req *pb.RangeRequest, span mvcc.Span) (sel selection, stop int64) {
	if req.CountOnly {
		return selection{countOnly: true, wantCount: true}, 0
	}
	sel = selectionOf(req)
	limit, filtered := limitOf(req), etcdrule.HasRevisionFilters(req)
	// Where nothing is left out, what was read is the count.
	sel.wantCount = limit > 0 || filtered
	switch _, single := span.Single(); {
	case limit == 0:
	case etcdrule.OrderOf(req).Natural():
		stop = limit + 1 // one key beyond the limit shows that there is more
	case req.SortTarget == pb.RangeRequest_KEY && !filtered && !single:
		sel.last = limit
	}
	return sel, stop
}

// rangeAt evaluates a range that has passed the checks of its revision.
func (r *reader) rangeAt(ctx context.Context, req *pb.RangeRequest, span mvcc.Span, p point, rev mvcc.Revision, first firstPages) (*pb.RangeResponse, error) {
	resp := newRangeResponse(p.rev)
	v := p.view(rev)
	sel, stop := rangeScan(req, span)
	pages := first.take(v, sel, span)
	var err error
	if req.CountOnly {
		var counted bool
		resp.Count, counted = pages.count(span)
		if !counted {
			resp.Count, err = r.count(ctx, v, span)
		}
		return resp, err
	}
	c := collector{order: etcdrule.OrderOf(req), limit: limitOf(req)}
	// A serializable read may be of a state that is not quite that of its revision.
	paged := stop > 0 && !etcdrule.HasRevisionFilters(req) && !req.Serializable
	counted, countRest := false, r.count
	if paged {
		countRest = r.countTail
		resp.Count, counted = r.counts.get(span, rev)
	} else if sel.last > 0 && pages.regions == nil {
		var end rangeEnd
		end, counted, err = r.findEnd(ctx, v, span, sel.last, p.cut != 0)
		if err != nil {
			return nil, err
		} else if counted {
			resp.Count, span = end.keys, end.span
		}
	}
	sel.wantCount = sel.wantCount && !counted
	s := r.chargedScan(budget.From(ctx), v, sel, span)
	s.ahead, s.sharesGets = pages, true
	for !s.done {
		left := max(stop-int64(len(c.kvs)), 0)
		if stop > 0 && left == 0 {
			break
		}
		kvs, err := s.next(ctx, left)
		if err != nil {
			s.keepOnly(nil) // the read may start over
			return nil, err
		}
		before := len(c.kvs)
		if c.add(kvs); len(c.kvs) < before+len(kvs) {
			s.keepOnly(c.kvs)
		}
	}
	switch {
	case counted:
	case sel.wantCount:
		if resp.Count, err = s.total(ctx, countRest); err != nil {
			return nil, err
		}
	default:
		resp.Count = c.seen
	}
	resp.Kvs, resp.More = c.result()
	resp.More = resp.More || sel.last > 0 && resp.Count > sel.last
	if n := len(resp.Kvs); paged && resp.More {
		last := resp.Kvs[n-1].Key
		rest := mvcc.Span{Start: append(append(make([]byte, 0, len(last)+1), last...), 0), End: span.End}
		r.counts.put(rest, rev, resp.Count-int64(n))
	}
	if req.KeysOnly {
		dropValues(resp.Kvs)
	}
	return resp, nil
}

// newRangeResponse makes a response with its header in one allocation.
func newRangeResponse(rev mvcc.Revision) *pb.RangeResponse {
	a := new(struct {
		resp   pb.RangeResponse
		header pb.ResponseHeader
	})
	a.resp.Header, a.header.Revision = &a.header, int64(rev)
	return &a.resp
}

func dropValues(kvs []*mvccpb.KeyValue) {
	for _, kv := range kvs {
		kv.Value = nil
	}
}
