package sim

import (
	"slices"
	"time"

	"braid/internal/raftid"
	"braid/pd/pdpb"
	"braid/raftstore/standing"
)

const (
	// electionMax is when some voter that can win has campaigned, whatever the standings: a timeout to notice a silent
	// leader, two for Raft's own, and half of one for the votes.
	electionMax = 7 * electionTimeout / 2
	// abstentionMax is what a leader that has stepped down may add.
	abstentionMax = 4 * electionTimeout
	// resumeMax is what a write may take after an election: PD's stream and the router's retries must find the new leader.
	resumeMax = 3 * electionTimeout
	// excusedTermsMax is how many terms in a row may serve nothing by chance: an election, a transfer and split votes.
	excusedTermsMax = 6
	// slowPut is from when a put counts as unserved. Over full links, one takes about half of it.
	slowPut = time.Second
)

// healthCheck holds a health scenario against the rules K9 to K15. It sees the true state of every store.
type healthCheck struct {
	h *healthRun
	// allEqual is set by a schedule that has no fault.
	allEqual bool
	// changed is when the schedule last started, stopped or impaired a store.
	changed time.Duration
	// leaderless is when any group last had no leader.
	leaderless time.Duration
	groups     map[raftid.GroupID]*groupHealth
}

// groupHealth is the recent past of a group.
type groupHealth struct {
	term uint64
	// barrenTerms have begun since the group last served a put, or the schedule last changed.
	barrenTerms int
	// These are when the term rose, a leader stepped down, and the group last had a leader or could not have had one.
	newTerm, steppedDown, led time.Duration
	// unable is when it last could not have served a write.
	unable time.Duration
	// unserved are the starts of the puts after the latest that succeeded.
	unserved []time.Duration
}

func newHealthCheck(h *healthRun) healthCheck {
	return healthCheck{h: h, groups: map[raftid.GroupID]*groupHealth{}}
}

func (c *healthCheck) group(id raftid.GroupID) *groupHealth {
	if c.groups[id] == nil {
		c.groups[id] = &groupHealth{led: c.h.w.now, unable: c.h.w.now}
	}
	return c.groups[id]
}

func (c *healthCheck) requested(id pdpb.RegionID) {
	g := c.group(id)
	g.unserved = append(g.unserved, c.h.w.now)
}

func (c *healthCheck) served(id pdpb.RegionID, begun time.Duration) {
	g := c.group(id)
	g.barrenTerms, c.group(raftid.PDGroup).barrenTerms = 0, 0
	g.unserved = slices.DeleteFunc(g.unserved, func(t time.Duration) bool { return t <= begun })
}

// step runs once a tick.
func (c *healthCheck) step() {
	w := c.h.w
	c.checkElection(&w.pd)
	for i := range w.regions {
		c.checkElection(&w.regions[i])
		c.checkService(&w.regions[i])
	}
	c.checkCopies()
	for _, s := range w.stores {
		c.checkTransfers(s)
		if c.allEqual && s.up && c.h.nodes[s.i].claim().Impaired {
			w.fail("K12: without a fault, store %d has the verdict %+v", s.i, c.h.nodes[s.i].judge.Verdict(w.now-c.h.nodes[s.i].origin))
		}
	}
}

// checkElection restarts its clock at each new term, because a split vote is Raft's own chance.
func (c *healthCheck) checkElection(d *pdpb.Descriptor) {
	w, g := c.h.w, c.group(d.ID)
	for _, s := range w.stores {
		if r := s.groups[d.ID]; s.up && r != nil && r.g.Status().Term > g.term {
			g.term, g.newTerm = r.g.Status().Term, w.now
			g.barrenTerms++
		}
	}
	if c.changed > w.now-raftTick || !c.linksWork() {
		g.barrenTerms = 0
	}
	if g.barrenTerms > excusedTermsMax {
		w.fail("K9: group %d has had %d terms in a row without serving a write\n%s", d.ID, g.barrenTerms, w.describe())
	}
	led := c.h.leaderOf(d.ID) != nil
	if !led {
		c.leaderless = w.now
	}
	if led || !d.QuorumOf(func(id raftid.StoreID) bool { return w.store(id).running() }) {
		g.led = w.now
	}
	if waited := w.now - max(g.led, g.newTerm, c.changed); waited > electionMax && w.now-g.steppedDown > electionMax+abstentionMax {
		w.fail("K9: group %d has had a live quorum and no election for %v\n%s", d.ID, waited, w.describe())
	}
}

// needsCopy reports whether the newest log of a group no longer reaches back to a store's.
func (c *healthCheck) needsCopy(id raftid.GroupID, s *store) bool {
	own := s.groups[id]
	if own == nil || own.g.Status().Uninitialized || own.g.Status().Installing {
		return true
	}
	return slices.ContainsFunc(c.h.w.stores, func(o *store) bool {
		return o.running() && o.groups[id] != nil && o.groups[id].g.FirstIndex() > own.g.LastIndex()+1
	})
}

// canCommit reports whether a group has a quorum that needs no copy.
func (c *healthCheck) canCommit(d *pdpb.Descriptor) bool {
	return d.QuorumOf(func(id raftid.StoreID) bool {
		s := c.h.w.store(id)
		return s.running() && !c.needsCopy(d.ID, s)
	})
}

// linksWork reports whether every link carries the load.
func (c *healthCheck) linksWork() bool {
	return c.h.net.callDelay == 0 && !slices.ContainsFunc(c.h.net.faults[:], func(f linkFault) bool { return f.thin || f.filtered })
}

// checkService also counts the time for which a region is unserved.
func (c *healthCheck) checkService(d *pdpb.Descriptor) {
	w, g, pd := c.h.w, c.group(d.ID), c.group(raftid.PDGroup)
	if !c.linksWork() || !c.canCommit(d) || !c.canCommit(&w.pd) {
		g.unable = w.now
	}
	if c.h.resting[d.ID] { // no later put can make up for one whose gateway has stopped
		g.unserved = nil
	}
	if len(g.unserved) == 0 {
		return
	}
	if w.now-g.unserved[0] > slowPut {
		w.stats.UnservedTicks++
	}
	since := max(g.unserved[0], g.unable, c.changed, g.newTerm, pd.newTerm, g.steppedDown+abstentionMax, pd.steppedDown+abstentionMax)
	if waited := w.now - since; waited > electionMax+resumeMax+c.h.putGap {
		w.fail("K11: region %d needs no copy, and has served no write for %v\n%s%s", d.ID, waited, c.h.net.describe(), w.describe())
	}
}

// checkCopies looks for a copy that a quorum needs, and whose sender has lost its term although nothing else has failed.
func (c *healthCheck) checkCopies() {
	w := c.h.w
	for _, conn := range c.h.net.copies {
		p := conn.queue[0]
		sender, began := p.sender, p.since
		undisturbed := c.linksWork() && began > c.changed+electionTimeout && began > c.h.nodes[p.from].falselyBlocked
		if undisturbed && sender.s.running() && !sender.leading && !c.canCommit(w.descriptor(p.group)) {
			w.fail("K11: the copy of group %d from store %d to store %d is wasted, because its sender no longer leads", p.group, p.from, p.to)
		}
	}
}

// steppedDown goes by what the leader's store knows, because it can know no better.
func (c *healthCheck) steppedDown(g *group) {
	w := c.h.w
	w.event("s%d g%d steps down", g.s.i, g.id)
	c.group(g.id).steppedDown = w.now
	st := g.g.Status()
	others := 0
	for _, voter := range st.Voters {
		if store, _ := g.g.StoreOf(raftid.ReplicaID(voter)); store != g.s.id && g.s.alive(store) {
			others++
		}
	}
	if others <= len(st.Voters)/2 {
		w.fail("K10: store %d steps down in group %d, although only %d other voters of %d are up", g.s.i, g.id, others, len(st.Voters))
	}
}

// checkTransfers requires that a last choice transfers leadership only to a voter that has its log.
func (c *healthCheck) checkTransfers(s *store) {
	w := c.h.w
	if !s.running() || !c.h.nodes[s.i].isLastChoice(s.id) || c.changed+3*electionTimeout > w.now { // it may be stopping
		return
	}
	for _, id := range s.ids {
		g := s.groups[id]
		if to, ok := g.g.StoreOf(g.g.Transferee()); ok && g.leading && w.store(to).up && c.needsCopy(id, w.store(to)) {
			w.fail("K10: store %d transfers group %d to store %v, which needs a copy", s.i, id, to)
		}
	}
}

func (c *healthCheck) showsLeadersIndex(s *store) {
	for _, d := range c.h.w.descriptors() {
		if d.HasRole(s.id, pdpb.Voter) && c.needsCopy(d.ID, s) {
			c.h.w.fail("K14: store %d shows the leader's index, and needs a copy of group %d\n%s", s.i, d.ID, c.h.w.describe())
		}
	}
}

// endsStream is told that a gateway ends a stream because a watched region seems to have no leader.
func (c *healthCheck) endsStream(s *store) {
	w := c.h.w
	if f := c.h.net.faults[s.i]; !f.thin && !f.filtered && w.now-max(c.leaderless, c.changed) > 3*electionTimeout+electionMax {
		w.fail("K15: a stream at store %d ends with no leader, although every group has had one for %v", s.i, w.now-c.leaderless)
	}
}

// recovered reports whether every store has caught up and every region serves.
func (c *healthCheck) recovered() bool {
	w := c.h.w
	for _, d := range w.regions {
		if g := c.group(d.ID); len(g.unserved) > 0 && w.now-g.unserved[0] > slowPut {
			return false
		}
	}
	return !slices.ContainsFunc(w.stores, func(s *store) bool { return !c.h.nodes[s.i].caughtUp })
}

func (c *healthCheck) staysAtRest(d time.Duration) {
	h, began := c.h, c.h.w.now
	h.await(d, func() bool {
		for _, s := range h.w.stores {
			if n := &h.nodes[s.i]; n.claim().Impaired || n.Standing(s.id) != standing.Normal {
				h.w.fail("K13: long after the last fault, store %d has the verdict %+v", s.i, n.judge.Verdict(h.w.now-n.origin))
			}
		}
		for _, d := range h.w.descriptors() {
			if c.group(d.ID).newTerm > began {
				h.w.fail("K13: long after the last fault, group %d changes its leader", d.ID)
			}
		}
		return false
	})
}
