package sim

import (
	"slices"
	"time"

	"braid/internal/raftid"
	"braid/pd/placement"
)

// The steps of a schedule, and the schedules of the health scenarios. They draw only from healthRun.rng.

func (h *healthRun) between(lo, hi time.Duration) time.Duration {
	return lo + time.Duration(h.rng.Int64N(int64(hi-lo)))
}

// cast returns the running stores in a random order, except that the first leads PD.
func (h *healthRun) cast() []*store {
	h.await(time.Minute, func() bool { return h.leaderOf(raftid.PDGroup) != nil })
	stores := slices.Clone(h.w.stores)
	h.rng.Shuffle(len(stores), func(i, j int) { stores[i], stores[j] = stores[j], stores[i] })
	if leader := h.leaderOf(raftid.PDGroup); leader != nil {
		i := slices.Index(stores, leader.s)
		stores[0], stores[i] = stores[i], stores[0]
	}
	return stores
}

func (h *healthRun) kill(s *store) {
	if s.up {
		h.note("s%d is killed", s.i)
		s.crash()
	}
}

// stop ends a store as planned. It transfers its leadership first, as store.Leaders.TransferAll does.
func (h *healthRun) stop(s *store) {
	n := &h.nodes[s.i]
	if !s.up {
		return
	}
	h.note("s%d stops", s.i)
	n.stopping = true
	for round := 0; round < 3 && len(n.led()) > 0; round++ {
		for _, d := range n.led() {
			if to, ok := n.view().Successor(&d, round, h.colocate); ok {
				s.groups[d.ID].in.Transfer, s.groups[d.ID].ready = to.Replica, true
			}
		}
		h.await(electionTimeout, func() bool { return len(n.led()) == 0 })
	}
	n.history = n.history.Stop(n.shownIndex())
	s.disk.Flush(-1)
	h.kill(s)
}

func (h *healthRun) start(s *store) {
	if !s.up {
		h.note("s%d starts", s.i)
		h.w.restart(s)
	}
}

// restart ends a store in some way, and waits until it is ready again.
func (h *healthRun) restart(s *store, end func(*store), away time.Duration) {
	end(s)
	h.wait(away)
	h.start(s)
	h.await(time.Minute, func() bool { return h.nodes[s.i].caughtUp })
}

func (h *healthRun) pause(s *store, d time.Duration) {
	h.note("s%d pauses for %v", s.i, d)
	s.stalls.pause = h.w.stats.Steps + inSteps(d)
	h.w.stats.Pauses++
	h.wait(d)
	h.note("s%d continues", s.i)
}

func (h *healthRun) impair(s *store, fault linkFault) {
	h.note("the links of s%d are %+v", s.i, fault)
	h.net.faults[s.i] = fault
}

// mislead gives a store false evidence against itself.
func (h *healthRun) mislead(s *store, d time.Duration) {
	n := &h.nodes[s.i]
	h.w.event("schedule: s%d finds itself impaired for %v", s.i, d)
	n.falselyImpaired = h.w.now + d
	if h.rng.IntN(3) == 0 {
		n.falselyBlocked = h.w.now + d
	}
}

func (h *healthRun) repairAll() {
	for _, s := range h.w.stores {
		h.start(s)
		h.impair(s, linkFault{})
		h.nodes[s.i].falselyImpaired, h.nodes[s.i].falselyBlocked = 0, 0
	}
	h.net.callDelay = 0
	clear(h.resting)
}

// secondFailure loses the leader of three as another store returns, so that the third has the only whole log. That one
// has been restarted or has crashed before, or has false evidence against itself.
func secondFailure(h *healthRun) {
	past, cast := h.rng.IntN(4), h.cast()
	for range 2 {
		switch past {
		case 0:
			h.restart(cast[2], h.stop, time.Second)
		case 1:
			h.restart(cast[2], h.kill, time.Second)
		}
		h.wait(2 * time.Second)
	}
	if past == 2 {
		h.mislead(cast[2], time.Minute)
	}
	// This region's log stays short, so it needs no copy.
	h.resting[h.w.region(h.rng.IntN(healthRegions)).ID] = true
	h.stop(cast[1])
	h.wait([]time.Duration{2 * time.Second, 20 * time.Second}[h.rng.IntN(2)] + h.between(0, time.Second))
	h.kill(cast[0])
	h.wait(h.between(0, 500*time.Millisecond))
	h.start(cast[1])
	clear(h.resting)
	h.await(time.Minute, func() bool { return h.nodes[cast[1].i].caughtUp })
	h.wait(5 * time.Second)
}

// quorumWaitsForCopies has two of five stores return with old logs as a third fails. One of the two that have the data
// then finds itself impaired.
func quorumWaitsForCopies(h *healthRun) {
	cast := h.cast()
	h.kill(cast[3])
	h.kill(cast[4])
	h.wait(20 * time.Second)
	h.kill(cast[h.rng.IntN(3)])
	h.start(cast[3])
	h.start(cast[4])
	h.wait(h.between(time.Second, 4*time.Second))
	survivors := slices.DeleteFunc(cast[:3], func(s *store) bool { return !s.up })
	h.nodes[survivors[h.rng.IntN(2)].i].falselyImpaired = h.w.now + time.Minute
	h.await(2*time.Minute, func() bool { return h.nodes[cast[3].i].caughtUp && h.nodes[cast[4].i].caughtUp })
}

// plannedWork has no fault: stores restart in good order, some after so long that they need copies, and load comes and goes.
func plannedWork(h *healthRun) {
	h.check.allEqual = true
	again := h.cast()[1]
	for range 4 {
		switch s := h.w.stores[h.rng.IntN(len(h.w.stores))]; h.rng.IntN(4) {
		case 0:
			h.restart(s, h.stop, 20*time.Second)
		case 1:
			h.net.bulk[s.i] = true
			h.wait(10 * time.Second)
			h.net.bulk[s.i] = false
		default:
			h.restart(again, h.stop, h.between(0, 2*time.Second))
		}
		h.wait(h.between(time.Second, 5*time.Second))
	}
}

// rollingScript stops each store once the previous one shows the leader's index, as scripts for etcd do.
func rollingScript(h *healthRun) {
	for _, s := range h.cast()[:3] {
		h.stop(s)
		h.wait([]time.Duration{time.Second, 20 * time.Second}[h.rng.IntN(2)])
		h.start(s)
		var index uint64
		reached := h.await(2*time.Minute, func() bool {
			if leader := h.leaderOf(raftid.PDGroup); index == 0 && leader != nil {
				index = leader.g.Status().Committed
			}
			return index > 0 && h.nodes[s.i].shownIndex() >= index
		})
		if !reached {
			h.w.fail("LIVENESS: store %d does not reach the leader's index %d", s.i, index)
		}
		h.check.showsLeadersIndex(s)
	}
}

// mixedFaults gives one store a lasting fault. Half of the time, another fails meanwhile.
func mixedFaults(h *healthRun) {
	cast := h.cast()
	first := h.rng.IntN(2)
	victim, other := cast[first], cast[1-first+h.rng.IntN(2)*(1+first)]
	switch h.rng.IntN(6) {
	case 0:
		h.impair(victim, linkFault{far: true})
	case 1:
		h.impair(victim, linkFault{thin: true})
	case 2:
		h.impair(victim, linkFault{filtered: true})
	case 3:
		for range 4 {
			h.kill(victim)
			h.wait(h.between(0, time.Second))
			h.start(victim)
			h.wait(4 * time.Second)
		}
	case 4:
		h.pause(victim, h.between(time.Second, 12*time.Second))
	case 5:
		h.mislead(victim, h.between(5*time.Second, time.Minute))
	}
	h.wait(h.between(5*time.Second, 20*time.Second))
	switch h.rng.IntN(4) {
	case 0:
		h.kill(other)
	case 1:
		h.pause(other, h.between(time.Second, 12*time.Second))
	}
	h.wait(15 * time.Second)
}

// saturation delays the calls between stores more and more, while all groups keep their leaders. Then a store fails.
func saturation(h *healthRun) {
	for delay := time.Second; delay <= 4*time.Second; delay *= 2 {
		h.note("calls wait for %v", delay)
		h.net.callDelay = delay
		h.wait(10 * time.Second)
	}
	h.note("calls no longer wait")
	h.net.callDelay = 0
	h.wait(10 * time.Second)
	h.kill(h.cast()[h.rng.IntN(2)])
	h.wait(10 * time.Second)
}

// faultsThenRest ends all faults, and leaves the cluster alone under a lasting load.
func faultsThenRest(h *healthRun) {
	if victim := h.cast()[1]; h.rng.IntN(2) == 0 {
		mixedFaults(h)
	} else {
		for range 2 + h.rng.IntN(5) {
			h.restart(victim, h.kill, time.Second)
		}
		h.net.bulk[victim.i] = true
	}
	h.repairAll()
	h.putGap = 10 * putEvery // the run is long
	h.wait(placement.DefaultPolicy().Rest)
	h.check.staysAtRest(time.Minute)
	h.putGap = putEvery
}
