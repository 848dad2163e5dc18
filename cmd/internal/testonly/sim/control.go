package sim

import (
	"cmp"

	"braid/internal/raftid"
	"braid/pd/order"
	"braid/pd/pdpb"
	"braid/pd/pdpb/statspb"
	"braid/pd/placement"
	"braid/raftstore/route"
	"braid/region/host"
)

// control is the volatile state of a store's failure detector, planner and policies.
type control struct {
	heard    [storesMax]uint64 // the life of each store that counts as alive, else 0
	routes   *route.Table      // nil unless the scenario has relays
	runner   *placement.Runner
	memory   *placement.Memory // the runner's
	round    placement.Round   // the last one
	reporter *host.Reporter
	stall    placement.Stall
	cpu      float64
}

func (s *store) tickControl() {
	if s.w.aim.relays {
		s.probeLinks()
	}
	s.detectFailures()
	s.readTable()
	if s.ticks%2 == 0 {
		s.plan()
	}
	if s.ticks%16 == 0 && !s.w.calm && s.oracle.MultiGroup() && !(s.away && s.w.disaster.keepLeaders) {
		s.leaveStalledRegions()
	}
}

// knownTable returns the cached member table, or else one of the initial members, as in a node.
func (s *store) knownTable() *pdpb.Cluster { return cmp.Or(s.table, s.w.founders) }

// knows reports whether the store takes another for a member.
func (s *store) knows(o *store) bool {
	_, ok := s.knownTable().Member(o.id)
	return ok
}

// admits reports whether the transport would connect two stores.
func (s *store) admits(o *store) bool { return s.knows(o) && o.knows(s) }

// readTable sometimes caches the member table of the store's directory.
func (s *store) readTable() {
	if d := s.oracle.Directory(); d != nil && s.w.chance(2) {
		s.cacheTable(d.Cluster)
	}
}

func (s *store) cacheTable(t *pdpb.Cluster) {
	if t != nil && (s.table == nil || t.Version > s.table.Version) {
		s.table, s.tasks[host.TaskReconcile] = t, true
	}
}

func (s *store) alive(id raftid.StoreID) bool { return id == s.id || s.control.heard[id-1] != 0 }

// detectFailures stands in for the transport. After a random delay it notices that a peer came or went,
// and exchanges member tables with it (N5).
func (s *store) detectFailures() {
	w := s.w
	for _, o := range w.stores {
		if o == s || !s.notices(o) {
			continue
		}
		var life uint64
		if o.up && s.knows(o) && w.connected(s.i, o.i) {
			life = o.life
			if !o.knows(s) || w.chance(4) {
				s.cacheTable(o.table)
				o.cacheTable(s.table)
			}
		}
		if was := s.control.heard[o.i]; was != 0 && was != life {
			s.peerDown(o.id)
		} else if was != life {
			for _, g := range s.groups {
				g.in.Up, g.ready = true, true
			}
		}
		s.control.heard[o.i] = life
	}
}

// notices reports whether the failure detector learns the state of a peer in this tick.
func (s *store) notices(peer *store) bool {
	if h := s.w.health; h != nil {
		return h.nodes[s.i].notices(peer)
	}
	return s.w.chance(4)
}

func (s *store) peerDown(peer raftid.StoreID) {
	for _, id := range s.ids {
		g := s.groups[id]
		g.in.Down, g.ready = append(g.in.Down, peer), true
		if g.replica != nil {
			g.replica.OwnerDown(peer)
		}
	}
	s.client.HandleDown(peer)
}

// reconfigurable is a region's replica or pd's.
type reconfigurable interface {
	ChangePeers(pdpb.PeerChange, func(error))
	ReportPeers(func(pdpb.GroupReport, bool))
}

// postToGroup runs f when a message reaches a store that has the group.
func (s *store) postToGroup(to raftid.StoreID, id raftid.GroupID, f func(*group)) {
	at := s.w.store(to)
	s.post(at, func() {
		if g := at.groups[id]; g != nil {
			f(g)
		}
	})
}

// view is false until the store's directory has a member table.
func (s *store) view() (placement.View, bool) {
	d := s.oracle.Directory()
	return placement.View{Directory: d, Alive: s.alive}, d != nil && d.Cluster != nil
}

// plan sends the requests of a round if the store believes that it leads pd. Each is delayed or lost on its own.
func (s *store) plan() {
	v, _ := s.view()
	v.Policy = s.w.policy()
	v.Self, v.Term = s.oracle.Leader()
	runner := s.control.runner
	if !runner.Active(v) {
		return
	}
	round, requests := runner.Next(v, s.w.now)
	s.control.round = round
	s.countOperators(round.Finished)
	for _, q := range requests {
		s.send(q, func(resp placement.Response, _ bool) { runner.Complete(q, resp) })
	}
}

func (s *store) send(q placement.Request, done func(placement.Response, bool)) {
	w := s.w
	to := func(id raftid.StoreID, serve func(at *store, reply func(placement.Response))) {
		at := w.store(id)
		call(s, at, func(reply func(placement.Response)) { serve(at, reply) }, done)
	}
	switch {
	case q.Stats != nil:
		to(q.Stats.Store, func(at *store, reply func(placement.Response)) {
			reply(placement.Response{Stats: at.statistics(q.Stats.Request)})
		})
	case q.Split != nil:
		to(q.Split.Store, func(at *store, reply func(placement.Response)) {
			if w.overload != nil {
				w.overload.split(at, q.Split.Request, func(resp *statspb.SplitResponse) { reply(placement.Response{Split: resp}) })
			} else {
				reply(placement.Response{Split: at.autoSplit(q.Split.Request)})
			}
		})
	case q.Poll != nil:
		to(q.Poll.Store, func(at *store, reply func(placement.Response)) { at.reportPeers(q.Poll.Groups, reply) })
	case q.Step != nil:
		w.event("s%d plans %v", s.i, q.Step)
		if c := q.Step.Change; c.Kind == pdpb.EnterJoint && c.Add == 0 {
			w.operator.drops = append(w.operator.drops, c)
		}
		to(q.Step.Leader, func(at *store, reply func(placement.Response)) { at.execute(*q.Step, reply) })
	default:
		respond := expect(s, done)
		w.check.propose(s, order.Event{Kind: order.EventCluster, Command: q.Command}, func(order.EventResult, error) {
			respond(placement.Response{})
		})
	}
}

// reportPeers replies when all local replicas of the groups have reported.
func (s *store) reportPeers(ids []raftid.GroupID, reply func(placement.Response)) {
	var resp placement.Response
	pending := len(ids)
	report := func(r pdpb.GroupReport, leading bool) {
		if leading {
			s.w.operator.observe(r)
			resp.Reports = append(resp.Reports, r)
		}
		if pending--; pending == 0 {
			reply(resp)
		}
	}
	for _, id := range ids {
		if g := s.groups[id]; g != nil {
			g.machine.(reconfigurable).ReportPeers(report)
		} else {
			report(pdpb.GroupReport{}, false)
		}
	}
}

func (s *store) execute(step placement.Step, reply func(placement.Response)) {
	switch g := s.groups[step.Group]; {
	case g == nil:
	case step.TransferTo != 0:
		g.requestTransfer(step.TransferTo, step.Optional)
	default:
		s.w.check.requested[step.Change] = true
		g.machine.(reconfigurable).ChangePeers(step.Change, func(err error) {
			s.w.event("s%d %v: %v", s.i, step, err)
			reply(placement.Response{})
		})
		return
	}
	reply(placement.Response{})
}

// requestTransfer serves a request of the planner or of an administrator.
func (g *group) requestTransfer(to raftid.ReplicaID, optional bool) {
	switch err := g.s.host.CheckTransfer(g.id); {
	case err != nil:
		g.s.w.stats.TransfersRefused++
		g.s.w.event("s%d refuses a transfer: %v", g.s.i, err)
	case optional:
		g.in.Offer, g.ready = to, true
	default:
		g.in.Transfer, g.ready = to, true
	}
}

func (s *store) localView() *placement.LocalView {
	v := &placement.LocalView{Self: s.id, Cluster: s.table, Alive: s.alive}
	v.PDLeader, _ = s.oracle.Leader()
	for _, r := range s.host.All() {
		if r.Initialized() {
			leader, _ := r.Leader()
			v.Regions = append(v.Regions, placement.LocalRegion{Descriptor: r.Descriptor(), Leader: leader})
		}
	}
	return v
}

// leaveStalledRegions transfers leadership away if the stream from pd has stalled.
func (s *store) leaveStalledRegions() {
	if since, stalled := s.oracle.StandsStillSince(); stalled {
		for _, t := range s.control.stall.Transfers(s.localView(), since) {
			s.w.stats.PolicyTransfers++
			s.postToGroup(t.From, t.Group, func(g *group) { g.in.Transfer, g.ready = t.To.Replica, true })
		}
	}
}
