package sim

import (
	"slices"
	"time"

	"braid/cmd/internal/rpc/adminpb"
	"braid/cmd/internal/server/diagnose/doctor"
	"braid/cmd/internal/server/diagnose/doctor/doctorpb"
	"braid/cmd/internal/server/diagnose/stopcheck"
	"braid/internal/raftid"
	"braid/pd/pdpb"
)

// This file holds the answers of "braid store ok-to-stop" against the true state of the stores (N11).

const (
	// stopRounds is how many sets of stores a schedule asks about, and stopAsks how often it asks about one.
	stopRounds = 10
	stopAsks   = 3
	// stoppedFor is how long the quorums are checked after a stop.
	stoppedFor = 3 * time.Second
)

// askThenStop stops whichever stores the check allows. Meanwhile the previous ones catch up, others fail, and replicas move.
func askThenStop(h *healthRun) {
	for range stopRounds {
		cast := h.cast()
		h.rng.Shuffle(len(cast), func(i, j int) { cast[i], cast[j] = cast[j], cast[i] })
		named, prelude := cast[:1+h.rng.IntN(2)], h.rng.IntN(4)
		// The schedule's own faults must leave every quorum, so they wait for a whole cluster.
		if prelude < 2 && h.await(2*time.Minute, h.settled) {
			if prelude == 0 {
				h.kill(cast[2])
			} else {
				named = h.startMove(cast)
			}
		}
		for range stopAsks {
			if h.stopIfAllowed(named) {
				break
			}
		}
		h.repairAll()
	}
}

// settled reports whether every group has only voters, none of which needs a copy.
func (h *healthRun) settled() bool {
	for _, d := range h.w.descriptors() {
		unsettled := func(p pdpb.Peer) bool { return p.Role != pdpb.Voter || h.check.needsCopy(d.ID, h.w.store(p.Store)) }
		if slices.ContainsFunc(d.Peers, unsettled) {
			return false
		}
	}
	return h.check.recovered()
}

// startMove requests a move, and returns its target and one of the region's voters.
func (h *healthRun) startMove(cast []*store) []*store {
	d := h.w.region(h.rng.IntN(healthRegions))
	voters := d.Voters()
	to := cast[slices.IndexFunc(cast, func(s *store) bool { return !slices.Contains(voters, s.id) })]
	h.note("region %d is to move from store %v to s%d", d.ID, voters[0], to.i)
	cast[0].request(pdpb.Command{Kind: pdpb.StartMove, Move: pdpb.Move{Group: d.ID, From: voters[0], To: to.id}})
	return []*store{to, h.w.store(voters[h.rng.IntN(len(voters))])}
}

func (h *healthRun) stopIfAllowed(named []*store) bool {
	w := h.w
	var ids []uint64
	for _, s := range named {
		ids = append(ids, uint64(s.id))
	}
	survey := h.survey()
	verdict := stopcheck.Check(survey, ids)
	w.event("schedule: %s", verdict.Summary())
	if !verdict.OK {
		w.stats.StopsRefused++
		return false
	}
	w.stats.StopsAllowed++
	h.wait([]time.Duration{0, 0, 5 * time.Second}[h.rng.IntN(3)]) // an operator takes a moment
	for _, s := range named {
		h.kill(s)
	}
	h.await(stoppedFor, func() bool {
		for _, d := range w.descriptors() {
			if !h.check.canCommit(&d) && !movedSince(survey, &d) {
				w.fail("N11: after %q, group %v has no quorum that needs no copy\n%s", verdict.Summary(), &d, w.describe())
			}
		}
		return false
	})
	h.wait([]time.Duration{0, 20 * time.Second}[h.rng.IntN(2)]) // after the longer time, they need copies
	return true
}

// movedSince reports whether a group has a voter from a move that began after a survey, which no answer can cover.
func movedSince(survey *doctorpb.Survey, d *pdpb.Descriptor) bool {
	var known []raftid.StoreID
	for _, g := range append([]*doctorpb.Group{survey.Pd}, survey.Regions...) {
		for _, p := range g.Peers {
			if g.Id == uint64(d.ID) {
				known = append(known, raftid.StoreID(p.Store))
			}
		}
	}
	for _, o := range doctor.NewCluster(survey).Scheduler().GetOperators() {
		if o.Region == uint64(d.ID) && o.Result == "" {
			known = append(known, raftid.StoreID(o.ToStore))
		}
	}
	return slices.ContainsFunc(d.Voters(), func(id raftid.StoreID) bool { return !slices.Contains(known, id) })
}

// survey stands in for package survey, as any running store would serve it. Its reports have no faults and always
// serve, so the check must judge by the positions alone.
func (h *healthRun) survey() *doctorpb.Survey {
	w := h.w
	before := map[*group]*doctorpb.Positions{}
	for _, s := range w.stores {
		for _, id := range s.ids {
			before[s.groups[id]] = positionsOf(s.groups[id])
		}
	}
	h.wait(doctor.Observation)
	endpoints := slices.DeleteFunc(slices.Clone(w.stores), func(s *store) bool { _, ok := s.view(); return !s.running() || !ok })
	if len(endpoints) == 0 {
		return &doctorpb.Survey{}
	}
	dir := endpoints[h.rng.IntN(len(endpoints))].oracle.Directory()
	survey := &doctorpb.Survey{Pd: groupOf(&dir.Cluster.PD), PdVoters: uint32(w.votersWanted(raftid.PDGroup)), RegionVoters: uint32(w.votersWanted(raftid.FirstRegion))}
	for i := range dir.Regions {
		survey.Regions = append(survey.Regions, groupOf(&dir.Regions[i]))
	}
	for _, m := range dir.Cluster.Members {
		member := &doctorpb.Member{Id: uint64(m.ID), Name: m.Name, State: m.Status()}
		if s := w.store(m.ID); s.running() {
			member.Report = s.nodeReport(before)
		}
		survey.Members = append(survey.Members, member)
	}
	return survey
}

func (s *store) nodeReport(before map[*group]*doctorpb.Positions) *doctorpb.NodeReport {
	r := &doctorpb.NodeReport{Serving: true, DownSince: map[uint64]int64{}}
	for _, peer := range s.w.stores {
		if s.alive(peer.id) {
			r.Reachable = append(r.Reachable, uint64(peer.id))
		} else {
			r.DownSince[uint64(peer.id)] = s.w.now.Milliseconds()
		}
	}
	for _, id := range s.ids {
		g := s.groups[id]
		st := g.g.Status()
		r.Replicas = append(r.Replicas, &doctorpb.Replica{Group: uint64(id), Term: st.Term, Leading: st.Leading, Leaderless: st.Leader == 0, Before: before[g], Positions: positionsOf(g)})
	}
	status, active := s.control.memory.Status()
	if v, ok := s.view(); active && ok {
		r.Scheduler = &adminpb.SchedulerStatusResponse{}
		for _, o := range status.Operators {
			r.Scheduler.Operators = append(r.Scheduler.Operators, &adminpb.Operator{Kind: o.Kind.String(), Region: uint64(o.Group), FromStore: uint64(o.From), ToStore: uint64(o.To), Result: o.Result})
		}
		for _, m := range v.Directory.Cluster.Moves {
			r.Scheduler.Operators = append(r.Scheduler.Operators, &adminpb.Operator{Kind: "move", Region: uint64(m.Group), FromStore: uint64(m.From), ToStore: uint64(m.To)})
		}
	}
	return r
}

func positionsOf(g *group) *doctorpb.Positions {
	p := &doctorpb.Positions{Committed: g.g.Status().Committed, Applied: g.g.Status().Committed}
	if g.replica != nil {
		p.Applied = g.replica.AppliedIndex()
	}
	return p
}

func groupOf(d *pdpb.Descriptor) *doctorpb.Group {
	g := &doctorpb.Group{Id: uint64(d.ID), StartKey: d.Span.Start, EndKey: d.Span.End}
	for _, p := range d.Peers {
		g.Peers = append(g.Peers, &adminpb.Peer{Store: uint64(p.Store), Role: adminpb.Peer_Role(p.Role)})
	}
	return g
}
