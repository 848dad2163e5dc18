package sim

import (
	"slices"
	"time"

	"braid/internal/raftid"
	"braid/mvcc/mvccmem"
	"braid/pd/order"
	"braid/pd/pdpb"
	"braid/pd/placement"
	"braid/raftstore/raftmem"
)

// operator changes the cluster's members and moves replicas. It is impatient: it often sends a request
// before the last one has finished, and it wipes a disk the moment a removal is ordered.
type operator struct {
	size         int                // the number of members that it aims for
	lost         *store             // lost its disk while a member, and is not removed yet
	reconfigured *store             // of a leader whose voters changed in this step
	changed      time.Duration      // when the table or a group last changed
	reports      []pdpb.GroupReport // the newest of each group
	drops        []pdpb.PeerChange  // planned removals of a voter without a replacement
	evict        []pdpb.Move        // to request next, to any store
}

func (o *operator) observe(r pdpb.GroupReport) {
	o.reports = append(slices.DeleteFunc(o.reports, func(x pdpb.GroupReport) bool { return x.Group == r.Group }), r)
}

func (w *World) stepOperator() {
	if w.aim.members == 0 {
		return
	}
	for _, s := range w.stores {
		if !s.wiped && w.table != nil && w.table.IsRemoved(s.id) {
			s.wipe()
			w.crashSoon(w.anyStore(), 3)
		}
		if s.joining && w.chance(20) {
			s.claim(w.anyStore())
		}
	}
	w.loseReconfiguringLeader()
	w.lagSurvivor()
	w.stepDisaster()
	w.stepResize()
	if !w.raised() || w.rng.IntN(1000) >= w.aim.members {
		return
	}
	switch via := w.anyStore(); {
	case !via.up:
	case w.operator.lost != nil:
		via.request(pdpb.Command{Kind: pdpb.RemoveMember, Member: w.operator.lost.id})
	case w.calm:
	case w.single() && w.chance(w.aim.convert):
		via.requestConversion()
	case len(w.operator.evict) > 0:
		move := w.operator.evict[0]
		move.To = w.anyStore().id
		if d := w.descriptor(move.Group); !d.HasRole(move.To, pdpb.Voter) {
			w.operator.evict = w.operator.evict[1:]
			via.request(pdpb.Command{Kind: pdpb.StartMove, Move: move})
		}
	case w.aim.chase:
	case w.chance(8):
		// As from a planner with a stale view: pd must refuse it until it is true.
		via.command(pdpb.Command{Kind: pick(w, []pdpb.CommandKind{pdpb.FinishPromotion, pdpb.FinishRemoval}), Member: pick(w, w.table.Members).ID}, nil)
	case w.rng.IntN(100) < w.aim.moves:
		via.request(w.randomMove())
	default:
		w.changeMembers(via)
	}
}

// crashSoon crashes a store within a few steps, once in n calls.
func (w *World) crashSoon(s *store, n int) {
	if !w.calm && !w.quiet && w.chance(n) {
		s.doomed = w.stats.Steps + w.rng.IntN(12)
	}
}

// randomMove returns a command that may well be invalid.
func (w *World) randomMove() pdpb.Command {
	m, d := pick(w, w.table.Members), pick(w, w.descriptors())
	switch {
	case m.Draining && w.chance(3):
		return pdpb.Command{Kind: pdpb.UndrainMember, Member: m.ID}
	case w.chance(12):
		return pdpb.Command{Kind: pdpb.DrainMember, Member: m.ID}
	case len(w.table.Moves) > 0 && w.chance(20):
		return pdpb.Command{Kind: pdpb.CancelMove, Move: pick(w, w.table.Moves)}
	}
	return pdpb.Command{Kind: pdpb.StartMove, Move: pdpb.Move{Group: d.ID, From: pick(w, d.Peers).Store, To: m.ID}}
}

func (w *World) changeMembers(via *store) {
	o, members := &w.operator, w.table.Members
	if i := slices.IndexFunc(members, func(m pdpb.Member) bool { return m.State == pdpb.MemberLearner }); i >= 0 && !w.chance(8) {
		via.request(pdpb.Command{Kind: pdpb.PromoteMember, Member: members[i].ID})
		return
	}
	if slices.ContainsFunc(members, func(m pdpb.Member) bool { return m.Leaving || m.State == pdpb.MemberPromoting }) && !w.chance(6) {
		return
	}
	if o.size == 0 || len(members) <= w.aim.low {
		o.size = pick(w, w.aim.peaks)
	}
	if len(members) >= o.size {
		o.size = w.aim.low
	}
	switch next := len(w.stores); {
	case w.chance(6) && w.survivesLostDisk():
		via.loseDisk()
	case len(members) < o.size && next < storesMax:
		via.request(pdpb.Command{Kind: pdpb.AddMember, Member: storeID(next), PeerURLs: urls(next), Learner: w.chance(2), LearnersMax: 2})
	case w.chance(2):
		via.request(pdpb.Command{Kind: pdpb.RemoveMember, Member: members[0].ID})
	default:
		via.request(pdpb.Command{Kind: pdpb.RemoveMember, Member: pick(w, members).ID})
	}
}

func (s *store) loseDisk() {
	s.w.stats.LostDisks++
	s.w.operator.lost = s
	s.wipe()
}

// loseReconfiguringLeader sometimes destroys a leader that has just entered a joint configuration,
// with the messages that would tell its followers.
func (w *World) loseReconfiguringLeader() {
	s := w.operator.reconfigured
	w.operator.reconfigured = nil
	if s != nil && !w.calm && w.chance(w.aim.loseLeader) && w.survivesLostDisk() {
		s.loseDisk()
		w.net.packets = slices.DeleteFunc(w.net.packets, func(p *packet) bool { return p.from == s.i })
	}
}

// survivesLostDisk reports whether the cluster promises to survive the loss of any one disk: every
// group has three voters with state, and keeps three while it is being reconfigured.
func (w *World) survivesLostDisk() bool {
	staying := 0
	for _, m := range w.table.Members {
		if m.State == pdpb.MemberVoter && !m.Leaving {
			staying++
		}
	}
	// After a pause, because a request that was checked before the loss may still be on its way.
	if w.operator.lost != nil || staying < 3 || staying == 3 && w.now-w.operator.changed < 100*time.Millisecond {
		return false
	}
	for _, d := range w.descriptors() {
		stateless := func(p pdpb.Peer) bool { return p.Role != pdpb.Learner && !w.store(p.Store).hasDurableState(d.ID) }
		outgoing := slices.DeleteFunc(slices.Clone(d.Peers), func(p pdpb.Peer) bool { return p.Role == pdpb.Learner || p.Role == pdpb.Incoming })
		// A drop may be in the group's log long before it is ordered.
		voters := len(d.Voters())
		if slices.ContainsFunc(w.operator.drops, func(c pdpb.PeerChange) bool { return c.Group == d.ID && c.Epoch == d.Epoch }) {
			voters--
		}
		if voters < 3 || len(outgoing) < 3 || slices.ContainsFunc(d.Peers, stateless) {
			return false
		}
	}
	return true
}

// request checks an operator's command against the store's own view, and proposes it.
func (s *store) request(cmd pdpb.Command) {
	v, ok := s.view()
	if !ok {
		return
	}
	if err := placement.Check(v, &cmd, s.w.operator.reports); err != nil {
		s.w.event("s%d refuses %v: %v", s.i, &cmd, err)
		return
	}
	cmd.IfVersion = v.Directory.Cluster.Version
	s.command(cmd, nil)
}

// command proposes a change of the member table. accepted is optional.
func (s *store) command(cmd pdpb.Command, accepted func(*pdpb.Cluster)) {
	s.w.check.propose(s, order.Event{Kind: order.EventCluster, Command: &cmd}, func(r order.EventResult, err error) {
		if err == nil && accepted != nil {
			accepted(r.Cluster)
		}
	})
}

// claim claims a new member's id through an existing member (N4). The store can start afterwards.
func (s *store) claim(via *store) {
	if !via.up {
		return
	}
	via.command(pdpb.Command{Kind: pdpb.ClaimMember, Member: s.id, Claim: uint64(s.id)}, func(t *pdpb.Cluster) {
		if s.joining {
			s.joining, s.table = false, t
		}
	})
}

// wipe stops a store for good and erases its disk.
func (s *store) wipe() {
	if s.up {
		s.crash()
	}
	s.w.event("s%d is wiped", s.i)
	s.joining, s.wiped = false, true
	s.disk, s.engine, s.groups, s.ids = raftmem.NewDisk(), mvccmem.New(), nil, nil
}

// hasDurableState reports whether the store's replica of a group would have state after a crash.
func (s *store) hasDurableState(id raftid.GroupID) bool {
	if id == raftid.PDGroup {
		return s.disk.Log(id).DurableIndex() > 0
	}
	_, ok := s.engine.DurablePosition(uint64(id))
	return ok
}
