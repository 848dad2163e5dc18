package sim

import (
	"bytes"
	"fmt"
	"maps"
	"slices"

	"braid/internal/raftid"
	"braid/internal/testonly/mutant"
	"braid/mvcc"
	"braid/pd/order"
	"braid/pd/pdpb"
	"braid/raftstore/reconfig"
	"braid/region/host"
	"braid/region/regionpb"
)

// appliedTable is the member table in the store's own replica of pd or of the single group.
func (s *store) appliedTable() *pdpb.Cluster {
	if m := s.member(); m != nil {
		return m.Machine().Cluster()
	}
	if d := s.oracle.Directory(); d != nil {
		return d.Cluster
	}
	return nil
}

// tableApplied follows the newest member table.
func (c *checker) tableApplied(t *pdpb.Cluster) {
	w := c.w
	if t == nil || w.table != nil && t.Version <= w.table.Version {
		return
	}
	w.table, w.operator.changed = t, w.now
	if w.single() && t.MultiGroup() {
		c.converted(t)
	}
	if !w.single() && t.PD.Epoch != w.pd.Epoch {
		c.peersChanged(&t.PD)
	}
}

// commandApplied is told each command on the member table once.
func (c *checker) commandApplied(cmd *pdpb.Command, res *order.EventResult) {
	w, before := c.w, c.w.table
	if c.tableApplied(res.Cluster); w.table == before || res.Refusal != 0 {
		return
	}
	w.event("table: %v", cmd)
	switch cmd.Kind {
	case pdpb.AddMember:
		w.stats.Joins++
		for _, s := range w.stores {
			if s.up && s.pd != nil && s.pd.SharedFsync() {
				w.fail("N6: store %d reports uncommitted entries, and member %v is added", s.i, cmd.Member)
			}
		}
		s := newStore(w, len(w.stores))
		s.joining = true
		w.stores = append(w.stores, s)
	case pdpb.SetReplicas:
		c.replicasSet(before, cmd.Replicas)
	case pdpb.DrainMember:
		w.stats.Drains++
	case pdpb.StartMove:
		w.stats.Moves++
	case pdpb.FinishPromotion:
		w.stats.Promotions++
		for _, d := range w.descriptors() {
			if !d.HasRole(cmd.Member, pdpb.Voter) && len(d.Voters()) < w.votersWanted(d.ID) {
				w.fail("N2: member %v is promoted, and group %v is short of voters without it", cmd.Member, &d)
			}
		}
	case pdpb.FinishRemoval:
		w.stats.Removals++
		if len(w.table.Members) == 1 {
			w.stats.ShrunkToOne++
		}
		if w.operator.lost == w.store(cmd.Member) {
			w.operator.lost = nil
		}
		for _, d := range w.descriptors() {
			if _, ok := d.PeerOn(cmd.Member); ok {
				w.fail("N3: member %v is removed, and group %v names it", cmd.Member, &d)
			}
		}
	}
}

// votersWanted is N1's count for the members whose promotion is complete.
func (w *World) votersWanted(id raftid.GroupID) (n int) {
	for _, m := range w.table.Members {
		if m.State == pdpb.MemberVoter && !m.Leaving {
			n++
		}
	}
	if w.single() {
		return n
	}
	if id == raftid.PDGroup {
		return min(n, max(w.replicas, 5))
	}
	return min(n, w.replicas)
}

func sameDescriptor(a, b *pdpb.Descriptor) bool { return bytes.Equal(a.Append(nil), b.Append(nil)) }

// peersChanged is told each configuration change once, when pd applies it.
func (c *checker) peersChanged(d *pdpb.Descriptor) {
	w, old := c.w, c.w.descriptor(d.ID)
	w.event("peers: %v", d)
	w.stats.PeerChanges++
	planned := false
	for change := range c.requested {
		if change.Group == d.ID && change.Epoch == old.Epoch {
			next, err := old.Change(change)
			planned = planned || err == nil && sameDescriptor(&next, d)
		}
	}
	if !planned {
		w.fail("G2: group %v became %v, which nobody planned at that epoch", old, d)
	}
	for _, p := range d.Peers {
		if s := w.store(p.Store); p.Role == pdpb.Incoming && !s.wiped && !s.hasDurableState(d.ID) {
			w.fail("G3: store %d is promoted without state in %v", s.i, d)
		}
	}
	flushed := func(s *store) bool {
		data, _ := s.engine.DurablePosition(uint64(d.ID))
		pos, err := regionpb.DecodePosition(data)
		return err == nil && d.Span.Covers(pos.Descriptor.Span)
	}
	if d.ID != raftid.PDGroup && !w.blocksElections(old, flushed) {
		w.fail("G2: %v changes its peers before a quorum has flushed its last split", old)
	}
	w.crashSoon(w.store(pick(w, old.Peers).Store), 30)
	*old, w.operator.changed = *d, w.now
}

// replicaStopped is told when a store stops a replica in order to destroy it.
func (c *checker) replicaStopped(g *group) {
	w := c.w
	if w.aim.convert > 0 && g.id == raftid.PDGroup && (g.g.NeedsState() || mutant.On("reseed")) {
		return // it may restart from the seed (V3)
	}
	w.stats.Destroyed++
	if _, listed := w.descriptor(g.id).StoreOf(g.self); listed && w.ended[g.id] == nil {
		w.fail("X1: store %d destroys replica %d of %v", g.s.i, g.self, w.descriptor(g.id))
	}
	maps.DeleteFunc(c.seen, func(at sight, _ mvcc.Revision) bool { return at.store == g.s.i })
	w.crashSoon(g.s, 8)
}

// dropping is told when a store is about to drop data and positions.
func (c *checker) dropping(s *store, span mvcc.Span, groups []uint64) {
	for _, r := range s.host.All() {
		if d := r.Descriptor(); !d.Span.Intersect(span).Empty() {
			c.w.fail("X3: store %d drops %v, and has a replica of %v", s.i, span, &d)
		}
	}
	for _, id := range groups {
		if host.IsReplicaPosition(id) && s.disk.Log(raftid.GroupID(id)).DurableIndex() > 0 {
			c.w.fail("X2: store %d drops the state of region %d, and a crash would bring its log back", s.i, id)
		}
	}
}

// checkRecoverable checks that a replica with state would have it after a crash: it is flushed, or its
// parent's log can replay the split.
func (c *checker) checkRecoverable(s *store) {
	for _, r := range s.host.All() {
		if d := r.Descriptor(); r.Initialized() && !s.hasDurableState(d.ID) && s.disk.Log(d.Origin.Region).LastIndex() < d.Origin.Index {
			c.w.fail("X2: store %d has neither durable state of %v nor its parent's log", s.i, &d)
		}
	}
}

// snapshotArrived checks that the sender can continue behind a snapshot with its log.
func (c *checker) snapshotArrived(p *packet) {
	g, index := p.sender, p.msg.GetSnapshot().GetMetadata().GetIndex()
	to := c.w.stores[p.to].groups[g.id]
	if st := g.g.Status(); g.sending == p.msg && slices.Contains(g.g.Peers(), to.self) && uint64(to.self) == p.msg.GetTo() &&
		to.g.Status().Last <= index && st.First > index+1 {
		c.w.fail("G5: store %d truncated group %d to %d while its snapshot at %d was in flight", g.s.i, g.id, st.First, index)
	}
}

// restMembers says what keeps the members and replicas of a healed cluster from being at their goal.
func (c *checker) restMembers() string {
	w := c.w
	if why := c.restTable(); why != "" {
		return why
	}
	for _, s := range w.members() {
		if why := c.restReplicas(s); why != "" {
			return fmt.Sprintf("store %d %s", s.i, why)
		}
	}
	return ""
}

func (c *checker) restTable() string {
	w := c.w
	if w.table == nil {
		return ""
	}
	if len(w.table.Moves)+len(w.table.Merges) > 0 {
		return "a move or merge is unfinished"
	}
	accepting := 0
	for _, m := range w.table.Members {
		if m.Leaving || m.State == pdpb.MemberPromoting || !w.store(m.ID).up {
			return fmt.Sprintf("member %v is %s, running %v", m.ID, m.Status(), w.store(m.ID).up)
		}
		if m.State == pdpb.MemberVoter && !m.Draining {
			accepting++
		}
	}
	for _, d := range w.descriptors() {
		want := w.votersWanted(d.ID)
		if d.Joint() || len(d.Voters()) != want {
			return fmt.Sprintf("group %v should have %d voters (N1)", &d, want)
		}
		for _, p := range d.Peers {
			m, _ := w.table.Member(p.Store)
			if (p.Role == pdpb.Learner) != (m.State == pdpb.MemberLearner) || p.Role == pdpb.Voter && m.Draining && accepting >= want {
				return fmt.Sprintf("group %v has a %v on a %s member", &d, p.Role, m.Status())
			}
		}
	}
	return ""
}

// restReplicas compares a store's directory, replicas and disk with what pd has ordered (G1, X2).
func (c *checker) restReplicas(s *store) string {
	w := c.w
	if s.host.Busy() {
		return "is starting or removing a replica"
	}
	v, ok := s.view()
	if v.Directory == nil || !slices.EqualFunc(v.Directory.Regions, w.regions, func(a, b pdpb.Descriptor) bool { return sameDescriptor(&a, &b) }) {
		return "has other regions in its directory"
	}
	if w.table != nil && (!ok || !bytes.Equal(v.Directory.Cluster.Append(nil), w.table.Append(nil))) {
		return "has another member table"
	}
	if g := s.groups[w.orderGroup()]; ok && g != nil && g.leading && !s.control.round.Idle() {
		return "is still planning"
	}
	for _, d := range w.descriptors() {
		p, listed := d.PeerOn(s.id)
		switch g := s.groups[d.ID]; {
		case !listed && (g != nil || s.disk.Log(d.ID).LastIndex() > 0):
			return fmt.Sprintf("keeps a replica or log of %v (X2)", &d)
		case !listed:
		case g == nil || g.self != p.Replica || g.g.NeedsState():
			return fmt.Sprintf("lacks its replica of %v", &d)
		case g.g.ConfState().Equivalent(reconfig.ConfState(&d)) != nil:
			return fmt.Sprintf("has raft configuration %v for %v (G1)", g.g.ConfState(), &d)
		case g.replica != nil && !sameDescriptor(new(g.replica.Descriptor()), &d):
			return fmt.Sprintf("has descriptor %v for %v (G1)", new(g.replica.Descriptor()), &d)
		}
	}
	for _, id := range slices.Sorted(maps.Keys(w.ended)) {
		if s.groups[id] != nil || s.disk.Log(id).LastIndex() > 0 {
			return fmt.Sprintf("keeps a replica or log of merged region %d (M6)", id)
		}
	}
	for _, id := range slices.Sorted(maps.Keys(s.engine.Positions())) {
		if host.IsReplicaPosition(id) && s.groups[raftid.GroupID(id)] == nil {
			return fmt.Sprintf("keeps the position of region %d (X2)", id)
		}
	}
	return ""
}

// describe prints the member table, every replica, and what the planner waits for.
func (w *World) describe() (out string) {
	if w.table != nil {
		out = w.table.String()
	}
	for _, d := range w.descriptors() {
		out += fmt.Sprintf("%v\n", &d)
		for _, s := range w.members() {
			g := s.groups[d.ID]
			if g == nil {
				continue
			}
			cs := g.g.ConfState()
			out += fmt.Sprintf("  s%d %v voters:%v%v", s.i, g.g.Status(), cs.GetVoters(), cs.GetVotersOutgoing())
			if g.replica != nil {
				out += fmt.Sprintf(" applied:%d epoch:%d", g.replica.AppliedIndex(), g.replica.Descriptor().Epoch)
			}
			if g.id == w.orderGroup() && g.leading {
				out += fmt.Sprintf(" plan:%v", s.control.round)
			}
			out += "\n"
		}
	}
	return out
}
