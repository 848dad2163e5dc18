package region

import (
	"slices"

	"braid/mvcc"
	"braid/region/regionpb"
)

// leadLeases starts the lease timers once in each term, when the records of all earlier terms are applied. Later calls
// report the inherited revocations that have been decided. They must follow Observer.Leases, which reports the leases
// that have ended.
func (ld *leader) leadLeases() {
	if ld.ev.leases.term == ld.role.Term {
		ld.ev.leases.doubt.narrow(ld.pos().Prepared, ld.cfg.Observer.LeasesInDoubt)
		return
	}
	if Frozen(ld.pos()) != 0 {
		return // the merged region may use this term too, and would accept its expiries (M8)
	}
	ld.ev.leases.begin(ld.role.Term)
	ld.ev.leases.doubt.set(ld.pos().Prepared, ld.cfg.Observer.LeasesInDoubt)
	if f := ld.cfg.Observer.LeaseTerm; f != nil {
		f(ld.role.Term)
	}
}

// endLeases stops the lease timers.
func (ld *leader) endLeases() {
	if ld.ev.leases.term == 0 {
		return
	}
	ld.ev.leases.begin(0)
	if f := ld.cfg.Observer.LeaseTerm; f != nil {
		f(0)
	}
	ld.ev.leases.doubt.set(nil, ld.cfg.Observer.LeasesInDoubt)
}

// leaseLocks returns the leases that a command uses.
func leaseLocks(l *regionpb.LeaseCommand) []regionpb.LockSpan {
	list := []regionpb.LockSpan{{Lease: l.ID, Exclusive: l.Op != regionpb.LeaseAttach}}
	for i := range l.More {
		list = append(list, regionpb.LockSpan{Lease: l.More[i].ID, Exclusive: true})
	}
	return list
}

// withKeys extends exclusive locks on leases to the leases' current keys, and also returns those keys. They must not
// change once the lock is granted. The holder acts on applied state, so a key that is being detached still counts, and
// its pending version makes the lock wait. Too many keys are replaced by a lock on all keys (T8).
func (ld *leader) withKeys(spans []regionpb.LockSpan) ([]regionpb.LockSpan, []regionpb.Attachment) {
	var ids []int64
	for i := range spans {
		if spans[i].Lease != 0 && spans[i].Exclusive {
			ids = append(ids, spans[i].Lease)
		}
	}
	if len(ids) == 0 || escalated(spans) {
		return slices.Clip(spans), nil
	}
	most, bytesMax := ld.lim.BulkKeys*min(len(ids), leasesCountedMax)+1, ld.lim.BulkBytes
	keys := ld.ev.attached(ids, true, most, bytesMax)
	out := append(make([]regionpb.LockSpan, 0, len(spans)+len(keys)), spans...)
	size := 0
	for i := range keys {
		out = append(out, regionpb.LockSpan{Span: mvcc.Key(keys[i].Key), Exclusive: true})
		size += len(keys[i].Key)
	}
	if len(keys) >= most || size > bytesMax {
		return append(slices.Clip(spans), regionpb.LockSpan{Exclusive: true}), nil
	}
	return out, keys
}

// leasesCountedMax is how many leases of one lock add to the keys that it may list.
const leasesCountedMax = 8

// escalated reports whether withKeys has added the lock on all keys. No key is empty.
func escalated(spans []regionpb.LockSpan) bool {
	n := len(spans)
	return n > 1 && spans[0].Lease != 0 && spans[0].Exclusive && spans[n-1].Lease == 0 && len(spans[n-1].Span.Start) == 0
}

// granted returns the response to a lock request. For a revocation it includes the leases' records and keys in this
// region, if they fit. They are final: the lock has waited for all writes to them, and keeps out later ones.
func (ld *leader) granted(l *lock) regionpb.LockGrant {
	g := regionpb.LockGrant{ID: l.id}
	keys := l.attached
	l.attached = nil
	ends := false
	var list []regionpb.LeaseLeft
	for i := range l.spans {
		if x := &l.spans[i]; x.Lease != 0 && x.Exclusive {
			ends = true
			if ld.pos().Descriptor.Span.Contains(regionpb.LeasePlace(x.Lease)) {
				list = append(list, regionpb.LeaseLeft{ID: x.Lease})
			}
		}
	}
	if !ends {
		if l.heads {
			g.Heads = ld.ev.heads(l.spans, ld.lim.ReadKeysMax)
		}
		return g
	}
	if len(list)+len(keys) > ld.lim.ReadKeysMax || escalated(l.spans) {
		return g
	}
	size := 0
	for i := range keys {
		size += len(keys[i].Key)
	}
	if size > ld.lim.ReadBytesMax {
		return g
	}
	g.Whole, g.Attached = true, keys
	for i, rec := range ld.ev.leaseRecords(list) {
		if rec != nil {
			g.Records = append(g.Records, regionpb.Lease{ID: list[i].ID, Record: &regionpb.LeaseRecord{Grant: rec.Grant, Spans: rec.Spans}})
		}
	}
	return g
}

// leasePending reports whether a pending write changes a lease's record, registration or keys. The keys matter only to an
// exclusive lock. Puts do not yield to a shared one, so a stream of them would starve it.
func (o *overlay) leasePending(start []byte, id int64, exclusive bool) bool {
	if exclusive && o.leased.pending(id) {
		return true
	}
	for _, k := range [...]mvcc.RecordKey{regionpb.LeaseKey(id), regionpb.RegisteredKey(start, id)} {
		if _, ok := o.records.get(k); ok {
			return true
		}
	}
	return false
}
