package sim

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	"braid/internal/raftid"
	"braid/raftstore"
	"braid/raftstore/raftcheck"
	"braid/raftstore/raftmem/memcheck"
	"braid/region"
)

// group is a raft group with what reached it since its last turn.
type group struct {
	s       *store
	id      raftid.GroupID
	self    raftid.ReplicaID
	g       *raftstore.Group
	check   *raftcheck.Replica
	machine raftstore.StateMachine
	replica *region.Replica // nil for pd
	in      raftstore.Input
	spare   raftstore.Input
	out     raftstore.Output
	ready   bool
	install *raftstore.Staged
	// detached is what the replica left to be done beside its group.
	detached func()
	// installed is an installation that ended and that the group has not heard of.
	installed *raftstore.Installed
	leading   bool
	// sending is its newest snapshot, unless a failure may have made it give that up.
	sending *raftpb.Message
}

// raftStore stands in for raftstore.Store and the WAL. It implements host.Groups, host.Logs and pd.Groups.
type raftStore struct{ *store }

func (s raftStore) AddGroup(cfg raftstore.GroupConfig) (err error) {
	if s.groups[cfg.ID] != nil {
		return fmt.Errorf("X3: group %d is already running", cfg.ID)
	}
	if slices.Contains(s.Destroyed(cfg.ID), cfg.Replica) {
		return fmt.Errorf("X2: replica %d of group %d starts after it was destroyed", cfg.Replica, cfg.ID)
	}
	g := &group{s: s.store, id: cfg.ID, self: cfg.Replica, machine: cfg.Machine, ready: true}
	g.replica, _ = cfg.Machine.(*region.Replica)
	cfg.ElectionTicks, cfg.HeartbeatTicks = 10, 1
	s.limitGroup(&cfg)
	if s.w.aim.control { // only these schedules detect failures
		cfg.Alive = s.alive
	}
	cfg.Standings, cfg.Blocked = plainStandings{s.store}, func(raftid.StoreID) bool { return s.w.stalled(s.stalls.blocked) }
	cfg.SteppedDown = func(bool) { s.w.stats.StepDowns++ }
	if h := s.w.health; h != nil {
		h.nodes[s.i].configure(g, &cfg)
	}
	cfg.Durable = func(token uint64) { g.in.Durable, g.ready = token, true }
	if g.g, err = raftstore.NewGroup(cfg); err != nil {
		return err
	}
	g.check = s.w.check.raftGroup(g.id).Start(uint64(g.self))
	g.check.SkipMessages = s.w.mut.uncheckedMessages
	if cfg.Uninitialized {
		s.w.stats.Uninitialised++
	}
	s.w.event("s%d g%d starts replica %d at %d, uninitialized %v", s.i, g.id, g.self, cfg.Applied, cfg.Uninitialized)
	s.groups[g.id] = g
	s.ids = append(s.ids, g.id)
	slices.Sort(s.ids)
	return nil
}

// Remove lets work that runs beside the group finish, as raftstore.Store does.
func (s raftStore) Remove(id raftid.GroupID) (err error) {
	g := s.groups[id]
	if g == nil {
		return fmt.Errorf("group %d is not running", id)
	}
	s.w.event("s%d g%d stops replica %d", s.i, id, g.self)
	if g.detached != nil {
		g.finishDetached()
	}
	if g.install != nil {
		g.finishInstall()
	}
	for _, in := range []*raftstore.Installed{g.installed, g.in.Installed} {
		if in != nil {
			err = errors.Join(err, in.Err, in.Sink.Close())
		}
	}
	if st := g.in.Staged; st != nil {
		err = errors.Join(err, st.Sink.Close())
	}
	delete(s.groups, id)
	s.ids = slices.DeleteFunc(s.ids, func(x raftid.GroupID) bool { return x == id })
	s.w.check.replicaStopped(g)
	return err
}

func (s raftStore) Waker(id raftid.GroupID) func() {
	return func() {
		if g := s.groups[id]; g != nil {
			g.wake()
		}
	}
}

func (s raftStore) Campaign(id raftid.GroupID) error {
	g := s.groups[id]
	if g == nil {
		return fmt.Errorf("group %d is not running", id)
	}
	g.in.Campaign, g.ready = true, true
	return nil
}

func (s raftStore) Log(id raftid.GroupID) raftstore.LogStore { return s.disk.Log(id) }

func (s raftStore) LoggedGroups() []raftid.GroupID { return s.disk.Groups() }

func (s raftStore) Destroyed(id raftid.GroupID) []raftid.ReplicaID { return s.disk.Log(id).Destroyed() }

func (g *group) wake() { g.in.Work, g.ready = true, true }

// turnsPerStep bounds the turns of a run: more is a cluster that does not come to rest.
const turnsPerStep = 60

// turn lets a group take what reached it.
func (g *group) turn() {
	// As in raftstore.Store, two sets of buffers take turns.
	in := g.in
	g.in = raftstore.Input{Messages: g.spare.Messages[:0], Senders: g.spare.Senders[:0]}
	g.spare.Messages, g.spare.Senders = in.Messages, in.Senders
	g.ready = false
	g.out.Reset()
	s, w := g.s, g.s.w
	voters, first := g.g.Status().Voters, g.g.FirstIndex()
	g.g.Process(&in, &g.out)
	if err := memcheck.Turn(g.check, s.disk.Log(g.id), g.g, &g.out); err != nil {
		w.fail("%v (store %d, group %d)", err, s.i, g.id)
	}
	w.harsh.afterTurn(g)
	if g.leading && !slices.Equal(voters, g.g.Status().Voters) {
		w.operator.reconfigured = s
	}
	if w.stats.Turns++; w.stats.Turns > turnsPerStep*(w.cfg.Steps+2000) {
		w.fail("LIVENESS: %d turns, and group %d of store %d still wants one", w.stats.Turns, g.id, s.i)
		return
	}
	if g.id == w.orderGroup() {
		w.check.tableApplied(s.appliedTable())
	}
	if l := g.g.Status().Leading; l != g.leading {
		g.leading = l
		switch {
		case !l:
		case g.id == raftid.PDGroup:
			w.stats.PDElections++
		default:
			w.stats.Elections++
		}
		w.event("s%d g%d leading %v", s.i, g.id, l)
	}
	key := replicaKey{g.id, g.self}
	w.check.longestLog[key] = max(w.check.longestLog[key], g.g.LastIndex())
	if g.out.Coupled {
		g.checkVotersKeepUp(first)
		g.coupled()
	}
	for _, id := range g.out.Summoned {
		if g.wake(); s.groups[id] != nil {
			s.groups[id].wake()
		}
	}
	for _, m := range g.out.Messages {
		w.send(&packet{kind: raftPacket, from: s.i, to: g.storeOf(raftid.ReplicaID(m.GetTo())), group: g.id, msg: m})
	}
	for _, c := range g.out.Controls {
		if c.Kind == raftstore.ControlPoll {
			w.net.polled = w.now
		}
		w.send(&packet{kind: controlPacket, from: s.i, to: g.storeOf(c.To), group: g.id, control: c})
	}
	for _, o := range g.out.Snapshots {
		var buf bytes.Buffer
		if err := errors.Join(o.Source.WriteTo(context.Background(), &buf), o.Source.Close()); err != nil {
			if slices.Contains(g.g.Peers(), raftid.ReplicaID(o.Message.GetTo())) { // else it was just removed
				w.fail("store %d group %d: snapshot: %v", s.i, g.id, err)
			}
			w.snapshotSent(&packet{sender: g, msg: o.Message}, false)
			continue
		}
		w.stats.Snapshots++
		g.sending = o.Message
		w.send(&packet{kind: snapshotPacket, from: s.i, to: g.storeOf(raftid.ReplicaID(o.Message.GetTo())), group: g.id, msg: o.Message, data: buf.Bytes(), sender: g})
	}
	if len(in.Down) > 0 || len(in.Sent) > 0 || !g.leading {
		g.sending = nil
	}
	if g.out.Install != nil {
		g.install = g.out.Install
	}
	if g.out.Detached != nil {
		g.detached = g.out.Detached
		w.stats.Detached++
	}
	s.later = append(s.later, g.out.Later...)
	for _, d := range g.out.Discard {
		if err := d.Close(); err != nil {
			w.fail("store %d group %d: %v", s.i, g.id, err)
		}
	}
	if g.out.Again {
		g.wake()
	}
}

// storeOf returns the index of a replica's store, or -1 if the group does not know it.
func (g *group) storeOf(r raftid.ReplicaID) int {
	id, _ := g.g.StoreOf(r)
	return int(id) - 1
}

// finishInstall performs a snapshot's installation. Some stores crash right after it, or soon.
func (g *group) finishInstall() {
	st, w := g.install, g.s.w
	g.install = nil
	if g.id == raftid.PDGroup {
		w.stats.PDInstalls++
	} else {
		w.stats.Installs++
	}
	w.event("s%d g%d installs", g.s.i, g.id)
	g.installed = &raftstore.Installed{Sink: st.Sink, Err: st.Sink.Install()}
	w.crashSoon(g.s, w.aim.installs)
}

// finishDetached does what a replica left to be done beside its group.
func (g *group) finishDetached() {
	g.detached()
	g.detached = nil
	g.interruptSweep()
	g.in.Detached, g.ready = true, true
}
