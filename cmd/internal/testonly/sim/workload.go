package sim

import (
	"fmt"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// The requests here go through a router. They are valid for the gateway: no branch writes a key twice.

// routedMax bounds the open requests other than cross-region writes and the ends of leases.
const routedMax = 8

// startRouted sends a transaction of one block, a range or a transaction that only reads.
func (c *checker) startRouted() {
	w := c.w
	s := w.anyStore()
	if !s.up || c.openRequests(false) >= routedMax {
		return
	}
	switch x := w.rng.IntN(8); {
	case w.aim.firstPuts:
		c.routeLeasedPut(s)
	case x < 5:
		c.routeOp(s, c.blockOp(s, c.randomBlock()), false)
	case x < 7:
		o := c.newOp(s)
		o.plain = c.randomRange()
		if o.plain.Serializable = w.chance(4); !o.plain.Serializable && o.sentRev > 0 && w.chance(4) {
			o.plain.Revision = 1 + w.rng.Int64N(int64(o.sentRev))
		}
		o.txn = &pb.TxnRequest{Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestRange{RequestRange: o.plain}}}}
		w.stats.Ranges++
		c.routeOp(s, o, false)
	default:
		o := c.newOp(s)
		o.txn = &pb.TxnRequest{}
		for _, k := range c.randomKeys(false) {
			o.txn.Compare, o.txn.Success = append(o.txn.Compare, c.unmodified(k)), append(o.txn.Success, getOp(key(k)))
		}
		o.txn.Failure = []*pb.RequestOp{{Request: &pb.RequestOp_RequestRange{RequestRange: c.randomRange()}}}
		c.routeOp(s, o, false)
	}
}

// plainPut asks for no previous value, so that it can be part of a direct attempt.
func plainPut(key, value []byte) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: key, Value: value}}}
}

// routeLeasedPut uses a recent lease, for which few regions are registered. It may have ended meanwhile.
func (c *checker) routeLeasedPut(s *store) {
	leases := slices.DeleteFunc(slices.Clone(c.leases.all), func(l *lease) bool { return !l.acked || l.home() || c.leases.byID[l.id] != l })
	if len(leases) == 0 {
		return
	}
	o := c.newOp(s)
	o.key = c.w.rng.IntN(c.w.cfg.Regions * keysPerRegion)
	o.txn = &pb.TxnRequest{Success: []*pb.RequestOp{plainPut(key(o.key), o.value)}}
	o.attach(pick(c.w, leases[max(len(leases)-leasesMax, 0):]))
	c.routeOp(s, o, false)
}

func (c *checker) randomRange() *pb.RangeRequest {
	w, keys := c.w, c.w.cfg.Regions*keysPerRegion
	from, to := w.rng.IntN(keys), w.rng.IntN(keys)
	r := &pb.RangeRequest{Key: key(min(from, to)), RangeEnd: key(max(from, to) + 1)}
	if r.CountOnly = w.chance(5); !r.CountOnly && w.chance(3) {
		r.Limit = 1 + w.rng.Int64N(6)
	}
	return r
}

// randomKeys returns up to three keys, or all keys of up to three blocks, in order.
func (c *checker) randomKeys(wide bool) (keys []int) {
	w := c.w
	for range 2 + w.rng.IntN(2) {
		r := w.rng.IntN(w.cfg.Regions)
		if w.rng.IntN(100) < w.aim.hot {
			r = w.rng.IntN(min(2, w.cfg.Regions))
		}
		switch k := r * keysPerRegion; {
		case wide:
			keys = append(keys, k, k+1, k+2, k+3)
		case w.rng.IntN(100) < w.aim.hot:
			keys = append(keys, k)
		default:
			keys = append(keys, k+w.rng.IntN(keysPerRegion))
		}
	}
	slices.Sort(keys)
	return slices.Compact(keys)
}

// unmodified is a compare that holds unless the key was modified just now, or will be before it is evaluated.
func (c *checker) unmodified(k int) *pb.Compare {
	return &pb.Compare{Key: key(k), Target: pb.Compare_MOD, Result: pb.Compare_LESS,
		TargetUnion: &pb.Compare_ModRevision{ModRevision: int64(c.mark.Rev) + 1 - c.w.rng.Int64N(3)}}
}

// startTxn sends a transaction that may write, over keys of at least two blocks.
func (c *checker) startTxn() {
	w := c.w
	s := w.anyStore()
	if !s.up || c.openRequests(true) >= w.aim.live || w.cfg.Regions < 2 {
		return
	}
	wide := w.rng.IntN(100) < w.aim.wide
	keys := c.randomKeys(wide)
	if keys[0]/keysPerRegion == keys[len(keys)-1]/keysPerRegion {
		return
	}
	var reads, writes []int
	for _, i := range w.rng.Perm(len(keys)) {
		if wide || w.rng.IntN(100) < w.aim.writes {
			writes = append(writes, keys[i])
		} else {
			reads = append(reads, keys[i])
		}
	}
	o := c.newOp(s)
	switch {
	case wide && w.aim.bulk:
		o.txn = c.clearingTxn(o, keys)
	case len(writes) > 0 && (w.aim.direct && !w.chance(5) || w.chance(3)):
		o.txn = c.comparingTxn(o, reads, writes)
	default:
		o.txn = c.readingTxn(o, reads, writes)
	}
	if l := c.liveLease(); !(wide && w.aim.bulk) && l != nil && !l.home() && w.chance(2) {
		o.attach(l)
	}
	c.routeOp(s, o, true)
}

func blindPut(k int, value []byte) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: key(k), Value: value}}}
}

// comparingTxn only compares and puts. A direct attempt can execute it, and the lock grants suffice to evaluate it.
func (c *checker) comparingTxn(o *op, reads, writes []int) *pb.TxnRequest {
	t := &pb.TxnRequest{}
	for _, k := range reads {
		t.Compare = append(t.Compare, c.unmodified(k))
	}
	for _, k := range writes {
		if t.Success = append(t.Success, blindPut(k, o.value)); c.w.chance(4) {
			t.Compare = append(t.Compare, c.unmodified(k))
		}
	}
	if c.w.chance(2) {
		t.Failure = []*pb.RequestOp{blindPut(writes[0], o.value)}
	}
	return t
}

// readingTxn responds with all that it has read, some of it as ranges.
func (c *checker) readingTxn(o *op, reads, writes []int) *pb.TxnRequest {
	w, t := c.w, &pb.TxnRequest{}
	for _, k := range reads {
		if w.chance(4) {
			t.Success = append(t.Success, rangeOp(key(k), key(k+1+w.rng.IntN(keysPerRegion))))
		} else {
			t.Success = append(t.Success, getOp(key(k)))
		}
	}
	for _, k := range writes {
		if w.chance(8) {
			t.Success = append(t.Success, deleteOp(key(k)))
		} else {
			t.Success = append(t.Success, putOp(key(k), o.value))
		}
	}
	if len(writes) == 0 { // deleting a key that never exists makes it lock what it reads
		t.Success = append(t.Success, deleteOp(fmt.Appendf(nil, "%s/%d", key(reads[0]), o.id)))
	}
	w.rng.Shuffle(len(t.Success), func(i, j int) { t.Success[i], t.Success[j] = t.Success[j], t.Success[i] })
	return t
}
