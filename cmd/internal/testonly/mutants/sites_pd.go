package main

var pdSites = []site{
	// P1: cuts carry differences instead of cumulative counts. It takes two cuts in flight to go wrong.
	{"delta", "pd/order/cutter.go", "NewCutter", after("o.setDefaults()", "o.InFlightMax = max(o.InFlightMax, 2)")},
	{"delta", "pd/order/cutter.go", "take", after("p.Parts = append(", "if pos, ok := core.Position(id); ok { r := &p.Parts[len(p.Parts)-1]; r.Cum -= min(pos.Cum, r.Cum); r.Runs = nil }")},
	{"delta", "pd/order/core.go", "Apply", after("v := c.judge(", "if v != Unknown && v != Stale { v = Moves }")},
	{"delta", "pd/order/core.go", "move", after("n, ok := ", "n, ok = r.Cum, true; r = &pdpb.Report{Upto: max(r.Upto, g.upto), UptoTerm: max(r.UptoTerm, g.uptoTerm), Cum: g.cum + r.Cum}")},
	// P2: a prepare counts whenever a report lists it, and every report lists all of them.
	{"level", "pd/order/txns.go", "enter", never("f.Index <= g.upto")},
	{"level", "region/applier.go", "describe", after("report, changed := ", "a.listPrepared(&report)")},
	{"level", "region/applier.go", "", declare(listPrepared)},
	// P3: decisions take their revisions, and take effect, before the entries of their cut.
	{"decfirst", "pd/order/core.go", "Core", field("told map[pdpb.RegionID][]pdpb.Decision")},
	{"decfirst", "pd/order/core.go", "Apply", before("for i := range p.Parts", "c.decideEarly(p, &res)")},
	{"decfirst", "pd/order/core.go", "Apply", skip("c.enter(")},
	{"decfirst", "pd/order/core.go", "Apply", instead("c.decide(", "c.tellDecided(&res)")},
	{"decfirst", "pd/order/txns.go", "", declare(decideEarly)},
	{"decfirst", "region/apply.go", "applyItem", before("for i := range entries", "if err := a.applyDecisions(batch, it); err != nil { return err }")},
	{"decfirst", "region/apply.go", "applyItem", before("return a.applyDecisions(", "return nil")},
	{"decfirst", "region/apply_txn.go", "applyDecisions", after("i, ok := ", "if !ok { continue }")},
	// P4: an item is forgotten as soon as it is made.
	{"forgetall", "pd/order/core.go", "move", skip("g.items = append(")},
	{"forgetall", "pd/order/core.go", "move", skip("c.held++")},
	{"forgetall", "pd/order/txns.go", "tell", skip("g.items = append(")},
	{"forgetall", "pd/order/txns.go", "tell", skip("c.held++")},
	// F2: entries stamped before a raised fence stay valid.
	{"nofence", "pd/order/core.go", "move", first("defer func(f pdpb.Fence) { c.fence = f }(c.fence); c.fence = 0")},
	{"nofence", "pd/order/core.go", "splits", always("f.Stamp >= c.fence")},
	{"nofence", "pd/order/txns.go", "enter", never("f.Stamp < c.fence")},
	{"nofence", "region/apply.go", "applyItem", never("info.fence < it.Fence")},
	{"nofence", "region/intake.go", "Next", always("e.fence >= it.Fence")},

	// S1: a leader serves read points without confirming that it leads.
	{"noquorum", "pd/replica.go", "serveReads", before("r.confirmations = 0", serveUnconfirmed)},
	// A13, Y7: it does so even before its opening entry is applied.
	{"earlyread", "pd/replica.go", "serveReads", before("r.confirmations = 0", serveUnconfirmed)},
	{"earlyread", "pd/replica.go", "serveReads", never("!r.cutter.Opened()")},
	// S1: a read shares a request for a read point that was sent before it arrived.
	{"joinpoint", "pd/order/client.go", "readPoint", before("c.readers = append(", "if len(c.asking) > 0 { c.asking = append(c.asking, r); return }")},
	// S2: a mark counts for every region of the store, subscribed or not.
	{"storemark", "pd/order/clientcore.go", "State", before("if s.acked", "return c.stream.mark, max(s.newest, s.oldNewest), c.stream.frames")},
	{"storemark", "region/reader.go", "completeFor", before("mark, newest, ok := ", "return r.cfg.Order.(interface{ Mark() pdpb.Mark }).Mark().Cut >= req.Cut && item >= r.mu.wanted-1")},

	// Y1: a cut may be early although it splits, merges or moves a region.
	{"earlyanyfacts", "pd/early/proposer.go", "Extend", never("!pdpb.KeepDirectory(r.Facts)")},
	// Y2: every replica applies an early cut as soon as it is committed.
	{"keepatcommit", "pd/earlycuts.go", "outcome", always("id == c.notice")},
	// Y3: the proposer keeps a cut once its first early part is committed.
	{"awaitonepart", "pd/early/proposer.go", "Proposed", after("p.cut = ", "p.cut.awaited = entries[:1]")},
	// Y3: a report confirms an early part by its index alone.
	{"confirmanyterm", "pd/early/proposer.go", "Report", always("e.Term == r.UptoTerm")},
	// Y4: a cut is proposed behind an undecided one.
	{"cutbehind", "pd/earlycuts.go", "decide", instead("if proposeEntry(h, &Entry{Drop:", "proposeEntry(h, &Entry{Cut: &order.CutProposal{}})")},
	{"cutbehind", "pd/earlycuts.go", "", imports("braid/pd/order")},
	// Y5: the proposer keeps a cut for which it has proposed a drop record.
	{"keepafterdrop", "pd/early/proposer.go", "Keeps", always("!c.dropping")},
	// Y5: the proposer waits for its entries without limit.
	{"neverdrop", "pd/early/proposer.go", "Overdue", first("return false")},
	// Y6: a new leader drops a cut of which it knows nothing.
	{"dropunknown", "pd/earlycuts.go", "inquire", after("outcome := ", "if outcome == early.Undecided { return early.Dropped }")},

	// M7: streams do not tell the replicas of a merged region that it has ended.
	{"silentend", "pd/feed.go", "ack", skip("if _, subscribed := ")},
	// X1: a replica is destroyed while a joint configuration still needs its vote.
	{"destroydemoting", "pd/host.go", "Reconcile", after("peer, listed := ", "if peer.Role == pdpb.Demoting { peer, listed = pdpb.Peer{}, false }")},
	// N2: a promotion completes before the member's replicas vote.
	{"promoteearly", "pd/membership/apply.go", "changeMember", always("Promoted(d, m.ID)")},
	// N3: a removal completes while groups still name the member.
	{"removeearly", "pd/membership/apply.go", "changeMember", never("HasReplicas(d, m.ID)")},
	// N6: shared fsync continues after a second member is added.
	{"keepsharedfsync", "pd/sharedfsync.go", "stepSharedFsync", always("!s.ordered")},

	// V3: a replayed conversion replaces PD's log.
	{"reseed", "pd/convert.go", "offerSeed", always("h.Replica() == nil")},
	{"reseed", "pd/convert.go", "writeSeed", never("log.Checkpoint() != nil")},
	// V3: a replica that started without state waits for a snapshot although it has the seed.
	{"ignorelateseed", "pd/convert.go", "offerSeed", never("h.seeds(h.id)")},
	// V3: read points come from the first region after the conversion.
	{"readatregion", "pd/oracle.go", "ReadsAtRegion", first("if o.cfg.Single != nil { return true }")},

	// U4: a survivor that is behind counts as complete.
	{"anysurvivor", "pd/recovery/plan.go", "planRegion", always("s.Item == pos.Newest")},
	// U4: a region is replaced although more of it was ordered since its survivor was inspected.
	{"recoveranyitem", "pd/recovery.go", "recoverRegions", never("pos.Newest != x.Newest")},
	// U5: a survivor that is still applying counts as behind.
	{"earlyloss", "pd/recovery/plan.go", "planRegion", always("stuck(s, positions[s.Holder])")},
	// U6: the open attempts of a replaced region can still commit.
	{"keepsattempts", "pd/order/recovery.go", "EndRegions", never("slices.ContainsFunc(t.participants, isEnded)")},
	{"keepsattempts", "pd/order/txns.go", "tell", after("g := c.find(", "if g == nil { return }")},
	// U8: a recovery that loses writes keeps the history.
	{"silentloss", "pd/recovery.go", "recoverRegions", skip("if slices.ContainsFunc(r.Regions")},
	// U10: only the directory says whether a region can elect a leader.
	{"ignoreconfigs", "pd/recovery/configs.go", "raftHasQuorum", first("return true")},
}

const serveUnconfirmed = `r.reads.Confirmed(ctx, 0); r.reads.Ready(r.applied, func(done readReply) { r.answerRead(done, r.readPoint(), nil) }); return`

const listPrepared = `
func (a *applier) listPrepared(r *pdpb.Report) {
	if r.Upto <= r.From {
		return
	}
	for _, p := range a.pos.Prepared {
		r.Facts = append(r.Facts, pdpb.Fact{Index: r.Upto, Stamp: a.mark.Fence, Attempt: p.Attempt, Participants: p.Participants, Writes: len(p.Effects) > 0})
	}
}`

const decideEarly = `
func (c *Core) decideEarly(p *CutProposal, res *CutResult) {
	for i := range p.Parts {
		if g := c.find(p.Parts[i].Region); g != nil && c.judge(g, &p.Parts[i]) == Moves {
			c.enter(g, &p.Parts[i])
		}
	}
	c.told = map[pdpb.RegionID][]pdpb.Decision{}
	kept := c.txns.open[:0]
	for _, t := range c.txns.open {
		if !t.complete() {
			kept = append(kept, t)
			continue
		}
		if t.writes {
			c.rev++
		}
		d := pdpb.Decision{Attempt: t.attempt, Commit: true, Rev: c.rev}
		for _, region := range t.prepared {
			c.told[region] = append(c.told[region], d)
		}
		t.prepared = nil
		c.settle(&t, d, res)
	}
	c.txns.open = kept
}

func (c *Core) tellDecided(res *CutResult) {
	c.txns.parts = len(res.Items)
	for _, g := range c.regions {
		for _, d := range c.told[g.id] {
			c.tell(res, g.id, d)
		}
	}
	slices.SortFunc(res.Items, func(a, b pdpb.Item) int { return cmp.Compare(a.Region, b.Region) })
}`
