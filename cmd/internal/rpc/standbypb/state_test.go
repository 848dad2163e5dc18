package standbypb

import (
	"errors"
	"math/rand/v2"
	"slices"
	"testing"
)

// cutOvers runs attempts whose requests are delayed, repeated and reordered at will, while others abort. It reports
// whether the standby was ever promoted, and whether the source was unfenced then. member names an attempt's alarm.
func cutOvers(seed uint64, member func(attempt uint64) uint64) (promoted, bothWritable bool) {
	random := rand.New(rand.NewPCG(seed, 0))
	state, alarms := &State{Phase: Phase_FOLLOWING, Loaded: true}, map[uint64]bool{}
	var pending []func()
	send := func(request func()) { pending = append(pending, request) }
	abort := func(attempt uint64) {
		if state.Abort(attempt); !state.Writable() {
			for _, id := range state.Aborted {
				send(func() { delete(alarms, member(id)) })
			}
		}
	}
	for attempt := uint64(1); attempt <= 4; attempt++ {
		send(func() {
			if state.Begin(attempt, 1) != nil {
				return
			}
			send(func() {
				alarms[member(attempt)] = true
				send(func() {
					if alarms[member(attempt)] {
						send(func() { _ = state.Promote(attempt, 9, false) }) // the state shows the result
					}
				})
			})
		})
		send(func() { abort(attempt * uint64(random.IntN(2))) })
	}
	send(func() {
		if random.IntN(8) == 0 {
			state.Fail(errors.New("compacted"))
		}
	})
	for steps := 0; len(pending) > 0 && steps < 500; steps++ {
		i := random.IntN(len(pending))
		request := pending[i]
		if random.IntN(4) > 0 {
			pending = slices.Delete(pending, i, i+1)
		}
		if request(); state.Writable() && len(alarms) == 0 {
			return true, true
		}
	}
	return state.Writable(), false
}

func TestNeverBothWritable(t *testing.T) {
	promotions, planted := 0, 0
	for seed := range uint64(5000) {
		promoted, both := cutOvers(seed, func(attempt uint64) uint64 { return attempt })
		if both {
			t.Fatalf("seed %d: promoted without a fence", seed)
		}
		if promoted {
			promotions++
		}
		if _, both := cutOvers(seed, func(uint64) uint64 { return 1 }); both {
			planted++
		}
	}
	if promotions < 500 || planted == 0 {
		t.Errorf("%d promotions; one alarm for all attempts failed %d times", promotions, planted)
	}
}

func TestForceNeedsAWholeSnapshot(t *testing.T) {
	for _, s := range []*State{{Phase: Phase_LOADING}, {Phase: Phase_LOADING, Loaded: true}} {
		if s.BeginForce(false) == nil {
			t.Errorf("forced %v", s)
		}
		if s.Fail(errors.New("diverged")); s.Complete() || s.BeginForce(false) == nil {
			t.Errorf("forced %v", s)
		}
	}
	s := &State{Phase: Phase_CUTOVER, Loaded: true, Attempt: 5}
	if err := s.BeginForce(false); err != nil || s.Promote(5, 9, false) == nil {
		t.Errorf("an attempt promoted beside a forced promotion: %v, %v", s, err)
	}
	if s.Abort(5); s.Phase != Phase_FORCING || len(s.Aborted) > 0 {
		t.Errorf("aborted %v", s)
	}
}
