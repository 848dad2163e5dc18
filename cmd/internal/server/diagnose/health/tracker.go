package health

import (
	"iter"
	"time"

	"braid/cmd/internal/server/diagnose/health/healthpb"
	"braid/pd/pdpb"
)

// Sample is the state of a local replica at one moment.
type Sample struct {
	Region                          pdpb.RegionID
	Initialized, HasLeader, Leading bool
	// Unopened is set until it learns that a leader of its term has committed an entry.
	Unopened bool
	// Pending is set if the replica has entries or order items to apply.
	Pending bool
	// Progress changes whenever it applies something.
	Progress uint64
	// Drained is set if it has applied all that its log has committed, so that pending work must come from the leader.
	Drained bool
	// Heartbeats changes while it hears from the leader.
	Heartbeats        uint64
	ReceivingSnapshot bool
}

// Limits say how long a condition may last before it is a problem.
type Limits struct{ Leaderless, Stalled time.Duration }

// DefaultLimits allows for several elections.
func DefaultLimits(election time.Duration) Limits {
	leaderless := max(5*time.Second, 5*election)
	return Limits{Leaderless: leaderless, Stalled: 2 * leaderless}
}

// tracker measures how long the local replicas have been without a leader or without progress.
type tracker struct {
	limits  Limits
	watched map[pdpb.RegionID]history // only replicas with a condition
}

type history struct {
	last                Sample
	leaderless, stalled time.Duration
	unopened            time.Duration
	silent              time.Duration // since its last heartbeat
}

// observe takes a sample of every replica, elapsed after the previous ones, and returns those with problems.
func (t *tracker) observe(samples iter.Seq[Sample], elapsed time.Duration) (problems []*healthpb.Replica) {
	watched := map[pdpb.RegionID]history{}
	for s := range samples {
		if s.Initialized && s.HasLeader && !s.Unopened && !s.Pending && !s.ReceivingSnapshot {
			continue
		}
		old, seen := t.watched[s.Region]
		h := history{last: s}
		if seen && !s.HasLeader && !old.last.HasLeader {
			h.leaderless = old.leaderless + elapsed
		}
		if s.Initialized && s.HasLeader && s.Pending && !s.ReceivingSnapshot && old.last.Pending && s.Progress == old.last.Progress {
			h.stalled = old.stalled + elapsed
		}
		// Leaders that cannot commit step down and return, so neither of those conditions need last.
		if s.Unopened && old.last.Unopened {
			h.unopened = old.unopened + elapsed
		}
		if seen && s.Heartbeats == old.last.Heartbeats {
			h.silent = old.silent + elapsed
		}
		watched[s.Region] = h
		leaderless, stalled := h.leaderless >= t.limits.Leaderless, h.stalled >= t.limits.Stalled
		behind := stalled && s.Drained && !s.Leading && h.silent < t.limits.Stalled
		unopened := h.unopened >= t.limits.Stalled
		if leaderless || stalled || unopened || !s.Initialized || s.ReceivingSnapshot {
			problems = append(problems, &healthpb.Replica{
				Region: uint64(s.Region), Leaderless: leaderless, Stalled: stalled && !behind, Leading: s.Leading, Uninitialized: !s.Initialized,
				Behind: behind, Unopened: unopened, ReceivingSnapshot: s.ReceivingSnapshot,
			})
		}
	}
	t.watched = watched
	return problems
}
