package gateway

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

// A refusal that arrives after its client's deadline turns a write that has not run into an unknown outcome.
func TestADelayedRefusalLeavesAThirdOfTheDeadline(t *testing.T) {
	const ms = time.Millisecond
	l := &limits{patience: 5250 * ms}
	for _, want := range []struct{ timeout, patience, refusal time.Duration }{
		{3000 * ms, 1500 * ms, 1500 * ms},
		{6000 * ms, 4250 * ms, 4250 * ms}, // the wait to start is not shortened
		{9000 * ms, 5250 * ms, 6000 * ms},
		{21000 * ms, 5250 * ms, 14000 * ms},
		{time.Minute, 5250 * ms, 21000 * ms},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), want.timeout)
			defer cancel()
			var write slot
			write.Units = 1
			patience, slack := l.waitBounds(ctx, &write)
			if patience != want.patience || patience+slack != want.refusal {
				t.Errorf("a write with a timeout of %v starts within %v or is refused within %v, want %v and %v",
					want.timeout, patience, patience+slack, want.patience, want.refusal)
			}
		})
	}
}
