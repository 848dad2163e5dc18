package placement

import (
	"fmt"
	"time"

	"braid/pd/pdpb/statspb"
)

// Leaders are spread, so a sick store would always lead something, and harm the clients of all others. A store that is
// unstable, or much slower than most, is therefore put on probation, and leads nothing while the others can (K8). It
// finds that out with its peers, in selfcheck.go. The scheduler sees only its restarts.

// probationDivisor makes the first probation a minute at the default Policy.Rest, in which a node that restarts in a
// loop would usually fail again.
const probationDivisor = 10

// DescribeUnfitness completes a sentence whose subject is the store.
func DescribeUnfitness(u *statspb.Unfitness) string {
	switch {
	case u.Cause == statspb.Unfitness_RESTARTS:
		return "has restarted repeatedly"
	case u.Cause == statspb.Unfitness_BLOCKED:
		return "could not get its entries to a quorum"
	case u.QuorumSeconds > 0:
		return fmt.Sprintf("was much slower to reach than the other members, with round trips of %.0f ms", 1000*u.QuorumSeconds)
	}
	return "was much slower to reach than the other members"
}

// probation is a time in which a store leads nothing.
type probation struct {
	cause         statspb.Unfitness_Cause
	delay         time.Duration // that made it slow
	length, until time.Duration
}

// begin extends a probation or begins one. That is twice as long as a recent one, up to rest, because a store with a
// narrow link looks healthy until it leads again.
func (p *probation) begin(cause statspb.Unfitness_Cause, now, rest time.Duration) {
	switch {
	case now >= p.until+rest:
		p.length = 0
	case now >= p.until:
		p.length *= 2
	}
	p.length = min(max(p.length, rest/probationDivisor), rest)
	p.cause, p.until = cause, max(p.until, now+p.length)
}

// adopt takes over another's verdict, which may be nil, if that lasts longer.
func (p *probation) adopt(u *statspb.Unfitness, now time.Duration) {
	if until := now + seconds(u.GetSecondsLeft()); u != nil && until > p.until {
		p.cause, p.delay, p.until = u.Cause, seconds(float64(u.QuorumSeconds)), until
	}
}

func seconds(s float64) time.Duration { return time.Duration(s * float64(time.Second)) }

// verdict returns nil once the probation is over.
func (p *probation) verdict(now time.Duration) *statspb.Unfitness {
	if now >= p.until {
		return nil
	}
	return &statspb.Unfitness{Cause: p.cause, SecondsLeft: (p.until - now).Seconds(), QuorumSeconds: float32(p.delay.Seconds())}
}

// fitness is what the scheduler knows of one store.
type fitness struct {
	restarted   bool
	restartedAt time.Duration
	restarts    probation
	known       probation // that one, or a longer one that the store has reported
	reported    bool      // the store counts itself as unfit, and would give back any leader
	withheld    bool      // as of this tick: the store gets no leaders
}

// restart forgives a single restart, which an upgrade causes too. Each further one within rest doubles the probation.
func (f *fitness) restart(now, rest time.Duration) {
	repeated := f.restarted && now-f.restartedAt < rest
	f.restarted, f.restartedAt = true, now
	if repeated {
		f.restarts.until = min(f.restarts.until, now)
		f.restarts.begin(statspb.Unfitness_RESTARTS, now, rest)
	}
}

// observe takes the verdict of a report. It replaces the last one, which a restart has ended.
func (f *fitness) observe(reported *statspb.Unfitness, now time.Duration) {
	f.known, f.reported = f.restarts, reported != nil
	f.known.adopt(reported, now)
}

// withholdLeaders marks the stores on probation, unless the others are no majority: the cause is then not theirs.
func withholdLeaders(stores []*storeState, now time.Duration) {
	unfit := 0
	for _, st := range stores {
		if now < st.fitness.known.until {
			unfit++
		}
	}
	for _, st := range stores {
		st.fitness.withheld = now < st.fitness.known.until && (st.fitness.reported || 2*unfit < len(stores))
	}
}
