package limit

import (
	"math"
	"time"

	"braid/gateway/admission"
)

const (
	// activityHorizon is the time constant of the averages. A rate is promised over as long.
	activityHorizon = 10 * time.Second
	// quietBelow is where an average is forgotten: about half a minute after a single event.
	quietBelow = 0.005
)

// averages are one node's events per second under a prefix.
type averages struct {
	units, waited, refused, quotaRefused float64
	backlog                              int64 // units, at the last round
}

// activity has the averages of the prefixes that were active lately, at most prefixesMax of them.
type activity struct {
	prefixes map[string]*averages
	advanced time.Duration
}

// of returns a prefix's averages, or ones that are thrown away if there are too many.
func (a *activity) of(prefix string) *averages {
	v := a.prefixes[prefix]
	if v != nil {
		return v
	}
	v = &averages{}
	if a.prefixes == nil {
		a.prefixes = map[string]*averages{}
	}
	if len(a.prefixes) < prefixesMax {
		a.prefixes[prefix] = v
	}
	return v
}

func perSecond(events int64) float64 { return float64(events) / activityHorizon.Seconds() }

func (a *activity) quotaRefused(prefix []byte) { a.of(string(prefix)).quotaRefused += perSecond(1) }

// advance lets the averages decay, and adds the use since the last call.
func (a *activity) advance(now time.Duration, uses []admission.Use) {
	decay := math.Exp((a.advanced - now).Seconds() / activityHorizon.Seconds())
	a.advanced = now
	for prefix, v := range a.prefixes {
		*v = averages{v.units * decay, v.waited * decay, v.refused * decay, v.quotaRefused * decay, 0}
		if max(v.units, v.waited, v.refused, v.quotaRefused) < quietBelow {
			delete(a.prefixes, prefix)
		}
	}
	for _, u := range uses {
		if u.Units+u.Waited+u.Refused+u.Backlog == 0 {
			continue
		}
		v := a.of(u.Tenant)
		v.backlog = u.Backlog
		v.units += perSecond(u.Units)
		v.waited += perSecond(u.Waited)
		v.refused += perSecond(u.Refused)
	}
}
