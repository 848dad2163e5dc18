package sim

import (
	"bytes"
	"fmt"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/raftstore/raftid"
	"braid/region/host"
	"braid/region/regionpb"
	"braid/router/txn"
)

var directAims = []string{"directfence", "directleases", "directsplit", "directmerge", "directlocks", "directtiny"}

var directMutants = []Mutant{
	{"directnofallback", "T7", "directfence", []string{"T7"},
		func(m *mutants) { m.region.DirectNoFallback = true }},
}

// directAttempt is the first attempt of a crossTxn that puts its keys unless some were modified recently (T7).
type directAttempt struct {
	req    *pb.TxnRequest
	calls  []txn.DirectCall
	stores map[raftid.StoreID]*store
}

// planDirect returns nil if the transaction must lock first.
func (c *checker) planDirect(t *crossTxn) *directAttempt {
	w := c.w
	if !w.aim.direct || t.age != t.attempt || w.chance(5) {
		return nil
	}
	d := &directAttempt{req: &pb.TxnRequest{}, stores: map[raftid.StoreID]*store{}}
	for _, i := range w.rng.Perm(len(t.keys)) {
		k := key(t.keys[i])
		if t.writes[i] {
			d.req.Success = append(d.req.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: k, Value: t.value, Lease: t.lease}}})
		}
		if !t.writes[i] || w.chance(4) {
			d.req.Compare = append(d.req.Compare, &pb.Compare{Key: k, Target: pb.Compare_MOD, Result: pb.Compare_LESS,
				TargetUnion: &pb.Compare_ModRevision{ModRevision: int64(c.mark.Rev) + 1 - w.rng.Int64N(3)}})
		}
	}
	if !txn.CanPrepareDirect(d.req) {
		return nil
	}
	regionOf := func(key []byte) (*pdpb.Descriptor, bool) { return w.regionAt(key), true }
	leaderOf := func(r *pdpb.Descriptor) raftid.StoreID {
		s := c.replicaFor(r.ID)
		if s == nil {
			return 0
		}
		d.stores[s.id] = s
		return s.id
	}
	if d.calls = txn.PlanDirect(d.req, t.attempt, t.permit, regionOf, leaderOf); d.calls == nil {
		return nil
	}
	w.stats.Direct++
	return d
}

// callDirect sends one request. It may be lost, or arrive after the coordinator has given up on it.
func (c *checker) callDirect(t *crossTxn, n int) {
	w, at := c.w, t.direct.stores[t.direct.calls[n].Store]
	call := &txnCall{store: at.i}
	end := func(rev mvcc.Revision, err error) {
		if c.calledBack(call); !t.gone {
			t.todo = append(t.todo, t.c.Prepared(n, rev, err)...)
		}
	}
	if !at.up {
		end(0, txn.ErrNotSent)
		return
	}
	if !w.calm && !w.quiet && w.chance(15) {
		if end(0, errLost); w.chance(2) {
			t.todo = append(t.todo, txn.Action{Kind: txn.Prepare, Part: n})
		}
		return
	}
	call.fail = func(err error) { end(0, err) }
	c.txns.calls = append(c.txns.calls, call)
	data, err := regionpb.EncodeDirectRequest(&t.direct.calls[n].Request)
	at.must(err)
	req, err := regionpb.DecodeDirectRequest(data)
	at.must(err)
	(&host.Server{Host: at.host}).PrepareDirect(storeID(t.store), req, end)
}

// checkDirect requires of a commit that all compares held just before it, and that its events are the puts, in order.
func (c *checker) checkDirect(h history, t *crossTxn, rev mvcc.Revision) error {
	c.w.stats.DirectCommits++
	if t.lease != 0 {
		c.w.stats.DirectLeased++
	}
	if !slices.EqualFunc(c.effects[rev], t.direct.req.Success, func(f regionpb.Effect, op *pb.RequestOp) bool {
		put := op.GetRequestPut()
		return bytes.Equal(f.Key, put.Key) && bytes.Equal(f.Value, put.Value) && f.Lease == put.Lease
	}) {
		return fmt.Errorf("T7: txn %d (%v) is committed at %d with the effects %+v", t.id, t.direct.req, rev, c.effects[rev])
	}
	for _, x := range t.direct.req.Compare {
		if was := h.at(x.Key, rev-1); was.mod >= x.GetModRevision() {
			return fmt.Errorf("T7: txn %d is committed at %d, but its compare %v fails on %+v", t.id, rev, x, was)
		}
	}
	return nil
}
