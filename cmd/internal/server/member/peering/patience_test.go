package peering

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestOneFailureDoesNotEndALongWaitToJoin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const usual = 2 * time.Second
		p := newJoinPatience(usual)
		time.Sleep(2 * resolvePatience)
		p.claimPending()
		time.Sleep(idleInterval + resolvePatience/2)
		if !p.waitsForName() {
			t.Error("a failed lookup ended the wait for a quorum")
		}
		time.Sleep(idleInterval)
		if !p.retries() {
			t.Error("an unreachable peer ended the wait for a name")
		}
		time.Sleep(usual)
		if p.retries() {
			t.Error("other failures are retried without limit")
		}
		time.Sleep(resolvePatience / 2)
		if p.waitsForName() {
			t.Error("a name is awaited without limit")
		}
	})
}
