package reconfig

import (
	"math/rand/v2"
	"testing"

	"braid/internal/raftid"
	"braid/raftstore"
)

const holdTicks = 30

// pace offers the leader ten writes a tick, while each follower applies every so many ticks, or never for zero. It
// returns how many were proposed, and the longest backlog of the better follower in the second half.
func pace(c *cluster, p *Pacer, waited, ticks int, every [2]int) (proposed, backlog uint64) {
	leader := c.node(1)
	for clock := range ticks {
		for i, n := range every {
			c.node(raftid.StoreID(i + 2)).budget = new(0)
			if n > 0 && clock%n == 0 {
				*c.node(raftid.StoreID(i + 2)).budget = 10
			}
			c.node(raftid.StoreID(i + 2)).in.Work = true
		}
		leader.do(func(h raftstore.Handle) {
			p.Work(h, State{Descriptor: &leader.desc, Applied: leader.applied.Index}, clock)
			for n := 0; n < 10 && !p.Holds(h.LastIndex(), waited); n++ {
				_, _, err := h.Propose([]byte("write"))
				c.must(err)
				proposed++
			}
		})
		if c.run(1); clock >= ticks/2 {
			backlog = max(backlog, leader.applied.Index-max(c.node(2).applied.Index, c.node(3).applied.Index))
		}
	}
	return proposed, backlog
}

func TestPacer(t *testing.T) {
	for _, tc := range []struct {
		name                    string
		every                   [2]int
		proposedMin, backlogMax uint64
	}{
		{"all keep up", [2]int{1, 1}, 2000, 20},
		{"a minority is slow", [2]int{1, 5}, 2000, 20},
		{"the quorum is slow", [2]int{4, 5}, 400, 100},
		{"one is slow and one blocked", [2]int{4, 0}, 400, 100},
		{"the quorum applies every two seconds", [2]int{20, 20}, 100, 150},
		{"the quorum is blocked", [2]int{0, 0}, 1650, 2000},
	} {
		proposed, backlog := pace(newCluster(t, 3, options{eager: true}), &Pacer{HoldTicks: holdTicks}, 0, 200, tc.every)
		if proposed < tc.proposedMin || backlog > tc.backlogMax {
			t.Errorf("%s: %d of 2,000 writes were proposed, and the quorum was %d behind", tc.name, proposed, backlog)
		}
	}
}

// checkedWork calls Work on the first node, and checks the invariants that the Pacer states.
func checkedWork(t *testing.T, c *cluster, h raftstore.Handle, p *Pacer, clock int) {
	t.Helper()
	own := c.node(1)
	before := *p
	resumed := p.Work(h, State{Descriptor: &own.desc, Applied: own.applied.Index}, clock)
	_, leading := h.Leading()
	sameTerm := leading && p.term == before.term
	var problem string
	switch {
	case p.applied > h.LastIndex():
		problem = "the quorum has applied more than the log holds"
	case sameTerm && p.applied < before.applied:
		problem = "the quorum's index fell"
	case sameTerm && p.limit != 0 && p.limit < before.limit:
		problem = "the limit fell"
	case resumed != (before.Holds(h.LastIndex(), 0) && !p.Holds(h.LastIndex(), 0)):
		problem = "the result does not say whether a pause ended"
	case !leading && p.limit != 0:
		problem = "a follower holds writes"
	}
	if problem != "" {
		t.Fatalf("tick %d: %s; before %+v, after %+v", clock, problem, before, *p)
	}
}

func TestPacerKeepsItsInvariants(t *testing.T) {
	const loadTicks, drainTicks = 200, 10
	for seed := range uint64(10) {
		rng := rand.New(rand.NewPCG(seed, 0))
		c := newCluster(t, 3, options{eager: true})
		p := &Pacer{HoldTicks: holdTicks}
		clock, paused := 0, false
		tick := func(writes int, budgets [2]int) {
			for i, budget := range budgets {
				follower := c.node(raftid.StoreID(i + 2))
				follower.budget = new(budget)
				follower.in.Work = true
			}
			c.node(1).do(func(h raftstore.Handle) {
				checkedWork(t, c, h, p, clock)
				for ; writes > 0 && !p.Holds(h.LastIndex(), 0); writes-- {
					_, _, err := h.Propose([]byte("write"))
					c.must(err)
				}
			})
			paused = paused || writes > 0
			c.run(1)
			clock++
		}
		var budgets [2]int
		for range loadTicks {
			if rng.IntN(10) == 0 {
				budgets = [2]int{rng.IntN(8), rng.IntN(8)}
			}
			tick(rng.IntN(12), budgets)
		}
		ample := [2]int{loadTicks * 12, loadTicks * 12}
		if seed%2 == 1 {
			tick(0, ample)
			c.node(1).do(func(h raftstore.Handle) { h.Transfer(c.node(2).replica) })
		}
		for range drainTicks + calmTicks + pollTicks {
			tick(0, ample)
		}
		if !paused || p.limit != 0 || p.polling || p.Lags(clock) || (c.leader() == 2) != (seed%2 == 1) {
			t.Errorf("seed %d: writes were held: %t; store %d leads; at rest: %+v", seed, paused, c.leader(), *p)
		}
	}
}

func TestPacerLetsOldWritesPass(t *testing.T) {
	if p := (Pacer{HoldTicks: holdTicks, limit: 5}); !p.Holds(5, holdTicks-1) || p.Holds(5, holdTicks) || p.Holds(4, 0) {
		t.Error("a write is held before the limit, or for too long")
	}
}

// Writes that have waited too long can keep a quorum behind. Only then does a split wait.
func TestPacerReportsLag(t *testing.T) {
	for waited, want := range map[int]bool{0: false, holdTicks: true} {
		p := Pacer{HoldTicks: holdTicks}
		if pace(newCluster(t, 3, options{eager: true}), &p, waited, 200, [2]int{4, 5}); p.Lags(200) != want {
			t.Errorf("writes that waited %d ticks: got %v, want %v", waited, !want, want)
		}
	}
}

func TestLeadershipIsNotOfferedToAReplicaThatIsBehindInApplying(t *testing.T) {
	c := newCluster(t, 3, options{eager: true})
	offer := func() raftid.StoreID {
		c.node(1).in.Offer = c.node(2).replica
		c.run(2)
		return c.leader()
	}
	fallBehind := func() {
		c.node(2).paused = true
		c.write()
		if got := offer(); got != 1 {
			t.Fatalf("store %d leads", got)
		}
	}
	catchUp := func() raftid.StoreID {
		c.node(2).paused, c.node(2).in.Work = false, true
		c.run(2)
		return c.leader()
	}
	c.report() // it keeps up at the last poll
	fallBehind()
	if c.run(4); catchUp() != 1 {
		t.Fatal("the replica leads, although it caught up late")
	}
	if fallBehind(); catchUp() != 2 {
		t.Error("the replica has caught up in time, and does not lead")
	}
}
