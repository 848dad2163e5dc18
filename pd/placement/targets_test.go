package placement

import (
	"testing"
	"time"
)

func TestBalancingWaitsForFurtherMembersUnlessUnderPressure(t *testing.T) {
	w := newLife(t, 6, 3, 0, 20, 1)
	w.join(7, false)
	w.advance(5 * time.Second)
	s := w.memory.scheduler
	for pressed, want := range map[bool]string{false: "further new members", true: ""} {
		s.pressed = pressed
		if got := s.balancingWaitsFor(); got != want {
			t.Errorf("under pressure: %v; balancing waits for %q, want %q", pressed, got, want)
		}
	}
}
