package router

import (
	"bytes"
	"context"
	"maps"
	"math"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"braid/internal/budget"
	"braid/internal/etcdrule"
	"braid/mvcc"
	"braid/region/regionpb"
)

// evaluation is a transaction over any number of regions, evaluated at one read point. If it may
// write, everything it names is locked. Its own revision is not known before it is committed, so
// what the answer shows of it is filled in afterwards (fill); no effect depends on it, because a
// transaction's compares and checks look at the state before it.
type evaluation struct {
	r *Router
	p point

	operands ahead      // the single keys of the operations, as they were before
	first    firstPages // of the operations' ranges
	resp     *pb.TxnResponse
	effects  []regionpb.Effect           // in the order in which the transaction names them (R1)
	changed  bool                        // there are some
	bytes    int                         // of them
	own      map[string]*mvccpb.KeyValue // nil for a deleted key
	written  keySet                      // the keys of own, except those that a range deletion has covered since
	cleared  spanSet                     // deleted ranges: nothing lives there but what own has
	locked   []participant

	homes         []int64       // leases whose records are locked
	unregistered  missingLeases // of the puts that check has yet to reach
	missing       missingLeases
	before, after []*int64 // places for the revision before the transaction, and for its own
	late          []ownRange
}

// ownRev stands for the transaction's own revision while it is unknown: it is above every other.
const ownRev = math.MaxInt64

// ownRange is a range that saw what the transaction wrote before: its filters, order and limit
// wait for the revision.
type ownRange struct {
	resp *pb.RangeResponse
	req  *pb.RangeRequest
	kvs  []*mvccpb.KeyValue
}

// evaluate runs a transaction at a point. Errors are the answer, or those of reading.
func (r *Router) evaluate(ctx context.Context, p point, req *pb.TxnRequest, homes []int64, locked []participant) (*evaluation, error) {
	e := &evaluation{r: r, p: p, own: map[string]*mvccpb.KeyValue{}, homes: homes, locked: locked}
	way, _, err := r.decide(ctx, p, wanted{}, req)
	if err != nil {
		return nil, err
	}
	if err := e.readOperands(ctx, way); err != nil {
		return nil, err
	}
	e.unregistered, err = way.unregistered(ctx, r, p)
	if err != nil {
		return nil, err
	}
	return e, e.run(ctx, way)
}

// evaluateUnlocked runs a transaction without locks. It returns errWrites if the branch taken may write.
func (r *Router) evaluateUnlocked(ctx context.Context, p point, req *pb.TxnRequest) (*pb.TxnResponse, error) {
	var w wanted
	gets := w.again(req)
	way, compared, err := r.decide(ctx, p, w, req)
	if err != nil {
		return nil, err
	}
	if way.writes() {
		return nil, errWrites
	}
	way.got = compared.only(gets)
	e := &evaluation{r: r, p: p}
	// Without puts the check needs no operands, so an invalid revision fails before they are read.
	if err := e.check(ctx, way); err != nil {
		return nil, err
	}
	if err := e.readOperands(ctx, way); err != nil {
		return nil, err
	}
	if err := e.respond(ctx, way); err != nil {
		return nil, err
	}
	return e.fill(p.rev), nil
}

// readOperands reads the single keys of a path's operations, except those read with the compares, and the first pages
// of their ranges.
func (e *evaluation) readOperands(ctx context.Context, way *path) (err error) {
	var w wanted
	w.operands(way)
	if e.operands, err = e.r.reader.readAhead(ctx, e.p.view(e.p.rev), w); e.operands == nil {
		e.operands = way.got
	} else {
		maps.Copy(e.operands, way.got)
	}
	if err == nil && way.scanCount() > 1 {
		planner := scanPlanner{p: e.p, limit: e.readLimit()}
		planner.add(way)
		e.first = e.r.reader.readFirstPages(ctx, planner.scans)
	}
	return err
}

// evaluateAhead runs a transaction for which heads suffice, and which has them all, without reading.
func (r *Router) evaluateAhead(ctx context.Context, heads ahead, req *pb.TxnRequest) (*evaluation, error) {
	e := &evaluation{r: r, operands: heads, own: map[string]*mvccpb.KeyValue{}}
	way, err := r.follow(ctx, e.p, heads, nil, req)
	if err != nil {
		return nil, err
	}
	return e, e.run(ctx, way)
}

// run does what is on the way taken.
func (e *evaluation) run(ctx context.Context, way *path) error {
	err := e.check(ctx, way)
	if len(e.missing) > 0 {
		return e.missing // one of these leases may not exist, and that error would precede err
	} else if err != nil {
		return err
	}
	return e.respond(ctx, way)
}

// respond executes a checked path and builds the response.
func (e *evaluation) respond(ctx context.Context, way *path) (err error) {
	if e.resp, err = e.execute(ctx, way); err != nil {
		return err
	}
	e.stamp(&e.resp.Header.Revision)
	return nil
}

// outcome is what the transaction came to. It takes the effects with it.
func (e *evaluation) outcome() outcome {
	out := outcome{effects: e.effects, fill: e.fill, rev: e.p.rev}
	e.effects = nil // fill keeps e
	return out
}

// check looks for what makes the transaction fail as a whole; first error wins.
func (e *evaluation) check(ctx context.Context, w *path) error {
	nested := w.nested
	for _, op := range w.ops {
		var err error
		switch o := op.Request.(type) {
		case *pb.RequestOp_RequestRange:
			err = e.p.checkInner(o.RequestRange.Revision)
		case *pb.RequestOp_RequestPut:
			err = e.checkPut(ctx, o.RequestPut)
		case *pb.RequestOp_RequestTxn:
			err = e.check(ctx, nested[0])
			nested = nested[1:]
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (e *evaluation) checkPut(ctx context.Context, req *pb.PutRequest) error {
	if req.Lease != 0 {
		if err := e.checkLease(ctx, req.Key, req.Lease); err != nil {
			return err
		}
	}
	if etcdrule.PutNeedsKey(req) {
		kv, err := e.get(ctx, req.Key)
		if err == nil && kv == nil {
			err = regionpb.ErrorOf(regionpb.KeyNotFound)
		}
		return err
	}
	return nil
}

func (e *evaluation) execute(ctx context.Context, w *path) (*pb.TxnResponse, error) {
	resp := &pb.TxnResponse{Header: &pb.ResponseHeader{}, Succeeded: w.succeeded}
	if len(w.ops) > 0 {
		resp.Responses = make([]*pb.ResponseOp, len(w.ops))
	}
	nested := w.nested
	for i, op := range w.ops {
		out := &pb.ResponseOp{}
		resp.Responses[i] = out
		switch o := op.Request.(type) {
		case *pb.RequestOp_RequestRange:
			rr, err := e.rangeOp(ctx, o.RequestRange)
			if err != nil {
				return nil, err
			}
			out.Response = &pb.ResponseOp_ResponseRange{ResponseRange: rr}
		case *pb.RequestOp_RequestPut:
			pr, err := e.put(ctx, o.RequestPut)
			if err != nil {
				return nil, err
			}
			out.Response = &pb.ResponseOp_ResponsePut{ResponsePut: pr}
		case *pb.RequestOp_RequestDeleteRange:
			dr, err := e.deleteRange(ctx, o.RequestDeleteRange)
			if err != nil {
				return nil, err
			}
			out.Response = &pb.ResponseOp_ResponseDeleteRange{ResponseDeleteRange: dr}
		case *pb.RequestOp_RequestTxn:
			tr, err := e.execute(ctx, nested[0])
			if err != nil {
				return nil, err
			}
			nested = nested[1:]
			out.Response = &pb.ResponseOp_ResponseTxn{ResponseTxn: tr}
		}
	}
	return resp, nil
}

// stamp makes *dst the revision as of this moment of the transaction: its own once it has changed
// something, the one before it until then.
func (e *evaluation) stamp(dst *int64) {
	if e.changed {
		e.after = append(e.after, dst)
	} else {
		e.before = append(e.before, dst)
	}
}

// show returns a copy of what a key is for an answer.
func (e *evaluation) show(kv *mvccpb.KeyValue) *mvccpb.KeyValue {
	out := &mvccpb.KeyValue{Key: kv.Key, Value: kv.Value, CreateRevision: kv.CreateRevision, ModRevision: kv.ModRevision, Version: kv.Version, Lease: kv.Lease}
	if out.ModRevision == ownRev {
		e.after = append(e.after, &out.ModRevision)
	}
	if out.CreateRevision == ownRev {
		e.after = append(e.after, &out.CreateRevision)
	}
	return out
}

// get returns a key that is put as the transaction sees it, nil when there is none. Value and lease
// are there if the put needs them.
func (e *evaluation) get(ctx context.Context, key []byte) (*mvccpb.KeyValue, error) {
	if kv, ok := e.own[string(key)]; ok {
		return kv, nil
	}
	if e.cleared.contains(key) {
		return nil, nil
	}
	if kv, ok := e.operands[string(key)]; ok {
		return kv, nil
	}
	s := e.r.reader.scan(e.p.view(e.p.rev), selection{}, mvcc.Key(key))
	for !s.done {
		kvs, err := s.next(ctx, 0)
		if err != nil {
			return nil, err
		}
		if len(kvs) > 0 {
			return kvs[0], nil
		}
	}
	return nil, nil
}

// write makes an effect visible to what follows; nil kv deletes.
func (e *evaluation) write(f regionpb.Effect, kv *mvccpb.KeyValue) {
	e.effects, e.changed = append(e.effects, f), true
	e.bytes += f.Size()
	e.own[string(f.Key)] = kv
}

func (e *evaluation) put(ctx context.Context, req *pb.PutRequest) (*pb.PutResponse, error) {
	resp := &pb.PutResponse{Header: &pb.ResponseHeader{}}
	prev, err := e.get(ctx, req.Key)
	if err != nil {
		return nil, err
	}
	next := &mvccpb.KeyValue{Key: req.Key, CreateRevision: ownRev, ModRevision: ownRev}
	f := regionpb.Effect{Key: req.Key, CreateKind: regionpb.CreateNew}
	var state etcdrule.KeyState
	if prev != nil {
		state = etcdrule.KeyState{Version: prev.Version, Lease: prev.Lease, Value: prev.Value}
		next.CreateRevision = prev.CreateRevision
		if prev.CreateRevision != ownRev {
			f.CreateKind, f.Create = regionpb.CreateKnown, mvcc.Revision(prev.CreateRevision)
		}
		if req.PrevKv {
			resp.PrevKv = e.show(prev)
		}
	}
	state, f.Detach = etcdrule.Put(req, state)
	next.Version, next.Value, next.Lease = state.Version, state.Value, state.Lease
	f.Version, f.Value, f.Lease = state.Version, state.Value, state.Lease
	if _, written := e.own[string(req.Key)]; req.IgnoreValue && prev != nil && !written && e.r.opts.listFull(0, e.bytes) {
		f.Value, f.KeepValue = nil, true
	}
	e.written.add(req.Key)
	e.write(f, next)
	e.stamp(&resp.Header.Revision)
	return resp, nil
}

func (e *evaluation) deleteRange(ctx context.Context, req *pb.DeleteRangeRequest) (*pb.DeleteRangeResponse, error) {
	resp := &pb.DeleteRangeResponse{Header: &pb.ResponseHeader{}}
	var keep func(*mvccpb.KeyValue) error
	if req.PrevKv {
		keep = func(kv *mvccpb.KeyValue) error {
			resp.PrevKvs = append(resp.PrevKvs, e.show(kv))
			return budget.From(ctx).Grow(ctx, budget.Cost(kv))
		}
	}
	var err error
	if _, read := e.operands[string(req.Key)]; read && len(req.RangeEnd) == 0 {
		var kv *mvccpb.KeyValue
		if kv, err = e.get(ctx, req.Key); kv != nil {
			if resp.Deleted = 1; req.PrevKv {
				resp.PrevKvs = append(resp.PrevKvs, e.show(kv))
			}
			e.written.add(kv.Key)
			e.write(regionpb.Effect{Key: kv.Key, Delete: true, Detach: kv.Lease}, nil)
		}
	} else {
		resp.Deleted, err = e.deleteSpan(ctx, rangeSpan(req.Key, req.RangeEnd), keep)
	}
	if err != nil {
		return nil, err
	}
	e.stamp(&resp.Header.Revision)
	return resp, nil
}

// readLimit bounds a read of each. One key more than is listed shows that a deletion is a bulk one.
func (e *evaluation) readLimit() int64 { return int64(e.r.opts.BulkKeys) + 1 }

// each calls fn with the keys of a span as the transaction sees them, in order. fn may write what it
// was called with. scans are ascending parts of span that include everything not cleared.
func (e *evaluation) each(ctx context.Context, sel selection, span mvcc.Span, scans []mvcc.Span, fn func(*mvccpb.KeyValue) error) error {
	own := slices.Collect(e.written.in(span))
	// before gives out what the transaction wrote up to key; nil means everything that is left.
	before := func(key []byte) error {
		for len(own) > 0 && (key == nil || bytes.Compare(own[0], key) <= 0) {
			if kv := e.own[string(own[0])]; kv != nil {
				if err := fn(kv); err != nil {
					return err
				}
			}
			own = own[1:]
		}
		return nil
	}
	for _, part := range scans {
		s := e.r.reader.chargedScan(budget.From(ctx), e.p.view(e.p.rev), sel, part)
		s.ahead = e.first.take(s.v, sel, part)
		for s.skip(&e.cleared); !s.done; s.skip(&e.cleared) {
			kvs, err := s.next(ctx, e.readLimit())
			if err != nil {
				return err
			}
			s.keepOnly(nil) // fn charges what it keeps
			for _, kv := range kvs {
				if err := before(kv.Key); err != nil {
					return err
				}
				if _, hidden := e.own[string(kv.Key)]; hidden || e.cleared.contains(kv.Key) {
					continue
				}
				if err := fn(kv); err != nil {
					return err
				}
			}
		}
	}
	return before(nil)
}

// rangeOp runs a range. Only one that meets what the transaction wrote needs more than the point.
func (e *evaluation) rangeOp(ctx context.Context, req *pb.RangeRequest) (*pb.RangeResponse, error) {
	span := rangeSpan(req.Key, req.RangeEnd)
	if req.Revision > 0 || !e.written.overlaps(span) && !e.cleared.overlaps(span) {
		rev, err := e.p.resolve(req.Revision)
		if err != nil {
			return nil, err
		}
		resp := e.operands.get(req, rev)
		if resp == nil {
			resp, err = e.r.reader.rangeAt(ctx, req, span, e.p, rev, e.first)
			if err != nil {
				return nil, err
			}
		}
		e.stamp(&resp.Header.Revision)
		return resp, nil
	}
	resp := &pb.RangeResponse{Header: &pb.ResponseHeader{}}
	e.stamp(&resp.Header.Revision)
	sel := ownRangeSelection(req)
	limited := req.Limit > 0 && etcdrule.OrderOf(req).Natural() && !etcdrule.HasRevisionFilters(req)
	var kvs []*mvccpb.KeyValue
	// One scan, because the span may have as many gaps as the transaction has deletions.
	err := e.each(ctx, sel, span, []mvcc.Span{span}, func(kv *mvccpb.KeyValue) error {
		resp.Count++
		if req.CountOnly || limited && int64(len(kvs)) > req.Limit {
			return nil
		}
		kv = e.show(kv)
		if sel.noValues {
			kv.Value = nil
		}
		kvs = append(kvs, kv)
		return budget.From(ctx).Grow(ctx, budget.Cost(kv))
	})
	if err != nil || req.CountOnly {
		return resp, err
	}
	e.late = append(e.late, ownRange{resp, req, kvs})
	return resp, nil
}

// ownRangeSelection is for a range that meets the transaction's writes. Its filters wait for the revision.
func ownRangeSelection(req *pb.RangeRequest) selection {
	return selection{keysOnly: req.CountOnly, noValues: etcdrule.NeedsNoValues(req)}
}

// fill completes the answer of a transaction that was committed at rev, or, having no effects,
// that reads as of rev.
func (e *evaluation) fill(rev mvcc.Revision) *pb.TxnResponse {
	before := int64(rev)
	if e.changed {
		before--
	}
	for _, dst := range e.before {
		*dst = before
	}
	for _, dst := range e.after {
		*dst = int64(rev)
	}
	for i := range e.late {
		e.late[i].finish()
	}
	return e.resp
}

// finish filters, sorts and cuts, as rangeAt does while it reads.
func (l *ownRange) finish() {
	req, kvs := l.req, l.kvs
	if etcdrule.HasRevisionFilters(req) {
		kvs = slices.DeleteFunc(kvs, func(kv *mvccpb.KeyValue) bool { return !etcdrule.Passes(req, kv.ModRevision, kv.CreateRevision) })
	}
	c := collector{order: etcdrule.OrderOf(req), limit: limitOf(req)}
	c.add(kvs)
	l.resp.Kvs, l.resp.More = c.result()
	if req.KeysOnly {
		dropValues(l.resp.Kvs)
	}
}
