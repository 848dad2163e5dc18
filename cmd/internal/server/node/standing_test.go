package node

import (
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/cmd/internal/base/config"
	"braid/cmd/internal/base/disk/datadir"
	"braid/internal/raftid"
	"braid/raftstore/standing"
)

func (n *testNode) statusIndexes() (committed, applied uint64) {
	n.t.Helper()
	status, err := pb.NewMaintenanceClient(n.conn).Status(within(n.t), &pb.StatusRequest{})
	n.noError(err)
	return status.RaftIndex, status.RaftAppliedIndex
}

func TestMoveLeaderToALastChoiceIsExplained(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3)
	far := c.nodes[2]
	far.cfg.LastChoice = true
	c.start(c.nodes...)
	c.eventually("the others lead, and the doctor is silent", func() bool {
		return c.nodes[0].n.net.Standing(far.n.self) == standing.LastChoice && c.pdLeader() != far.i && far.diagnosis() == "[]"
	})
	c.eventually("the leadership is transferred", func() bool {
		_, err := pb.NewMaintenanceClient(c.nodes[c.pdLeader()].conn).MoveLeader(within(t), &pb.MoveLeaderRequest{TargetID: uint64(far.n.self)})
		return err == nil
	})
	c.eventually("it moves again, and the doctor says why", func() bool {
		return c.pdLeader() != far.i && strings.Contains(c.nodes[0].diagnosis(), "was started with --last-choice")
	})
	lines := far.logs.FilterMessage("transferring leadership, because this member is a last choice").All()
	if len(lines) == 0 || lines[0].ContextMap()["cause"] != "it was started with --last-choice" {
		t.Errorf("the log has %v", lines)
	}
}

// The last choice is the only member that can take over, and gives the leadership back afterwards.
func TestPlannedRestartBesideALastChoiceIsNoFinding(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	c := newCluster(t, 2)
	normal, far := c.nodes[0], c.nodes[1]
	far.cfg.LastChoice = true
	c.start(c.nodes...)
	c.eventually("the normal member leads", func() bool {
		return c.pdLeader() == normal.i && normal.n.net.Standing(far.n.self) == standing.LastChoice && normal.diagnosis() == "[]"
	})
	c.restart(normal)
	c.eventually("it leads again, and the doctor is silent", func() bool {
		if st, _ := far.n.raft.Status(raftid.PDGroup); st.Transferred {
			t.Fatal("the transfer before a stop counts as an operator's")
		}
		return c.pdLeader() == normal.i && normal.diagnosis() == "[]"
	})
}

func TestOnlyUnplannedStopsCountAsCrashes(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1)
	n := c.nodes[0]
	c.start(n)
	c.restart(n)
	c.restart(n)
	if h := n.n.identity.History; h.Crashes != 0 || h.Index == 0 {
		t.Errorf("after two planned restarts, the history is %+v", h)
	}
	n.n.fail(datadir.CheckRestart(t.TempDir()))
	c.restart(n)
	if h := n.n.identity.History; h.Crashes != 1 {
		t.Errorf("after a fatal error, the history is %+v", h)
	}
}

// PD has five voters, so the sixth member knows its log only from its peers.
func TestEveryMemberReachesTheLeadersIndex(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	c := newCluster(t, 6, func(cfg *config.Config) { cfg.RegionReplicas = 3 })
	c.start(c.nodes...)
	c.restart(c.nodes[c.pdLeader()]) // the first entry of a term is no cut
	c.nodes[0].put("a", "b")
	c.eventually("all show the leader's index", func() bool {
		want, _ := c.nodes[c.pdLeader()].statusIndexes()
		for _, n := range c.nodes {
			if committed, applied := n.statusIndexes(); committed != want || applied != want {
				return false
			}
		}
		return true
	})
}

func TestLearnerShowsALowerIndexUntilItHasItsCopies(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	for name, slow := range map[string]bool{"copying": true, "copied": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newCluster(t, 1)
			voter := c.nodes[0]
			if slow {
				crawlingSnapshots(voter.cfg)
			}
			c.start(voter)
			voter.fillRegion("a")
			learner := c.startLearner()
			want, _ := voter.statusIndexes()
			first, _ := learner.statusIndexes()
			if !slow {
				c.eventually("it shows the leader's index", func() bool { _, applied := learner.statusIndexes(); return applied >= want })
				return
			}
			c.eventually("its index advances", func() bool { index, _ := learner.statusIndexes(); return index > first })
			if committed, applied := learner.statusIndexes(); max(committed, applied) >= want {
				t.Errorf("during the copy it shows %d and %d, and the leader had %d", committed, applied, want)
			}
		})
	}
}
