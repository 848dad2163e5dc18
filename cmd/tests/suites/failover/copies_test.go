//go:build linux

package failover

import (
	"context"
	"errors"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

// The leader dies with a write in flight, and the member that returns needs a copy of every region but an idle one.
func TestIdleRegionDoesNotWaitForCopies(t *testing.T) {
	t.Parallel()
	busy, idle := []int{0, 1, 2, 3, 4, 5}, 6
	// At this rate the first copy takes at least 8 s.
	c := newCluster(t, len(busy)+1, "--region-snapshot-rate=1048576").start()
	c.StopNodes(c.n3)
	for _, region := range busy {
		c.fill(c.n1, region, 8<<20)
	}
	c.truncateLogs()
	copies := c.copies(c.n3)
	c.strandWrite(busy[0])

	killed := c.replaceLeader(c.n3)
	c.awaitWrite(c.n2, idle)
	arrived := copies()
	t.Logf("the idle region paused for %.1f s, in which %d copies arrived", time.Since(killed).Seconds(), arrived)
	if arrived > 0 {
		t.Error("the idle region took no write before the first copy of another region had arrived")
	}
	bounds.Eventually(t, "checking that n3 needed copies", func(context.Context) error {
		if copies() == 0 {
			return errors.New("n3 has received none")
		}
		return nil
	})
}

// strandWrite leaves n1 paused, and n2 with a write of which it cannot know whether it has committed. A kill under load
// does that only now and then. The pauses stay below the election timeout, so n1 remains the leader.
func (c *cluster) strandWrite(region int) {
	const delivery = 200 * time.Millisecond
	t, client := c.T, c.Client(c.n1)
	c.awaitWrite(c.n1, region)
	tc.Must(t, c.n2.Pause())
	tc.Must(t, proc.Wait(t.Context(), bounds.Interval)) // a signal takes effect a moment after it is sent
	if _, err := client.Put(tc.Within(t, delivery), key(region, "stranded"), ""); err == nil {
		t.Fatal("a write succeeded without a quorum")
	}
	tc.Must(t, c.n1.Pause())
	tc.Must(t, c.n2.Resume())
	tc.Must(t, proc.Wait(t.Context(), delivery))
}

// A script for rolling restarts stops the next member when the last one's Raft index has reached the leader's.
func TestRaftIndexShowsCatchingUp(t *testing.T) {
	t.Parallel()
	// The sizes differ, so that one copy arrives long before the other.
	sizes := []int{6 << 20, 24 << 20}
	c := newCluster(t, len(sizes), slowCopies).start()
	c.StopNodes(c.n3)
	for region, bytes := range sizes {
		c.fill(c.n1, region, bytes)
	}
	c.truncateLogs()
	copies := c.copies(c.n3)
	leader := tc.Value(c.MemberStatus(bounds.Context(t), c.n1))(t)
	began := time.Now()
	c.StartNodes(c.n3)

	last := &pb.StatusResponse{}
	highest := map[int]uint64{} // applied index, by the number of copies that had arrived after the sample
	for last.RaftIndex < leader.RaftIndex && last.RaftAppliedIndex < leader.RaftAppliedIndex {
		if time.Since(began) > bounds.Timeout {
			t.Fatalf("the indexes of n3 stay below the leader's: %v, %v", last, leader)
		}
		tc.Must(t, proc.Wait(t.Context(), bounds.Interval))
		status := tc.Value(c.MemberStatus(bounds.Context(t), c.n3))(t)
		if status.RaftIndex < last.RaftIndex || status.RaftAppliedIndex < last.RaftAppliedIndex {
			t.Errorf("the indexes fell from %d and %d to %d and %d", last.RaftIndex, last.RaftAppliedIndex, status.RaftIndex, status.RaftAppliedIndex)
		}
		last = status
		highest[copies()] = status.RaftAppliedIndex
	}
	arrived := copies()
	t.Logf("n3 showed the leader's index after %.1f s and %d copies", time.Since(began).Seconds(), arrived)
	if arrived < len(sizes) {
		t.Errorf("n3 shows the leader's index with %d of %d copies", arrived, len(sizes))
	} else if highest[1] <= highest[0] {
		// Cluster managers evict a learner whose index stalls.
		t.Errorf("the first copy did not advance the applied index: %v", highest)
	}

	c.StopNodes(c.n2)
	stopped := time.Now()
	c.awaitWrites(c.n1)
	t.Logf("writes paused for %.1f s when n2 stopped", time.Since(stopped).Seconds())
}
