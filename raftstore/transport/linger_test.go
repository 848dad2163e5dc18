package transport

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestCallsLingerOnlyBehindAQueue(t *testing.T) {
	for latency, want := range map[time.Duration]time.Duration{2 * time.Millisecond: 0, time.Second: lingerMax} {
		synctest.Test(t, func(t *testing.T) {
			q := newCallQueue(1 << 20)
			q.setUp(true)
			// send queues calls, checks when they leave, and returns the last.
			send := func(want time.Duration, lingering ...bool) (c *call) {
				t.Helper()
				began := time.Now()
				for _, l := range lingering {
					c = &call{lingers: l, done: make(chan struct{})}
					if err := q.start(c); err != nil {
						t.Fatal(err)
					}
				}
				<-q.some
				if q.take(); !c.sent || time.Since(began) != want {
					t.Errorf("latency %v: sent=%v after %v, want %v", latency, c.sent, time.Since(began), want)
				}
				return c
			}
			for range 20 {
				c := send(0, true)
				time.Sleep(latency)
				q.answer(c.id, replyOK, nil)
			}
			for range lingerCalls {
				send(0, true)
			}
			send(want, true, true, true)
			send(0, true, false)
			send(want, true)
			q.setUp(false)
			q.setUp(true)
			send(0, true)
		})
	}
}
