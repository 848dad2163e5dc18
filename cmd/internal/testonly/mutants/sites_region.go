package main

var regionSites = []site{
	// E1: an entry is proposed a turn after its evaluation, and is valid at any index and term.
	{"forward", "region/leader.go", "leader", field("held *heldProposal")},
	{"forward", "region/leader.go", "work", first("ld.proposeHeld(h)")},
	{"forward", "region/leader.go", "stop", after("ld.abandonProposals()", "if ld.held != nil { ld.held.p.fail(regionpb.ErrorOf(regionpb.Unknown)) }")},
	{"forward", "region/propose.go", "", declare(heldProposal)},
	{"forward", "region/propose.go", "propose", after("data := ", "ld.hold(p, e, data); return true")},
	{"forward", "region/propose.go", "proposeQueue", and("!ld.gathering()", "ld.held == nil")},
	{"forward", "region/propose.go", "sealIdle", and("ld.sealed < ld.pos().Item", "ld.held == nil")},
	{"forward", "region/prepare.go", "proposePrepares", first("if ld.held != nil { return 0 }")},
	{"forward", "region/split.go", "proposeSplit", or("ld.changingPeers()", "ld.held != nil")},
	{"forward", "region/intake.go", "summarise", never("s.Term != info.term || s.Index != info.index")},
	// E2: a leader evaluates before the entry that opens its term is applied.
	{"evalearly", "region/leader.go", "mayEvaluate", always("ld.pos().Index >= ld.role.Open")},
	// E2: a leader trusts the versions that it cached in earlier terms.
	{"recentstays", "region/replica.go", "setRole", after("r.useRecent(r.cfg.Recent.begin())", "r.useRecent(recentTerm{table: r.cfg.Recent})")},
	// E3: a split takes no lock.
	{"splitnofence", "region/split.go", "takeSplit", instead("if !ld.locks.request(", "ld.proposeSplit(ld.handle, l)")},
	{"splitnofence", "region/leader.go", "leader", field("handle raftstore.Handle")},
	{"splitnofence", "region/prepare.go", "serveTxns", first("ld.handle = h")},
	// E7: metadata that was read ahead is cached although its key has changed since.
	{"aheadunreserved", "region/recent.go", "fill", always("i >= 0 && set[i].ticket == r.ticket")},
	// E7: a value that was read ahead counts for whichever version is the newest.
	{"aheadanyvalue", "region/readahead.go", "readEarlier", before("return p, ok", "return p, ok")},

	// O1: an item is applied by its index alone.
	{"commitfromitem", "region/intake.go", "Next", never("it.Upto > in.committed")},
	{"commitfromitem", "region/intake.go", "Next", skip("if last.term != it.UptoTerm")},
	// O2: entries that only seal are reported and ordered.
	{"sealping", "region/intake.go", "summarise", never("s.Silent()")},
	// O4: a seal that did not fit is not read from the log again.
	{"nosealreload", "region/seals.go", "reloadSeals", first("return nil")},
	// P2: a report begins at the applied index instead of the end of the last item.
	{"fromidx", "region/report.go", "Report", before("key := ", "rep.From = in.index")},
	// P4: reports include seals that are not committed.
	{"sealuncommitted", "region/report.go", "Report", before("key := ", "rep.Sealed = max(rep.Sealed, in.SealedInLog())")},
	// Y6: a replica that is asked about an entry treats its whole log as committed.
	{"fatefromlog", "region/early.go", "describe", after("through := ", "through = in.Last()")},

	// S1: a read needs the mark's revision, but not its cut.
	{"lrev", "region/reader.go", "completeFor", cond("mark.Cut >= req.Cut", "mark.Rev >= req.Rev")},
	// S1: a leader answers ReadIndex without asking a quorum.
	{"onenoquorum", "region/readindex.go", "serveReadIndex", after("ri.ctx = readIndexContext(", "if r.role.Leading { ri.answered([]raft.ReadState{{RequestCtx: ri.ctx}}); return }")},
	// X4: a read checks ownership only before it starts.
	{"noownerrecheck", "region/read.go", "readNow", never("lost != nil")},

	// D1: the position lacks the placement machine's state.
	{"onenometa", "region/apply.go", "writePosition", never("a.cfg.Meta != nil")},
	{"onenometa", "region/convert.go", "loadMachine", never("!HoldsMachine(p)")},
	// D1: snapshots lack the cumulative count.
	{"snapnocum", "region/snapshot.go", "source", before("conf, err := ", "p.Cum = 0")},
	// D1: snapshots lack what is prepared.
	{"snapnoprep", "region/snapshot.go", "source", before("conf, err := ", "p.Prepared = nil")},
	// C1: readers learn a snapshot's floor after they see its state.
	{"snapfloorlate", "region/snapshot.go", "Install", instead("s.pos.Floor = ", "s.pos.Floor = max(s.pos.Floor, s.r.Applied().Floor)")},
	// D6: the log is truncated to the applied position instead of the flushed one.
	{"truncapplied", "region/replica.go", "truncate", first("durable = r.applier.position().Index")},
	// R1: each region numbers its events of a transaction from zero.
	{"localordinals", "region/apply_txn.go", "applyDecisions", value("p.Subs", "nil")},

	// F3: a raised fence leaves the locks that are granted but not prepared.
	{"fencekeepslocks", "region/locks.go", "fence", before("return !slices.ContainsFunc(", "if l.state == lockGranted { return false }")},
	// F5: a write that was permitted under an old fence is evaluated.
	{"nofencecheck", "region/draft.go", "handle", never("w.Fence < d.resolved.Fence")},
	// F5: an attempt that was permitted under an old fence gets its locks.
	{"nolockfence", "region/locks.go", "grant", never("w.fence < rules.fence")},

	// T1: a prepare needs no lock.
	{"nolockcheck", "region/prepare.go", "proposePrepares", after("l := ld.locks.find(", inventLock)},
	// T10: a prepare under a new id needs no lock.
	{"renameanylock", "region/prepare.go", "proposePrepares", after("l := ld.locks.find(", "if q.Request.LockedAs != 0 { "+inventLock+" }")},
	// T5: a command that has waited long goes before attempts that have waited longer.
	{"lockagedfirst", "region/prepare.go", "waitersBefore", before("return ld.locks.before(", "return 0")},
	// T5: a lock is granted although older attempts wait for its keys.
	{"lockanyage", "region/locks.go", "grant", cond("t.inFront(spans, i)", "t.inFront(spans, 0)")},
	{"lockanyage", "region/locks.go", "grant", cond("len(t.held)+i > 0", "len(t.held) > 0")},
	{"lockanyage", "region/locks.go", "grant", cond("t.inFront(spans[len(w.spans):], i)", "t.inFront(spans[len(w.spans):], 0)")},
	// T7: a participant prepares although its compare fails.
	{"directnofallback", "region/direct.go", "evaluatePuts", never("!c.tmpl.resp.Succeeded")},
	// T8: the keys of a large lease are not locked.
	{"noescalation", "region/lead_lease.go", "withKeys", value("regionpb.LockSpan{Exclusive: true}", "regionpb.LockSpan{Span: mvcc.Span{End: []byte{0}}, Exclusive: true}")},
	// T9: an interrupted sweep ignores its cursor.
	{"sweepfromstart", "region/sweep.go", "beginSweep", never("a.pos.Sweep != nil")},
	// T9: a revision is readable during its sweep.
	{"sweepresolves", "region/sweep.go", "beginSweep", before("a.mark.Rev = ", "before = it.Last()")},
	// T9: watchers are not sent to history after a sweep.
	{"sweepunannounced", "region/applypass.go", "commit", never("a.cfg.Observer.Swept != nil")},
	// S7: cached key counts survive a large deletion.
	{"sweepkeepscounts", "region/tally.go", "invalidateCounts", first("return")},

	// L1: a lease's record names only one region.
	{"leaseonespan", "region/eval_lease.go", "runLease", instead("if rec.AddSpan(", "if rec.AddSpan(l.Span) { rec.Spans = rec.Spans[:1]; e.setRecord(regionpb.LeaseKey(l.ID), rec.Append(nil)) }")},
	// L1: records do not learn of keys that a split has moved to another region.
	{"splitleases", "region/split.go", "partLeases", skip("if err := a.addSpan(")},
	// L2: puts do not lock their leases.
	{"leasenolock", "region/prepare.go", "blocked", after("spans := ", "if w.Txn != nil { spans = slices.DeleteFunc(slices.Clone(spans), func(s regionpb.LockSpan) bool { return s.Lease != 0 }) }")},
	// L3: a revocation that locks a lease leaves its tokens valid.
	{"leasetokens", "region/prepare.go", "grantLocks", skip("ld.ev.leases.revokeToken(")},
	// L3: keys are attached before the region is registered.
	{"leaseattachfirst", "region/eval_lease.go", "checkLease", before("if !e.leases.valid(", "return nil")},
	// L5: an expiry that was decided in one term is accepted in another.
	{"leaseanyterm", "region/eval_lease.go", "runLease", never("l.Term != e.leases.term")},
	{"leaseanyterm", "region/prepare.go", "takeLock", never("q.Term != ld.role.Term")},
	// L5: a new leader renews a lease whose expiry is prepared.
	{"leasenodoubt", "region/lead_lease.go", "leadLeases", skip("ld.ev.leases.doubt.set(")},
	// L13: the record's region does not check that all registered spans take part.
	{"directanyspans", "region/direct.go", "recordsFit", never("slices.ContainsFunc(record.Spans, unlocked)")},
	// L13: the record's region prepares although it has keys of the lease too.
	{"directhomekeys", "region/direct.go", "evaluateRevocation", never("len(keys) > 0")},
	// L14: the record's region prepares although the lease does not exist.
	{"directanylease", "region/direct.go", "evaluateRecord", after("record := ", "if record == nil { return true }")},

	// I9: attempts that wait for a lock get it after a split, even for keys that have left.
	{"splitlocks", "region/leader.go", "splitApplied", skip("for _, w := range ld.locks.takeWaiting()")},
	// M5: a replica counts as a copy before it has flushed its freeze.
	{"freezeunflushed", "region/merge.go", "applyFreeze", first("return")},
	// M5: a new leader of a frozen region takes writes.
	{"freezeendswithterm", "region/prepare.go", "serveTxns", after("ld.locks.begin(", "if l := ld.locks.find(Frozen(ld.pos())); l != nil { l.whole = false }")},
	// M6: a merged region gets the lower of the two compaction revisions.
	{"mergelowerfloor", "region/merge.go", "Merge", value("max(left.Floor, right.Floor)", "min(left.Floor, right.Floor)")},
	// M8: a merged region keeps the lease registrations of its halves.
	{"keepregistrations", "region/merge.go", "Merge", skip("if err := dropRegistrations(")},
	// M8: a leader that is elected while frozen runs lease timers.
	{"frozenleaseterm", "region/lead_lease.go", "leadLeases", never("Frozen(ld.pos()) != 0")},

	// G1: PD does not learn of configuration changes.
	{"unreportedpeers", "region/peers.go", "summarisePeers", skip("info.facts = ")},
	// G2: splits and configuration changes do not exclude each other.
	{"splitduringchange", "region/peers.go", "servePeers", after("splitting := ", "splitting = false")},
	{"splitduringchange", "region/peers.go", "changingPeers", first("return false")},
	// G2: peers change before the last split is flushed.
	{"moveunflushed", "region/peers.go", "ReplicaState", always("s.mustFlush <= r.mailbox.durableIndex()")},
	// Z4: a leader ignores how far its followers have applied.
	{"nopacing", "region/peers.go", "servePeers", skip("if ld.pacer.Work(")},

	// V3: the position of the conversion lacks PD's first state.
	{"dropseed", "region/convert.go", "convert", after("a.pos.Meta = ", "a.pos.Meta = nil")},
	// V3: commands of the placement machine take effect after the conversion.
	{"latecommands", "region/convert.go", "applyMeta", cond("a.cfg.Meta != nil && a.in.own", "a.cfg.Meta != nil")},
}

const inventLock = `if l == nil || l.id != q.Request.Lock { l = &lock{attempt: q.Request.Attempt, id: q.Request.Lock, state: lockGranted} }`

const heldProposal = `
type heldProposal struct {
	p    *proposal
	data []byte
}

func (ld *leader) hold(p *proposal, e *regionpb.Entry, data []byte) {
	ld.ov.commit(p.index)
	if len(e.Seals) > 0 {
		ld.sealed = e.Seals[len(e.Seals)-1].N
	}
	ld.held = &heldProposal{p: p, data: data}
	ld.cfg.Wake()
}

func (ld *leader) proposeHeld(h raftstore.Handle) {
	held := ld.held
	if held == nil {
		return
	}
	ld.held = nil
	index, term, err := h.Propose(held.data)
	if err != nil {
		held.p.fail(regionpb.ErrorOf(regionpb.Unknown))
		ld.sealed = ld.log.SealedInLog()
		return
	}
	held.p.index, held.p.term = index, term
	if len(held.p.cmds) > 0 || held.p.split != nil {
		ld.inflight.push(held.p)
	}
}`
