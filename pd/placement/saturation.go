package placement

import "math/bits"

const (
	// saturatedShare is the share of its processors from which a store has none to spare.
	saturatedShare = 0.95
	// nearlySaturatedShare is lower, so that a store that hovers around saturation can give up leaders.
	nearlySaturatedShare = 0.9
	// saturationWindow masks the latest reports, of which sustainTicks are a majority.
	saturationWindow = 1<<(2*sustainTicks-1) - 1
)

// saturation follows a store's CPU use over several reports, because one sample proves neither saturation nor relief.
// It counts reports instead of ticks: a saturated store is the most likely to report late.
type saturation struct {
	remaining int  // reports below saturatedShare until the store counts as relieved
	nearly    uint // one bit per report of nearlySaturatedShare or more; the latest is the lowest
}

func (s *saturation) observe(cpu float64) {
	s.remaining, s.nearly = max(s.remaining-1, 0), s.nearly<<1&saturationWindow
	if cpu >= nearlySaturatedShare {
		s.nearly |= 1
	}
	if cpu >= saturatedShare {
		s.remaining = sustainTicks
	}
}

func (s saturation) recent() bool { return s.remaining > 0 }

// sustained reports whether the store is nearly saturated now, and was in most of its latest reports.
func (s saturation) sustained() bool {
	return s.nearly&1 != 0 && bits.OnesCount(s.nearly) >= sustainTicks
}

// tooBusyFor reports whether a store is saturated, and busier than a leader that it might replace. It would be too
// slow for the writes that the gateways have admitted at that leader's rate.
func (st *storeState) tooBusyFor(leader *storeState) bool {
	return st.saturation.recent() && (!leader.saturation.sustained() || st.work() > (1+startBand)*leader.work())
}

// work compares stores whose CPU use cannot, because both are at or near saturation. Leading is the smaller part of it.
func (st *storeState) work() float64 { return st.held[replicaLoad] + st.held[leaderLoad]/2 }
