package region

import (
	"slices"
	"sort"

	"braid/pd/pdpb"
	"braid/raftstore"
)

// EarlyOrder is a local leader of pd, which can order an entry while it is being replicated. Any goroutine may call it.
type EarlyOrder interface {
	// EarlyGroup returns pd's configuration, or nil if it is not led here or takes no early parts.
	EarlyGroup() *pdpb.Descriptor
	// OfferEarly takes a report through the last appended entry.
	OfferEarly(pdpb.Report)
	// AwaitCut returns true if an early cut is in flight. The region then gets a turn before the next is proposed.
	AwaitCut(pdpb.RegionID) bool
}

// All regions wait for the entries of an early cut, so a region offers only what will commit about as soon as the cut.
const earlyEntriesMax = 8

// earlyBytesMax returns how many bytes of so many writes may be offered. A batch may be larger than one write only while
// the processors limit the store. It then saves a round, whereas on a full link it would delay the other regions.
func (ld *leader) earlyBytesMax(writes int) int {
	if writes < 2 || ld.cfg.ShortOfCPU == nil || !ld.cfg.ShortOfCPU() {
		return ld.lim.EarlyBytesMax
	}
	return min(writes*ld.lim.EarlyBytesMax, ld.lim.EarlyBatchBytesMax)
}

// coupleEarly reports whether what this turn has proposed is to be offered as an early part (Y1). If so, pd's turn
// follows this one.
func (ld *leader) coupleEarly(h raftstore.Handle) bool {
	list := ld.inflight.list
	if h.LastIndex() <= ld.log.Last() || len(list) == 0 || len(list) > earlyEntriesMax || list[len(list)-1].index <= ld.log.Last() {
		return false
	}
	writes := 0
	for _, p := range list {
		if len(p.cmds)+len(p.prepares) == 0 {
			return false
		}
		writes += len(p.cmds) + len(p.prepares)
	}
	if ld.inflight.bytes > ld.earlyBytesMax(writes) || !ld.failsWithPD(h) {
		return false
	}
	h.Couple()
	// The other participants get their prepares at the same moment, and can share the sync (Y8).
	if participants := list[len(list)-1].participants; len(participants) <= earlyEntriesMax {
		h.Summon(slices.DeleteFunc(slices.Clone(participants), func(id pdpb.RegionID) bool { return id == ld.id }))
	}
	return true
}

// failsWithPD reports whether this region fails only together with pd: it has the same leader and voters, and those keep
// up (Y1).
func (ld *leader) failsWithPD(h raftstore.Handle) bool {
	if ld.cfg.Early == nil || ld.log.OrdersItself() {
		return false
	}
	pd := ld.cfg.Early.EarlyGroup()
	return pd != nil && pd.SameVoters(&ld.pos().Descriptor) && h.VotersKeepUp()
}

// awaitsCut reports whether the queue waits for the cut in flight. Its writes need the next cut anyway. Proposed now,
// they would take a sync and a batch of their own, which that cut might have to wait for (Y8).
func (ld *leader) awaitsCut(h raftstore.Handle) bool {
	if len(ld.queue) == 0 || ld.clock-ld.queue[0].since >= gatherTicksMax {
		return false
	}
	return ld.queueIsSmall() && ld.failsWithPD(h) && ld.cfg.Early.AwaitCut(ld.id)
}

// queueIsSmall reports whether the queue has at most half of the bytes that may be offered.
func (ld *leader) queueIsSmall() bool {
	room := ld.earlyBytesMax(len(ld.queue)) / 2
	for _, w := range ld.queue {
		room -= w.size
		if room < 0 {
			return false
		}
	}
	return true
}

// offerEarly offers pd the entries that coupleEarly has chosen, now that they are appended.
func (a *applier) offerEarly() {
	if part, ok := a.in.earlyPart(); ok {
		a.cfg.Early.OfferEarly(part)
	}
}

// earlyPart returns a report through the last appended entry, unless an entry that is not yet ordered may change the
// directory. Seals count only if they are committed: pd forgets their items (P4).
func (in *Intake) earlyPart() (pdpb.Report, bool) {
	rep := pdpb.Report{
		Region: in.desc.ID, Incarnation: in.desc.Incarnation,
		From: in.upto, Upto: in.upto, UptoTerm: in.uptoTerm, Cum: in.cum, Sealed: in.sealed,
	}
	for i := in.head; i < len(in.window); i++ {
		e := &in.window[i]
		if !pdpb.KeepDirectory(e.facts) || e.peers != nil {
			return pdpb.Report{}, false
		}
		if e.index <= in.committed {
			rep.Sealed = max(rep.Sealed, e.sealMax)
		}
		e.addTo(&rep)
	}
	return rep, rep.Upto > in.committed
}

// committedLog is what a replica knows for certain about its log.
type committedLog struct {
	incarnation    uint32
	applied        uint64
	upto, uptoTerm uint64
	// ends has the last committed entry of each term, from the applied one on.
	ends []termEnd
}

type termEnd struct{ index, term uint64 }

// describe updates l.
func (in *Intake) describe(l *committedLog) {
	l.incarnation, l.applied, l.upto, l.uptoTerm = in.desc.Incarnation, in.index, in.upto, in.uptoTerm
	l.ends = append(l.ends[:0], termEnd{in.index, in.term})
	through := min(in.committed, in.Last())
	for rest := in.window[in.head:][:max(through, in.index)-in.index]; len(rest) > 0; {
		n := sort.Search(len(rest), func(i int) bool { return rest[i].term > rest[0].term })
		l.ends, rest = append(l.ends, termEnd{rest[n-1].index, rest[n-1].term}), rest[n:]
	}
}

// fate tells what became of an entry that is not silent (Y6). Holding it, or another one in its place, proves nothing
// until that is committed: a later leader may replace either.
func (l *committedLog) fate(e pdpb.EntryID) pdpb.Fate {
	if len(l.ends) == 0 || e.Incarnation != l.incarnation {
		return pdpb.FateUnknown
	}
	if e.Index <= l.applied {
		switch {
		case l.upto < e.Index: // a silent entry took its place
			return pdpb.FateLost
		case l.uptoTerm == e.Term:
			return pdpb.FateCommitted
		}
		return pdpb.FateUnknown // a later cut has been applied, so the caller is behind
	}
	for _, end := range l.ends {
		switch {
		case e.Index <= end.index && e.Term == end.term:
			return pdpb.FateCommitted
		case e.Index <= end.index, e.Term < end.term:
			return pdpb.FateLost
		}
	}
	return pdpb.FateUnknown
}

// Fate implements order.ReportSource.
func (m *mailbox) Fate(e pdpb.EntryID) pdpb.Fate {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.mu.log.fate(e)
}
