package sim

import (
	"slices"
	"time"

	"braid/internal/raftid"
	"braid/pd/pdpb"
	"braid/region/host"
)

// step is a millisecond: perhaps a fault, perhaps requests, and every store does a little.
func (w *World) step() {
	a := &w.aim
	if w.quiet {
		w.check.checkProgress()
	} else if a.quiet > 0 && w.stats.Steps > w.cfg.Steps-a.quiet {
		w.beginQuiet()
	} else {
		w.faults()
		w.harsh.step()
		w.stepDeposed()
		w.stepOutage()
		w.stepInheritance()
	}
	if w.rng.IntN(1000) < a.ops {
		w.check.clientOps(1 + w.rng.IntN(a.burst))
	}
	if w.rng.IntN(1000) < a.reads {
		w.check.clientRead()
	}
	if w.chance(3) {
		w.check.pollReads()
	}
	if w.chance(a.locals) {
		w.check.serializable()
	}
	if w.rng.IntN(1000) < a.txns {
		w.check.startTxn()
	}
	if w.rng.IntN(1000) < a.routed {
		w.check.startRouted()
	}
	if a.gets > 0 && w.rng.IntN(1000) < a.gets {
		w.check.startGets()
	}
	w.check.stepClientsOfLeases()
	w.check.stepRequests()
	w.check.stepWatches()
	w.check.stepExports()
	first := w.rng.IntN(len(w.stores))
	for i := range w.stores {
		w.storeStep(w.stores[(first+i)%len(w.stores)])
		if w.err != nil {
			return
		}
	}
	w.stepLevel()
	w.stepOperator()
	w.stepEarly()
	w.deliverDue()
	if !a.control && w.chance(60) {
		// A store that notices that the leader's store is gone: sleeping followers must wake.
		if g := w.leaderless(); g != nil {
			g.in.Campaign, g.ready = true, true
		}
	}
}

// storeStep lets one store do a little.
func (w *World) storeStep(s *store) {
	a := &w.aim
	if !s.up {
		if (w.rng.IntN(1000) < a.restart || w.chance(w.harsh.quickRestart)) && !w.stalled(s.stalls.down) {
			w.restart(s)
		}
		return
	}
	if s.doomed > 0 && w.stats.Steps >= s.doomed {
		s.crash()
		return
	}
	if s.paused() {
		return
	}
	if w.chance(a.tick) {
		w.tick(s)
	}
	s.stepHost(false)
	w.work(s, 4)
	if s.paused() {
		return
	}
	w.check.checkMerged(s)
	if s.own != nil {
		s.own.step()
		s.interruptConversion()
	}
	if w.chance(2) {
		w.turnHub(s)
	}
	if w.chance(2) {
		w.stepLeases(s)
	}
	if w.rng.IntN(1000) < a.logFlush && !w.stalled(s.stalls.log) {
		n := s.disk.Pending()
		if n > 0 && w.chance(4) {
			n = w.rng.IntN(n) + 1
		}
		s.disk.Flush(n)
		w.work(s, 2)
	}
	if w.rng.IntN(1000) < a.flush && !w.stalled(s.stalls.engine) {
		s.flushEngine()
	}
	if w.chance(50) {
		w.check.collect(s)
	}
}

// faults are what goes wrong, leaders that move, and what administrators do.
func (w *World) faults() {
	a := &w.aim
	x := w.rng.IntN(10000)
	take := func(n int) bool {
		x -= n
		return x < 0
	}
	switch {
	case take(a.crash):
		if s := w.victim(); s.up {
			s.crash()
		}
	case take(a.partition):
		w.partition()
	case take(a.transfer):
		w.moveLeader()
	case take(a.depose):
		w.depose()
	case take(a.stopClock):
		if w.stopped = -1; w.chance(2) {
			w.stats.Stops++
			w.stopped = w.victim().i
		}
		w.event("stopped clock: %d", w.stopped)
	case take(a.fence):
		w.check.raiseFence(w.anyStore())
	case take(a.compact):
		w.check.compact(w.anyStore())
	case take(a.splits) && !w.single():
		w.check.split()
	case take(a.stalls):
		w.stall()
	case take(a.merges):
		w.requestMerge()
	}
}

// victim is a store for a fault: any, or the one of pd's leader.
func (w *World) victim() *store {
	if w.rng.IntN(100) < w.aim.pd {
		for _, s := range w.stores {
			if g := s.groups[raftid.PDGroup]; s.up && g != nil && g.leading {
				return s
			}
		}
	}
	return w.anyStore()
}

// partition heals the network, or cuts off a store, a link, or one direction of a link.
func (w *World) partition() {
	members := w.members()
	if len(members) == 1 {
		return
	}
	w.net.blocked = [storesMax][storesMax]bool{}
	v := w.victim().i
	other := pick(w, slices.DeleteFunc(w.members(), func(s *store) bool { return s.i == v })).i
	cut := func(a, b int) { w.net.blocked[a][b], w.net.blocked[b][a] = true, true }
	switch w.rng.IntN(8) {
	case 0, 1, 2:
		w.event("network heals")
		return
	case 3:
		if len(members) > 3 {
			for i := range w.stores {
				if i != v && i != other {
					cut(v, i)
					cut(other, i)
				}
			}
			w.event("cut off: %d and %d", v, other)
			break
		}
		fallthrough
	case 4, 5:
		for i := range w.stores {
			if i != v {
				cut(v, i)
			}
		}
		w.event("cut off: %d", v)
	case 6:
		cut(v, other)
		w.event("cut off: %d from %d", v, other)
	case 7:
		w.net.blocked[v][other] = true
		w.event("cut off: %d to %d", v, other)
	}
	w.stats.Partitions++
}

// deposal is a leader's store that is about to be cut off, or is until a step.
type deposal struct {
	store     *store
	cut, heal int
}

// depose has a region's leader hand over, and cuts its store off and stops its clock before it hears
// how that ended.
func (w *World) depose() {
	if w.deposed.store != nil || len(w.stores) == 1 {
		return
	}
	s := w.anyStore()
	for _, id := range s.ids {
		if g := s.groups[id]; s.up && g.replica != nil && g.leading && w.chance(2) {
			g.in.Transfer = w.anyPeer(g.id)
			g.ready = true
			w.deposed = deposal{s, w.stats.Steps + 1 + w.rng.IntN(12), w.stats.Steps + 400 + w.rng.IntN(800)}
			w.event("s%d g%d is deposed", s.i, id)
			return
		}
	}
}

// stepDeposed goes on with what depose began.
func (w *World) stepDeposed() {
	d := &w.deposed
	switch {
	case d.store == nil:
	case w.stats.Steps == d.cut:
		w.stopped = d.store.i
		w.check.believe(d.store)
		for i := range w.stores {
			if i != d.store.i {
				w.net.blocked[i][d.store.i], w.net.blocked[d.store.i][i] = true, true
			}
		}
		w.stats.Partitions++
	case w.stats.Steps == d.heal:
		w.deposed, w.stopped = deposal{}, -1
		w.net.blocked = [storesMax][storesMax]bool{}
	}
}

// isolated is the store that nobody reaches, nil when there is none.
func (w *World) isolated() *store {
	for _, s := range w.stores {
		reaches := func(o *store) bool { return o != s && !w.net.blocked[s.i][o.i] }
		if len(w.stores) > 1 && !slices.ContainsFunc(w.stores, reaches) {
			return s
		}
	}
	return nil
}

func (w *World) moveLeader() {
	s := w.anyStore()
	if !s.up || len(s.ids) == 0 {
		return
	}
	g := s.groups[s.ids[w.rng.IntN(len(s.ids))]]
	if w.rng.IntN(100) < w.aim.pd && s.groups[raftid.PDGroup] != nil {
		g = s.groups[raftid.PDGroup]
	}
	if w.chance(2) {
		g.in.Transfer = w.anyPeer(g.id)
	} else {
		g.in.Campaign = true
	}
	g.ready = true
}

// leaderless is a replica of a group that nobody leads, nil when all are led.
func (w *World) leaderless() *group {
	ids := []pdpb.RegionID{raftid.PDGroup}
	for i := range w.regions {
		ids = append(ids, w.regions[i].ID)
	}
	for _, id := range ids {
		var any *group
		led := false
		for _, s := range w.stores {
			if g := s.groups[id]; s.up && g != nil {
				led = led || g.leading
				if any == nil || w.chance(2) {
					any = g
				}
			}
		}
		if !led && any != nil {
			return any
		}
	}
	return nil
}

func (w *World) restart(s *store) {
	if s.joining || s.wiped || s.away && w.disaster.dead {
		return
	}
	w.event("s%d restarts", s.i)
	w.stats.Restarts++
	if !w.calm && w.chance(w.aim.repairs) {
		s.dropReplica()
	}
	if err := s.start(); err != nil {
		w.fail("store %d does not start: %v", s.i, err)
	}
}

// tick lets time pass at a store.
func (w *World) tick(s *store) {
	if w.stopped == s.i {
		return
	}
	for _, id := range s.ids {
		g := s.groups[id]
		if !g.g.Asleep() {
			g.in.Ticks = 1
			g.ready = true
		}
	}
	s.runTimers()
	s.host.Tick()
	s.oracle.Tick(w.now)
	if !w.delaysPD() {
		s.must(s.oracle.Reconcile(s.table))
	}
	s.hasten()
	if s.ticks++; s.ticks%8 == 0 {
		s.tasks[host.TaskReconcile], s.tasks[host.TaskDiscard] = true, s.host.Busy()
		if m := s.member(); m != nil {
			m.Tick()
		}
	}
	if w.aim.control {
		s.tickControl()
	} else {
		s.readTable()
	}
}

// work gives up to n groups that have something to do a turn.
func (w *World) work(s *store, n int) {
	// A worker that was not given a processor answers in a later step, or not before the crash.
	defer func() {
		if w.calm || !w.chance(8) && !s.paused() {
			s.runLater()
		}
	}()
	for range n {
		if len(s.later) > 0 && w.chance(3) {
			s.runLater()
		}
		s.todo = s.todo[:0]
		for _, id := range s.ids {
			if g := s.groups[id]; g.ready || g.install != nil || g.installed != nil || g.detached != nil {
				s.todo = append(s.todo, g)
			}
		}
		if len(s.todo) == 0 || w.err != nil || s.paused() {
			return
		}
		g := s.todo[w.rng.IntN(len(s.todo))]
		if g.install != nil && (w.calm || w.chance(8)) {
			g.finishInstall()
		}
		if g.detached != nil && (w.calm || w.chance(3)) {
			g.finishDetached()
		}
		// Who reads in between finds the new state and the old position.
		if g.installed != nil && (w.calm || w.chance(8)) {
			g.in.Installed, g.installed = g.installed, nil
			g.ready = true
		}
		if g.ready {
			g.turn()
		}
	}
}

// healRounds is how long a healed cluster may take to come to rest, of which most is for leases:
// nobody renews, so they end by themselves, each after what it was granted and what a new leader
// added, and what comes with that has to be ordered and sealed.
const healRounds = 900 + int((leaseTTLMax*time.Second+leaseExtend)/leaseRate/time.Millisecond)

// heal ends all faults and lets the cluster come to rest.
func (w *World) heal() {
	if w.err != nil {
		return
	}
	w.calm, w.stopped = true, -1
	w.net.blocked = [storesMax][storesMax]bool{}
	for _, p := range w.net.packets {
		p.due = w.stats.Steps
	}
	w.event("healing")
	var why string
	var probes []*op
	rounds := healRounds
	if w.aim.members > 0 {
		rounds *= 2 // unfinished moves come first
	}
	// A recovery may have to wait for the regions of an earlier one, and each has its delay.
	rounds += 2 * int(w.leaseOptions().RecoveryDelay()/leaseRate/time.Millisecond)
	for round := 0; round < rounds; round++ {
		for _, s := range w.stores {
			if !s.up {
				w.restart(s)
			}
		}
		w.calmRound(round)
		if w.err != nil {
			return
		}
		if round > 60 && round%10 == 0 {
			if why = w.check.unrest(); why == "" && probes == nil && !w.aim.productTimers() {
				probes, rounds = w.check.probeRouters(), max(rounds, round+healRounds)
			} else if why == "" {
				w.check.checkProbes(probes)
				w.check.silence()
				return
			}
		}
	}
	w.fail("LIVENESS: after %d rounds of healing %s\n%s", rounds, why, w.describe())
}

// calmRound is a round in which everything works.
func (w *World) calmRound(round int) {
	w.now += time.Millisecond
	for _, s := range w.stores {
		if w.err != nil {
			return
		}
		if !s.up {
			continue
		}
		s.stepHost(true)
		s.disk.Flush(-1)
		w.work(s, 40)
		if s.own != nil {
			s.own.step()
		}
		w.turnHub(s)
		w.stepLeases(s)
		w.deliverDue()
		if round%3 == 0 {
			w.tick(s)
		}
		if round%20 == 0 {
			s.flushEngine()
		}
	}
	w.stepLevel()
	w.stepOperator()
	w.check.stepRequests()
	w.check.stepWatches()
	w.check.pollReads()
	w.check.checkProgress()
}
