package sim

import (
	"math"
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	"braid/internal/raftid"
	"braid/raftstore/standing"
)

// timeoutSteps is about the shortest election timeout: ten ticks, one in four steps.
const timeoutSteps = 40

// harshFaults are faults that last for many election timeouts, or strike at the worst moment. A fixed mix hides the
// faults that need one kind to be absent and another extreme, so each run leaves out about half of the kinds, and draws
// the rates and lengths of the others. A rate is "one in so many", and zero is never, so the zero value does nothing.
type harshFaults struct {
	w *World

	// Per step
	logStall, pause, linkStall, powerCut, falseAlarm int
	quickRestart                                     int // of a store that is down
	lastChoice                                       int
	// Per packet
	longDelay, lateDuplicate int
	// Per turn that sends such a message, or wins an election
	stallAtPreVote, stallAtAppend        int
	crashAtVote, crashAtSend, crashAtWin int
	crashUnsynced                        int // a leader that sends entries while its log stalls
	pauseAtSend                          int
	crashInStall, crashBesideStall       int // per stall of a log: that store, and another one
	stallSteps, pauseSteps, delaySteps   int // at most
}

func (h *harshFaults) draw() {
	w := h.w
	sometimes := func(lo, hi int) int {
		if w.chance(2) {
			return 0
		}
		return h.between(lo, hi)
	}
	h.logStall, h.pause, h.linkStall = sometimes(100, 1500), sometimes(150, 1500), sometimes(100, 1500)
	h.powerCut, h.falseAlarm, h.quickRestart = sometimes(600, 6000), sometimes(50, 1000), sometimes(1, 8)
	h.longDelay, h.lateDuplicate = sometimes(30, 1000), sometimes(1, 10)
	h.stallAtPreVote, h.stallAtAppend = sometimes(2, 30), sometimes(100, 3000)
	h.crashAtVote, h.crashAtSend, h.crashAtWin = sometimes(5, 100), sometimes(500, 10000), sometimes(3, 50)
	h.crashUnsynced, h.pauseAtSend = sometimes(1, 10), sometimes(500, 10000)
	h.crashInStall, h.crashBesideStall = sometimes(1, 4), sometimes(1, 4)
	h.lastChoice = sometimes(100, 1500)
	h.stallSteps = h.between(2*timeoutSteps, 20*timeoutSteps)
	h.pauseSteps = h.between(timeoutSteps, 20*timeoutSteps)
	h.delaySteps = h.between(2*timeoutSteps, 50*timeoutSteps)

	// The scenario's own rates vary by a factor of four either way.
	a := &w.aim
	for _, rate := range []*int{&a.crash, &a.partition, &a.transfer, &a.loss, &a.late, &a.flush, &a.logFlush} {
		if *rate > 0 && w.chance(2) {
			*rate = h.between(max(*rate/4, 1), *rate*4)
		}
	}
	a.lag = 0 // its bound allows for partitions only
	drawn := *h
	drawn.w = nil // its address would differ between replays
	w.event("harsh faults: %+v", drawn)
}

// between draws a number whose logarithm is uniform, so that small and large ones are both common.
func (h *harshFaults) between(lo, hi int) int {
	return int(math.Round(float64(lo) * math.Pow(float64(hi)/float64(lo), h.w.rng.Float64())))
}

// strikes is World.chance while faults are allowed.
func (h *harshFaults) strikes(rate int) bool { return !h.w.calm && !h.w.quiet && h.w.chance(rate) }

// until returns a step that is at most so many steps away.
func (h *harshFaults) until(steps int) int { return h.w.stats.Steps + 1 + h.w.rng.IntN(steps) }

func (h *harshFaults) step() {
	w := h.w
	if h.strikes(h.logStall) {
		h.stallLog(w.victim())
	}
	if h.strikes(h.pause) {
		h.pauseStore(w.victim())
	}
	if h.strikes(h.linkStall) {
		// As on a stalled connection, everything arrives late and in order.
		from, to := w.victim().i, w.anyStore().i
		w.net.order[from][to] = max(w.net.order[from][to], h.until(h.delaySteps/2))
		w.stats.LongDelays++
		w.event("link from %d to %d stalls until %d", from, to, w.net.order[from][to])
	}
	if h.strikes(h.lastChoice) {
		// Rightly or not: safety must not depend on this evidence (B17).
		s, until := w.victim(), h.until(h.stallSteps)
		if w.chance(2) {
			s.stalls.lastChoice = until
		} else {
			s.stalls.blocked = until
		}
		if w.chance(2) {
			s.stalls.appends = until
		}
		w.event("s%d seems a last choice until %d", s.i, until)
	}
	if h.strikes(h.powerCut) {
		for _, s := range w.members() {
			h.crashNow(s)
		}
	}
	if h.strikes(h.falseAlarm) {
		if s := w.anyStore(); s.up && len(s.ids) > 0 {
			s.groups[pick(w, s.ids)].replace()
		}
	}
}

// plainStandings implements raftstore.Standings outside a health scenario, where a store knows only who is down, and
// whether a stall makes itself a last choice.
type plainStandings struct{ s *store }

func (p plainStandings) LocalIsLastChoice() bool { return p.s.w.stalled(p.s.stalls.lastChoice) }

func (p plainStandings) Standing(id raftid.StoreID) standing.Standing {
	switch {
	case id == p.s.id && p.LocalIsLastChoice():
		return standing.LastChoice
	case p.s.w.aim.control && !p.s.alive(id):
		return standing.Down
	}
	return standing.Normal
}

// afterTurn ties faults to what a replica has just done. It must run before g.leading is updated.
func (h *harshFaults) afterTurn(g *group) {
	s := g.s
	sends := func(kinds ...raftpb.MessageType) bool {
		return slices.ContainsFunc(g.out.Messages, func(m *raftpb.Message) bool { return slices.Contains(kinds, m.GetType()) })
	}
	switch {
	case len(g.out.Messages) == 0:
	case sends(raftpb.MsgPreVote, raftpb.MsgPreVoteResp) && h.strikes(h.stallAtPreVote),
		sends(raftpb.MsgApp, raftpb.MsgAppResp) && h.strikes(h.stallAtAppend):
		h.stallLog(s)
	case sends(raftpb.MsgVote, raftpb.MsgVoteResp) && h.strikes(h.crashAtVote),
		sends(raftpb.MsgApp) && !g.leading && h.strikes(h.crashAtWin),
		sends(raftpb.MsgApp) && h.w.stalled(s.stalls.log) && h.strikes(h.crashUnsynced),
		h.strikes(h.crashAtSend):
		h.crashNow(s)
	case h.strikes(h.pauseAtSend):
		h.pauseStore(s)
	}
}

func (h *harshFaults) stallLog(s *store) {
	w := h.w
	if w.stalled(s.stalls.log) {
		return
	}
	s.stalls.log = h.until(h.stallSteps)
	w.stats.LogStalls++
	w.event("s%d syncs nothing until %d", s.i, s.stalls.log)
	if h.strikes(h.crashInStall) {
		s.doomed = h.until(s.stalls.log - w.stats.Steps)
		w.stats.TimedCrashes++
	}
	if other := w.anyStore(); other != s && h.strikes(h.crashBesideStall) {
		other.doomed = h.until(timeoutSteps / 2)
		w.stats.TimedCrashes++
	}
}

// pauseStore stops a process. What is sent to it waits, and its clock goes on.
func (h *harshFaults) pauseStore(s *store) {
	if !s.up || s.paused() {
		return
	}
	s.stalls.pause = h.until(h.pauseSteps)
	h.w.stats.Pauses++
	h.w.event("s%d pauses until %d", s.i, s.stalls.pause)
}

// crashNow lets a store do nothing more before its crash, which must wait until the stack has left its code.
func (h *harshFaults) crashNow(s *store) {
	w := h.w
	if !s.up {
		return
	}
	s.doomed, s.stalls.pause = w.stats.Steps, math.MaxInt
	if w.chance(2) {
		s.stalls.log = min(s.stalls.log, w.stats.Steps+2) // the restart cures the disk
	}
	w.stats.TimedCrashes++
}

// losesQueue reports whether a crash keeps none of the records that wait for the disk.
func (h *harshFaults) losesQueue(s *store) bool { return h.stallSteps > 0 && h.w.stalled(s.stalls.log) }

// delay returns the steps by which a packet is late.
func (h *harshFaults) delay() int {
	if !h.strikes(h.longDelay) {
		return 0
	}
	h.w.stats.LongDelays++
	return h.w.rng.IntN(h.delaySteps)
}

// duplicateDelay returns the steps by which a packet's copy follows it.
func (h *harshFaults) duplicateDelay() int {
	if !h.strikes(h.lateDuplicate) {
		return 0
	}
	h.w.stats.LongDelays++
	return h.w.rng.IntN(h.delaySteps)
}

// end stops the faults that are under way, for a scenario that goes on to check progress.
func (h *harshFaults) end() {
	w := h.w
	if h.stallSteps == 0 {
		return
	}
	for _, s := range w.stores {
		s.stalls.log, s.stalls.pause = 0, 0
		s.stalls.lastChoice, s.stalls.blocked, s.stalls.appends = 0, 0, 0
	}
	w.net.order = [storesMax][storesMax]int{}
	for _, p := range w.net.packets {
		p.due = min(p.due, w.stats.Steps)
	}
}
