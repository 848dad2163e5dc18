package router

import (
	"context"
	"math"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"braid/mvcc"
	"braid/mvcc/etcdrule"
	"braid/router/budget"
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
			resp, err = budget.Build(ctx, budget.From(ctx), func() (*pb.RangeResponse, error) { return r.reader.rangeAt(ctx, req, span, p, rev) })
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

// rangeAt evaluates a range that has passed the checks of its revision.
func (r *reader) rangeAt(ctx context.Context, req *pb.RangeRequest, span mvcc.Span, p point, rev mvcc.Revision) (*pb.RangeResponse, error) {
	resp := newRangeResponse(p.rev)
	v := p.view(rev)
	if req.CountOnly {
		var err error
		resp.Count, err = r.count(ctx, v, span)
		return resp, err
	}
	sel := selectionOf(req)
	c := collector{order: etcdrule.OrderOf(req)}
	limited := req.Limit > 0 && req.Limit < math.MaxInt64
	if limited {
		c.limit = req.Limit
	}
	// Where nothing is left out, what was read is the count.
	sel.wantCount = limited || etcdrule.HasRevisionFilters(req)
	// The limit ends the walk only if the keys need no sorting.
	early := limited && c.order.Natural()
	// A serializable read may be of a state that is not quite that of its revision.
	paged := early && !etcdrule.HasRevisionFilters(req) && !req.Serializable
	counted, countRest := false, r.count
	if paged {
		countRest = r.countTail
		resp.Count, counted = r.counts.get(span, rev)
		if counted {
			sel.wantCount = false
		}
	}
	s := r.chargedScan(budget.From(ctx), v, sel, span)
	s.sharesGets = true
	for !s.done {
		var stop int64 // at most so many more keys; one beyond the limit shows that there is more
		if early {
			if stop = req.Limit + 1 - int64(len(c.kvs)); stop <= 0 {
				break
			}
		}
		kvs, err := s.next(ctx, stop)
		if err != nil {
			s.keepOnly(nil) // the read may start over
			return nil, err
		}
		before := len(c.kvs)
		if c.add(kvs); len(c.kvs) < before+len(kvs) {
			s.keepOnly(c.kvs)
		}
	}
	var err error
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
