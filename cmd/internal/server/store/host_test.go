package store

import (
	"testing"
	"time"
)

func TestHeldWriteDoesNotTimeOutWithLongHeartbeats(t *testing.T) {
	for _, tick := range []time.Duration{100 * time.Millisecond, 500 * time.Millisecond, time.Second} {
		election := 5 * tick
		if held := time.Duration(LockLimits(tick, 5*time.Second+2*election, election).HoldTicks) * tick; held != 3*time.Second {
			t.Errorf("with a heartbeat of %v, a write is held for %v", tick, held)
		}
	}
}
