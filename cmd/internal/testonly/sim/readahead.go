package sim

import "braid/region"

var aheadAims = []string{"ahead", "aheadsplit", "aheadmerge"}

var aheadMutants = []Mutant{
	// A stale version number makes a key count as created twice, or not at all.
	{"aheadunreserved", "E7", "ahead", []string{"keys in block", "evaluated on another state", "follows version", "a sequential store"}, nil},
	{"aheadanyvalue", "E7", "ahead", []string{"a sequential store"}, nil},
}

// aheadJob is a request whose keys are being read ahead of its evaluation.
type aheadJob struct {
	*region.ReadAhead
	read bool
}

// readAhead is region.Config.ReadAhead, or nil if the scenario leaves all reads to evaluation.
func (s *store) readAhead() func(*region.ReadAhead) {
	if s.ahead = nil; s.w.aim.ahead == 0 {
		return nil
	}
	return func(a *region.ReadAhead) { s.ahead = append(s.ahead, aheadJob{ReadAhead: a}) }
}

// stepReadAhead advances jobs in any order. Some pause after their read for long enough that it becomes stale.
func (s *store) stepReadAhead(all bool) {
	jobs := s.ahead
	s.ahead = nil
	for _, j := range jobs {
		if !j.read && (all || s.w.chance(2)) {
			j.Read()
			if j.read = true; all || !s.w.chance(3) {
				j.Finish()
				continue
			}
		}
		if j.read && (all || s.w.chance(s.w.aim.ahead)) {
			j.Finish()
		} else {
			s.ahead = append(s.ahead, j)
		}
	}
}
