package node

import (
	"slices"
	"strings"
	"testing"
	"time"

	"braid/cmd/internal/base/config"
	"braid/cmd/internal/corruption/integrity/verifyclient"
	"braid/mvcc"
)

// checkRarely leaves only the comparisons around copies, as the default does within a test's time.
func checkRarely(c *config.Config) { c.CorruptCheckTime = 72 * time.Hour }

func (n *testNode) verifyRegions(prefix, keep string) *verifyclient.Report {
	n.t.Helper()
	report := verifyclient.NewReport([]byte(prefix))
	n.noError(report.Continue(within(n.t), n.conn, verifyclient.Options{Keep: keep, Silence: patience, Progress: func(int64, int64) {}}))
	return report
}

// awaitAgreement has n compare a key's region until all replicas match, which makes witnesses of its copies.
func (c *testCluster) awaitAgreement(n *testNode, key string) {
	c.t.Helper()
	c.eventually("all replicas match", func() bool { return n.verifyRegions(key, "").Matching == 1 })
}

func (n *testNode) stored(key string) string {
	v, _, err := n.n.engine.Get([]byte(key), mvcc.Latest)
	n.noError(err)
	return string(v.Value)
}

func (n *testNode) difference() string {
	for _, d := range n.n.repair.Checker().Differences() {
		return d.Evidence
	}
	return ""
}

// startWithSpare returns a cluster whose first member leads the region of z, and whose last has no replica of it.
func startWithSpare(t *testing.T, change ...func(*config.Config)) *testCluster {
	c := newCluster(t, 4, append(change, threeReplicas)...)
	c.start(c.nodes...)
	c.eventually("the scheduler is paused", func() bool { return c.nodes[0].n.membership.PauseScheduler(within(t), true) == nil })
	c.nodes[0].putApplied("z", "right")
	holders, spare := c.nodes[0].holders("z")
	leader := c.replicaOf("z", true)
	c.nodes = slices.Concat([]*testNode{leader}, slices.DeleteFunc(holders, func(n *testNode) bool { return n == leader }), []*testNode{spare})
	return c
}

// The replica that would have made the majority is dead, so its replacement goes on, and copies the wrong value.
func TestRightReplicaOutlivesWrongOneAndItsCopy(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	c := startWithSpare(t, checkRarely)
	wrong, right, dead, spare := c.nodes[0], c.nodes[1], c.nodes[2], c.nodes[3]
	c.stop(dead)
	wrong.diverge("z", "wrong")
	right.moveReplica("z", dead, spare)
	if spare.stored("z") != "wrong" { // an election changed the source, and the cluster cannot tell the two cases apart
		right = wrong
	}
	kept := right.stored("z")
	c.eventually("the difference is found", func() bool { return strings.Contains(right.difference(), "may be copies") })

	c.restart(spare, right) // both the mark of the copy and the finding must last
	if right.difference() == "" {
		t.Error("a restart lost the finding")
	}
	c.eventually("the replicas are compared", func() bool {
		region := right.verifyRegions("z", "").Regions[0]
		if slices.ContainsFunc(region.Replicas, func(r verifyclient.Replica) bool { return r.Outlier }) {
			t.Fatalf("a replica is to be overwritten: %+v", region)
		}
		return strings.Contains(region.Detail, "may be copies")
	})
	if right.stored("z") != kept || right.n.repair.Restarting() || len(right.n.users.Alarms()) > 0 {
		t.Fatalf("the right replica has %q, and the alarms are %v", right.stored("z"), right.n.users.Alarms())
	}
}

func TestMoveRepairsWrongSourceBeforeItGivesUpAVoter(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	c := startWithSpare(t, checkRarely)
	wrong, stays, leaves, spare := c.nodes[0], c.nodes[1], c.nodes[2], c.nodes[3]
	wrong.diverge("z", "wrong")
	c.noError(stays.n.membership.MoveRegion(within(t), uint64(stays.regionOf("z").ID), leaves.cfg.MemberID(), spare.cfg.MemberID()))
	c.eventually("the move has ended with right replicas", func() bool {
		wrong.restartIfAsked()
		spare.restartIfAsked()
		d := stays.regionOf("z")
		_, stillThere := d.PeerOn(leaves.n.self)
		return !stillThere && wrong.stored("z") == "right" && spare.stored("z") == "right" && stays.difference() == ""
	})
	if stays.n.repair.Restarting() || leaves.n.repair.Restarting() {
		t.Error("a right replica was given up")
	}
}

func TestHealthyMoveIsComparedAndRepairsNothing(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	c := startWithSpare(t, checkRarely)
	spare := c.nodes[3]
	c.nodes[0].moveReplica("z", c.nodes[2], spare)
	span := spare.regionOf("z").Span
	c.eventually("the copy is compared", func() bool { return !spare.n.repair.Ledger.Compared(span).IsZero() })
	for _, n := range c.nodes {
		if n.comparisons("mismatch") > 0 || n.difference() != "" || n.n.repair.Restarting() {
			t.Errorf("%s found a difference: %q", n.cfg.Name, n.difference())
		}
	}
}

func TestDifferenceWaitsForAbsentVoter(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	c := newCluster(t, 3, checkOften)
	c.start(c.nodes...)
	wrong, right, absent := c.nodes[0], c.nodes[1], c.nodes[2]
	wrong.putApplied("z", "right")
	c.stop(absent)
	wrong.diverge("z", "wrong")
	c.eventually("the replicas are compared repeatedly", func() bool { return right.comparisons("mismatch") > 3 })
	if !strings.Contains(right.difference(), "until the other voters respond") || len(right.n.users.Alarms()) > 0 || wrong.n.repair.Restarting() {
		t.Fatalf("the finding is %q, and the alarms are %v", right.difference(), right.n.users.Alarms())
	}
	c.start(absent)
	c.eventually("the replica is rebuilt", func() bool { return wrong.repaired("z", "right") })
	c.eventually("the finding ends", func() bool { return right.difference() == "" })
}

// Each region has another wrong member. The first is kept from returning, so the second must go on serving.
func TestOneMemberIsRepairedAtATime(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	c := newCluster(t, 5, splitAt("m"))
	c.start(c.nodes...)
	first, next, asker := c.nodes[0], c.nodes[1], c.nodes[2]
	asker.putApplied("a", "right")
	asker.putApplied("z", "right")
	first.diverge("a", "wrong")
	next.diverge("z", "wrong")
	asker.verifyRegions("a", "")
	c.eventually("the first member stops", first.n.repair.Restarting)
	c.noError(first.conn.Close())
	c.noError(first.n.Stop(within(t)))
	first.n = nil

	before := asker.comparisons("mismatch")
	c.eventually("the second is told repeatedly", func() bool {
		asker.verifyRegions("z", "")
		return asker.comparisons("mismatch") > before+3
	})
	if next.n.repair.Restarting() {
		t.Fatal("two members restart at once")
	}
	c.start(first)
	c.eventually("both are rebuilt", func() bool { return first.repaired("a", "right") && next.repaired("z", "right") })
}

func TestPeriodicComparisonContinuesAfterRestart(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	c := newCluster(t, 3, splitAt("m"), checkRarely)
	c.start(c.nodes...)
	n := c.nodes[0]
	n.putApplied("z", "right")
	left, right := n.regionOf("a").Span, n.regionOf("z").Span
	c.awaitAgreement(n, "a")
	at := n.n.repair.Ledger.Compared(left)
	c.restart(c.nodes...)
	if ledger := n.n.repair.Ledger; at.IsZero() || !ledger.Compared(left).Equal(at) || !ledger.Compared(right).IsZero() {
		t.Fatalf("compared at %v and %v, want %v and never", ledger.Compared(left), ledger.Compared(right), at)
	}
	checkOften(n.cfg) // on one member, which need not lead
	c.restart(n)
	c.eventually("the other members learn of the comparison", func() bool { return !c.nodes[1].n.repair.Ledger.Compared(right).IsZero() })
}
