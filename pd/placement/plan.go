package placement

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"braid/internal/raftid"
	"braid/pd/membership"
	"braid/pd/pdpb"
)

const (
	// fillsMax bounds the copy weights of the learners that one store fills at a time (K3); further groups wait.
	fillsMax = 4
	// stepsMax bounds the steps of one round; the next round has the rest.
	stepsMax = 256
	// stepRetry is how long a step may take to show in the directory before the group is planned again.
	stepRetry = 200 * time.Millisecond
)

// Step is a request to the store that leads a group: a leadership transfer if TransferTo is set, else Change.
type Step struct {
	Group      raftid.GroupID
	Leader     raftid.StoreID
	Change     pdpb.PeerChange
	TransferTo raftid.ReplicaID
	// Optional marks a transfer that the leader ignores if the target lags.
	Optional bool
}

// String prints the step in one stable line.
func (s Step) String() string {
	if s.TransferTo != 0 {
		return fmt.Sprintf("r%d transfer-leader to replica %d", s.Group, s.TransferTo)
	}
	return s.Change.String()
}

// Poll asks a store for reports on those of the groups that it leads.
type Poll struct {
	Store  raftid.StoreID
	Groups []raftid.GroupID
}

// Wait explains why a group that is not at its goal gets no step. Store is the store concerned, or zero.
type Wait struct {
	Group  raftid.GroupID
	Store  raftid.StoreID
	Reason string
}

// Reasons of a Wait that other packages tell apart.
const (
	WaitCopying   = "copying data"
	WaitComparing = "comparing the replicas"
	WaitQueued    = "queued behind other copies to the target store"
	// WaitNoSpace takes the place of copying and queued, if the plan has a scheduler's statistics.
	WaitNoSpace = "the target store has no disk space for a copy"
	WaitNoStore = "no running store can take a replica"
	// WaitReplacement lasts until the repair of the member that was replaced would have begun.
	WaitReplacement = "waiting for the replacement of a member to start"
)

// MainWaits returns one wait for each group: the last that needs an operator, or else the last.
func MainWaits(waits []Wait) map[raftid.GroupID]Wait {
	stuck := func(w Wait) bool { return w.Reason == WaitNoSpace || w.Reason == WaitNoStore }
	main := map[raftid.GroupID]Wait{}
	for _, w := range waits {
		if stuck(w) || !stuck(main[w.Group]) {
			main[w.Group] = w
		}
	}
	return main
}

// Round is the result of Plan. Any part of it may be dropped: a later round repeats what is still needed.
type Round struct {
	Polls    []Poll
	Steps    []Step
	Commands []pdpb.Command // for the placement group
	Waits    []Wait
	// Promoted are the members that may serve although the table has not finished their promotion; see hasItsShare.
	Promoted []raftid.StoreID

	// From the scheduler, once per tick.
	Stats    []StatsPoll
	Splits   []Split
	Finished []Operator // for the log
}

// Idle reports whether every group is at its goal. Then nothing happens until the directory changes or
// Memory.Due.
func (r *Round) Idle() bool { return len(r.Polls)+len(r.Steps)+len(r.Commands)+len(r.Waits) == 0 }

// Memory is what Plan keeps between rounds. The zero value is empty, and losing it costs only time.
type Memory struct {
	merges  map[mergeProgress]mergeClock
	reports map[raftid.GroupID]pdpb.GroupReport
	issued  map[raftid.GroupID]issuedStep
	fills   map[learnerID]fill

	scheduler *scheduler
}

type issuedStep struct {
	Step
	epoch uint64
	at    time.Duration
}

// Observe takes the response to a Poll.
func (m *Memory) Observe(reports []pdpb.GroupReport) {
	if m.reports == nil {
		m.reports = map[raftid.GroupID]pdpb.GroupReport{}
	}
	for _, r := range reports {
		if r.Epoch >= m.reports[r.Group].Epoch {
			m.reports[r.Group] = r
		}
	}
}

// planner is the state of one round.
type planner struct {
	*layout
	memory     *Memory
	now        time.Duration
	filling    map[raftid.StoreID]float64 // in copy weights
	polls      map[raftid.StoreID][]raftid.GroupID
	fills      map[learnerID]fill
	pending    map[copyID]bool
	promotions map[copyID]bool
	// comparing are the groups whose reports showed a comparison in this round.
	comparing []raftid.GroupID
	shortages []shortage
	round     Round
}

// Plan returns the next steps toward what the member table and the scheduler ask for. now is monotonic, from any
// origin.
func Plan(v View, memory *Memory, now time.Duration) Round {
	p := &planner{memory: memory, now: now, filling: map[raftid.StoreID]float64{}, polls: map[raftid.StoreID][]raftid.GroupID{}, fills: map[learnerID]fill{}}
	s := memory.schedulerFor(v)
	if v.Directory.Cluster == nil { // a new cluster has yet to create its member table
		return p.round
	}
	if s != nil {
		s.run(v, now, &p.round)
	}
	p.layout, p.pending, p.promotions = newLayout(v), map[copyID]bool{}, map[copyID]bool{}
	p.follow(s)
	p.reports = memory.reports
	if memory.issued == nil {
		memory.issued = map[raftid.GroupID]issuedStep{}
	}
	var work []*pdpb.Descriptor
	for g := range membership.Groups(p.dir) {
		_, issued := memory.issued[g.ID]
		if _, reported := memory.reports[g.ID]; issued || reported || !p.steady(g) {
			work = append(work, g)
			p.countFills(g)
		}
	}
	memory.fills = p.fills
	urgency := make(map[raftid.GroupID]int, len(work))
	for _, g := range work {
		urgency[g.ID] = p.urgency(g)
	}
	slices.SortStableFunc(work, func(a, b *pdpb.Descriptor) int { return urgency[b.ID] - urgency[a.ID] })
	for _, g := range work {
		p.group(g)
	}
	if s != nil {
		s.copies.endRound(p.pending, p.promotions, p.round.Waits)
	}
	p.merges(v)
	for i := range p.dir.Cluster.Members {
		switch m := &p.dir.Cluster.Members[i]; {
		case m.Leaving && !membership.HasReplicas(p.dir, m.ID):
			p.round.Commands = append(p.round.Commands, pdpb.Command{Kind: pdpb.FinishRemoval, Member: m.ID})
		case !m.Leaving && m.State == pdpb.MemberPromoting && membership.Promoted(p.dir, m.ID):
			p.round.Commands = append(p.round.Commands, pdpb.Command{Kind: pdpb.FinishPromotion, Member: m.ID})
		case m.State == pdpb.MemberPromoting && p.hasItsShare(m):
			p.round.Promoted = append(p.round.Promoted, m.ID)
		}
	}
	for _, store := range slices.Sorted(maps.Keys(p.polls)) {
		slices.Sort(p.polls[store])
		p.round.Polls = append(p.round.Polls, Poll{store, slices.Compact(p.polls[store])})
	}
	return p.round
}

// urgency orders the groups that queue for copies. One with a single voter, as after a recovery, comes first, and a
// repair does not wait for a drain.
func (p *planner) urgency(g *pdpb.Descriptor) int {
	switch {
	case len(g.Voters()) < 2:
		return 2
	case p.lostVoter(g) != 0:
		return 1
	}
	return 0
}

// countFills forgets what is out of date about a group, and charges its unfilled learners to their stores.
func (p *planner) countFills(g *pdpb.Descriptor) {
	if s, ok := p.memory.issued[g.ID]; ok && (s.epoch != g.Epoch || p.now-s.at >= stepRetry) {
		delete(p.memory.issued, g.ID)
	} else if s.Change.Kind == pdpb.AddLearner {
		p.filling[s.Change.Add] += p.copyWeight(g.ID)
	}
	if r, ok := p.memory.reports[g.ID]; ok && (r.Epoch < g.Epoch || !p.alive[r.Leader]) {
		delete(p.memory.reports, g.ID)
	}
	report := p.memory.reports[g.ID]
	for _, peer := range g.Peers {
		// A group without a quorum makes no progress, and must not use up the budget of the others.
		if peer.Role == pdpb.Learner && p.alive[peer.Store] && !report.Peer(peer.Store).Copy && g.QuorumOf(p.runs) {
			p.filling[peer.Store] += p.copyWeight(g.ID)
			p.trackFill(g, peer, report)
			p.poll(g)
		}
	}
}

func (p *planner) group(g *pdpb.Descriptor) {
	o := p.goal(g)
	p.trackCopies(g, &o)
	p.noteShortage(g, &o)
	if s, ok := p.memory.issued[g.ID]; ok {
		p.wait(g, s.Leader, "a change is in progress")
		return
	}
	if g.Joint() {
		p.leaveJoint(g)
		return
	}
	for _, peer := range g.Peers {
		if peer.Role == pdpb.Learner && !p.keeps(&o, peer.Store) {
			p.change(g, pdpb.RemoveLearner, 0, peer.Store)
			return
		}
		if p.dropStalled(g, peer) {
			return
		}
	}
	if p.changeVoters(g, &o) {
		return
	}
	for _, store := range slices.Concat(o.voters, o.learners) {
		switch _, present := g.PeerOn(store); {
		case present:
		case !p.alive[store]:
			p.wait(g, store, "the target store is down")
		case p.filling[store] >= fillsMax:
			p.waitForCopy(g, store, WaitQueued)
		default:
			if p.change(g, pdpb.AddLearner, store, 0) {
				p.filling[store] += p.copyWeight(g.ID)
			}
			return
		}
	}
	p.explainShortfall(g, &o)
}

// explainShortfall reports a goal that is a compromise, so that planning goes on until a store is back.
func (p *planner) explainShortfall(g *pdpb.Descriptor, o *goal) {
	if o.move.To != 0 && !p.alive[o.move.To] {
		p.wait(g, o.move.To, "the target store is down")
	}
	for _, store := range o.awaited {
		p.wait(g, store, WaitReplacement)
	}
	draining := slices.ContainsFunc(o.voters, func(s raftid.StoreID) bool { return p.members[s].Draining })
	if len(o.voters)+len(o.awaited) < o.want || draining && slices.ContainsFunc(p.voting, func(m *pdpb.Member) bool { return !m.Draining && !slices.Contains(o.voters, m.ID) }) {
		p.wait(g, 0, WaitNoStore)
	}
}

// changeVoters enters a joint configuration if that is the group's next step.
func (p *planner) changeVoters(g *pdpb.Descriptor, o *goal) bool {
	voters := g.Voters()
	add, drop := without(o.voters, voters), without(voters, o.voters)
	var victim raftid.StoreID
	if len(drop) > 0 { // one that is down first: the quorum gains by it
		victim = drop[max(0, slices.IndexFunc(drop, func(s raftid.StoreID) bool { return !p.alive[s] }))]
	}
	if p.alive[victim] && len(voters) < len(o.voters) {
		victim = 0 // a missing voter is added first, because giving up a running one waits for a comparison
	}
	if g.ID == raftid.PDGroup && p.alive[victim] && p.members[victim].Leaving && p.regions[victim] > 0 {
		p.wait(g, victim, "the member's regions move first")
		return false
	}
	report := p.memory.reports[g.ID]
	for _, store := range add {
		switch {
		case !g.HasRole(store, pdpb.Learner):
		case !report.Peer(store).Copy && !g.QuorumOf(p.runs):
			p.wait(g, 0, "the group has no quorum")
		case !report.Peer(store).Copy:
			p.waitForCopy(g, store, WaitCopying)
		default:
			if victim != 0 && store == o.move.To && slices.Contains(drop, o.move.From) && p.alive[o.move.From] == p.alive[victim] {
				victim = o.move.From
			}
			if p.alive[victim] { // a repair takes the copy, whatever it was made for
				victim = cmp.Or(p.lostVoter(g), victim)
			}
			p.scheduler.noteCopied(store, &report)
			p.enterJoint(g, store, victim)
			return true
		}
	}
	if len(add) == 0 && len(voters) > o.want && p.alive[victim] && !p.excluded[victim] && p.scheduler.warmingUp() {
		p.wait(g, 0, "waiting for the stores' zones and sizes")
		return true
	}
	// A leaving member that is down goes even without a replacement. It protects no data, and two such
	// members could each be the other's only replacement.
	if victim != 0 && len(add) == 0 && (len(voters) > o.want || !p.alive[victim] && len(voters) > 1) {
		p.enterJoint(g, 0, victim)
		return true
	}
	return false
}

// enterJoint also reports why the leader has not taken the step so far.
func (p *planner) enterJoint(g *pdpb.Descriptor, add, remove raftid.StoreID) {
	report := p.memory.reports[g.ID]
	switch {
	case report.Obstacle != "":
		p.wait(g, 0, report.Obstacle)
	case report.Comparing:
		p.wait(g, report.Leader, WaitComparing)
	}
	if report.Comparing {
		p.comparing = append(p.comparing, g.ID)
	}
	p.change(g, pdpb.EnterJoint, add, remove)
}

// heldUp returns why a leader keeps its voters, or "".
func heldUp(report *pdpb.GroupReport) string {
	if report.Comparing {
		return cmp.Or(report.Obstacle, WaitComparing)
	}
	return report.Obstacle
}

// successorLagMax is how many entries a new leader may be behind the most current voter. It serves nothing until it has
// applied them, and a move's target that has just installed its snapshot can be seconds behind. That costs more
// than a second transfer, so even a draining store is preferred to one that lags.
const successorLagMax = 4

// leaveJoint first moves leadership off a demoting replica, so that no election is needed.
func (p *planner) leaveJoint(g *pdpb.Descriptor) {
	report, ok := p.report(g)
	if !ok {
		return
	}
	if !g.HasRole(report.Leader, pdpb.Demoting) {
		p.change(g, pdpb.LeaveJoint, 0, 0)
		return
	}
	copies := slices.DeleteFunc(g.Voters(), func(s raftid.StoreID) bool { return !p.alive[s] || !report.Peer(s).Copy })
	least := uint64(math.MaxUint64)
	for _, store := range copies {
		least = min(least, report.Peer(store).Lag)
	}
	var best pdpb.Peer
	for _, store := range copies {
		if report.Peer(store).Lag-least <= successorLagMax && (best.Store == 0 || store == p.moves[g.ID].To || p.members[best.Store].Leaving || p.members[best.Store].Draining) {
			best, _ = g.PeerOn(store)
		}
	}
	if best.Store == 0 {
		p.wait(g, report.Leader, "no replica is ready to take over leadership")
		p.poll(g)
		return
	}
	p.issue(g, Step{Group: g.ID, Leader: report.Leader, TransferTo: best.Replica})
}

// report returns the leader's report at the group's epoch, or asks for it.
func (p *planner) report(g *pdpb.Descriptor) (pdpb.GroupReport, bool) {
	r, ok := p.memory.reports[g.ID]
	switch {
	case ok && r.Epoch == g.Epoch:
		return r, true
	case ok:
		p.wait(g, r.Leader, "a change is in progress")
	default:
		p.wait(g, 0, "waiting for the group's leader")
		p.poll(g)
	}
	return r, false
}

func (p *planner) change(g *pdpb.Descriptor, kind pdpb.ChangeKind, add, remove raftid.StoreID) bool {
	report, ok := p.report(g)
	c := pdpb.PeerChange{Group: g.ID, Epoch: g.Epoch, Kind: kind, Add: add, Remove: remove}
	return ok && p.issue(g, Step{Group: g.ID, Leader: report.Leader, Change: c})
}

// issue uses up the group's report: if the step fails, the retry rests on a new one.
func (p *planner) issue(g *pdpb.Descriptor, s Step) bool {
	if len(p.round.Steps) >= stepsMax {
		return false
	}
	p.round.Steps = append(p.round.Steps, s)
	p.memory.issued[g.ID] = issuedStep{s, g.Epoch, p.now}
	delete(p.memory.reports, g.ID)
	return true
}

// poll asks every running replica, because a learner in the directory may lead by now.
func (p *planner) poll(g *pdpb.Descriptor) {
	for _, peer := range g.Peers {
		if p.alive[peer.Store] {
			p.polls[peer.Store] = append(p.polls[peer.Store], g.ID)
		}
	}
}

func (p *planner) waitForCopy(g *pdpb.Descriptor, store raftid.StoreID, reason string) {
	if s := p.scheduler; s != nil && s.storeByID[store] != nil && s.storeByID[store].refusesCopies {
		reason = WaitNoSpace
	}
	p.wait(g, store, reason)
}

func (p *planner) wait(g *pdpb.Descriptor, store raftid.StoreID, reason string) {
	p.round.Waits = append(p.round.Waits, Wait{g.ID, store, reason})
}
