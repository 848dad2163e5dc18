package sim

import (
	"errors"
	"slices"

	"braid/internal/raftid"
	"braid/pd/order"
	"braid/pd/pdpb"
	"braid/pd/recovery"
	"braid/raftstore"
)

// recoveryAims lose most replicas of a region, and recover it online.
var recoveryAims = []string{"recover", "recoverleases", "recovermoves", "recoverloss", "recoverlossmoves", "recoverjoint"}

var recoveryMutants = []Mutant{
	{"anysurvivor", "U4", "recoverloss", []string{"U4"}, nil},
	{"recoveranyitem", "U4", "recover", []string{"U4"}, nil},
	{"inspectunflushed", "U4", "recover", []string{"U4"}, nil},
	{"earlyloss", "U5", "recoverlossmoves", []string{"U5"}, nil},
	{"keepsattempts", "U6", "recover", []string{"not decided", "atomicity"}, nil},
	{"noregionwindow", "U7", "recoverleases", []string{"L5", "L6"},
		func(m *mutants) { m.noRegionWindow = true }},
	{"norecoverydelay", "U7", "recoverleases", []string{"L5", "L6"},
		func(m *mutants) { m.noRecoveryDelay = true }},
	{"silentloss", "U8", "recoverloss", []string{"U8", "I4", "I7"}, nil},
	{"ignoreconfigs", "U10", "recoverjoint", []string{"LIVENESS"}, nil},
}

// recovering varies a cluster with more stores than replicas, which loses some of them.
func recovering(f func(*aim)) aim {
	return elastic(func(a *aim) {
		a.recovery, a.stores, a.replicas, a.members, a.moves = true, []int{5, 6, 7, 7}, []int{3}, 10, 100
		a.crash, a.partition, a.stopClock, a.stalls, a.transfer, a.restart, a.leases = 8, 3, 0, 5, 10, 60, 10
		a.ops, a.txns, a.watches = 60, 25, 15
		f(a)
	})
}

// disaster is the loss of some stores, and the operator's commands that follow.
type disaster struct {
	lost []raftid.StoreID
	// dead says that the lost stores do not run while they are away. Otherwise they reach each other and their clients.
	dead        bool
	keepLeaders bool // their transfers of leadership are lost (S5)
	returnAt    int  // 0: not before the cluster needs them
	nextAt      int  // the step of the next round
	// via runs the current round, in this life.
	via     *store
	viaLife uint64
}

// stepDisaster runs once per step, and while healing.
func (w *World) stepDisaster() {
	d := &w.disaster
	switch {
	case !w.aim.recovery || !w.raised():
	case d.lost == nil:
		if !w.calm {
			w.aimDisaster()
		}
	case !slices.ContainsFunc(d.lost, func(id raftid.StoreID) bool { return w.store(id).away && !w.store(id).wiped }) && d.via == nil && !w.unbuilt():
		*d = disaster{}
	default:
		w.renewAtLostStores()
		if d.returnAt != 0 && (w.calm || w.stats.Steps >= d.returnAt) || !w.pd.QuorumOf(func(id raftid.StoreID) bool { return !w.store(id).away }) {
			w.returnStores()
		}
		if d.via != nil && (!d.via.up || d.via.life != d.viaLife) {
			d.via = nil
		}
		if via := w.anyStore(); d.via == nil && via.up && !via.away && (w.calm || w.stats.Steps >= d.nextAt) && w.chance(10) {
			d.via, d.viaLife = via, via.life
			via.runRecoveryRound(d.lost, func() { d.via, d.nextAt = nil, w.stats.Steps+w.rng.IntN(40) })
		}
	}
}

// unbuilt reports whether a recovered region still has its first descriptor, so that the operator's command goes on.
func (w *World) unbuilt() bool {
	return slices.ContainsFunc(w.regions, func(d pdpb.Descriptor) bool {
		return d.Recovered.Source != 0 && !w.store(d.Peers[0].Store).hasDurableState(d.ID)
	})
}

// aimDisaster prefers a region that has leases, or an open attempt whose coordinator then vanishes.
func (w *World) aimDisaster() {
	if w.aim.loseInChange {
		w.loseDuringChange()
		return
	}
	c := w.check
	for _, r := range c.requests {
		if len(r.attempts) == 0 || r.attempts[len(r.attempts)-1].participants == nil {
			continue
		}
		t := r.attempts[len(r.attempts)-1]
		id := t.participants[0]
		if _, decided := c.txns.decided[t.id]; !decided && c.txns.prepared[partKey{t.id, id}] != nil && w.ended[id] == nil && w.chance(2) {
			c.vanish(func(x *request) bool { return x == r })
			w.loseStores(w.byID(id))
			return
		}
	}
	if w.aim.lateSurvivor && w.loseAfterCut() || !w.chance(200) {
		return
	}
	if l := c.liveLease(); l != nil && !w.chance(4) {
		w.loseStores(w.byID(c.homeOf(l.id)))
	} else {
		w.loseStores(new(pick(w, w.regions)))
	}
}

// loseAfterCut sometimes strikes a region whose newest item no replica has applied, and keeps that item from the
// survivors for a while. They have its entries, so a recovery must wait for them (U5).
func (w *World) loseAfterCut() bool {
	d := pick(w, w.regions)
	applied := func(s *store) bool {
		g := s.groups[d.ID]
		return !s.up || g == nil || g.replica.Applied().Item >= uint64(len(w.check.newest[d.ID]))
	}
	if slices.ContainsFunc(w.holders(d.ID), applied) || !w.chance(4) {
		return false
	}
	if w.loseStores(&d); w.disaster.lost == nil {
		return false
	}
	for _, s := range w.holders(d.ID) {
		if !s.away {
			w.net.holes[s.i] += 60
			w.net.packets = slices.DeleteFunc(w.net.packets, func(p *packet) bool { return p.kind == framePacket && p.to == s.i })
		}
	}
	return true
}

// loseDuringChange takes away a region's leader, and perhaps another peer, if that leaves a quorum in the directory
// but none in a survivor's Raft configuration (U10).
func (w *World) loseDuringChange() {
	for _, d := range w.regions {
		holders := w.holders(d.ID)
		leader := slices.IndexFunc(holders, func(s *store) bool { return s.up && s.groups[d.ID] != nil && s.groups[d.ID].leading })
		if leader < 0 {
			continue
		}
		if st, _ := holders[leader].groupStatus(d.ID); d.Joint() && len(st.Outgoing) == 0 {
			// The directory is about to leave the joint configuration. Keep the followers in it.
			for _, s := range slices.Delete(holders, leader, leader+1) {
				s.stalls.group, s.stalls.deaf = d.ID, w.stats.Steps+40
			}
			continue
		}
		lost := slices.Compact([]raftid.StoreID{holders[leader].id, pick(w, d.Peers).Store})
		survives := func(id raftid.StoreID) bool { return !slices.Contains(lost, id) }
		blocked := func(s *store) bool {
			configs := recovery.Configs([]pdpb.Survivor{{Region: d.ID}}, s.groupStatus)
			return survives(s.id) && len(configs) > 0 && !recovery.HasQuorum(configs[0], &d, survives)
		}
		if d.QuorumOf(survives) && slices.ContainsFunc(holders, blocked) && w.chance(8) {
			w.beginDisaster(lost)
			// What they have sent would often settle the difference.
			w.net.packets = slices.DeleteFunc(w.net.packets, func(p *packet) bool {
				return w.stores[p.from].away && p.lost == nil && p.kind != snapshotPacket
			})
			return
		}
	}
}

func (s *store) groupStatus(id raftid.GroupID) (raftstore.GroupStatus, bool) {
	if g := s.groups[id]; s.up && g != nil {
		return g.g.Status(), true
	}
	return raftstore.GroupStatus{}, false
}

// renewAtLostStores keeps the leases alive whose clients were cut off with the lost stores.
func (w *World) renewAtLostStores() {
	for _, l := range w.check.leases.all {
		if via := w.stores[l.via]; via.away && via.up && l.acked && !l.revoking && w.check.leases.byID[l.id] == l && !w.calm && w.chance(15) {
			w.check.renewLease(l)
		}
	}
}

// loseStores takes away most replicas of a region.
func (w *World) loseStores(region *pdpb.Descriptor) {
	stores := region.Voters()
	w.rng.Shuffle(len(stores), func(i, j int) { stores[i], stores[j] = stores[j], stores[i] })
	lost := stores[:len(stores)/2+1]
	if w.aim.acceptLoss && w.chance(5) {
		lost = stores
	}
	w.beginDisaster(lost)
}

// beginDisaster takes stores away, unless the cluster could not recover from it online.
func (w *World) beginDisaster(lost []raftid.StoreID) {
	if len(w.table.Members)-len(lost) < 3 || !w.pd.QuorumOf(func(id raftid.StoreID) bool { return !slices.Contains(lost, id) }) {
		return
	}
	// Members of earlier disasters may still be leaving, and cannot take a region.
	if !slices.ContainsFunc(w.table.Members, func(m pdpb.Member) bool { return !m.Leaving && !slices.Contains(lost, m.ID) }) {
		return
	}
	w.disaster = disaster{lost: lost, dead: w.chance(2) && !w.aim.cutOff, keepLeaders: !w.chance(4), nextAt: w.stats.Steps + w.rng.IntN(100)}
	if w.chance(3) {
		w.disaster.returnAt = w.stats.Steps + 1 + w.rng.IntN(1500)
	}
	w.stats.Disasters++
	w.event("lost: %v, dead %v", lost, w.disaster.dead)
	for _, id := range lost {
		s := w.store(id)
		s.away = true
		if w.check.believe(s); w.disaster.dead && s.up {
			s.crash()
		}
	}
}

func (w *World) returnStores() {
	w.event("the lost stores return")
	w.disaster.returnAt = 0
	for _, id := range w.disaster.lost {
		w.store(id).away = false
	}
}

// lagSurvivor sometimes makes a replica miss its log for a while, so that a disaster finds it behind.
func (w *World) lagSurvivor() {
	if w.aim.acceptLoss && w.disaster.lost == nil && !w.calm && w.chance(60) {
		d := pick(w, w.regions)
		s := pick(w, w.holders(d.ID))
		s.stalls.group, s.stalls.deaf = d.ID, w.stats.Steps+300
	}
}

// runRecoveryRound makes the calls of package online. Each may be lost. end is not called if the store crashes.
func (s *store) runRecoveryRound(lost []raftid.StoreID, end func()) {
	w := s.w
	v, ok := s.view()
	if !ok {
		end()
		return
	}
	round, err := recovery.NewRound(v.Directory, lost)
	if err != nil {
		w.event("s%d recovers: %v", s.i, err)
		end()
		return
	}
	req, inspections, pending := round.Request(), map[raftid.StoreID]pdpb.Inspection{}, 0
	able := map[survivorID]uint64{}
	for _, m := range v.Directory.Cluster.Members {
		if !s.alive(m.ID) {
			continue
		}
		at := w.store(m.ID)
		pending++
		call(s, at, func(reply func(pdpb.Inspection)) { reply(at.inspect(req, able)) }, func(in pdpb.Inspection, ok bool) {
			if ok {
				inspections[at.id] = in
			}
			if pending--; pending == 0 {
				s.planRecovery(round, inspections, able, end)
			}
		})
	}
}

// inspect also notes in able which replicas have the entries of their next item.
func (s *store) inspect(req pdpb.Recovery, able map[survivorID]uint64) (in pdpb.Inspection) {
	for _, id := range req.Lost {
		if s.alive(id) {
			in.Reaches = append(in.Reaches, id)
		}
	}
	var regions []pdpb.Descriptor
	if d := s.oracle.Directory(); d != nil {
		regions = d.Regions
	}
	var err error
	in.Survivors, err = s.host.Inspect(regions, req.Regions)
	s.must(err)
	in.Configs = recovery.Configs(in.Survivors, s.groupStatus)
	for _, x := range in.Survivors {
		if it, ok := s.w.check.items[itemKey{x.Holder, x.Item + 1}]; ok && x.Holder == x.Region {
			if term, held := s.disk.Log(x.Holder).TermAt(it.Upto); held && term == it.UptoTerm {
				able[survivorID{s.id, x.Region}] = it.N
			}
		}
	}
	s.w.crashSoon(s, 40)
	return in
}

func (s *store) planRecovery(round *recovery.Round, inspections map[raftid.StoreID]pdpb.Inspection, able map[survivorID]uint64, end func()) {
	w := s.w
	read, err := round.Select(inspections)
	if err != nil {
		w.event("s%d recovers: %v", s.i, err)
		if !errors.Is(err, recovery.ErrWait) && w.unbuilt() {
			w.disaster.lost = w.removedOr(w.disaster.lost)
		}
		end()
		return
	}
	s.recoveryCommand(read, func(res order.EventResult, ok bool) {
		if !ok {
			end()
			return
		}
		plan, err := round.Plan(res.Positions)
		if err != nil || plan.Empty() {
			w.event("s%d has no plan: %v", s.i, err)
			end()
			return
		}
		w.check.planned(plan, res.Positions, able)
		s.commitRecovery(plan, end)
	})
}

// removedOr returns a removed member if there is one. An operator names that when the lost ones are running again.
func (w *World) removedOr(lost []raftid.StoreID) []raftid.StoreID {
	if len(w.table.Removed) > 0 {
		return w.table.Removed[:1]
	}
	return lost
}

// commitRecovery often pauses first, and the lost stores may return meanwhile.
func (s *store) commitRecovery(plan *recovery.Plan, end func()) {
	w := s.w
	var accepted []recovery.Loss
	if w.aim.acceptLoss {
		accepted = plan.Losses()
	}
	cmd := plan.Command(accepted)
	if cmd == nil {
		w.stats.LossesRefused++
		w.returnStores()
		end()
		return
	}
	var commit func(pauses int)
	commit = func(pauses int) {
		if pauses > 0 && !w.calm {
			expect(s, func(struct{}, bool) { commit(pauses - 1) })
			return
		}
		s.recoveryCommand(cmd, func(order.EventResult, bool) { end() })
	}
	if w.calm || !w.chance(4) {
		commit(0)
		return
	}
	if w.chance(2) {
		w.returnStores()
	}
	commit(1 + w.rng.IntN(3))
}

func (s *store) recoveryCommand(cmd *pdpb.Command, done func(res order.EventResult, ok bool)) {
	respond := expect(s, func(res order.EventResult, ok bool) { done(res, ok && res.Cluster != nil && res.Outcome == order.Done) })
	s.w.check.propose(s, order.Event{Kind: order.EventCluster, Command: cmd}, func(res order.EventResult, _ error) { respond(res) })
}

// confirmRegion has pd asked whether a region exists (U7).
func (s *store) confirmRegion(id pdpb.RegionID) {
	if s.confirmingRegion[id] {
		return
	}
	s.confirmingRegion[id] = true
	life, asked := s.life, s.leaseTime()
	s.client.ConfirmRegion(id, func(exists bool) {
		if !s.up || s.life != life {
			return
		}
		if delete(s.confirmingRegion, id); exists {
			s.leases.RegionConfirmed(id, asked)
		}
	})
}
