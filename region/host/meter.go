package host

import (
	"bytes"
	"context"
	"errors"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/internal/raftid"
	"braid/mvcc"
	"braid/region"
	"braid/region/load"
	"braid/region/regionpb"
)

// A read counts once more for so many keys returned.
const keysPerUnit = 32

// lastKey stands for the end of the key space in a sample. No text and no place of a lease sorts after it.
var lastKey = bytes.Repeat([]byte{0xff}, 8)

// Write counts a write and proposes it.
func (r *Replica) Write(w *region.Write) {
	units := writeUnits(w.Txn)
	if w.Lease != nil {
		r.countLeaseCommand(w.Lease)
	} else if w.Import == nil && r.meter.Count(load.Write, units) {
		keys := extent{Units: units}
		keys.addTxn(w.Txn, r.Descriptor().Span)
		r.meter.Record(load.Request(keys))
	}
	if w.Import == nil {
		countOnce(&r.meter, units, w)
	}
	r.host.tapWrite(w.Txn)
	r.Replica.Write(w)
}

// Lock counts an attempt as a write and takes its locks.
func (r *Replica) Lock(l *region.Lock) {
	if r.meter.Count(load.Write, 1) {
		r.sampleLocks(l.Spans)
	}
	reply := l.Reply
	l.Reply = func(grant regionpb.LockGrant, err error) {
		if retried(err) {
			r.meter.Refuse(1)
		}
		reply(grant, err)
	}
	r.Replica.Lock(l)
}

// PrepareDirect hands over a region.DirectLock, which is counted as any other attempt.
func (r *Replica) PrepareDirect(owner raftid.StoreID, req *regionpb.DirectRequest, part *regionpb.DirectPart, reply func(mvcc.Revision, error)) {
	r.Lock(region.DirectLock(owner, req, part, reply))
}

// sampleLocks records the keys that an attempt locks. A revocation names none, and is recorded at its first lease.
func (r *Replica) sampleLocks(locks []regionpb.LockSpan) {
	var keys extent
	span := r.Descriptor().Span
	for _, s := range locks {
		switch {
		case s.Lease == 0:
			keys.addSpan(s.Span)
		case !s.Exclusive:
			keys.addLease(s.Lease, span)
		case keys.First == nil:
			keys.add(regionpb.LeasePlace(s.Lease))
		}
	}
	r.meter.Record(load.Request(keys))
}

// retried reports whether the router sends a write again after this error. It must count only once, or each leadership
// transfer and split would make its region seem several times as busy, and so cause the next operator.
func retried(err error) bool {
	if e, ok := errors.AsType[*regionpb.Error](err); ok {
		switch e.Code {
		case regionpb.NotLeader, regionpb.EpochMismatch, regionpb.TooManyRequests, regionpb.Stopped:
			return true
		}
	}
	return false
}

// countedWrite takes a write out of the load if it is retried. It is pooled, since a closure would cost an allocation.
type countedWrite struct {
	meter       *load.Meter
	units       int
	next, bound func(*pb.TxnResponse, error) // bound is the method value of reply
}

var countedWrites sync.Pool

func countOnce(meter *load.Meter, units int, w *region.Write) {
	c, ok := countedWrites.Get().(*countedWrite)
	if !ok {
		c = new(countedWrite)
		c.bound = c.reply
	}
	c.meter, c.units, c.next, w.Reply = meter, units, w.Reply, c.bound
}

func (c *countedWrite) reply(resp *pb.TxnResponse, err error) {
	if retried(err) {
		c.meter.Refuse(c.units)
	}
	next := c.next
	c.meter, c.next = nil, nil
	countedWrites.Put(c)
	next(resp, err)
}

// Read is region.Replica.Read, counted.
func (r *Replica) Read(ctx context.Context, req *regionpb.ReadRequest) (*regionpb.ReadResponse, error) {
	resp, err := r.Replica.Read(ctx, req)
	if err == nil {
		r.countRead(req, resp)
	}
	return resp, err
}

// TryRead is region.Replica.TryRead, counted.
func (r *Replica) TryRead(req *regionpb.ReadRequest) (*regionpb.ReadResponse, error) {
	resp, err := r.Replica.TryRead(req)
	if err == nil {
		r.countRead(req, resp)
	}
	return resp, err
}

// CountRenewal counts a keepalive or a time-to-live query, which do not pass through the replica.
func (r *Replica) CountRenewal(lease int64) {
	if r.meter.Count(load.Lease, 1) {
		r.meter.Record(load.Request{First: regionpb.LeasePlace(lease)})
	}
}

func (r *Replica) countLeaseCommand(c *regionpb.LeaseCommand) {
	if !r.meter.Count(load.Write, 1) {
		return
	}
	request := load.Request{First: regionpb.LeasePlace(c.ID)}
	if c.Op == regionpb.LeaseGrant {
		request.Op = load.Grant
	}
	r.meter.Record(request)
}

func (r *Replica) countRead(req *regionpb.ReadRequest, resp *regionpb.ReadResponse) {
	read := req.Keys[:resp.KeysRead(req.Keys)] // the others will be requested again
	r.host.tapRead(req.Span, read)
	for _, key := range read {
		if r.meter.Count(load.Read, 1) {
			r.meter.Record(load.Request{Op: load.Scan, First: key})
		}
	}
	units := 1 + len(resp.KVs)/keysPerUnit
	if len(req.Keys) > 0 || !r.meter.Count(load.Read, units) {
		return
	}
	keys := extent{Op: load.Scan, First: req.Span.Start, Units: units}
	if req.WantCount || req.CountOnly {
		// A page counts the keys beyond its limit too.
		keys.addSpan(req.Span)
		if req.Span.End == nil {
			keys.Last = lastKey
		}
	} else if n := len(resp.KVs); n > 1 {
		keys.Last = resp.KVs[n-1].Key
	}
	r.meter.Record(load.Request(keys))
}

func writeUnits(txn *pb.TxnRequest) int {
	size := 0
	for _, op := range txn.GetSuccess() {
		size += len(op.GetRequestPut().GetValue())
	}
	return max(1, len(txn.GetSuccess())) + size/regionpb.BytesPerUnit
}

// extent collects the lowest and highest key of a request.
type extent load.Request

func (e *extent) add(key []byte) {
	if len(key) == 0 {
		return
	}
	if e.First == nil || bytes.Compare(key, e.First) < 0 {
		e.First = key
	}
	if bytes.Compare(key, e.Last) > 0 {
		e.Last = key
	}
}

func (e *extent) addSpan(s mvcc.Span) {
	e.add(s.Start)
	if bytes.Compare(s.End, s.Start) > 0 {
		e.add(bytes.TrimSuffix(s.End, []byte{0})) // the span of one key ends with that key
	}
}

// addLease notes a lease that the request attaches a key to. No split matters to a record outside the region's span.
func (e *extent) addLease(id int64, region mvcc.Span) {
	if place := regionpb.LeasePlace(id); id != 0 && region.Contains(place) {
		e.Lease = place
	}
}

func (e *extent) addTxn(txn *pb.TxnRequest, region mvcc.Span) {
	for _, c := range txn.GetCompare() {
		e.addSpan(mvcc.Span{Start: c.Key, End: c.RangeEnd})
	}
	for _, ops := range [][]*pb.RequestOp{txn.GetSuccess(), txn.GetFailure()} {
		for _, op := range ops {
			get, del := op.GetRequestRange(), op.GetRequestDeleteRange()
			e.add(op.GetRequestPut().GetKey())
			e.addLease(op.GetRequestPut().GetLease(), region)
			e.addSpan(mvcc.Span{Start: get.GetKey(), End: get.GetRangeEnd()})
			e.addSpan(mvcc.Span{Start: del.GetKey(), End: del.GetRangeEnd()})
			e.addTxn(op.GetRequestTxn(), region)
		}
	}
}
