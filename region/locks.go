package region

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"braid/internal/raftid"
	"braid/pd/pdpb"
	"braid/region/regionpb"
)

// lockTable is who may use which keys of a region while attempts over several regions are under
// way (T1, T5). It is pure and belongs to the group's owner; only a leader has anything in it.
//
// An attempt locks everything it needs of a region at once. It is granted when nobody who is in
// front of it is in conflict: holders, and waiters that are older (the oldest first, by the
// transaction's first attempt). Coordinators that wait for others lock region after region in the
// order of keys, and within a region everybody waits for holders or for older attempts only; those
// that lock all regions at the same time are refused where they would wait for another attempt, or
// for a command that waits for one. So nobody waits in a circle. Commands of a single region
// take no locks: they wait while they conflict with a holder, or with a waiter, so that a stream
// of them cannot keep a waiter out; one that has waited long stands back no longer for waiters that
// came after it, and they stand back for it, so that a stream of attempts cannot keep it out either.
// Among waiters and such commands the order is one (see before), so that this makes no circle.
//
// A lock that is only granted is volatile: it ends with the term, with a higher fence (F3), when
// its coordinator gives it up, its coordinator's store falls silent, or after a while. Once its prepare is applied it is in
// the position, and only the decision ends it.
type lockTable struct {
	term    uint64 // whose locks these are; 0 when this replica does not lead
	seq     uint64 // of the last grant
	ended   uint64 // counts the locks that were held and have ended, and the items that were applied
	held    []*lock
	index   lockIndex // of held
	waiting []*lock   // ascending by age, then attempt
}

type lockState uint8

const (
	lockWaiting  lockState = iota
	lockGranted            // the coordinator may read
	lockProposed           // its prepare is in the log, not applied
	lockPrepared           // its prepare is in the position
)

type lock struct {
	attempt pdpb.AttemptID
	age     pdpb.AttemptID // the transaction's first attempt
	owner   raftid.StoreID // of its coordinator; 0 for what was prepared in an earlier term
	spans   []regionpb.LockSpan
	set     spanSet // of spans
	state   lockState
	id      regionpb.LockID
	ticks   int // in this state
	stuck   int // ticks of waiting in which nothing was in flight and the table's ended stayed as below
	ended   uint64
	since   int        // the owner's clock when it was asked for
	heads   bool       // the grant is to say what single keys are
	now     bool       // refused rather than made to wait for others
	renewed bool       // its attempt is a long one (T10)
	fence   pdpb.Fence // under which it was permitted
	refused regionpb.Code
	reply   func(regionpb.LockGrant, error)
	// whole locks the entire region, for split or freeze, or for a freeze of an earlier term.
	whole  bool
	split  *Split
	freeze *freeze
	direct *directPrepare
	ahead  *ReadAhead // the grant waits for it; may be nil
	// attached are the keys of the leases that it ends, from the grant until the answer.
	attached []regionpb.Attachment
}

// conflicts says whether somebody else must not lock spans.
func (l *lock) conflicts(spans []regionpb.LockSpan) bool {
	return l.whole || l.set.conflicts(spans)
}

func (t *lockTable) empty() bool { return len(t.held)+len(t.waiting) == 0 }
func (t *lockTable) len() int    { return len(t.held) + len(t.waiting) }

// contended reports whether an attempt may be waiting for a holder. One that would be refused instead waits only for
// earlier writes, or for the read of its cold keys.
func (t *lockTable) contended() bool {
	return slices.ContainsFunc(t.waiting, func(l *lock) bool { return !l.now })
}

func (t *lockTable) find(attempt pdpb.AttemptID) *lock {
	for _, l := range t.held {
		if l.attempt == attempt {
			return l
		}
	}
	return nil
}

// begin starts a term with the locks of what is prepared: a new leader has them all, because
// everything before its term is applied (E2). Where their coordinators run is not known any more, and
// they may be lost with the leader that was: so it is a quarter of the usual time until pd is asked for
// an abort. What is prepared everywhere is decided long before that.
func (t *lockTable) begin(term uint64, prepared []regionpb.Prepared, l *Limits) {
	t.term = term
	for i := range prepared {
		p := &prepared[i]
		t.hold(&lock{attempt: p.Attempt, spans: p.Locks, set: newSpanSet(p.Locks), whole: pdpb.IsFreeze(p.Participants),
			state: lockPrepared, ticks: l.AbortTicks - max(l.AbortTicks/4, 1)})
	}
}

// takeWaiting removes and returns who waits.
func (t *lockTable) takeWaiting() (waiting []*lock) {
	waiting, t.waiting = t.waiting, nil
	return waiting
}

// end forgets everything and returns who waited: leadership was lost.
func (t *lockTable) end() (waiting []*lock) {
	waiting = t.waiting
	*t = lockTable{seq: t.seq}
	return waiting
}

// fence drops what is not prepared: it was read, or would be prepared, under an older fence, and
// what is in flight is void (F3).
func (t *lockTable) fence(prepared []regionpb.Prepared) {
	t.drop(func(l *lock) bool {
		return !slices.ContainsFunc(prepared, func(p regionpb.Prepared) bool { return p.Attempt == l.attempt })
	})
}

// request makes an attempt wait. One that asks again lost the answer: it gets a new grant, with a
// new number, so that only the newest counts.
func (t *lockTable) request(l *lock) (ok bool) {
	if old := t.find(l.attempt); old != nil {
		if old.state != lockGranted {
			return false // it has been used
		}
		t.release(l.attempt)
	}
	i, again := slices.BinarySearchFunc(t.waiting, l, func(w, l *lock) int {
		return cmp.Or(cmp.Compare(w.age, l.age), cmp.Compare(w.attempt, l.attempt))
	})
	if again {
		return false
	}
	l.set = newSpanSet(l.spans)
	t.waiting = slices.Insert(t.waiting, i, l)
	return true
}

// grantRules are what a table does not know of its region.
type grantRules struct {
	// fence is in force: what was permitted under a lower one is refused (F5).
	fence pdpb.Fence
	// withKeys adds to what ends a lease the keys that the lease has now, and returns them.
	withKeys func([]regionpb.LockSpan) ([]regionpb.LockSpan, []regionpb.Attachment)
	// inFlight says of spans that something that was evaluated before is not numbered yet: what an
	// attempt reads under its locks must be what all of it leaves behind. It ends by itself.
	inFlight func([]regionpb.LockSpan) bool
	quiet    bool // nothing at all is
	// goesFirst says that a command that has waited long, maybe for another attempt, must go before
	// the n-th waiter.
	goesFirst func(spans []regionpb.LockSpan, n int) bool
}

// grant returns the waiters that got their locks, and those that left: because they must not wait for
// others, or because their fence is outdated.
func (t *lockTable) grant(rules grantRules) (granted, refused []*lock) {
	for i := 0; i < len(t.waiting); {
		w := t.waiting[i]
		if w.fence < rules.fence {
			w.refused = regionpb.FenceRaised
			t.waiting = slices.Delete(t.waiting, i, i+1)
			refused = append(refused, w)
			continue
		}
		spans := w.spans
		var keys []regionpb.Attachment
		others := t.inFront(spans, i) || w.whole && len(t.held)+i > 0 // and the keys of its leases need not be looked up
		if !others {
			spans, keys = rules.withKeys(spans)
			others = len(spans) > len(w.spans) && t.inFront(spans[len(w.spans):], i) || rules.goesFirst(spans, i)
			if len(spans) > len(w.spans) && escalated(spans) {
				w.spans, w.set = spans, newSpanSet(spans) // so that writes yield to it while it waits
			}
		}
		if others && w.now {
			w.refused = regionpb.LockBusy
			t.waiting = slices.Delete(t.waiting, i, i+1)
			refused = append(refused, w)
			continue
		}
		if others || w.ahead.running() || w.whole && !rules.quiet || rules.inFlight(spans) {
			i++
			continue
		}
		if len(spans) > len(w.spans) {
			w.spans, w.set = spans, newSpanSet(spans)
		}
		t.waiting = slices.Delete(t.waiting, i, i+1)
		t.seq++
		w.attached, w.ahead = keys, nil
		w.state, w.ticks, w.id = lockGranted, 0, regionpb.LockID{Term: t.term, Seq: t.seq}
		t.hold(w)
		granted = append(granted, w)
	}
	return granted, refused
}

// before returns how many waiters go before a command that came at a time and has waited long: those
// that came before it, and for their sake whoever goes before them, so that it does not wait for one
// that waits for another that waits for it.
func (t *lockTable) before(since int) int {
	for i := len(t.waiting) - 1; i >= 0; i-- {
		if t.waiting[i].since < since {
			return i + 1
		}
	}
	return 0
}

// inFront says whether spans conflict with a holder or with one of the first n waiters.
func (t *lockTable) inFront(spans []regionpb.LockSpan, n int) bool {
	return t.index.conflicts(t.held, spans) || anyConflict(t.waiting[:n], spans)
}

func (t *lockTable) hold(l *lock) {
	t.held = append(t.held, l)
	t.index.add(l)
}

// drop removes the held locks for which ends returns true.
func (t *lockTable) drop(ends func(*lock) bool) {
	t.held = slices.DeleteFunc(t.held, func(l *lock) bool {
		if !ends(l) {
			return false
		}
		t.index.remove(l)
		t.ended++
		return true
	})
}

// release ends a lock that is held.
func (t *lockTable) release(attempt pdpb.AttemptID) {
	if i := slices.IndexFunc(t.held, func(l *lock) bool { return l.attempt == attempt }); i >= 0 {
		t.index.remove(t.held[i])
		t.ended++
		t.held = slices.Delete(t.held, i, i+1)
	}
}

// renew restarts the lifetime of a granted lock.
func (t *lockTable) renew(attempt pdpb.AttemptID) {
	if l := t.find(attempt); l != nil && l.state == lockGranted {
		l.ticks, l.renewed = 0, true
	}
}

// pinned reports whether a long attempt holds a lock that would end with the term.
func (t *lockTable) pinned() bool {
	return slices.ContainsFunc(t.held, func(l *lock) bool { return l.renewed && l.state == lockGranted })
}

// cancel takes back a request that waits.
func (t *lockTable) cancel(attempt pdpb.AttemptID) *lock {
	for i, l := range t.waiting {
		if l.attempt == attempt {
			t.waiting = slices.Delete(t.waiting, i, i+1)
			return l
		}
	}
	return nil
}

// ownedBy returns the attempts whose coordinator ran on a store.
func (t *lockTable) ownedBy(store raftid.StoreID) (list []pdpb.AttemptID) {
	for _, locks := range [2][]*lock{t.held, t.waiting} {
		for _, l := range locks {
			if l.owner == store {
				list = append(list, l.attempt)
			}
		}
	}
	return list
}

// tick lets time pass. It returns the waiters that have waited too long, which leave the table,
// and the prepared attempts of which pd must be asked for an abort (T6). quiet says that no entry in flight
// will end soon: there is none, or a large operation is being applied.
func (t *lockTable) tick(ticks int, quiet bool, l *Limits) (late []*lock, orphans []pdpb.AttemptID) {
	if ticks == 0 {
		return nil, nil
	}
	t.drop(func(x *lock) bool {
		before := x.ticks
		x.ticks += ticks
		switch x.state {
		case lockGranted:
			return x.ticks > l.LockTicksMax
		case lockPrepared:
			if x.ticks/l.AbortTicks > before/l.AbortTicks {
				orphans = append(orphans, x.attempt)
			}
		}
		return false
	})
	t.waiting = slices.DeleteFunc(t.waiting, func(x *lock) bool {
		// Entries in flight end by themselves, however slowly, so only a holder that is stuck makes a split give up early.
		if x.stuck += ticks; !quiet || x.ended != t.ended {
			x.stuck, x.ended = 0, t.ended
		}
		if x.ticks += ticks; x.ticks > l.LockWaitTicksMax || x.whole && x.stuck > l.SplitWaitTicks {
			late = append(late, x)
			return true
		}
		return false
	})
	return late, orphans
}

// String prints who holds and who waits for what, a line for each.
func (t *lockTable) String() string {
	var b strings.Builder
	names := [...]string{"waits", "holds", "proposed", "prepared"}
	for _, l := range append(slices.Clone(t.held), t.waiting...) {
		fmt.Fprintf(&b, "t%d %s", l.attempt, names[l.state])
		if l.whole {
			b.WriteString(" everything")
		}
		for _, s := range l.spans {
			mode := "shared"
			if s.Exclusive {
				mode = "exclusive"
			}
			fmt.Fprintf(&b, " %s %v", mode, &s)
		}
		b.WriteByte('\n')
	}
	return b.String()
}
