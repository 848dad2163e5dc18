package sim

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"braid/mvcc"
	"braid/region/regionpb"
)

// checkOps holds every op against a sequential store.
func (c *checker) checkOps(h history) error {
	revs := c.revisionsOfOps()
	for _, o := range c.ops {
		rule := ""
		for _, a := range c.commits(o.routed) {
			if rule = "serializability: "; a.direct {
				rule = "T7: "
			}
			revs[o] = append(revs[o], c.txns.decided[a.id].d.Rev)
		}
		slices.Sort(revs[o])
		if err := c.checkOp(h, o, slices.Compact(revs[o])); err != nil {
			return fmt.Errorf("%sop %d (%v): %w", rule, o.id, o.txn, err)
		}
	}
	return nil
}

// revisionsOfOps finds where ops have put their values, which are unique. A put that keeps a value does not count.
func (c *checker) revisionsOfOps() map[*op][]mvcc.Revision {
	byValue, revs := map[string]*op{}, map[*op][]mvcc.Revision{}
	for _, o := range c.ops {
		byValue[string(o.value)] = o
	}
	for rev, fx := range c.effects {
		for _, f := range fx {
			o := byValue[string(f.Value)]
			if o != nil && !slices.ContainsFunc(fx, func(other regionpb.Effect) bool {
				by := byValue[string(other.Value)]
				return by != nil && bytes.Equal(by.keeps, f.Key)
			}) {
				revs[o] = append(revs[o], rev)
			}
		}
	}
	return revs
}

// checkOp holds an op's response and effects against a sequential store. revs are those at which it is known to have
// taken effect, whatever its client was told.
func (c *checker) checkOp(h history, o *op, revs []mvcc.Revision) error {
	if re, ok := errors.AsType[*regionpb.Error](o.err); ok && re.NotExecuted() && len(revs) > 0 {
		return fmt.Errorf("was refused (%v) and took effect at revision %d", o.err, revs[0])
	}
	if len(revs) > 1 {
		return fmt.Errorf("E6: it took effect more than once, at revisions %v", revs)
	}
	rev, wrote := mvcc.Revision(o.resp.GetHeader().GetRevision()), len(revs) > 0
	switch {
	case o.resp == nil && !wrote:
		return nil
	case o.resp == nil:
		rev = revs[0]
	case !wrote:
		wrote = c.wrote(o, rev)
	case revs[0] != rev:
		return fmt.Errorf("was answered at revision %d and took effect at %d, unlike in a sequential store", rev, revs[0])
	}
	e := expectation{h: h, before: rev, rev: rev, pending: map[string]kv{}}
	var effects []regionpb.Effect
	if wrote {
		e.before, effects = rev-1, c.effects[rev]
	}
	want, err := e.txn(o.txn)
	if err != nil {
		return err
	}
	if o.resp != nil && print(o.resp) != print(want) {
		return fmt.Errorf("answered\n%s\na sequential store at revision %d answers\n%s", print(o.resp), e.before, print(want))
	}
	partLost := slices.ContainsFunc(c.commits(o.routed), func(a *attempt) bool { return slices.ContainsFunc(a.participants, c.lostWrites) })
	if !partLost && !slices.EqualFunc(effects, e.effects, func(a, b regionpb.Effect) bool {
		return bytes.Equal(a.Key, b.Key) && a.Delete == b.Delete && bytes.Equal(a.Value, b.Value) && a.Lease == b.Lease
	}) {
		return fmt.Errorf("has the effects %+v at revision %d, a sequential store has %+v", effects, rev, e.effects)
	}
	return nil
}

func print(r *pb.TxnResponse) string {
	s := fmt.Sprintf("succeeded %v\n", r.Succeeded)
	one := func(x *mvccpb.KeyValue) string {
		if x == nil {
			return "nil"
		}
		return fmt.Sprintf("%s=%s c%d m%d v%d l%d", x.Key, x.Value, x.CreateRevision, x.ModRevision, x.Version, x.Lease)
	}
	for _, op := range r.Responses {
		switch x := op.Response.(type) {
		case *pb.ResponseOp_ResponsePut:
			s += "put prev " + one(x.ResponsePut.PrevKv) + "\n"
		case *pb.ResponseOp_ResponseDeleteRange:
			s += fmt.Sprintf("deleted %d", x.ResponseDeleteRange.Deleted)
			for _, p := range x.ResponseDeleteRange.PrevKvs {
				s += " " + one(p)
			}
			s += "\n"
		case *pb.ResponseOp_ResponseRange:
			s += fmt.Sprintf("range %d, more %v", x.ResponseRange.Count, x.ResponseRange.More)
			for _, p := range x.ResponseRange.Kvs {
				s += " " + one(p)
			}
			s += "\n"
		}
	}
	return s
}

// expectation evaluates the shapes of randomTxn and workload.go on a state, with the dumbest code that can.
type expectation struct {
	h           history
	before, rev mvcc.Revision
	pending     map[string]kv // written by the transaction itself
	effects     []regionpb.Effect
}

func (e *expectation) get(k []byte) kv {
	if v, ok := e.pending[string(k)]; ok {
		return v
	}
	return e.h.at(k, e.before)
}

func (e *expectation) txn(t *pb.TxnRequest) (*pb.TxnResponse, error) {
	resp := &pb.TxnResponse{Succeeded: true}
	for _, x := range t.Compare {
		v := e.get(x.Key)
		var have, want int64
		switch x.Target {
		case pb.Compare_MOD:
			have, want = v.mod, x.GetModRevision()
		case pb.Compare_VERSION:
			have, want = v.version, x.GetVersion()
		default:
			return nil, fmt.Errorf("no expectation for %v", x)
		}
		ok := x.Result == pb.Compare_EQUAL && have == want || x.Result == pb.Compare_LESS && have < want || x.Result == pb.Compare_GREATER && have > want
		resp.Succeeded = resp.Succeeded && ok
	}
	ops := t.Success
	if !resp.Succeeded {
		ops = t.Failure
	}
	for _, op := range ops {
		switch x := op.Request.(type) {
		case *pb.RequestOp_RequestPut:
			k := x.RequestPut.Key
			old := e.get(k)
			r := &pb.PutResponse{}
			if x.RequestPut.PrevKv {
				r.PrevKv = asKV(k, old)
			}
			now := kv{value: x.RequestPut.Value, create: old.create, mod: int64(e.rev), version: old.version + 1, lease: x.RequestPut.Lease}
			if old.version == 0 {
				now.create = int64(e.rev)
			}
			if x.RequestPut.IgnoreValue {
				now.value = old.value
			}
			e.pending[string(k)] = now
			e.effects = append(e.effects, regionpb.Effect{Key: k, Value: now.value, Lease: now.lease})
			resp.Responses = append(resp.Responses, &pb.ResponseOp{Response: &pb.ResponseOp_ResponsePut{ResponsePut: r}})
		case *pb.RequestOp_RequestDeleteRange:
			r := e.deleteRange(x.RequestDeleteRange)
			resp.Responses = append(resp.Responses, &pb.ResponseOp{Response: &pb.ResponseOp_ResponseDeleteRange{ResponseDeleteRange: r}})
		case *pb.RequestOp_RequestRange:
			resp.Responses = append(resp.Responses, &pb.ResponseOp{Response: &pb.ResponseOp_ResponseRange{ResponseRange: e.read(x.RequestRange)}})
		}
	}
	return resp, nil
}

func (e *expectation) deleteRange(req *pb.DeleteRangeRequest) *pb.DeleteRangeResponse {
	r := &pb.DeleteRangeResponse{}
	for _, k := range keysOf(req.Key, req.RangeEnd) {
		if old := e.get(k); old.version > 0 {
			if r.Deleted++; req.PrevKv {
				r.PrevKvs = append(r.PrevKvs, asKV(k, old))
			}
			e.pending[string(k)] = kv{}
			e.effects = append(e.effects, regionpb.Effect{Key: k, Delete: true})
		}
	}
	return r
}

func (e *expectation) read(req *pb.RangeRequest) *pb.RangeResponse {
	r := &pb.RangeResponse{}
	for _, k := range keysOf(req.Key, req.RangeEnd) {
		v := e.get(k)
		if req.Revision > 0 {
			v = e.h.at(k, mvcc.Revision(req.Revision))
		}
		if v.version == 0 {
			continue
		}
		if r.Count++; req.Limit > 0 && r.Count > req.Limit {
			r.More = true
		} else if !req.CountOnly {
			r.Kvs = append(r.Kvs, asKV(k, v))
		}
	}
	return r
}

// keysOf are the keys of a range, which begins at one of ours.
func keysOf(from, end []byte) (keys [][]byte) {
	if len(end) == 0 {
		return [][]byte{from}
	}
	for i := keyIndex(from); bytes.Compare(key(i), end) < 0; i++ {
		keys = append(keys, key(i))
	}
	return keys
}

func asKV(k []byte, v kv) *mvccpb.KeyValue {
	if v.version == 0 {
		return nil
	}
	return &mvccpb.KeyValue{Key: k, Value: v.value, CreateRevision: v.create, ModRevision: v.mod, Version: v.version, Lease: v.lease}
}
