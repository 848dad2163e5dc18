package router

import (
	"bytes"
	"context"
	"fmt"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"braid/internal/budget"
	"braid/internal/etcdrule"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region/regionpb"
)

// ahead are single keys of one snapshot that a transaction will look at, read with one request for
// each region instead of one for each key. Nil says that a key does not exist.
type ahead map[string]*mvccpb.KeyValue

// wanted collects the keys to read ahead: whole, or without their values.
type wanted struct {
	whole, bare [][]byte
	twice       bool // one of them would be read again
}

// compares adds the single keys that a transaction compares, inner ones too.
func (w *wanted) compares(req *pb.TxnRequest) {
	for _, c := range req.Compare {
		if len(c.RangeEnd) > 0 {
			continue
		}
		if bareCompare(c) {
			w.bare = append(w.bare, c.Key)
		} else {
			w.whole = append(w.whole, c.Key)
		}
	}
	for _, branch := range [...][]*pb.RequestOp{req.Success, req.Failure} {
		for _, op := range branch {
			if t := op.GetRequestTxn(); t != nil {
				w.compares(t)
			}
		}
	}
}

// again returns the keys that are compared and that an operation gets, as an update does that gets its key
// where somebody else was quicker: they are read once, whole.
func (w *wanted) again(req *pb.TxnRequest) (keys [][]byte) {
	compared := map[string]bool{}
	for _, c := range req.Compare {
		if len(c.RangeEnd) == 0 {
			compared[string(c.Key)] = true
		}
	}
	for _, branch := range [...][]*pb.RequestOp{req.Success, req.Failure} {
		for _, op := range branch {
			get := op.GetRequestRange()
			if get == nil || !plainGet(get) {
				continue
			}
			if compared[string(get.Key)] {
				w.whole, w.twice = append(w.whole, get.Key), true
				keys = append(keys, get.Key)
			}
		}
	}
	return keys
}

// plainGet says whether a range is of all of a single key as it is.
func plainGet(r *pb.RangeRequest) bool {
	return len(r.RangeEnd) == 0 && r.Revision == 0 && !r.CountOnly && !r.KeysOnly && !etcdrule.HasRevisionFilters(r)
}

// operands adds the single keys that are put, read or deleted on a way.
func (w *wanted) operands(way *path) {
	nested := way.nested
	for _, op := range way.ops {
		switch o := op.Request.(type) {
		case *pb.RequestOp_RequestPut:
			if p := o.RequestPut; etcdrule.PutNeedsValue(p) || p.IgnoreLease {
				w.whole = append(w.whole, p.Key)
			} else {
				w.bare = append(w.bare, p.Key)
			}
		case *pb.RequestOp_RequestRange:
			if _, have := way.got[string(o.RequestRange.Key)]; !have && plainGet(o.RequestRange) {
				w.whole = append(w.whole, o.RequestRange.Key)
			}
		case *pb.RequestOp_RequestDeleteRange:
			switch d := o.RequestDeleteRange; {
			case len(d.RangeEnd) > 0:
			case d.PrevKv:
				w.whole = append(w.whole, d.Key)
			default:
				w.bare = append(w.bare, d.Key)
			}
		case *pb.RequestOp_RequestTxn:
			w.operands(nested[0])
			nested = nested[1:]
		}
	}
}

// headsSuffice says whether a transaction can be evaluated by what its keys are but for their values: it
// compares and puts single keys, and nothing of it depends on a value or a lease's record.
func headsSuffice(req *pb.TxnRequest) bool {
	for _, c := range req.Compare {
		if len(c.RangeEnd) > 0 || c.Target == pb.Compare_VALUE {
			return false
		}
	}
	for _, branch := range [...][]*pb.RequestOp{req.Success, req.Failure} {
		for _, op := range branch {
			switch o := op.Request.(type) {
			case *pb.RequestOp_RequestPut:
				if p := o.RequestPut; etcdrule.PutNeedsValue(p) || p.Lease != 0 {
					return false
				}
			case *pb.RequestOp_RequestTxn:
				if !headsSuffice(o.RequestTxn) {
					return false
				}
			default:
				return false
			}
		}
	}
	return true
}

// get answers a plain get of a key that was read whole at rev; otherwise it returns nil.
func (a ahead) get(req *pb.RangeRequest, rev mvcc.Revision) *pb.RangeResponse {
	kv, ok := a[string(req.Key)]
	if !ok || !plainGet(req) {
		return nil
	}
	resp := &pb.RangeResponse{Header: &pb.ResponseHeader{Revision: int64(rev)}}
	if kv != nil {
		resp.Kvs, resp.Count = []*mvccpb.KeyValue{kv}, 1
	}
	return resp
}

// only returns some keys of a.
func (a ahead) only(keys [][]byte) ahead {
	if len(keys) == 0 {
		return nil
	}
	some := make(ahead, len(keys))
	for _, k := range keys {
		some[string(k)] = a[string(k)]
	}
	return some
}

// haveAll says whether every key is there that a transaction of single keys names.
func (a ahead) haveAll(req *pb.TxnRequest) bool {
	return !slices.ContainsFunc(regionpb.AppendTxnLocks(nil, req, false), func(l regionpb.LockSpan) bool {
		key, _ := l.Span.Single()
		_, ok := a[string(key)]
		return !ok
	})
}

// readAhead reads what is wanted; a key that is wanted both ways is read whole. Nothing is read for
// the sake of a single key.
func (r *reader) readAhead(ctx context.Context, v view, w wanted) (ahead, error) {
	if len(w.whole)+len(w.bare) < 2 && !w.twice {
		return nil, nil
	}
	a := ahead{}
	for _, part := range [...]struct {
		keys     [][]byte
		noValues bool
	}{{w.whole, false}, {w.bare, true}} {
		keys := slices.DeleteFunc(part.keys, func(k []byte) bool { _, ok := a[string(k)]; return ok })
		slices.SortFunc(keys, bytes.Compare)
		keys = slices.CompactFunc(keys, bytes.Equal)
		if err := r.readKeys(ctx, v, part.noValues, keys, a); err != nil {
			return nil, err
		}
	}
	return a, nil
}

// readKeys reads ascending keys, several regions at a time.
func (r *reader) readKeys(ctx context.Context, v view, noValues bool, keys [][]byte, into ahead) error {
	regions := r.directory.Regions()
	var groups [][][]byte
	for rest := keys; len(rest) > 0; {
		n := len(rest)
		if d, ok := find(regions, rest[0]); ok {
			n = keysOf(d.Span, rest)
		}
		groups = append(groups, rest[:n])
		rest = rest[n:]
	}
	found := make([][]*mvccpb.KeyValue, len(groups))
	if len(groups) > r.opts.CountWorkers { // fewer take one round trip anyway
		if err := r.readRemoteGroups(ctx, v, noValues, regions, groups, found); err != nil {
			return err
		}
	}
	err := inParallel(ctx, r.opts.CountWorkers, len(groups), func(ctx context.Context, i int) (err error) {
		found[i], err = r.readGroup(ctx, v, noValues, groups[i], found[i])
		return err
	})
	if err != nil {
		return err
	}
	for _, k := range keys {
		into[string(k)] = nil
	}
	for _, kvs := range found {
		for _, kv := range kvs {
			into[string(kv.Key)] = kv
		}
	}
	return nil
}

// readRemoteGroups reads groups of keys with one call for each store. It leaves the keys that it has not read in groups.
func (r *reader) readRemoteGroups(ctx context.Context, v view, noValues bool, directory []pdpb.Descriptor, groups [][][]byte, found [][]*mvccpb.KeyValue) error {
	regions := make([]pdpb.Descriptor, len(groups))
	for i, keys := range groups {
		d, ok := find(directory, keys[0])
		if !ok {
			return nil // readGroup waits for the directory
		}
		regions[i] = *d
	}
	account, pageBytes := budget.From(ctx), r.pageShare(len(groups))
	if !account.TryGrow(r.opts.PageBytes) {
		return nil
	}
	pages := r.readRemote(ctx, regions, func(i int) *regionpb.ReadRequest { return keysRequest(&regions[i], v, noValues, groups[i], pageBytes) })
	account.Shrink(r.opts.PageBytes)
	var cost int64
	for i, page := range pages {
		if page != nil {
			found[i], groups[i] = page.KVs, groups[i][page.KeysRead(groups[i]):]
			cost += budget.Cost(page.KVs...)
		}
	}
	return account.Grow(ctx, cost)
}

func keysRequest(d *pdpb.Descriptor, v view, noValues bool, keys [][]byte, pageBytes int64) *regionpb.ReadRequest {
	last := keys[len(keys)-1]
	return &regionpb.ReadRequest{
		Region: d.ID, Epoch: d.Epoch, Cut: v.cut, Rev: v.rev, Keys: keys, NoValues: noValues, MaxBytes: pageBytes,
		Span: mvcc.Span{Start: keys[0], End: append(append(make([]byte, 0, len(last)+1), last...), 0)},
	}
}

// keysOf is how many of some ascending keys, of which the first is in the span, are in it.
func keysOf(s mvcc.Span, keys [][]byte) int {
	n := 1
	for n < len(keys) && s.Contains(keys[n]) {
		n++
	}
	return n
}

// readGroup appends keys that lie in one region, as far as is known: it looks for the region anew for
// every reply.
func (r *reader) readGroup(ctx context.Context, v view, noValues bool, keys [][]byte, out []*mvccpb.KeyValue) ([]*mvccpb.KeyValue, error) {
	for b := r.backoff(); len(keys) > 0; {
		kvs, rest, err := r.readKeysOnce(ctx, v, noValues, keys)
		switch {
		case err == nil:
			out, keys = append(out, kvs...), rest
		case !readAgain(err):
			return nil, err
		default:
			if werr := b.wait(ctx); werr != nil {
				return nil, werr
			}
		}
	}
	return out, nil
}

func (r *reader) readKeysOnce(ctx context.Context, v view, noValues bool, keys [][]byte) (kvs []*mvccpb.KeyValue, rest [][]byte, err error) {
	d, ok := find(r.directory.Regions(), keys[0])
	if !ok {
		return nil, nil, ErrNoRegion
	}
	n := keysOf(d.Span, keys)
	resp, err := r.readCharged(ctx, budget.From(ctx), d, keysRequest(d, v, noValues, keys[:n], r.opts.PageBytes))
	if err != nil {
		return nil, nil, raced(err)
	}
	n = resp.KeysRead(keys[:n])
	if n == 0 {
		return nil, nil, fmt.Errorf("%w: region %d does not advance from %q", errInvalid, d.ID, keys[0])
	}
	return resp.KVs, keys[n:], nil
}
