package large

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

// keysByStore returns the number of keys that each node holds.
func (s *stage) keysByStore() map[string]int64 {
	held := map[string]int64{}
	for _, r := range s.regions() {
		keys := s.count(r.keys)
		for _, p := range r.Peers {
			held[p.StoreName] += keys
		}
	}
	return held
}

// noteCopies measures work that makes the scheduler copy replicas, until the cluster has settled. The cost is per key
// that a node has gained.
func (s *stage) noteCopies(name string, m meter, work func()) {
	before := s.keysByStore()
	c := m.measure(func() {
		work()
		s.settle()
	})
	var gained int64
	for store, keys := range s.keysByStore() {
		gained += max(0, keys-before[store])
	}
	s.note(name+", keys copied", float64(gained)/float64(s.count(s.all())), "of one copy")
	if gained > 0 {
		s.notePerKey(name, c, gained)
	}
}

// listed returns a member's entry, which may be nil, and the value of --initial-cluster.
func (s *stage) listed(ctx context.Context, m *member) (entry *pb.Member, initialCluster string, err error) {
	resp, err := s.c.KV().MemberList(ctx)
	if err != nil {
		return nil, "", err
	}
	var peers []string
	for _, e := range resp.Members {
		i := slices.IndexFunc(s.state.Members, func(m *member) bool { return slices.Contains(e.PeerURLs, m.peerURL()) })
		if i < 0 {
			s.t.Fatalf("unknown member %v", e)
		}
		peers = append(peers, s.state.Members[i].Name+"="+e.PeerURLs[0])
		if s.state.Members[i] == m {
			entry = e
		}
	}
	return entry, strings.Join(peers, ","), nil
}

// balancedBytesMin is twice the default size of a region. The scheduler need not spread less than that.
const balancedBytesMin = 512 * mib

// grow adds members until there are six, and waits until the scheduler has given them their share.
func (s *stage) grow() {
	s.removeLost()
	if *steadyRate > 0 {
		s.growUnderSteadyLoad()
	} else {
		s.addMembers(func() {})
	}
}

// addMembers calls joined after each new member has started.
func (s *stage) addMembers(joined func()) {
	s.noteCopies("growth", s.clusterMeter(), func() {
		for len(s.membersIn(serving)) < grownNodes {
			if len(s.membersIn(joining)) == 0 {
				s.newMember().Added = true
				tc.Must(s.t, s.save())
			}
			s.join(s.membersIn(joining)[0])
			joined()
		}
	})
	held := s.keysByStore()
	for _, n := range s.c.Nodes {
		s.note("share of "+n.Name, float64(held[n.Name])/float64(s.count(s.all())), "of one copy")
		if held[n.Name] == 0 && float64(s.state.Bytes)/s.state.Compression > balancedBytesMin {
			s.miss("the scheduler has given %s no keys", n.Name)
		}
	}
}

func (s *stage) join(m *member) {
	s.await("adding "+m.Name, func(ctx context.Context) error {
		entry, _, err := s.listed(ctx, m)
		if err == nil && entry == nil {
			_, err = s.c.KV().MemberAdd(ctx, []string{m.peerURL()})
		}
		if err == nil {
			_, m.InitialCluster, err = s.listed(ctx, m)
		}
		return err
	})
	s.start(s.node(m))
	m.Phase = serving
	tc.Must(s.t, s.save())
}

func (s *stage) addedNodes() []*proc.Node {
	_, added := s.serving()
	if len(added) == 0 {
		s.t.Fatal("no member has been added; run the stage grow first")
	}
	return added
}

// holders returns those of some nodes that have a replica of r, and the others.
func (r region) holders(nodes []*proc.Node) (with, without []*proc.Node) {
	for _, n := range nodes {
		if r.Has(n.Name) {
			with = append(with, n)
		} else {
			without = append(without, n)
		}
	}
	return with, without
}

// largestRegion returns the region with most keys among those that have so many replicas on founders.
func (s *stage) largestRegion(foundersMin, foundersMax int) region {
	regions := slices.DeleteFunc(s.regions(), func(r region) bool {
		founders, _ := r.holders(s.founders())
		return !r.HasVoters(replicas) || len(founders) < foundersMin || len(founders) > foundersMax || s.count(r.keys) < deleteEvery*blockKeys/2
	})
	if len(regions) == 0 {
		s.t.Fatalf("no region with keys has from %d to %d replicas on founders", foundersMin, foundersMax)
	}
	return slices.MaxFunc(regions, func(a, b region) int { return cmp.Compare(s.count(a.keys), s.count(b.keys)) })
}

// move moves a replica to an added member. A founder keeps another, for the next stage.
func (s *stage) move() {
	added := s.addedNodes()
	m := s.clusterMeter()
	r := s.largestRegion(2, replicas)
	from, _ := r.holders(s.founders())
	_, to := r.holders(added)
	c := m.measure(func() { s.braid("region", "move", fmt.Sprint(r.ID), from[0].Name, to[0].Name) })
	s.firstCount(to[0], "a move")
	s.notePerKey("move", c, s.count(r.keys))
}

const (
	// addedCostMax limits the ratio of an added member's CPU time and bytes read to a founder's.
	addedCostMax = 1.5
	// bytesReadNoise allows for a request's messages, since bytes read include those of sockets.
	bytesReadNoise = 1 << 10
)

// added sends the same requests to a founder and to an added member, about a region that both hold.
func (s *stage) added() {
	added := s.addedNodes()
	s.settle()
	s.c.Admin("scheduler", "pause") // it would return the leadership, or move the replicas
	defer s.c.Admin("scheduler", "resume")
	r := s.largestRegion(1, replicas-1)
	founders, others := r.holders(s.founders())
	copies, _ := r.holders(added)
	founder := s.probeReplica(r, founders[0], others[0])
	member := s.probeReplica(r, copies[0], others[0])
	for i, p := range s.probes(founders[0], r.keys) {
		read := func(c cost) figure {
			times := float64(p.times)
			return figure{Name: p.name + ", read", Unit: "bytes", Value: c.bytesRead / times, Noise: bytesReadNoise + c.readNoise/times}
		}
		s.compareAdded(founder[i].cpuPer(p.name+", CPU", p.times, 0), member[i].cpuPer(p.name+", CPU", p.times, 0))
		s.compareAdded(read(founder[i]), read(member[i]))
	}
}

// probeReplica returns the cost of each probe to one node. No probe finds keys that another has left in a cache.
func (s *stage) probeReplica(r region, n, pdLeader *proc.Node) (costs []cost) {
	var m meter
	var slowest time.Duration
	// A kill forgets the MVCC GC since the last flush, and repeating that would count as the cost of the probes.
	s.excusing(nil, func() {
		tc.Must(s.t, n.Term(s.ctx))
		s.start(n)
	})
	for i, p := range s.probes(n, r.keys) {
		if i == 0 || p.readsKeys {
			slowest = max(slowest, s.restartAsLeader(r, n, pdLeader))
			m = s.newMeter(func() []*proc.Node { return []*proc.Node{n} })
		}
		costs = append(costs, p.run(m, r.keys))
	}
	s.noteTime("ready after kill -9 of "+n.Name, slowest, readyTarget)
	return costs
}

// restartAsLeader makes nodes comparable: n has empty caches and leads the region, and another node leads PD.
func (s *stage) restartAsLeader(r region, n, pdLeader *proc.Node) (ready time.Duration) {
	s.excusing(nil, func() {
		s.kill(n)
		ready = s.start(n)
	})
	for _, args := range [][]string{{"pd", "transfer", pdLeader.Name}, {"region", "transfer", fmt.Sprint(r.ID), n.Name}} {
		tc.Must(s.t, bounds.Retry(s.ctx, func(context.Context) error { return tc.ErrOf(s.c.Braid(args...).Result()) }))
	}
	return ready
}

func (s *stage) compareAdded(founder, added figure) {
	if added.exceeds(addedCostMax, founder) {
		s.miss("%s: %v on an added member, over %v times the %v on a founder", added.Name, added, addedCostMax, founder)
	}
	founder.Name += " on a founder"
	added.Name += " on an added member"
	s.add(founder)
	s.add(added)
}

// lose destroys the added member that holds most keys, and removes it as the runbook says. With -repair-after, it
// destroys one that votes in PD, and the scheduler must replace its replicas before the removal.
func (s *stage) lose() {
	if *steadyRate > 0 {
		defer s.verifySteadyLoad(s.startSteadyLoad(), true)
	}
	m := s.clusterMeter()
	repair := s.removeLost
	if len(s.membersIn(lost)) == 0 {
		if len(s.addedNodes()) < grownNodes-replicas {
			s.t.Fatal("a member is already lost; run the stage grow first")
		}
		held := s.keysByStore()
		added := slices.DeleteFunc(s.membersIn(serving), func(m *member) bool { return !m.Added })
		if *repairAfter > 0 {
			added = slices.DeleteFunc(added, func(m *member) bool {
				role := s.store(m).PDRole
				return role != "voter" && role != "leader"
			})
			if len(added) == 0 {
				s.t.Fatal("no added member votes in PD")
			}
		}
		victim := slices.MaxFunc(added, func(a, b *member) int { return cmp.Compare(held[a.Name], held[b.Name]) })
		victim.Phase = lost
		tc.Must(s.t, s.save())
		killed := time.Now()
		s.excusing(nil, func() { s.kill(s.node(victim)) })
		if *repairAfter > 0 {
			repair = func() {
				s.awaitRepair(victim)
				s.note("time from the kill until the scheduler's repair", time.Since(killed).Seconds(), "s")
				s.removeLost()
			}
		}
	}
	s.noteCopies("repair", m, repair)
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

// removeLost removes the lost members, and waits until all regions have their voters again.
func (s *stage) removeLost() {
	for _, m := range s.membersIn(lost) {
		tc.Must(s.t, os.RemoveAll(s.dataDir(m)))
		began := time.Now()
		s.await("removing "+m.Name, func(ctx context.Context) error {
			entry, _, err := s.listed(ctx, m)
			if err != nil || entry == nil {
				return err
			}
			_, err = s.c.KV().MemberRemove(ctx, entry.ID)
			return cmp.Or(err, errors.New("it is still listed"))
		})
		s.awaitReplicas(m)
		s.note("time until all replicas are back", time.Since(began).Seconds(), "s")
		m.Phase = removed
		tc.Must(s.t, s.save())
	}
}
