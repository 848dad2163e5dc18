package sim

import (
	"cmp"
	"encoding/binary"
	"errors"
	"math"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/mvcc"
	"braid/pd/order"
	"braid/pd/pdpb"
	"braid/region"
	"braid/region/regionpb"
	"braid/router/txn"
)

// leaseEnd ends a lease, or several whose time is up together, by one command or by an attempt over the
// regions that may have keys of them. The decisions are those of txn.Revocation and txn.Coordinator;
// only their calls and crashes are simulated.
type leaseEnd struct {
	leases []regionpb.LeaseLeft // those that are meant (L7)
	ids    []int64              // of them
	term   uint64
	client bool // asked for it; nobody's time is up
	store  int
	life   uint64
	over   func(error)
	begun  time.Duration

	attempt pdpb.AttemptID
	core    txn.Revocation
	parts   []txn.RevocationPart
	effects []regionpb.Effect    // once evaluated
	grants  []regionpb.LockGrant // of each part, once locked
	c       *txn.Coordinator
	todo    []txn.Action
	tries   int

	want    bool // a read is wanted at point: of the records, and under the locks of the keys as well
	pointed bool
	point   pdpb.ReadPoint
	records txn.LeaseRecords
	keys    map[leaseIn][][]byte
	done    bool
}

// leaseIn is a lease in a region.
type leaseIn struct {
	region pdpb.RegionID
	lease  int64
}

// endsMax bounds the leases that are ended together. In single-group mode, where there are no attempts,
// each ends by itself.
const endsMax = 3

func (c *checker) endLease(e *leaseEnd) {
	e.begun = c.w.now
	for i := range e.leases {
		if c.w.mut.revocation.AnyGrant {
			e.leases[i].Grant = 0
		}
		e.ids = append(e.ids, e.leases[i].ID)
	}
	bulk := c.w.aim.bulk && len(e.leases) == 1
	e.core = txn.Revocation{
		Leases: e.leases, Term: e.term, Mutants: c.w.mut.revocation,
		ListFull: func(int, int) bool { return bulk }, PartBytesMax: math.MaxInt,
	}
	c.leases.ends = append(c.leases.ends, e)
	c.leaseCall(regionpb.ManyLeases(regionpb.LeaseRevoke, slices.Clone(e.leases), e.term), func(_ *pb.TxnResponse, err error) {
		switch {
		case errors.Is(err, regionpb.ErrorOf(regionpb.LeaseSpread)), errors.Is(err, regionpb.ErrorOf(regionpb.Large)):
			c.readForEnd(e)
		case err == nil && len(e.ids) > 1:
			c.w.stats.EndsTogether++
			fallthrough
		default:
			c.ended(e, err)
		}
	})
}

func (c *checker) ended(e *leaseEnd, err error) {
	if e.done {
		return
	}
	e.done = true
	c.leases.ends = slices.DeleteFunc(c.leases.ends, func(x *leaseEnd) bool { return x == e })
	e.over(err)
}

func (c *checker) alive(e *leaseEnd) bool {
	s := c.w.stores[e.store]
	return s.up && s.life == e.life
}

// readForEnd asks for a point; stepEnd reads at it.
func (c *checker) readForEnd(e *leaseEnd) {
	if !c.alive(e) {
		c.ended(e, errLost)
		return
	}
	e.want, e.pointed, e.records, e.keys = true, false, txn.LeaseRecords{}, map[leaseIn][][]byte{}
	c.w.stores[e.store].oracle.ReadPointFunc(func(p pdpb.ReadPoint, err error) {
		if err != nil {
			c.ended(e, err)
			return
		}
		e.pointed, e.point = true, p
	})
}

func (c *checker) stepEnds() {
	for _, e := range slices.Clone(c.leases.ends) {
		switch {
		case e.done:
		case !c.alive(e):
			c.ended(e, errLost)
		case c.w.calm || c.w.chance(2):
			c.stepEnd(e)
		}
	}
}

func (c *checker) stepEnd(e *leaseEnd) {
	for i := range e.parts {
		if c.w.vanished(e.parts[i].Region.ID) {
			c.ended(e, errLost)
			return
		}
	}
	if e.want {
		if e.pointed && c.readEnd(e) {
			e.want = false
			c.haveRead(e)
		}
		return
	}
	if len(e.todo) == 0 {
		return
	}
	if e.client && !c.w.calm && !c.w.quiet && c.w.chance(60) {
		c.ended(e, errLost) // without a word
		return
	}
	do := e.todo[0]
	switch do.Kind {
	case txn.Evaluate:
		e.todo = e.todo[1:]
		// What was granted says as much as what is read under the locks.
		if c.w.chance(4) || !e.core.Granted(e.grants) {
			c.readForEnd(e)
			return
		}
		c.w.stats.ByGrants++
		e.evaluated(nil)
	case txn.AskAbort:
		e.todo = e.todo[1:]
		c.w.stores[e.store].oracle.ProposeFunc(order.Event{Kind: order.EventAbort, Attempt: e.attempt}, func(r order.EventResult, err error) {
			if errors.Is(err, order.ErrAborted) {
				err = regionpb.ErrorOf(regionpb.Aborted)
			}
			e.todo = append(e.todo, e.c.Asked(r.Rev, err)...)
		})
	case txn.Done:
		res := e.c.Result()
		c.w.event("end of leases %v (attempt %d) %v %d %v", e.ids, e.attempt, res.Outcome, res.Rev, res.Err)
		if res.Outcome == txn.Committed {
			c.w.stats.SpreadEnds++
			c.ended(e, nil)
			return
		}
		c.ended(e, errLost)
	default:
		at := c.replicaFor(e.parts[do.Part].Region.ID)
		if at != nil {
			e.todo = e.todo[1:]
			c.callEnd(e, do, at)
		}
	}
}

// readAt reads something of leases in a region, as it is at the point or later: records have no revision,
// and keys are locked.
func (c *checker) readAt(e *leaseEnd, d *pdpb.Descriptor, req regionpb.ReadRequest) (*regionpb.ReadResponse, bool) {
	g := c.readableIn(c.w.anyHost(d.ID), d.ID)
	if g == nil {
		return nil, false
	}
	req.Region, req.Epoch, req.Cut, req.Span = g.id, 1, e.point.Cut, d.Span
	resp, err := g.replica.TryRead(&req)
	var re *regionpb.Error
	switch {
	case err == nil:
		return resp, true
	case errors.As(err, &re) && re.Code == regionpb.Compacted:
		c.readForEnd(e)
	case errors.As(err, &re) && re.Code == regionpb.EpochMismatch:
		if e.c != nil { // its locks have run out, and the region was split
			e.want = false
			e.todo = append(e.todo, e.c.Evaluated(nil, err)...)
		}
	case !errors.As(err, &re) || re.Code != regionpb.NotComplete:
		c.w.fail("end of leases %v, region %v: %v", e.ids, d, err)
	}
	return nil, false
}

// readEnd reads what is missing and says whether everything is there.
func (c *checker) readEnd(e *leaseEnd) bool {
	for len(e.records) < len(e.ids) {
		var ids []int64 // of one region
		var home *pdpb.Descriptor
		for _, id := range e.ids {
			at := c.w.regionAt(regionpb.LeasePlace(id))
			if _, ok := e.records[id]; !ok && (home == nil || home == at) {
				home, ids = at, append(ids, id)
			}
		}
		resp, ok := c.readAt(e, home, regionpb.ReadRequest{Leases: true, Of: ids})
		if !ok {
			return false
		}
		for _, id := range ids[:resp.Count] {
			e.records[id] = nil
		}
		for _, x := range resp.KVs {
			id := int64(binary.BigEndian.Uint64(x.Key))
			rec, err := regionpb.DecodeLeaseRecord(x.Value)
			if err != nil {
				c.w.fail("record of lease %d: %v", id, err)
				return false
			}
			e.records[id] = rec
		}
	}
	if e.c == nil {
		return true
	}
	for i := range e.parts {
		p := &e.parts[i]
		var rest []int64
		for _, l := range p.Locks {
			rest = append(rest, l.Lease)
		}
		for len(rest) > 0 {
			if _, ok := e.keys[leaseIn{p.Region.ID, rest[0]}]; ok || e.records[rest[0]] == nil {
				rest = rest[1:]
				continue
			}
			resp, ok := c.readAt(e, &p.Region, regionpb.ReadRequest{Of: rest})
			n := 1
			if ok && resp.Count == 0 { // more than a reply holds
				resp, ok = c.readAt(e, &p.Region, regionpb.ReadRequest{Lease: rest[0]})
			} else if ok {
				n = int(resp.Count)
			}
			if !ok {
				return false
			}
			for _, id := range rest[:n] {
				e.keys[leaseIn{p.Region.ID, id}] = nil
			}
			for _, x := range resp.KVs {
				at := leaseIn{p.Region.ID, cmp.Or(x.Lease, rest[0])}
				e.keys[at] = append(e.keys[at], x.Key)
			}
			rest = rest[n:]
		}
	}
	return true
}

// haveRead passes a finished read to the revocation: the first one plans, the one under the locks decides.
func (c *checker) haveRead(e *leaseEnd) {
	if e.c != nil {
		e.evaluated(e.decide())
		return
	}
	var err error
	e.parts, err = e.core.Plan(func(s mvcc.Span) []pdpb.Descriptor {
		return slices.DeleteFunc(slices.Clone(c.w.regions), func(d pdpb.Descriptor) bool { return s.Intersect(d.Span).Empty() })
	}, e.records)
	switch {
	case errors.Is(err, regionpb.ErrorOf(regionpb.LeaseNotFound)):
		c.ended(e, nil)
	case err != nil:
		c.w.fail("failed to plan the revocation of leases %v: %v", e.ids, err)
	default:
		e.grants = make([]regionpb.LockGrant, len(e.parts))
		e.attempt = c.newAttempt()
		e.c = c.coordinator(len(e.parts), c.w.chance(2))
		e.todo = e.c.Start()
	}
}

func (e *leaseEnd) decide() error {
	if err := e.core.Recheck(e.records); err != nil {
		return err
	}
	for i := range e.parts {
		for _, id := range e.core.Live(i) {
			for _, key := range e.keys[leaseIn{e.parts[i].Region.ID, id}] {
				if _, err := e.core.Delete(i, id, key); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

func (e *leaseEnd) evaluated(err error) {
	e.effects = e.core.Effects()
	e.todo = append(e.todo, e.c.Evaluated(slices.Repeat([]bool{true}, len(e.parts)), err)...)
}

func (c *checker) callEnd(e *leaseEnd, do txn.Action, at *store) {
	p := &e.parts[do.Part]
	d := &p.Region
	r := at.groups[d.ID].replica
	call := &txnCall{store: at.i}
	switch do.Kind {
	case txn.Lock:
		end := func(g regionpb.LockGrant, err error) {
			c.calledBack(call)
			switch {
			case e.done:
			case errors.Is(err, regionpb.ErrorOf(regionpb.NotLeader)) && e.tries < lockTriesMax:
				e.tries++
				e.todo = append(e.todo, do)
			default:
				e.grants[do.Part] = g
				e.todo = append(e.todo, e.c.Locked(do.Part, g.ID, err)...)
			}
		}
		call.fail = func(err error) { end(regionpb.LockGrant{}, err) }
		c.txns.calls = append(c.txns.calls, call)
		l := &region.Lock{Attempt: e.attempt, Age: e.attempt, Owner: storeID(e.store), Epoch: d.Epoch, Now: e.c.Eager(), Fence: pdpb.AnyFence, Reply: end}
		l.Spans, l.Term = p.Locks, p.Term
		r.Lock(l)
	case txn.Prepare:
		end := func(rev mvcc.Revision, err error) {
			c.calledBack(call)
			if !e.done {
				e.todo = append(e.todo, e.c.Prepared(do.Part, rev, err)...)
			}
		}
		call.fail = func(err error) { end(0, err) }
		c.txns.calls = append(c.txns.calls, call)
		r.Prepare(&region.Prepare{Request: e.prepareOf(do.Part), Reply: end})
	case txn.Release:
		r.Release(e.attempt)
	}
}

// prepareOf returns a participant's share of the revocation.
func (e *leaseEnd) prepareOf(part int) *regionpb.PrepareRequest {
	d := &e.parts[part].Region
	req := &regionpb.PrepareRequest{Region: d.ID, Attempt: e.attempt, Lock: e.c.LockID(part), Records: e.core.Records(part)}
	for i := range e.parts {
		req.Participants = append(req.Participants, e.parts[i].Region.ID)
	}
	slices.Sort(req.Participants)
	sub := int64(0)
	for _, f := range e.effects {
		if d.Span.Contains(f.Key) {
			req.Effects, req.Subs = append(req.Effects, f), append(req.Subs, sub)
		}
		sub += f.Events()
	}
	return req
}

// newAttempt is an attempt id that nobody has.
func (c *checker) newAttempt() pdpb.AttemptID {
	c.txns.attempts++
	return c.txns.attempts
}
