package admission

import (
	"maps"
	"slices"
	"time"

	"braid/cmd/internal/disk/datadir"
	"braid/cmd/internal/member/admission/admissionpb"
	"braid/raftstore/raftid"
)

const (
	// WaitingTick is the interval of Waiting.Tick. Time is counted in ticks, so that a pause of the local process does
	// not look like an outage.
	WaitingTick = time.Second
	// leaderlessTicks outlast many elections at the default timeout, and leave half a minute for the cluster to start.
	leaderlessTicks = 30
	// contactTicks span several of a run's attempts to connect, which are at most 1.5 s apart.
	contactTicks = 10
)

// Waiting decides the exception of N8: which unreached runs are admitted because the cluster has no quorum without
// them, and so cannot update their URLs. It keeps one entry for each member. The zero value is ready for use.
type Waiting struct {
	now        int // in ticks
	leaderless int // consecutive ticks
	runs       map[raftid.StoreID]*lastRun
}

// lastRun is the run of a member that was heard last.
type lastRun struct {
	run          datadir.Run
	first, last  int // ticks at which it was heard
	otherExpires int // the tick until which another run of the member counts as responding
	refused      bool
	admitted     bool
}

// Heard notes the status of a run that N0 accepts. refused says that N8 has refused it.
func (w *Waiting) Heard(s *admissionpb.Status, refused bool) {
	member, run := raftid.StoreID(s.GetStoreId()), CurrentRun(s)
	r := w.runs[member]
	if r == nil || r.run != run {
		next := &lastRun{run: run, first: w.now}
		if r != nil {
			next.otherExpires = r.last + contactTicks
		}
		if w.runs == nil {
			w.runs = map[raftid.StoreID]*lastRun{}
		}
		r, w.runs[member] = next, next
	}
	r.last, r.refused = w.now, refused
}

// Admitted reports whether the exception covers the sender of a status.
func (w *Waiting) Admitted(s *admissionpb.Status) bool {
	r := w.runs[raftid.StoreID(s.GetStoreId())]
	return r != nil && r.admitted && r.run == CurrentRun(s)
}

// Tick takes whether PD has a leader, and which members have a working connection. It returns the members whose runs
// it has admitted.
//
// All runs that wait are admitted together: the first would complete a quorum, which ends the exception for the rest.
// One of them must have waited for contactTicks, so that the original of a copy can respond when both have just started.
func (w *Waiting) Tick(leader bool, connected func(raftid.StoreID) bool) (admitted []raftid.StoreID) {
	w.now++
	w.leaderless++
	if leader {
		w.leaderless = 0
	}
	maps.DeleteFunc(w.runs, func(_ raftid.StoreID, r *lastRun) bool { return w.now-r.last > contactTicks })
	due := false
	for _, member := range slices.Sorted(maps.Keys(w.runs)) {
		r := w.runs[member]
		switch {
		case !r.refused || r.admitted:
		case connected(member): // a refused run has no connection
			r.otherExpires = w.now + contactTicks
		case w.now > r.otherExpires:
			admitted = append(admitted, member)
			due = due || r.last-r.first >= contactTicks
		}
	}
	if !due || w.leaderless < leaderlessTicks {
		return nil
	}
	for _, member := range admitted {
		w.runs[member].admitted = true
	}
	return admitted
}
