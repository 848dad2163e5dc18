package placement

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"braid/internal/raftid"
	"braid/pd/membership"
	"braid/pd/order"
	"braid/pd/pdpb"
)

// model executes plans on descriptors alone. Stores are numbered from 1.
type model struct {
	t       testing.TB
	dir     order.Directory
	down    map[raftid.StoreID]bool
	slow    map[raftid.StoreID]bool // its learners never catch up
	lag     map[raftid.StoreID]uint64
	leaders map[raftid.GroupID]raftid.StoreID
	memory  Memory
	now     time.Duration
	copies  int
	// The leaders keep their voters while they report a comparison, or their replicas have diverged.
	comparing, diverged bool
}

func newModel(t testing.TB, stores, replicas, regions int) *model {
	m := &model{t: t, down: map[raftid.StoreID]bool{}, slow: map[raftid.StoreID]bool{}, leaders: map[raftid.GroupID]raftid.StoreID{}}
	group := func(id raftid.GroupID, first, voters int) pdpb.Descriptor {
		g := pdpb.Descriptor{ID: id, Epoch: 1}
		for i := range min(voters, stores) {
			g.Peers = append(g.Peers, pdpb.Peer{Replica: raftid.ReplicaID(i + 1), Store: raftid.StoreID((first+i)%stores + 1)})
		}
		return g
	}
	for i := range stores {
		m.dir.Stores = append(m.dir.Stores, pdpb.Store{ID: raftid.StoreID(i + 1), PeerURLs: []string{fmt.Sprint(i + 1)}, ClientURLs: []string{"c"}})
	}
	for i := range regions {
		m.dir.Regions = append(m.dir.Regions, group(raftid.FirstRegion+raftid.GroupID(i), i, replicas))
	}
	m.expect(pdpb.Command{Kind: pdpb.RaiseLevel, Level: pdpb.LevelMembership, Replicas: replicas, PD: group(raftid.PDGroup, 0, 5)}, nil)
	return m
}

func (m *model) view() View {
	return View{Directory: &m.dir, Alive: func(s raftid.StoreID) bool { return !m.down[s] }}
}

func (m *model) try(cmd pdpb.Command) error {
	var reports []pdpb.GroupReport
	for g := range membership.Groups(&m.dir) {
		reports = append(reports, m.report(g)...)
	}
	err := Check(m.view(), &cmd, reports)
	if err == nil {
		m.dir.Cluster, _ = membership.Apply(&m.dir, &cmd)
	}
	return err
}

func (m *model) expect(cmd pdpb.Command, want error) {
	m.t.Helper()
	if err := m.try(cmd); !errors.Is(err, want) {
		m.t.Fatalf("%v: got %v, want %v\n%v", &cmd, err, want, &m.dir)
	}
}

func (m *model) join(id raftid.StoreID, learner bool) {
	m.expect(pdpb.Command{Kind: pdpb.AddMember, Member: id, PeerURLs: []string{fmt.Sprint(uint64(id))}, Learner: learner, LearnersMax: 100}, nil)
	m.expect(pdpb.Command{Kind: pdpb.ClaimMember, Member: id, Claim: 1}, nil)
}

func (m *model) report(g *pdpb.Descriptor) []pdpb.GroupReport {
	live := slices.DeleteFunc(g.Voters(), func(s raftid.StoreID) bool { return m.down[s] })
	if len(live) < raftid.Quorum(len(g.Voters())) {
		return nil
	}
	if l := m.leaders[g.ID]; l == 0 || m.down[l] {
		m.leaders[g.ID] = live[0]
	}
	r := pdpb.GroupReport{Group: g.ID, Epoch: g.Epoch, Leader: m.leaders[g.ID], Comparing: m.comparing}
	for _, p := range g.Peers {
		r.Peers = append(r.Peers, pdpb.PeerReport{Store: p.Store, Copy: !m.down[p.Store] && !m.slow[p.Store], Lag: m.lag[p.Store]})
	}
	return []pdpb.GroupReport{r}
}

// run plans until there is nothing to do, or for so many rounds, and returns the last one.
func (m *model) run(rounds int) (r Round) {
	for range rounds {
		m.now += stepRetry / 2
		if r = Plan(m.view(), &m.memory, m.now); r.Idle() {
			break
		}
		for _, p := range r.Polls {
			for _, id := range p.Groups {
				m.memory.Observe(m.report(membership.Group(&m.dir, id)))
			}
		}
		for _, cmd := range r.Commands {
			m.expect(cmd, nil)
		}
		for _, s := range r.Steps {
			m.executeOn(membership.Group(&m.dir, s.Group), s)
		}
	}
	return r
}

func (m *model) executeOn(g *pdpb.Descriptor, s Step) {
	if s.Leader != m.leaders[g.ID] || (m.comparing || m.diverged) && s.Change.Kind == pdpb.EnterJoint {
		return
	}
	if s.TransferTo != 0 {
		m.leaders[g.ID], _ = g.StoreOf(s.TransferTo)
		return
	}
	next, err := g.Change(s.Change)
	if err != nil || next.HasRole(s.Leader, pdpb.Learner) {
		m.t.Fatalf("step %v at leader %s gives %v, %v", s, s.Leader, &next, err)
	}
	if s.Change.Kind == pdpb.AddLearner {
		m.copies++
	}
	m.dir.Cluster = membership.PeersChanged(m.dir.Cluster, &next)
	*g = next
}

// settle checks that planning ends with N1's counts and nothing unfinished.
func (m *model) settle() {
	m.t.Helper()
	r := m.run(1000)
	c := m.dir.Cluster
	ok := r.Idle() && len(c.Moves) == 0
	for g := range membership.Groups(&m.dir) {
		ok = ok && !g.Joint() && len(g.Voters()) == min(membership.VotingMembers(c), membership.VotersMax(&m.dir, g.ID))
		for _, p := range g.Peers {
			member, known := c.Member(p.Store)
			ok = ok && known && (p.Role == pdpb.Learner) == (member.State == pdpb.MemberLearner)
		}
	}
	if !ok || slices.ContainsFunc(c.Members, func(m pdpb.Member) bool { return m.Leaving || m.State == pdpb.MemberPromoting }) {
		m.t.Fatalf("not settled: %+v\n%v", r, &m.dir)
	}
}

func removal(id raftid.StoreID) pdpb.Command {
	return pdpb.Command{Kind: pdpb.RemoveMember, Member: id}
}

func TestPlanConvergesFromRandomRequests(t *testing.T) {
	for seed := range uint64(300) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			rng := rand.New(rand.NewPCG(seed, 0))
			m := newModel(t, 1+rng.IntN(9), 3+2*rng.IntN(3), 1+rng.IntN(8))
			pick := func() raftid.StoreID { return m.dir.Cluster.Members[rng.IntN(len(m.dir.Cluster.Members))].ID }
			kinds := []pdpb.CommandKind{pdpb.RemoveMember, pdpb.PromoteMember, pdpb.DrainMember, pdpb.UndrainMember, pdpb.StartMove, pdpb.StartMove, pdpb.CancelMove}
			for i := range 40 {
				switch rng.IntN(8) {
				case 0:
					m.join(raftid.StoreID(100+i), rng.IntN(2) == 0)
				case 1:
					m.down, m.memory = map[raftid.StoreID]bool{pick(): true}, Memory{}
				default:
					move := pdpb.Move{Group: raftid.PDGroup + raftid.GroupID(rng.IntN(4)), From: pick(), To: pick()}
					err := m.try(pdpb.Command{Kind: kinds[rng.IntN(len(kinds))], Member: pick(), Move: move})
					if _, refused := errors.AsType[pdpb.Refusal](err); err != nil && !refused {
						t.Fatal(err)
					}
				}
				m.run(rng.IntN(8))
			}
			clear(m.down)
			m.settle()
		})
	}
}

func TestShrinkingFromFiveCopiesNothing(t *testing.T) {
	m := newModel(t, 5, 5, 6)
	for id := range raftid.StoreID(4) {
		m.expect(removal(id+1), nil)
		m.settle()
	}
	m.expect(removal(5), pdpb.RefusedNotEnoughStarted)
	if m.copies != 0 {
		t.Fatalf("%d replicas were copied", m.copies)
	}
}

func TestRemovalIsRefusedWhenItCannotComplete(t *testing.T) {
	m := newModel(t, 3, 3, 2)
	m.down[3] = true
	m.expect(removal(1), pdpb.RefusedUnhealthy)
	m.expect(removal(3), nil)
	m.expect(removal(3), nil)
	m.expect(removal(1), pdpb.RefusedUnhealthy)
	m.expect(pdpb.Command{Kind: pdpb.FinishRemoval, Member: 3}, pdpb.RefusedUnfinished)
	m.settle()
	m.expect(removal(3), pdpb.RefusedNotFound)
}

func TestTwoLostMembersOfSixAreRemovedInTurn(t *testing.T) {
	m := newModel(t, 6, 5, 6)
	m.down[1], m.down[2] = true, true
	m.expect(removal(1), nil)
	if m.run(100); !m.dir.Cluster.IsRemoved(1) {
		t.Fatalf("not removed:\n%v", &m.dir)
	}
	m.expect(removal(2), nil)
	m.settle()
}

func TestSlowLearnerIsBoundedAndHoldsUpNobody(t *testing.T) {
	const regions = 20
	m := newModel(t, 1, 3, regions)
	m.slow[2] = true
	m.join(2, true)
	m.join(3, true)
	if m.run(100); m.copies != fillsMax+regions+1 {
		t.Fatalf("%d copies were started, want %d", m.copies, fillsMax+regions+1)
	}
	m.expect(pdpb.Command{Kind: pdpb.PromoteMember, Member: 2}, pdpb.RefusedLearnerNotReady)
	m.expect(pdpb.Command{Kind: pdpb.PromoteMember, Member: 3}, nil)
	m.expect(pdpb.Command{Kind: pdpb.FinishPromotion, Member: 3}, pdpb.RefusedUnfinished)
	clear(m.slow)
	m.settle()
}

func TestLearnerIsFullCopyWhileVotersAre(t *testing.T) {
	const regions = 4
	for _, tc := range []struct{ voters, replicas, want int }{
		{1, 1, regions + 1}, {2, 3, regions + 1}, {3, 3, regions + 1}, {5, 5, regions + 1}, {4, 3, 1}, {5, 3, 0},
	} {
		m := newModel(t, tc.voters, tc.replicas, regions)
		m.join(9, true)
		m.settle()
		held := 0
		for g := range membership.Groups(&m.dir) {
			held += boolToInt(g.HasRole(9, pdpb.Learner))
		}
		if held != tc.want {
			t.Errorf("%d voters, %d replicas: the learner holds %d groups, want %d", tc.voters, tc.replicas, held, tc.want)
		}
		m.expect(pdpb.Command{Kind: pdpb.PromoteMember, Member: 9}, nil)
		m.settle()
	}
}

func TestMovedLeaderSkipsLaggingReplicas(t *testing.T) {
	for _, test := range []struct {
		lag  map[raftid.StoreID]uint64
		want raftid.StoreID
	}{
		{nil, 4},
		{map[raftid.StoreID]uint64{2: 100, 3: 100, 4: 100 + successorLagMax}, 4},
		{map[raftid.StoreID]uint64{4: 20}, 2},
		{map[raftid.StoreID]uint64{2: 20, 4: 20}, 3},
	} {
		m := newModel(t, 4, 3, 1)
		m.lag = test.lag
		m.expect(pdpb.Command{Kind: pdpb.StartMove, Move: pdpb.Move{Group: raftid.FirstRegion, From: 1, To: 4}}, nil)
		if m.settle(); m.leaders[raftid.FirstRegion] != test.want {
			t.Errorf("with lags %v, store %s leads, want %s", test.lag, m.leaders[raftid.FirstRegion], test.want)
		}
	}
}

func TestDrainEmptiesAStoreEvenly(t *testing.T) {
	m := newModel(t, 5, 3, 40)
	m.expect(pdpb.Command{Kind: pdpb.DrainMember, Member: 1}, nil)
	m.settle()
	for store, n := range newLayout(m.view()).regions {
		if store == 1 || n < 28 || n > 32 {
			t.Errorf("store %s has %d of 120 replicas", store, n)
		}
	}
	m.expect(pdpb.Command{Kind: pdpb.DrainMember, Member: 2}, nil)
	m.expect(pdpb.Command{Kind: pdpb.DrainMember, Member: 3}, pdpb.RefusedTooFewStores)
}
