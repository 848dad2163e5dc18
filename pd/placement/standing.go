package placement

import (
	"fmt"
	"slices"
	"time"

	"braid/pd/pdpb"
	"braid/pd/pdpb/statspb"
	"braid/raftstore/standing"
)

// Leaders are spread, so a store with a bad link or a crashing process would always lead something, and harm the clients
// of all others. Each store therefore reports whether it is a last choice, and then gets no leaders (K8).

// causes maps the causes of a verdict to those of a report.
var causes = map[standing.Cause]statspb.LastChoice_Cause{
	standing.Crashes:     statspb.LastChoice_RESTARTS,
	standing.Blocked:     statspb.LastChoice_BLOCKED,
	standing.Slow:        statspb.LastChoice_SLOW,
	standing.LongTimeout: statspb.LastChoice_LONG_TIMEOUT,
	standing.Declared:    statspb.LastChoice_DECLARED,
}

// configuredFor is for how long a report of a configured cause counts. That cause has no end, but a report always
// names one. Each report renews it, so it only has to outlast a few lost ones.
const configuredFor = time.Minute

// ReportVerdict returns a store's verdict as the scheduler takes it, or nil if it has no cause.
func ReportVerdict(v standing.Verdict) *statspb.LastChoice {
	if v.Cause == standing.NoCause {
		return nil
	}
	if !v.Cause.Measured() {
		v.Left = configuredFor
	}
	return &statspb.LastChoice{Cause: causes[v.Cause], SecondsLeft: v.Left.Seconds(), QuorumSeconds: float32(v.RoundTrip.Seconds())}
}

// DescribeLastChoice says why a store is a last choice. It completes a sentence whose subject is the store.
func DescribeLastChoice(u *statspb.LastChoice) string {
	switch {
	case u.Cause == statspb.LastChoice_RESTARTS:
		return "has crashed repeatedly"
	case u.Cause == statspb.LastChoice_BLOCKED:
		return "could not get its entries to a quorum"
	case u.Cause == statspb.LastChoice_LONG_TIMEOUT:
		return "has a much longer election timeout than most members"
	case u.Cause == statspb.LastChoice_DECLARED:
		return "was started with --last-choice"
	case u.QuorumSeconds >= 0.001: // its own round trips are short if only the connections to it are slow
		return fmt.Sprintf("was much slower to reach than the other members, with round trips of %.0f ms", 1000*u.QuorumSeconds)
	}
	return "was much slower to reach than the other members"
}

// reportedStanding is what a store last said of itself.
type reportedStanding struct {
	catchingUp bool
	lastChoice *statspb.LastChoice // or nil
	until      time.Duration       // when that ends without another report
}

func (r *reportedStanding) observe(stats *statspb.StoreStats, now time.Duration) {
	r.catchingUp, r.lastChoice = stats.CatchingUp, stats.LastChoice
	r.until = now + time.Duration(stats.LastChoice.GetSecondsLeft()*float64(time.Second))
}

func (r *reportedStanding) isLastChoice(now time.Duration) bool { return now < r.until }

// isNormal is false for a store that is catching up, because writes to its regions would queue behind that traffic.
func (r *reportedStanding) isNormal(now time.Duration) bool {
	return !r.catchingUp && !r.isLastChoice(now)
}

// Yield paces the transfers by which a last choice gives up its leadership. The zero value is ready to use.
type Yield struct {
	tries int
	next  time.Duration
}

// Transfers returns a transfer to a normal voter for each of the locally led groups, if the local store is a last choice
// (K10). One that fails can hold up writes for an election timeout, so the next try follows after a pause, and names
// another store.
func (y *Yield) Transfers(v *LocalView, led func() []pdpb.Descriptor, colocate bool, now, pause time.Duration) (transfers []Transfer) {
	var groups []pdpb.Descriptor
	if v.isLastChoice(v.Self) {
		groups = led()
	}
	if len(groups) == 0 {
		*y = Yield{}
	}
	if now < y.next {
		return nil
	}
	for _, d := range groups {
		heirs := slices.DeleteFunc(v.heirs(&d, colocate), func(p pdpb.Peer) bool { return v.standingOf(p.Store) != standing.Normal })
		if len(heirs) > 0 {
			transfers = append(transfers, Transfer{Group: d.ID, From: v.Self, To: heirs[y.tries%len(heirs)], Reason: "this member is a last choice", Optional: true})
		}
	}
	if len(transfers) > 0 {
		y.tries++
		y.next = now + pause
	}
	return transfers
}
