package placement

// saturatedShare is the share of its processors from which a store has none to spare.
const saturatedShare = 0.95

// saturation follows a store's CPU use over several ticks, because one sample proves neither saturation nor relief.
type saturation struct {
	remaining int // ticks until the store counts as relieved
	ticks     int // how many were saturated since it last did
}

// observe takes the store's latest sample once per tick. A late report is no sign of relief, so an old sample counts.
func (s *saturation) observe(cpu float64) {
	switch {
	case cpu >= saturatedShare:
		s.remaining, s.ticks = sustainTicks, s.ticks+1
	case s.remaining > 1:
		s.remaining--
	default:
		*s = saturation{}
	}
}

func (s saturation) recent() bool    { return s.remaining > 0 }
func (s saturation) sustained() bool { return s.ticks >= sustainTicks }

// tooBusyFor reports whether a store is saturated, and busier than a leader that it might replace. It would be too
// slow for the writes that the gateways have admitted at that leader's rate.
func (st *storeState) tooBusyFor(leader *storeState) bool {
	return st.saturation.recent() && (!leader.saturation.sustained() || st.work() > (1+startBand)*leader.work())
}

// work compares stores whose CPU use cannot, because both are saturated. Leading is the smaller part of it.
func (st *storeState) work() float64 { return st.held[replicaLoad] + st.held[leaderLoad]/2 }
