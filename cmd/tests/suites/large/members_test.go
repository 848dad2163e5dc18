package large

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"slices"
	"time"

	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

// balancedBytesMin is four times the default size of a region. The scheduler need not spread less than that.
const balancedBytesMin = 1024 * mib

// grow adds members until there are nine, and waits until the scheduler has given them their share.
func (s *stage) grow() {
	if len(s.membersIn(lost))+len(s.membersIn(leaving)) > 0 {
		s.t.Fatal("the stage lose or shrink was interrupted; run it again first")
	}
	if s.steady != nil {
		s.growUnderSteadyLoad()
	} else {
		s.addMembers()
	}
}

// addMembers starts all new members at once.
func (s *stage) addMembers() {
	missing := int64(grownNodes - len(s.membersIn(serving)))
	for len(s.membersIn(serving))+len(s.membersIn(joining)) < grownNodes {
		s.newJoiner()
	}
	s.noteCopies("growth", s.clusterMeter(), replicas*s.count(s.all())*missing/grownNodes, s.startJoiners)
	held := s.keysByStore()
	for _, n := range s.c.Nodes {
		s.note("share of "+n.Name, float64(held[n.Name])/float64(s.count(s.all())), "of one copy")
		if held[n.Name] == 0 && float64(s.state.Bytes)/s.state.Compression > balancedBytesMin {
			s.miss("the scheduler has given %s no keys", n.Name)
		}
	}
}

func (s *stage) newJoiner() *member {
	m := s.newMember()
	m.Added, m.Join = true, s.founders()[0].ClientURL()
	tc.Must(s.t, s.save())
	return m
}

// startJoiners returns when the joining members are voters, and gives their endpoints to the steady load. Clients that
// stayed on the founders would earn those a smaller share of the leaders.
func (s *stage) startJoiners() {
	s.doing("waiting for the new members to become voters")
	joiners := s.membersIn(joining)
	s.start(s.nodesOf(joiners)...)
	s.enter(serving, joiners...)
	if s.steady != nil {
		s.steady.client.SetEndpoints(tc.URLs(s.c.Nodes...)...)
	}
}

// enter records a new phase of some members.
func (s *stage) enter(p phase, members ...*member) {
	for _, m := range members {
		m.Phase = p
	}
	tc.Must(s.t, s.save())
}

// fullest returns the added members, those with most keys first.
func (s *stage) fullest() []*member {
	held := s.keysByStore()
	added := slices.DeleteFunc(s.membersIn(serving), func(m *member) bool { return !m.Added })
	slices.SortStableFunc(added, func(a, b *member) int { return cmp.Compare(held[b.Name], held[a.Name]) })
	return added
}

// lose destroys the added member that holds most keys, and replaces it by one at another address. With -repair-after,
// it destroys one that votes in PD, leaves the repair to the scheduler, and then removes it.
func (s *stage) lose() {
	m := s.clusterMeter()
	if len(s.membersIn(lost)) == 0 {
		candidates := slices.DeleteFunc(s.fullest(), func(m *member) bool { return *repairAfter > 0 && s.store(m).PDRole == "" })
		if len(candidates) == 0 {
			s.t.Fatal("no added member can be lost; run the stage grow first")
		}
		s.enter(lost, candidates[0])
		s.excusing(nil, func() { s.kill(s.node(candidates[0])) })
	}
	victim := s.membersIn(lost)[0]
	tc.Must(s.t, os.RemoveAll(s.dataDir(victim)))
	s.noteCopies("repair", m, s.keysByStore()[victim.Name], func() {
		if *repairAfter > 0 {
			s.awaitRepair(victim)
			s.braid("store", "remove", victim.Name)
		} else {
			s.replace(victim)
		}
		s.awaitReplicas(victim)
	})
	s.enter(removed, victim)
}

func (s *stage) replace(victim *member) {
	if len(s.membersIn(joining)) == 0 {
		s.newJoiner()
	}
	s.await("waiting until "+victim.Name+" counts as down", func(context.Context) error {
		if slices.ContainsFunc(s.c.Stores().Stores, func(store tc.Store) bool { return store.Name == victim.Name && store.Alive }) {
			return fmt.Errorf("%s counts as alive", victim.Name)
		}
		return nil
	})
	s.braid("store", "replace", victim.Name, "--peer-urls="+s.membersIn(joining)[0].peerURL(), "--no-wait")
	s.startJoiners()
}

func (s *stage) store(m *member) tc.Store {
	stores := s.c.Stores().Stores
	i := slices.IndexFunc(stores, func(store tc.Store) bool { return store.Name == m.Name })
	if i < 0 {
		s.t.Fatalf("braid store list lacks %s", m.Name)
	}
	return stores[i]
}

// awaitRepair waits until no group has a replica on a lost member that is still listed.
func (s *stage) awaitRepair(m *member) {
	s.awaitReplicas(m)
	s.await("replacing "+m.Name+" in PD", func(context.Context) error {
		if store := s.store(m); store.Replicas > 0 || store.PDRole != "" {
			return fmt.Errorf("it has %d replicas and the role %q", store.Replicas, store.PDRole)
		}
		return nil
	})
}

// awaitReplicas waits until all regions have their voters again, without a lost member.
func (s *stage) awaitReplicas(m *member) {
	s.await("replacing the replicas of "+m.Name, func(context.Context) error {
		short := slices.DeleteFunc(s.regions(), func(r region) bool { return r.HasVoters(replicas) && !r.Has(m.Name) })
		if len(short) > 0 {
			return fmt.Errorf("%d regions are left", len(short))
		}
		return nil
	})
}

// roll restarts every member in turn, as an upgrade does.
func (s *stage) roll() {
	began := time.Now()
	s.noteCopies("rolling restart", s.clusterMeter(), 0, func() {
		for _, n := range slices.Clone(s.c.Nodes) {
			s.braid("store", "ok-to-stop", n.Name, "--wait")
			s.checkNodes()
			s.doing("restarting %s", n.Name)
			tc.Must(s.t, n.Term(tc.Within(s.t, stopTimeout)))
			s.start(n)
		}
	})
	s.note("snapshots received", float64(len(s.receivedCopies(began))), "snapshots")
}

// shrink removes three added members with one command. The steady load keeps their endpoints.
func (s *stage) shrink() {
	const count = 3
	if len(s.membersIn(leaving)) == 0 {
		added := s.fullest()
		if len(added) < count {
			s.t.Fatalf("only %d members have been added; run the stage grow first", len(added))
		}
		s.enter(leaving, added[:count]...)
	}
	members, held := s.membersIn(leaving), s.keysByStore()
	nodes := s.nodesOf(members)
	args := []string{"store", "remove"}
	var least int64
	for _, n := range nodes {
		args, least = append(args, n.Name), least+held[n.Name]
		if !n.Running() {
			tc.Must(s.t, n.Launch()) // it exits if it has been removed
		}
	}
	s.checkNodes()
	s.c.Nodes = slices.DeleteFunc(slices.Clone(s.c.Nodes), func(n *proc.Node) bool { return slices.Contains(nodes, n) })
	s.noteCopies("removal", s.clusterMeter(), least, func() { s.braid(args...) })
	for _, m := range members {
		if code := tc.Value(s.node(m).ExitCode(bounds.Context(s.t)))(s.t); code != 0 {
			s.t.Errorf("%s exited with status %d", m.Name, code)
		}
		tc.Must(s.t, os.RemoveAll(s.dataDir(m)))
	}
	s.enter(removed, members...)
}
