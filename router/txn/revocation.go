package txn

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region/regionpb"
)

var (
	// ErrNoHome means that the directory has no region for a lease's record.
	ErrNoHome = errors.New("txn: no region holds the lease record")
	// ErrStalePlan means that a lease may have keys where it is not locked. A new attempt is needed.
	ErrStalePlan = errors.New("txn: the lease is not locked in all of its regions")
)

// LeaseRecords holds records by lease ID. A lease that does not exist is missing or nil.
type LeaseRecords map[int64]*regionpb.LeaseRecord

// Directory returns the regions that overlap a span.
type Directory func(mvcc.Span) []pdpb.Descriptor

// Revocation decides what a Coordinator locks and prepares to revoke leases at one revision.
// It does no I/O: the router and the simulator read for it. Each attempt takes these steps:
//
//	Plan or PlanSpans   before locking: choose the participants
//	Granted             under the locks: decide from the grants alone, or if that fails,
//	Recheck, Delete     decide from the records and keys at a read point (L2)
//	Effects, Records    the changes to prepare
//
// A lease whose record is of another grant than the one named is skipped like one that no longer exists (L7). A lease
// that names no grant is whichever has the ID under the locks: an earlier record may come from a deposed leader.
type Revocation struct {
	Leases []regionpb.LeaseLeft
	// Term, unless 0, restricts the locks on the records to the leader of that term (L5).
	Term uint64
	// ListFull reports whether further deletions are counted instead of listed (T8).
	ListFull func(effects, bytes int) bool

	parts   []RevocationPart
	live    LeaseRecords            // the leases that this attempt revokes
	bulk    []*regionpb.DeleteRange // by participant; counts the keys that are not listed
	effects []regionpb.Effect
	bytes   int // of the listed effects
}

// RevocationPart is a participant and its lock request. A lock on a lease covers its keys.
type RevocationPart struct {
	Region pdpb.Descriptor
	Locks  []regionpb.LockSpan
	Term   uint64
}

// Plan returns the participants in key order (T5), or LeaseNotFound if no lease is left.
func (v *Revocation) Plan(dir Directory, records LeaseRecords) ([]RevocationPart, error) {
	return v.plan(dir, v.matching(records))
}

// PlanSpans is Plan without a read: it assumes that every lease is registered for the spans.
func (v *Revocation) PlanSpans(dir Directory, spans []mvcc.Span) ([]RevocationPart, error) {
	assumed := &regionpb.LeaseRecord{Spans: spans}
	records := make(LeaseRecords, len(v.Leases))
	for _, l := range v.Leases {
		records[l.ID] = assumed
	}
	return v.plan(dir, records)
}

func (v *Revocation) plan(dir Directory, records LeaseRecords) ([]RevocationPart, error) {
	var parts []RevocationPart
	index := map[pdpb.RegionID]int{}
	for _, l := range v.Leases {
		if records[l.ID] == nil {
			continue
		}
		home := dir(mvcc.Key(regionpb.LeasePlace(l.ID)))
		if len(home) == 0 {
			return nil, ErrNoHome
		}
		for _, span := range LeaseSpans(home[0].Span, records[l.ID]) {
			for _, d := range dir(span) {
				if _, ok := index[d.ID]; !ok {
					index[d.ID] = len(parts)
					parts = append(parts, RevocationPart{Region: d})
				}
				p := &parts[index[d.ID]]
				if n := len(p.Locks); n == 0 || p.Locks[n-1].Lease != l.ID {
					p.Locks = append(p.Locks, regionpb.LockSpan{Lease: l.ID, Exclusive: true})
				}
				if d.ID == home[0].ID {
					p.Term = v.Term
				}
			}
		}
	}
	if len(parts) == 0 {
		return nil, regionpb.ErrorOf(regionpb.LeaseNotFound)
	}
	slices.SortFunc(parts, func(a, b RevocationPart) int { return bytes.Compare(a.Region.Span.Start, b.Region.Span.Start) })
	v.parts = parts
	return parts, nil
}

// matching returns the records of the grants to revoke (L7).
func (v *Revocation) matching(records LeaseRecords) LeaseRecords {
	out := make(LeaseRecords, len(records))
	for i := range v.Leases {
		l := &v.Leases[i]
		if rec := records[l.ID]; l.Means(rec) {
			out[l.ID] = rec
		}
	}
	return out
}

// Granted decides from the participants' lock grants. It returns false if they are incomplete or
// suggest a failure, which only a read point can confirm.
func (v *Revocation) Granted(grants []regionpb.LockGrant) bool {
	records := make(LeaseRecords, len(v.Leases))
	keys := 0
	for i := range grants {
		if keys += len(grants[i].Attached); !grants[i].Whole || v.ListFull(keys, 0) {
			return false
		}
		for _, l := range grants[i].Records {
			records[l.ID] = l.Record
		}
	}
	if v.Recheck(records) != nil {
		return false
	}
	for i := range grants {
		for _, k := range grants[i].Attached {
			if v.live[k.Lease] != nil {
				v.effects = append(v.effects, regionpb.Effect{Key: k.Key, Delete: true, Detach: k.Lease})
			}
		}
	}
	return true
}

// Recheck takes the records as read under the locks and discards earlier deletions. It fails with
// LeaseNotFound or ErrStalePlan.
func (v *Revocation) Recheck(records LeaseRecords) error {
	v.live = v.matching(records)
	v.bulk, v.effects, v.bytes = make([]*regionpb.DeleteRange, len(v.parts)), nil, 0
	if len(v.live) == 0 {
		return regionpb.ErrorOf(regionpb.LeaseNotFound)
	}
	locked := make(map[int64][]mvcc.Span, len(v.live))
	for i := range v.parts {
		for _, l := range v.parts[i].Locks {
			locked[l.Lease] = append(locked[l.Lease], v.parts[i].Region.Span)
		}
	}
	for _, l := range v.Leases {
		if rec := v.live[l.ID]; rec != nil && !coversLease(locked[l.ID], l.ID, rec) {
			return fmt.Errorf("%w: lease %x", ErrStalePlan, uint64(l.ID))
		}
	}
	return nil
}

// coversLease reports whether the locked regions hold a lease's record and its registered spans.
func coversLease(locked []mvcc.Span, id int64, rec *regionpb.LeaseRecord) bool {
	locked = mvcc.Union(locked)
	unlocked := func(s mvcc.Span) bool {
		return !s.Empty() && !slices.ContainsFunc(locked, func(l mvcc.Span) bool { return l.Covers(s) })
	}
	return !unlocked(mvcc.Key(regionpb.LeasePlace(id))) && !slices.ContainsFunc(rec.Spans, unlocked)
}

// Live returns the leases whose keys a participant deletes.
func (v *Revocation) Live(part int) (ids []int64) {
	for _, l := range v.parts[part].Locks {
		if v.live[l.Lease] != nil {
			ids = append(ids, l.Lease)
		}
	}
	return ids
}

// Delete adds a key of a live lease; a lease's keys must come in ascending order. It reports whether
// the key starts a bulk effect. After TooLarge, several leases can still be revoked separately: a
// bulk effect cannot interleave their keys.
func (v *Revocation) Delete(part int, lease int64, key []byte) (startsBulk bool, err error) {
	switch full := v.ListFull(len(v.effects), v.bytes); {
	case v.bulk[part] != nil:
		v.bulk[part].Count++
	case full && len(v.live) > 1:
		return false, regionpb.ErrorOf(regionpb.TooLarge)
	case full:
		f := regionpb.BulkDelete(mvcc.Span{Start: bytes.Clone(key), End: v.parts[part].Region.Span.End}, lease, 1)
		v.effects, v.bulk[part] = append(v.effects, f), f.Range
		return true, nil
	default:
		f := regionpb.Effect{Key: key, Delete: true, Detach: lease}
		v.effects = append(v.effects, f)
		v.bytes += f.Size()
	}
	return false, nil
}

// Effects hands over the deletions in key order, which is the order of their events. It keeps no
// reference to them, so call it once per decision.
func (v *Revocation) Effects() []regionpb.Effect {
	effects := v.effects
	v.effects = nil
	slices.SortFunc(effects, func(a, b regionpb.Effect) int { return bytes.Compare(a.Key, b.Key) })
	return effects
}

// Records returns the lease records and registrations that a participant deletes.
func (v *Revocation) Records(part int) (out []regionpb.RecordEffect) {
	span := v.parts[part].Region.Span
	for _, id := range v.Live(part) {
		key := regionpb.RegisteredKey(span.Start, id)
		if span.Contains(regionpb.LeasePlace(id)) {
			key = regionpb.LeaseKey(id)
		}
		out = append(out, regionpb.RecordEffect{Key: key})
	}
	// The engine writes sorted keys faster.
	slices.SortFunc(out, func(a, b regionpb.RecordEffect) int { return a.Key.Compare(b.Key) })
	return out
}

// LeaseSpans returns the ascending, disjoint spans in which a lease may have keys: the region of its
// record and the registered spans (L1).
func LeaseSpans(home mvcc.Span, rec *regionpb.LeaseRecord) []mvcc.Span {
	return mvcc.Union(append([]mvcc.Span{home}, rec.Spans...))
}
