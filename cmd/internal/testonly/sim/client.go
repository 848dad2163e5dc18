package sim

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/internal/raftid"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region"
	"braid/region/regionpb"
)

// op is one request of a client.
type op struct {
	id      int
	key     int
	txn     *pb.TxnRequest
	value   []byte
	store   int
	sentRev mvcc.Revision // acknowledged before it was sent
	fence   pdpb.Fence    // likewise
	permit  pdpb.Fence    // under which its gateway let it pass
	tokens  []regionpb.LeaseToken
	begun   time.Duration
	done    bool
	resp    *pb.TxnResponse
	err     error

	lease  *lease           // that it attaches keys to
	second *lease           // that some puts of a routed op have instead
	routed *request         // nil if it went straight to a replica
	plain  *pb.RangeRequest // set if it is a range, which is txn's only operation
	keeps  []byte           // a key that it may put without changing the value
}

func (c *checker) newOp(s *store) *op {
	c.nextValue++
	return &op{id: len(c.ops), store: s.i, begun: c.w.now, sentRev: c.maxAcked, fence: c.ackFence, permit: s.oracle.permitted(), value: fmt.Appendf(nil, "v%d", c.nextValue)}
}

func (c *checker) randomBlock() int {
	if c.w.rng.IntN(100) < c.w.aim.hot {
		return 0
	}
	return c.w.rng.IntN(c.w.cfg.Regions)
}

// blockOp makes a random transaction of one block.
func (c *checker) blockOp(s *store, block int) *op {
	w, o := c.w, c.newOp(s)
	if o.key = block * keysPerRegion; w.rng.IntN(100) >= w.aim.hot {
		o.key += w.rng.IntN(keysPerRegion)
	}
	o.txn = c.randomTxn(o)
	if l := c.liveLease(); l != nil && (!l.home() || c.homeOf(l.id) == w.region(block).ID) && w.chance(2) {
		o.attach(l)
	}
	return o
}

// attach gives a lease to the puts of the success branch.
func (o *op) attach(l *lease) {
	o.lease = l
	for _, x := range o.txn.Success {
		if p := x.GetRequestPut(); p != nil {
			p.Lease = l.id
		}
	}
}

// attachSecond gives another lease to every second put of an op that has one, so that a router must register both.
func (c *checker) attachSecond(o *op) {
	i := slices.IndexFunc(c.leases.all, func(l *lease) bool { return l.acked && !l.gone && !l.home() && l.id != o.lease.id })
	if i < 0 {
		return
	}
	puts := 0
	for _, x := range o.txn.Success {
		if p := x.GetRequestPut(); p != nil {
			if puts++; puts%2 == 0 {
				o.second, p.Lease = c.leases.all[i], c.leases.all[i].id
			}
		}
	}
}

// clientOps sends random transactions, all at once, to a replica that may or may not lead.
func (c *checker) clientOps(n int) {
	w, r := c.w, c.randomBlock()
	s := c.replicaFor(w.region(r).ID)
	if s == nil {
		return
	}
	for range n {
		o := c.blockOp(s, r)
		c.ops = append(c.ops, o)
		c.open = append(c.open, o)
		w.stats.Ops++
		id := w.region(r).ID
		s.host.Get(id).Write(&region.Write{Txn: o.txn, Fence: o.permit, Reply: func(resp *pb.TxnResponse, err error) { c.answer(id, o, resp, err) }})
	}
}

// permitted is the fence under which the gateway of a store lets a request pass: that of the users that it knows.
func (o oracle) permitted() pdpb.Fence {
	if d := o.Directory(); d != nil {
		return d.Fence
	}
	return 0
}

// replicaFor is a store for a request: mostly one that believes it leads; two may.
func (c *checker) replicaFor(id pdpb.RegionID) *store {
	first := c.w.rng.IntN(len(c.w.stores))
	for i := range c.w.stores {
		s := c.w.stores[(first+i)%len(c.w.stores)]
		if g := s.groups[id]; s.up && g != nil && (g.leading || !c.w.quiet && !c.w.calm && c.w.chance(12)) {
			return s
		}
	}
	return nil
}

func putOp(k, v []byte) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: k, Value: v, PrevKv: true}}}
}

func getOp(k []byte) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: k}}}
}

func rangeOp(from, to []byte) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: from, RangeEnd: to}}}
}

func deleteOp(k []byte) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: k, PrevKv: true}}}
}

// randomTxn makes one of the shapes that an expectation can evaluate: puts, deletes, compares of
// mod revision and version, a read of the whole region and a put, and writes of two keys.
func (c *checker) randomTxn(o *op) *pb.TxnRequest {
	k := key(o.key)
	other := key(o.key/keysPerRegion*keysPerRegion + c.w.rng.IntN(keysPerRegion))
	t := &pb.TxnRequest{}
	compare := func(x *pb.Compare) {
		x.Key = k
		t.Compare = append(t.Compare, x)
	}
	switch c.w.rng.IntN(9) {
	case 0, 1, 2:
		t.Success = []*pb.RequestOp{putOp(k, o.value)}
	case 3:
		compare(&pb.Compare{Target: pb.Compare_MOD, Result: pb.Compare_EQUAL, TargetUnion: &pb.Compare_ModRevision{ModRevision: int64(c.lastRev[o.key])}})
		t.Success, t.Failure = []*pb.RequestOp{putOp(k, o.value)}, []*pb.RequestOp{getOp(k)}
	case 4:
		// A guess at a number that a pending version may get: E4 must wait for it.
		guess := int64(c.mark.Rev) + int64(c.w.rng.IntN(4))
		compare(&pb.Compare{Target: pb.Compare_MOD, Result: pb.Compare_LESS, TargetUnion: &pb.Compare_ModRevision{ModRevision: guess}})
		t.Success, t.Failure = []*pb.RequestOp{putOp(k, o.value)}, []*pb.RequestOp{getOp(k)}
	case 5:
		compare(&pb.Compare{Target: pb.Compare_VERSION, Result: pb.Compare_GREATER, TargetUnion: &pb.Compare_Version{Version: int64(c.w.rng.IntN(3))}})
		t.Success, t.Failure = []*pb.RequestOp{deleteOp(k), getOp(other)}, []*pb.RequestOp{getOp(k)}
	case 6:
		t.Success = []*pb.RequestOp{deleteOp(k)}
	case 7:
		first := o.key / keysPerRegion * keysPerRegion
		t.Success = []*pb.RequestOp{rangeOp(key(first), key(first+keysPerRegion)), putOp(k, o.value)}
	case 8:
		t.Success = []*pb.RequestOp{putOp(k, o.value), getOp(k)}
		if !bytes.Equal(other, k) {
			t.Success = append(t.Success, putOp(other, o.value))
		}
	}
	return t
}

// answer takes a replica's reply.
func (c *checker) answer(id pdpb.RegionID, o *op, resp *pb.TxnResponse, err error) {
	if o.done {
		c.w.fail("op %d was answered twice", o.id)
		return
	}
	var nr *regionpb.Error
	if errors.As(err, &nr) && nr.Code == regionpb.LeaseNotRegistered && len(o.tokens) == 0 {
		c.register(id, o, nr.Token)
		return
	}
	o.done, o.resp, o.err = true, resp, err
	if i := slices.Index(c.open, o); i >= 0 {
		c.open = slices.Delete(c.open, i, i+1)
	}
	if err != nil {
		var re *regionpb.Error
		switch {
		case !errors.As(err, &re):
			c.w.fail("op %d: %v", o.id, err)
		case re.NotExecuted():
			c.w.stats.Refused++
		default:
			c.w.stats.Unknown++
		}
		return
	}
	c.w.stats.Acked++
	rev := mvcc.Revision(resp.GetHeader().GetRevision())
	c.w.event("op %d acked at %d", o.id, rev)
	if rev < o.sentRev {
		c.w.fail("I2: op %d has revision %d, and %d was acknowledged before it was sent", o.id, rev, o.sentRev)
		return
	}
	wrote := c.wrote(o, rev)
	if wrote && rev <= o.sentRev {
		c.w.fail("I2: op %d wrote revision %d, and %d was acknowledged before it was sent", o.id, rev, o.sentRev)
		return
	}
	if !wrote {
		c.maxAcked = max(c.maxAcked, rev)
		return
	}
	a := c.writes[rev]
	if a.region != id {
		c.w.fail("I3: op %d of region %d has revision %d of region %d", o.id, id, rev, a.region)
		return
	}
	if a.fence < o.fence {
		c.w.fail("F2: op %d was sent after fence %d was acknowledged and took effect under %d", o.id, o.fence, a.fence)
	}
	if a.fence > o.permit {
		c.w.fail("F5: op %d was permitted under fence %d and took effect under %d", o.id, o.permit, a.fence)
	}
	c.durable(o, a)
	c.maxAcked = max(c.maxAcked, rev)
	c.maxCut = max(c.maxCut, a.cut)
	c.lastRev[o.key] = max(c.lastRev[o.key], rev)
}

// wrote says whether the op's own effects are the ones of the revision. Values are unique, and a
// deletion that is alone at its revision is recognised by its answer.
func (c *checker) wrote(o *op, rev mvcc.Revision) bool {
	return changes(o.resp) && c.writes[rev] != nil
}

// changes reports whether a response shows a change.
func changes(resp *pb.TxnResponse) bool {
	return slices.ContainsFunc(resp.GetResponses(), func(r *pb.ResponseOp) bool {
		return r.GetResponsePut() != nil || r.GetResponseDeleteRange().GetDeleted() > 0
	})
}

// durable checks I8.
func (c *checker) durable(o *op, a *appliedEntry) {
	if !c.w.onQuorum(a.region, a.index, a.term) {
		c.w.fail("I8: op %d is acknowledged, its entry %d/%d of region %d is not durable on a quorum", o.id, a.index, a.term, a.region)
	}
	if rec := c.cuts[a.cut]; !c.w.onQuorum(c.w.groupOfCut(a.cut), rec.index, rec.term) {
		c.w.fail("I8: op %d is acknowledged, its cut %d at %d/%d is not durable on a quorum", o.id, a.cut, rec.index, rec.term)
	}
}

// holds says whether a crash of the store now would keep an entry or state that contains it.
func holds(s *store, id raftid.GroupID, index, term uint64) bool {
	log := s.disk.Log(id)
	if log.DurableIndex() < index {
		return false
	}
	if log.Start().Index >= index {
		return true
	}
	t, ok := log.TermAt(index)
	return ok && t == term
}
