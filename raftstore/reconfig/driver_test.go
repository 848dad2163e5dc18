package reconfig

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"testing"
	"testing/cryptotest"

	"go.etcd.io/raft/v3/raftpb"

	"braid/internal/raftid"
	"braid/internal/testonly/mutant"
	"braid/pd/pdpb"
	"braid/raftstore"
)

func wantErr(t *testing.T, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Fatalf("error is %v, want %v", got, want)
	}
}

// TestMoveLeader moves the leader's own replica. No tick passes between the steps, so none of them
// makes writes wait for a heartbeat or an election timeout.
func TestMoveLeader(t *testing.T) {
	for voters := 1; voters <= 4; voters++ {
		t.Run(fmt.Sprint(voters, " voters"), func(t *testing.T) {
			c := newCluster(t, voters, options{})
			c.addLearner(5)
			c.must(c.change(pdpb.EnterJoint, 5, 1))
			wantErr(t, c.change(pdpb.LeaveJoint, 0, 0), ErrBusy)
			if c.leader() == 1 || !c.write() {
				t.Fatalf("leadership did not move: store %d leads", c.leader())
			}
			c.must(c.change(pdpb.LeaveJoint, 0, 0))
			c.must(c.change(pdpb.RemoveLearner, 0, 1))
			if !c.write() || len(c.newest.Peers) != voters || !c.newest.HasRole(5, pdpb.Voter) || c.installed != 1 {
				t.Fatalf("after the move: %v, %d snapshots", &c.newest, c.installed)
			}
			for _, p := range c.newest.Peers {
				c.node(p.Store).restart()
			}
			c.run(100)
			c.requireAsleep()
		})
	}
}

// Online recovery finds the newest configuration by this index.
func TestStatusOrdersConfigurations(t *testing.T) {
	c := newCluster(t, 3, options{})
	c.addLearner(5)
	before := c.node(5).group.Status() // from a snapshot
	c.must(c.change(pdpb.EnterJoint, 5, 3))
	c.run(4)
	c.node(2).restart()
	c.run(4)
	for _, store := range []raftid.StoreID{1, 2, 5} {
		if st := c.node(store).group.Status(); st.ConfIndex <= before.ConfIndex || !slices.Equal(st.Outgoing, before.Voters) {
			t.Errorf("store %v has old voters %v at index %d, after %v at %d", store, st.Outgoing, st.ConfIndex, before.Voters, before.ConfIndex)
		}
	}
}

func (c *cluster) requireAsleep() {
	c.t.Helper()
	for _, p := range c.newest.Peers {
		n := c.node(p.Store)
		if !n.group.Asleep() || n.desc.Epoch != c.newest.Epoch {
			for _, p := range c.newest.Peers {
				c.t.Log(c.node(p.Store).group.Status(), &c.node(p.Store).desc)
			}
			c.t.Fatalf("store %d has not come to rest in %v", p.Store, &c.newest)
		}
		c.must(ConfState(&c.newest).Equivalent(n.group.ConfState()))
	}
}

func TestRefusals(t *testing.T) {
	c := newCluster(t, 3, options{})
	add := pdpb.PeerChange{Group: testGroup, Epoch: 1, Kind: pdpb.AddLearner, Add: 4}
	wantErr(t, c.submit(2, add), ErrNotLeader)
	wantErr(t, c.change(pdpb.RemoveLearner, 0, 2), pdpb.ErrInvalidChange)

	c.node(1).paused = true
	var first error
	c.node(1).driver.Change(add, func(err error) { first = err })
	wantErr(t, c.change(pdpb.AddLearner, 5, 0), ErrBusy)
	c.node(1).in.Transfer = 12
	c.run(4)
	wantErr(t, first, ErrUnknown)
	wantErr(t, c.submit(2, add), pdpb.ErrStaleChange)

	c.node(1).paused, c.node(4).paused = false, true
	for range copyLagMax + 1 {
		c.write()
	}
	wantErr(t, c.change(pdpb.EnterJoint, 4, 0), ErrNotCopy)
	c.node(4).paused = false
	c.write()
	c.must(c.change(pdpb.EnterJoint, 4, 0))
}

func TestDeadReplicaDelaysOneReport(t *testing.T) {
	c := newCluster(t, 3, options{})
	c.run(30)
	c.requireAsleep()
	c.node(3).stop()
	for _, want := range []int{10, 0} {
		if r, ticks := c.report(); ticks != want || r.Leader != 1 || !r.Peer(1).Copy || !r.Peer(2).Copy || r.Peer(3).Copy {
			t.Fatalf("report %+v after %d ticks, want %d", r, ticks, want)
		}
	}
	c.node(3).restart()
	c.run(1)
	if r, _ := c.report(); !r.Peer(3).Copy {
		t.Fatalf("report %+v after the replica returned", r)
	}
}

func TestRestartedLearnerWakesLeader(t *testing.T) {
	c := newCluster(t, 1, options{})
	c.addLearner(2)
	c.run(30)
	c.node(2).restart()
	c.run(60)
	c.requireAsleep()
}

func TestReportShowsAnInstallation(t *testing.T) {
	for _, installing := range []bool{false, true} {
		c := newCluster(t, 1, options{})
		c.holdTransfers, c.holdInstalls = !installing, installing
		c.addLearner(2)
		c.run(5)
		if r, _ := c.report(); r.Peer(2).Installing != installing || r.Peer(2).Copy {
			t.Errorf("installing %v: report %+v", installing, r)
		}
	}
}

func TestRemovalCancelsSnapshot(t *testing.T) {
	c := newCluster(t, 1, options{})
	c.holdTransfers = true
	c.addLearner(2)
	src := c.transfers[0].Source
	c.must(src.WriteTo(t.Context(), io.Discard))
	if r, _ := c.report(); r.Peer(2).SnapshotBytes != uint64(len(c.newest.Append(nil))) {
		t.Errorf("report %+v does not show the snapshot", r)
	}
	c.must(c.change(pdpb.RemoveLearner, 0, 2))
	if src.WriteTo(t.Context(), io.Discard) == nil {
		t.Error("the snapshot is still sent")
	}
}

func (c *cluster) recovers() bool {
	c.drop = nil
	c.run(100)
	return c.write()
}

// oneSnapshotSuffices compacts the leader's log while a snapshot is in flight.
func oneSnapshotSuffices(compact func(*node)) func(*cluster) bool {
	return func(c *cluster) bool {
		leader := c.node(1)
		compact(leader)
		c.holdTransfers = true
		c.addLearner(2)
		for range 20 {
			c.write()
		}
		compact(leader)
		c.holdTransfers = false
		c.run(40)
		c.requireAsleep()
		if s := leader.group.Status(); s.First <= s.Last {
			c.t.Errorf("the log was not released: %v", s)
		}
		return c.installed == 1
	}
}

func (n *node) truncate() { n.do(func(h raftstore.Handle) { h.Truncate(n.applied.Index) }) }

// TestRules runs, for each rule, a schedule that ends well with the rule and badly without it.
func TestRules(t *testing.T) {
	for _, test := range []struct {
		name   string
		voters int
		mutant string
		holds  func(*cluster) bool
	}{
		{"G1 a replica follows a leader that it does not know", 3, "nosenderaddress", func(c *cluster) bool {
			mutated := mutant.On("nosenderaddress")
			mutant.Disable() // the preparation needs the rule
			c.node(3).stop()
			c.addLearner(4)
			c.must(c.change(pdpb.EnterJoint, 4, 2))
			c.must(c.change(pdpb.LeaveJoint, 0, 0))
			c.write()
			c.node(1).stop()
			if mutated {
				c.must(mutant.Enable("nosenderaddress"))
			}
			c.node(3).restart()
			return c.recovers()
		}},
		{"G2 a repeated plan is refused", 3, "noepochcheck", func(c *cluster) bool {
			c.must(c.change(pdpb.EnterJoint, 0, 3))
			c.must(c.change(pdpb.LeaveJoint, 0, 0))
			return c.submit(1, pdpb.PeerChange{Group: testGroup, Epoch: 1, Kind: pdpb.EnterJoint, Remove: 2}) != nil
		}},
		{"G3 a log without state is not promoted", 1, "nocopycheck", func(c *cluster) bool {
			c.holdTransfers = true
			c.addLearner(2)
			return errors.Is(c.change(pdpb.EnterJoint, 2, 1), ErrNotCopy)
		}},
		{"K1 the new configuration has a live quorum", 3, "nocopycheck", func(c *cluster) bool {
			c.run(30)
			c.node(3).stop()
			err := c.change(pdpb.EnterJoint, 0, 2)
			return c.recovers() && errors.Is(err, ErrNoQuorum)
		}},
		{"G3 the last voter remembers that it is", 2, "volatileconfcommit", func(c *cluster) bool {
			c.must(c.change(pdpb.EnterJoint, 0, 2))
			c.must(c.change(pdpb.LeaveJoint, 0, 0))
			c.node(2).stop()
			c.node(1).restart()
			return c.recovers()
		}},
		{"G5 truncation waits", 1, "truncatebehind", oneSnapshotSuffices((*node).truncate)},
		{"G5 checkpoints wait", 1, "truncatebehind", oneSnapshotSuffices((*node).checkpoint)},
		{"G6 the longest log hears of its promotion", 3, "nocommitinelections", func(c *cluster) bool {
			c.addLearner(4)
			change := c.node(1).applied.Index + 1
			c.drop = func(p packet) bool {
				if p.message.GetType() == raftpb.MsgApp && p.to == 4 {
					p.message.Commit = new(change - 1) // as if sent before the change was committed
				}
				return p.to == 4 && p.message.GetType() == raftpb.MsgHeartbeat ||
					p.to != 4 && slices.ContainsFunc(p.message.GetEntries(), func(e *raftpb.Entry) bool { return e.GetIndex() > change })
			}
			c.must(c.change(pdpb.EnterJoint, 4, 3))
			c.write()
			c.run(1)
			c.node(1).stop()
			return c.recovers()
		}},
	} {
		t.Run(test.name, func(t *testing.T) {
			mutant.Compare(t, test.mutant, func(t *testing.T, mutated bool) {
				cryptotest.SetGlobalRandom(t, 1) // raft's election jitter
				if holds := test.holds(newCluster(t, test.voters, options{})); holds == mutated {
					t.Errorf("the schedule ends well: %t", holds)
				}
			})
		})
	}
}

// The log is kept for a snapshot only within a budget (G5).
func TestTruncationBeyondTheBudget(t *testing.T) {
	cryptotest.SetGlobalRandom(t, 1)
	if oneSnapshotSuffices((*node).truncate)(newCluster(t, 1, options{keepBytes: 1000})) {
		t.Error("the log was kept")
	}
}

func TestOldCopyOfLogIsFatal(t *testing.T) {
	c := newCluster(t, 3, options{})
	n := c.node(3)
	old := n.log.Crash()
	c.write()
	n.log = old
	n.restart()
	defer func() {
		err, _ := recover().(error)
		wantErr(t, err, raftstore.ErrLogRegressed)
	}()
	c.run(1)
}
