//go:build linux

package failover

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

// noticeTime lets the cluster draw its conclusions from a start. The scheduler polls each store once a second.
const noticeTime = 3 * time.Second

// A member that was restarted twice in good order is the only one with the whole log when the leader dies.
func TestPlannedRestartsDoNotDelayFailover(t *testing.T) {
	t.Parallel()
	// The long timeout separates a wait of several timeouts from a slow machine.
	const electionTimeout = 5 * time.Second
	c := newCluster(t, 1, fmt.Sprint("--election-timeout=", electionTimeout.Milliseconds())).start()
	for range 2 {
		tc.Must(t, proc.Wait(t.Context(), noticeTime))
		c.StopNodes(c.n3)
		c.restart(c.n3)
	}
	tc.Must(t, proc.Wait(t.Context(), noticeTime))
	c.checkNormal()

	c.StopNodes(c.n2)
	c.awaitWrites(c.n1)
	killed := c.replaceLeader(c.n2)
	c.awaitWrites(c.n3)
	pause := time.Since(killed)
	t.Logf("writes paused for %.1f s", pause.Seconds())
	// Raft alone campaigns within two timeouts. The third is for the start of n2.
	if pause > 3*electionTimeout {
		t.Errorf("writes paused for more than three election timeouts of %s", electionTimeout)
	}
}

// A member that has crashed twice is the only possible leader, and commits nothing until its follower has a copy.
func TestOnlyPossibleLeaderStays(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, slowCopies).start()
	for range 2 {
		tc.Must(t, proc.Wait(t.Context(), noticeTime))
		c.KillNodes(c.n3)
		c.restart(c.n3)
	}
	bounds.Eventually(t, "waiting for n3 to be a last choice", func(ctx context.Context) error {
		cause, err := tc.LastChoice(ctx, c.n3)
		if err == nil && cause == "" {
			return errors.New("its standing is normal")
		}
		return err
	})
	c.StopNodes(c.n2)
	c.fill(c.n1, 0, 30<<20)
	c.truncateLogs()

	before, copies := c.terms(), c.copies(c.n2)
	killed := c.replaceLeader(c.n2)
	c.awaitWrites(c.n3)
	elected, _ := c.terms().Since(before)
	t.Logf("writes paused for %.1f s, with %d elections", time.Since(killed).Seconds(), elected)
	if copies() == 0 {
		t.Error("n2 needed no copy")
	}
	if elected != 1 {
		t.Errorf("a group had %d elections, want 1", elected)
	}
}
