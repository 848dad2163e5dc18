package limit

import (
	"time"

	"braid/gateway/admission"
)

// idlePart of a rate is divided among the members that have no demand, so that a first request need not wait for a
// round. They leave it unused, so it comes on top of the rate.
const idlePart = 0.1

// demandOf returns the units per second that a member asks for, after a period of use.
func demandOf(u admission.Use, period time.Duration, rate float64) float64 {
	demand := float64(u.Units) / period.Seconds()
	if u.Backlog > 0 { // its clients would have sent more
		demand = max(demand, 2*u.Share) + float64(u.Backlog)
	}
	// Otherwise a flood at one member would take the share of a light flow at another.
	return min(demand, rate)
}

// shareOf returns a member's part of a rate: what it asked for, scaled down if all ask for too much, and an equal part
// of the rest. total is the sum of the members' demands, and includes own.
func shareOf(rate, own, total, members float64) float64 {
	total = max(total, own)
	share := own + (rate-total)/members
	if total > rate {
		share = rate * own / total
	}
	return max(share, rate*idlePart/members)
}
