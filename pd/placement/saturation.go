package placement

import "slices"

const (
	// saturatedShare is the share of its processors from which a store has none to spare.
	saturatedShare = 0.95
	// nearlySaturatedShare is lower, so that a store that hovers around saturation can give up leaders.
	nearlySaturatedShare = 0.9
	// saturationReports is how many reports are averaged to tell whether a store is nearly saturated.
	saturationReports = 5
)

// saturation follows a store's CPU use over several reports, because one sample proves neither saturation nor relief.
// It counts reports instead of ticks: a saturated store is the most likely to report late.
type saturation struct {
	remaining int // reports below saturatedShare until the store counts as relieved
	latest    [saturationReports]float64
}

func (s *saturation) observe(cpu float64) {
	copy(s.latest[1:], s.latest[:])
	s.latest[0] = min(cpu, 1) // a short sample can exceed a CPU quota
	s.remaining = max(s.remaining-1, 0)
	if cpu >= saturatedShare {
		s.remaining = sustainTicks
	}
}

func (s *saturation) recent() bool { return s.remaining > 0 }

func (s *saturation) peak() float64 { return slices.Max(s.latest[:]) }

func (s *saturation) sustained() bool {
	var sum float64
	for _, cpu := range s.latest {
		sum += cpu
	}
	return sum >= nearlySaturatedShare*saturationReports
}

// tooBusyFor reports whether a store is saturated, and busier than a leader that it might replace. It would be too
// slow for the writes that the gateways have admitted at that leader's rate.
func (st *storeState) tooBusyFor(leader *storeState) bool {
	return st.saturation.recent() && (!leader.saturation.sustained() || st.work() > (1+startBand)*leader.work())
}

// work compares stores whose CPU use cannot, because both are at or near saturation. Leading is the smaller part of it.
func (st *storeState) work() float64 { return st.held[replicaLoad] + st.held[leaderLoad]/2 }
