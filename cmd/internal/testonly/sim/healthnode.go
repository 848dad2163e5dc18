package sim

import (
	"slices"
	"time"

	"braid/cmd/internal/server/diagnose/health"
	"braid/internal/raftid"
	"braid/pd/pdpb"
	"braid/pd/pdpb/statspb"
	"braid/pd/placement"
	"braid/raftstore"
	"braid/raftstore/standing"
)

const (
	// closedAfter is when the transport counts a store as down whose connections have closed.
	closedAfter = 250 * time.Millisecond
	// targetFor is how long a store that catches up aims at one cut.
	targetFor = 5 * electionTimeout
	// flushTicks separate the flushes of the engine, which let logs be truncated.
	flushTicks = 30
)

// healthNode gives a store's standing.Judge its facts, and acts on the verdict, as package store and the transport do.
// It implements raftstore.Standings.
type healthNode struct {
	h       *healthRun
	s       *store
	history standing.History // survives a crash
	// Until then it claims, without cause, that it is impaired, or finds its paths blocked.
	falselyImpaired, falselyBlocked time.Duration

	origin     time.Duration
	judge      *standing.Judge
	stepDowns  uint64
	complaints []raftid.StoreID
	traffic    traffic // at the last sample
	lastSeen   [storesMax]time.Duration
	shortest   [storesMax]time.Duration // round trips
	stopping   bool
	yield      placement.Yield

	caughtUp bool
	catchUp  standing.CatchUp
	asking   bool // for a read point
	index    standing.Index
	held     bool // index is set
}

func (h *healthRun) wallClock() time.Time { return time.Unix(0, 0).Add(h.w.now) }

// started begins a run of a store.
func (h *healthRun) started(s *store) {
	n := &h.nodes[s.i]
	*n = healthNode{h: h, s: s, history: n.history.Start(h.wallClock()), origin: h.w.now, traffic: h.net.traffic}
	for to := range storesMax { // a connection begins with a ping, before any data can queue on it
		n.shortest[to] = time.Millisecond + 2*h.net.distance(s.i, to)
	}
	n.catchUp.TargetFor = targetFor
	cfg := standing.Config{Rest: placement.DefaultPolicy().Rest, ElectionTimeout: electionTimeout}
	n.judge = standing.NewJudge(cfg, n.history, h.wallClock())
}

// configure connects a replica that is about to start.
func (n *healthNode) configure(g *group, cfg *raftstore.GroupConfig) {
	h := n.h
	cfg.KeepEntries, cfg.KeepForFollowers = 8, 0 // a store that is away for seconds needs copies
	cfg.Standings, cfg.Blocked = nil, nil
	if h.w.cfg.NoPolicies {
		return
	}
	cfg.Standings = n
	cfg.Blocked = func(to raftid.StoreID) bool {
		return h.w.now < n.falselyBlocked || h.net.frames[n.s.i][to-1].age(h.w.now) >= 2*electionTimeout
	}
	cfg.SteppedDown = func(blocked bool) {
		h.w.stats.StepDowns++
		h.check.steppedDown(g)
		h.net.dropBacklogs(n.s.i)
		if blocked {
			n.stepDowns++
		}
	}
}

// notices reports whether the transport has seen what has become of a peer.
func (n *healthNode) notices(peer *store) bool {
	now := n.h.w.now
	switch {
	case peer.running():
		n.lastSeen[peer.i] = now
		return true
	case peer.up:
		return now-n.lastSeen[peer.i] >= electionTimeout
	}
	return now-n.lastSeen[peer.i] >= closedAfter
}

func (n *healthNode) claim() standing.Claim {
	c := n.judge.Claim(n.h.w.now - n.origin)
	c.Impaired = (c.Impaired || n.h.w.now < n.falselyImpaired) && !n.h.w.cfg.NoPolicies
	c.CatchingUp, c.Stopping = !n.caughtUp, n.stopping
	return c
}

func (n *healthNode) member(id raftid.StoreID) standing.Member {
	return standing.Member{Alive: n.s.alive(id), Claim: n.h.nodes[id-1].claim()}
}

func (n *healthNode) members(yield func(standing.Member) bool) {
	for _, s := range n.h.w.stores {
		if !yield(n.member(s.id)) {
			return
		}
	}
}

func (n *healthNode) Standing(id raftid.StoreID) standing.Standing {
	return standing.Of(n.member(id), n.members)
}

func (n *healthNode) LocalIsLastChoice() bool { return n.isLastChoice(n.s.id) }

func (n *healthNode) isLastChoice(id raftid.StoreID) bool {
	return standing.IsLastChoice(n.member(id), n.members)
}

// avoids is for requests that have a choice of stores. It is false outside a health scenario.
func (s *store) avoids(id raftid.StoreID) bool {
	h := s.w.health
	return h != nil && !s.w.cfg.NoPolicies && (id == 0 || h.nodes[s.i].Standing(id) != standing.Normal)
}

func (n *healthNode) view() *placement.LocalView {
	v := n.s.localView()
	v.IsLastChoice, v.Standing = n.isLastChoice, n.Standing
	return v
}

// report adds the standing to the scheduler's statistics.
func (n *healthNode) report(stats *statspb.StoreStats) {
	stats.CatchingUp = !n.caughtUp
	if !n.isLastChoice(n.s.id) {
		return
	}
	verdict := n.judge.Verdict(n.h.w.now - n.origin)
	if left := n.falselyImpaired - n.h.w.now; left > verdict.Left {
		verdict = standing.Verdict{Cause: standing.Slow, Left: left}
	}
	stats.LastChoice = placement.ReportVerdict(verdict)
}

func (n *healthNode) tick() {
	s := n.s
	if s.ticks%flushTicks == 0 {
		s.flushEngine()
	}
	if !n.caughtUp {
		n.checkCaughtUp()
	}
	if s.ticks%int(standing.SampleInterval/raftTick) != 0 {
		return
	}
	n.sample()
	for _, t := range n.yield.Transfers(n.view(), n.led, n.h.colocate, n.h.w.now-n.origin, 2*electionTimeout) {
		s.w.event("s%d yields g%d to %v", s.i, t.Group, t.To.Store)
		s.w.stats.Yields++
		s.groups[t.Group].requestTransfer(t.To.Replica, t.Optional)
	}
}

func (n *healthNode) led() (groups []pdpb.Descriptor) {
	for _, id := range n.s.ids {
		if n.s.groups[id].leading {
			groups = append(groups, *n.h.w.descriptor(id))
		}
	}
	return groups
}

func (n *healthNode) sample() {
	h, self := n.h, n.s.i
	facts := standing.Facts{CatchingUp: !n.caughtUp, StepDowns: n.stepDowns}
	for _, o := range h.w.stores {
		if o == n.s {
			continue
		}
		sent := h.net.traffic.sent[self][o.i] - n.traffic.sent[self][o.i]
		received := h.net.traffic.received[self][o.i] - n.traffic.received[self][o.i]
		roundTrip := h.net.roundTrip(self, o.i)
		n.shortest[o.i] = min(n.shortest[o.i], roundTrip)
		facts.Peers = append(facts.Peers, standing.Peer{
			Store: o.id, Alive: n.s.alive(o.id), ElectionTimeout: electionTimeout, RoundTrip: roundTrip, Shortest: n.shortest[o.i],
			Rate:  float64(max(sent, received)) / standing.SampleInterval.Seconds(),
			Heard: n.s.alive(o.id), Complains: slices.Contains(h.nodes[o.i].complaints, n.s.id),
		})
	}
	n.traffic = h.net.traffic
	n.complaints = n.judge.Observe(facts, h.w.now-n.origin)
	if slices.ContainsFunc(h.net.copies, func(c *connection) bool { return c.to == self }) {
		n.index.Advance()
	}
}

// checkCaughtUp is health.Monitor.CheckCaughtUp without blocking.
func (n *healthNode) checkCaughtUp() {
	s, w := n.s, n.h.w
	dir := s.oracle.Directory()
	if dir == nil {
		return
	}
	if leader := n.h.leaderOf(raftid.PDGroup); !n.held && leader != nil {
		n.index, n.held = standing.NewIndex(n.history.Index, leader.g.Status().Committed), true
	}
	target, ok := n.catchUp.Target(w.now)
	if !ok {
		n.askForTarget()
		return
	}
	cut := pdpb.Cut(target)
	pdLags := w.pd.HasRole(s.id, pdpb.Voter) && (s.member() == nil || s.member().Status().Mark.Cut < cut)
	if !pdLags && len(health.LaggingRegions(s.id, dir.Regions, s.host, cut)) == 0 {
		w.event("s%d has reached cut %d", s.i, cut)
		n.caughtUp = n.catchUp.Reached(target)
	}
}

func (n *healthNode) askForTarget() {
	if n.asking {
		return
	}
	s, life := n.s, n.s.life
	n.asking = true
	s.oracle.ReadPointFunc(func(p pdpb.ReadPoint, err error) {
		if !s.up || s.life != life {
			return
		}
		n.asking = false
		if err == nil {
			n.catchUp.Aim(uint64(p.Cut), s.w.now)
			s.oracle.WantMark(p.Cut)
		}
	})
}

// shownIndex is the Raft index in the Status of a store with a replica of PD.
func (n *healthNode) shownIndex() uint64 {
	g := n.s.groups[raftid.PDGroup]
	switch {
	case g == nil:
		return 0
	case n.caughtUp:
		return g.g.Status().Committed
	}
	return n.index.Shown(g.g.Status().Committed)
}
