package gateway

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"braid/gateway/admission"
)

// A refusal that arrives after its client's deadline turns a write that has not run into an unknown outcome.
func TestADelayedRefusalLeavesAThirdOfTheTimeout(t *testing.T) {
	const ms = time.Millisecond
	l := &limits{patience: 5250 * ms}
	write, read := admission.Request{Units: 1}, admission.Request{Bill: &admission.Bill{}}
	for name, c := range map[string]struct {
		request         admission.Request
		timeout, waited time.Duration
		// startBy and refuseBy count from the request's arrival.
		startBy, refuseBy time.Duration
	}{
		"half is left for the write":         {write, 3000 * ms, 0, 1500 * ms, 1500 * ms},
		"the wait to start is not shortened": {write, 6000 * ms, 0, 4250 * ms, 4250 * ms},
		"short delay":                        {write, 9000 * ms, 0, 5250 * ms, 6000 * ms},
		"long delay":                         {write, 21000 * ms, 0, 5250 * ms, 14000 * ms},
		"after a wait for memory":            {write, 21000 * ms, 3000 * ms, 5250 * ms, 14000 * ms},
		"long timeout":                       {write, time.Minute, 0, 5250 * ms, 21000 * ms},
		"no timeout":                         {write, 0, 0, 5250 * ms, 21000 * ms},
		"read":                               {read, 3000 * ms, 0, 2700 * ms, 2700 * ms},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx := t.Context()
			if c.timeout > 0 {
				var cancel context.CancelFunc
				ctx, cancel = context.WithTimeout(ctx, c.timeout)
				defer cancel()
			}
			time.Sleep(c.waited)
			patience, slack := l.waitBounds(ctx, &slot{Request: c.request, waited: c.waited})
			startBy := c.waited + patience
			if startBy != c.startBy || startBy+slack != c.refuseBy {
				t.Errorf("%s: starts within %v or is refused within %v, want %v and %v",
					name, startBy, startBy+slack, c.startBy, c.refuseBy)
			}
		})
	}
}
