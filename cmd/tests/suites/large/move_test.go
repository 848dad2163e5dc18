package large

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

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
