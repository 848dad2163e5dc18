package sim

import (
	"time"

	"braid/pd/pdpb"
)

var outageMutants = []Mutant{
	{"leasenoprobes", "L9", "leaseoutage", []string{"L9"},
		func(m *mutants) { m.noProbes = true }},
	{"leasenograce", "L9", "leaseoutage", []string{"L9"}, nil},
}

// outageSteps is the least length of an outage. Timers that pass from leader to leader may hide it from each for an
// election timeout.
const outageSteps = int(5 * leaseExtend / leaseRate / time.Millisecond)

// pdOutage is a time in which most of pd's voters are down.
type pdOutage struct {
	began time.Duration // in the onlookers' time
	until int           // 0: there is none
}

// stepOutage takes pd's quorum away for a while. Then it promises its TTL to every lease that had time left (L9).
func (w *World) stepOutage() {
	switch o := &w.outage; {
	case !w.aim.outages:
	case o.until == 0 && w.stats.Steps+outageSteps < w.cfg.Steps && w.chance(300) && w.check.liveLease() != nil:
		*o = pdOutage{w.leaseTime(), w.stats.Steps + outageSteps + w.rng.IntN(300)}
		voters := w.pd.Voters()
		w.rng.Shuffle(len(voters), func(i, j int) { voters[i], voters[j] = voters[j], voters[i] })
		w.event("pd loses its quorum")
		for _, id := range voters[:len(voters)/2+1] {
			s := w.store(id)
			if s.stalls.down = o.until; s.up {
				s.crash()
			}
		}
	case o.until == w.stats.Steps:
		for _, l := range w.check.leases.all {
			if l.recorded && !l.gone && l.promised > o.began {
				l.spared = w.leaseTime() + w.seconds(l.ttl)
			}
		}
		*o = pdOutage{}
	}
}

// probe asks pd for a read point if the store's timers need that.
func (s *store) probe() {
	if !s.leases.Probe(s.leaseTime()) {
		return
	}
	life := s.life
	s.probing, s.probeSent = true, s.leaseTime()
	s.oracle.ReadPointFunc(func(_ pdpb.ReadPoint, err error) {
		if !s.up || s.life != life {
			return
		}
		if err != nil {
			s.w.fail("store %d: probe: %v", s.i, err)
		}
		// A late response shows an outage at once, or when the next one is quick.
		if s.probeOverdue() || s.probeWasLate {
			for _, l := range s.w.check.leases.all {
				s.noteExtended(s.w.check.homeOf(l.id), l)
			}
		}
		s.probeWasLate, s.probing = s.probeOverdue(), false
		_, term := s.oracle.Leader()
		s.leases.Probed(s.leaseTime(), term)
	})
}

func (s *store) probeOverdue() bool { return s.probing && s.leaseTime()-s.probeSent > leaseExtend }
