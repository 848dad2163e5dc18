package placement

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"braid/internal/raftid"
	"braid/pd/membership"
	"braid/pd/pdpb"
)

// excessMax is how much a change of members may copy, against the least possible.
const excessMax = 1.25

// lifeWorld has regions of 64 to 192 MiB and a steady load, and follows what changes of members copy.
type lifeWorld struct{ setsWorld }

func newLife(t *testing.T, stores, replicas, zones, regions int, seed uint64) lifeWorld {
	w := lifeWorld{seededWorld(t, stores, replicas, zones, regions*min(stores, replicas)/stores, seed)}
	for _, x := range w.regions {
		x.load.Writes = 200 / float64(regions)
	}
	w.copyRate = 32 << 20
	w.converge(10 * time.Minute)
	w.copiedBytes = 0
	return w
}

func (w lifeWorld) bytesOn(stores ...raftid.StoreID) (sum float64) {
	held := w.holdings()
	for _, id := range stores {
		sum += held[id][replicaBytes]
	}
	return sum
}

func (w lifeWorld) dataBytes() (sum float64) {
	for _, d := range w.dir.Regions {
		sum += float64(w.regions[d.ID].bytes)
	}
	return sum
}

// expectCopies lets the cluster come to rest, and checks the bytes that it has copied since the last check.
func (w lifeWorld) expectCopies(step string, least float64) {
	w.t.Helper()
	w.phase(step)
	w.settle()
	excess := float64(w.copiedBytes) / least
	w.t.Logf("%s: %.2f times the least possible", step, excess)
	if excess > excessMax {
		w.t.Errorf("%s copied %d MiB, %.2f times the least possible", step, w.copiedBytes>>20, excess)
	}
	w.copiedBytes = 0
}

// replace carries out a request, and returns the new member's id.
func (m *model) replace(old raftid.StoreID, peerURLs ...string) (raftid.StoreID, error) {
	for {
		id, cmd, err := NextReplacementCommand(m.view(), old, peerURLs, nil)
		if err != nil || cmd == nil {
			return id, err
		}
		m.expect(*cmd, nil)
	}
}

// replaceDead stops a member and replaces it by one in its zone, which has yet to start.
func (w lifeWorld) replaceDead(old raftid.StoreID, after time.Duration) raftid.StoreID {
	w.t.Helper()
	w.down[old] = true
	w.advance(after)
	id, err := w.replace(old)
	if err != nil {
		w.t.Fatal(err)
	}
	w.down[id], w.store(id).Zone, w.store(id).CatchingUp = true, w.store(old).Zone, true
	return id
}

func (w lifeWorld) start(id raftid.StoreID) {
	w.expect(pdpb.Command{Kind: pdpb.ClaimMember, Member: id, Claim: 1}, nil)
	w.down[id] = false
}

func (w lifeWorld) remove(ids ...raftid.StoreID) {
	w.t.Helper()
	if err := CheckRemovals(w.view(), ids); err != nil {
		w.t.Fatal(err)
	}
	listed := func(id raftid.StoreID) bool { return !w.dir.Cluster.IsRemoved(id) }
	for end := w.now + time.Hour; slices.ContainsFunc(ids, listed); {
		if cmd := NextRemovalCommand(w.view(), ids); cmd != nil {
			w.expect(*cmd, nil)
			continue
		}
		w.advance(w.policy.Interval)
		if w.now > end {
			w.t.Fatalf("not removed:\n%v", &w.dir)
		}
	}
}

func TestChangesOfMembersCopyLittleMoreThanTheyMust(t *testing.T) {
	for _, tc := range []struct{ regions, zones int }{{12, 0}, {48, 0}, {48, 3}, {200, 0}} {
		for seed := range *loopSeeds {
			t.Run(fmt.Sprint(tc, seed), func(t *testing.T) {
				w := newLife(t, 3, 3, tc.zones, tc.regions, seed)
				for range 3 { // six start at once, and etcd's checks admit them in pairs
					w.add()
					w.add()
					w.advance(membership.HealthInterval + time.Second)
				}
				w.expectCopies("growth", 2*w.dataBytes())

				lost := w.bytesOn(5)
				id := w.replaceDead(5, time.Minute)
				w.advance(time.Minute)
				if !w.dir.Cluster.IsRemoved(5) || w.copiedBytes > 0 {
					t.Fatalf("%d bytes were copied before the replacement started:\n%v", w.copiedBytes, &w.dir)
				}
				w.start(id)
				w.expectCopies("replacement", lost)
				if got := w.bytesOn(id); got < 0.9*lost {
					t.Errorf("the replacement holds %.0f of %.0f bytes", got, lost)
				}

				leaving := w.bytesOn(2, 3, 7)
				w.remove(2, 3, 7)
				w.expectCopies("removal", leaving)
			})
		}
	}
}

// Each store compares one region at a time, so the comparisons of many moves queue for longer than any timer.
func TestMoveWaitsForItsComparison(t *testing.T) {
	w := newLife(t, 3, 3, 0, 8, 1)
	w.comparing = func(x *simRegion) bool { return w.now < x.copiedAt+5*time.Minute }
	w.add()
	w.advance(4 * time.Minute)
	if status, _ := w.memory.Status(); status.Operators[len(status.Operators)-1].HeldUp != WaitComparing {
		t.Errorf("the last operators are %v", lastOperators(status))
	}
	w.converge(time.Hour)
	w.expectCopies("growth", 0.75*w.dataBytes())
}

func TestLongMoveOutlastsAnElection(t *testing.T) {
	w := newLife(t, 3, 3, 0, 8, 1)
	w.comparing = func(x *simRegion) bool { return w.now < x.copiedAt+5*time.Minute }
	w.add()
	w.advance(4 * time.Minute)
	w.electing = true
	w.advance(3 * w.policy.Interval)
	w.electing = false
	w.converge(time.Hour)
	w.expectCopies("growth", 0.75*w.dataBytes())
}

// After a restore of compressible data, most regions are small enough to merge.
func TestMergesCopyLittle(t *testing.T) {
	for _, c := range []struct {
		stores    int
		mebibytes uint64
		merged    bool
	}{{3, 20, true}, {9, 1, true}, {9, 20, false}} {
		w := newLife(t, c.stores, 3, 0, 60, 1)
		before := len(w.dir.Regions)
		for i := range w.dir.Regions {
			d := &w.dir.Regions[i]
			d.AutoSplit, w.regions[d.ID].bytes = true, c.mebibytes<<20
		}
		w.advance(time.Hour)
		if c.merged && len(w.dir.Regions) > before*2/3 || !c.merged && w.mergeCopiedBytes > 0 {
			t.Errorf("%+v: %d of %d regions are left, for copies of %d MiB", c, len(w.dir.Regions), before, w.mergeCopiedBytes>>20)
		}
		if !c.merged {
			var reasons []string
			for _, d := range w.dir.Regions {
				x, _ := w.memory.Explain(d.ID)
				reasons = append(reasons, x.Reasons...)
			}
			if !slices.ContainsFunc(reasons, func(r string) bool { return strings.Contains(r, "moving to its stores would copy") }) {
				t.Errorf("%+v: no explanation names the copies: %q", c, reasons)
			}
		}
	}
}

func TestRepeatedComparisonsDoNotProlongARefusedMove(t *testing.T) {
	w := newLife(t, 3, 3, 0, 8, 1)
	w.diverged, w.comparing = true, func(*simRegion) bool { return w.now%(20*time.Second) < 2*time.Second }
	w.add()
	w.advance(3 * time.Minute)
	if status, _ := w.memory.Status(); !slices.ContainsFunc(status.Operators, func(o Operator) bool { return o.Result == resultRefused }) {
		t.Errorf("the last operators are %v", lastOperators(status))
	}
}

func TestPromotedLearnerKeepsItsShare(t *testing.T) {
	for _, replicas := range []int{3, 5} {
		w := newLife(t, replicas, replicas, 0, 40, 1)
		w.join(9, true)
		w.advance(5 * time.Minute)
		w.expect(pdpb.Command{Kind: pdpb.PromoteMember, Member: 9}, nil)
		w.advance(2 * time.Second)
		if m, _ := w.dir.Cluster.Member(9); m.State != pdpb.MemberVoter {
			t.Errorf("the promotion waits for the regions: %+v", m)
		}
		w.expectCopies("promotion", w.dataBytes())
		w.expectEven(1, 0.1, replicaBytes)
	}
}

func TestPromotedLearnerDropsWhatIsNotWorthAMove(t *testing.T) {
	w := newWorld(t, 3, 4, simRegion{bytes: 1 << 10})
	w.join(4, true)
	w.advance(time.Minute)
	w.expect(pdpb.Command{Kind: pdpb.PromoteMember, Member: 4}, nil)
	w.advance(5 * time.Second)
	if held := w.holdings()[4]; held[replicaBytes] > 0 {
		t.Errorf("the member keeps replicas:\n%v", &w.dir)
	}
}

func TestRepairBeginsOnTimeWithoutTheReplacement(t *testing.T) {
	w := newLife(t, 9, 3, 0, 30, 1)
	lost := w.bytesOn(5)
	w.replaceDead(5, 3*time.Minute)
	w.advance(w.policy.RepairAfter - 3*time.Minute - 5*time.Second)
	if w.copiedBytes > 0 {
		t.Fatalf("%d bytes were copied early", w.copiedBytes)
	}
	w.advance(10 * time.Second)
	if w.copiedBytes == 0 {
		t.Fatal("the repair has not begun")
	}
	w.advance(5 * time.Minute)
	short := slices.ContainsFunc(w.dir.Regions, func(d pdpb.Descriptor) bool { return len(d.Voters()) != 3 })
	if short || float64(w.copiedBytes) < lost {
		t.Errorf("after %d bytes:\n%v", w.copiedBytes, &w.dir)
	}
}

func TestOtherUnstartedMembersDelayNoRemoval(t *testing.T) {
	w := newLife(t, 6, 3, 0, 12, 1)
	w.expect(pdpb.Command{Kind: pdpb.AddMember, Member: 7, PeerURLs: []string{"7"}}, nil)
	w.down[5], w.down[7] = true, true
	w.expect(removal(5), nil)
	w.advance(time.Minute)
	if slices.ContainsFunc(w.dir.Regions, func(d pdpb.Descriptor) bool { return len(d.Voters()) != 3 || d.HasRole(5, pdpb.Voter) }) {
		t.Errorf("not repaired:\n%v", &w.dir)
	}
}

func TestTwoReplacementsShareTheReplicas(t *testing.T) {
	w := newLife(t, 9, 5, 0, 60, 1)
	lost := w.bytesOn(4, 8)
	early, late := w.replaceDead(4, time.Second), w.replaceDead(8, time.Second)
	w.start(early)
	w.advance(3 * time.Minute)
	w.start(late)
	w.expectCopies("two replacements", lost)
}

func TestBalancingWaitsForRepair(t *testing.T) {
	w := newLife(t, 6, 3, 0, 120, 1)
	w.policy.RepairAfter, w.down[5] = time.Second, true
	w.advance(3 * time.Second)
	w.add()
	w.add()
	for waiting := true; waiting; w.advance(time.Second) {
		s := w.memory.scheduler
		waiting = slices.ContainsFunc(s.regions, func(r *regionState) bool { return slices.Contains(r.voters, s.storeByID[5]) })
		if waiting && slices.ContainsFunc(s.ops.running, func(o *Operator) bool { return o.Reason == replicaBytes.String() }) {
			t.Fatalf("at %v, balancing runs while regions wait for repair", w.now)
		}
	}
	w.phase("balance")
	w.expectEven(1, 0.1, replicaBytes)
}

func TestReplacementIsRefusedOrResumed(t *testing.T) {
	m := newModel(t, 7, 3, 7)
	refused := func(old raftid.StoreID, want string, peerURLs ...string) {
		t.Helper()
		version := m.dir.Cluster.Version
		if _, err := m.replace(old, peerURLs...); err == nil || !strings.Contains(err.Error(), want) || m.dir.Cluster.Version != version {
			t.Errorf("store %s: got %v, want %q and no change", old, err, want)
		}
	}
	refused(6, "responds")
	refused(99, "not found")
	m.down[6], m.down[7] = true, true
	refused(6, "braid recover")
	m.down[7] = false
	refused(6, "already exist", "1", "6")
	seen := []pdpb.GroupReport{{Peers: []pdpb.PeerReport{{Store: 6, Copy: true}}}}
	if _, _, err := NextReplacementCommand(m.view(), 6, nil, seen); !errors.As(err, new(Denial)) {
		t.Errorf("a member that responds to a leader: %v", err)
	}

	id, cmd, _ := NextReplacementCommand(m.view(), 6, nil, nil)
	m.expect(*cmd, nil) // the request is interrupted here
	m.down[id] = true
	for _, repeat := range []struct {
		name       raftid.StoreID
		asks, want []string
	}{{6, nil, []string{"6"}}, {6, []string{"other"}, []string{"other"}}, {id, nil, []string{"other"}}} {
		got, err := m.replace(repeat.name, repeat.asks...)
		if member, _ := m.dir.Cluster.Member(got); err != nil || got != id || !slices.Equal(member.PeerURLs, repeat.want) {
			t.Errorf("%+v: got %+v, %v", repeat, member, err)
		}
		m.run(100)
	}
	m.expect(pdpb.Command{Kind: pdpb.ClaimMember, Member: id, Claim: 1}, nil)
	m.down[id] = false
	m.settle()
	refused(id, "that replacement is complete")
	m.expect(removal(id), nil)
	m.settle()
	refused(6, "removed already")
}

func TestRemovalOfSeveral(t *testing.T) {
	for name, tc := range map[string]struct {
		stores, replicas int
		down             raftid.StoreID
		remove           []raftid.StoreID
	}{
		"below the replica setting": {7, 5, 0, []raftid.StoreID{4, 5, 6, 7}},
		"with a dead one":           {6, 5, 6, []raftid.StoreID{5, 6}},
		"down to one":               {3, 3, 0, []raftid.StoreID{2, 3}},
	} {
		t.Run(name, func(t *testing.T) {
			w := newLife(t, tc.stores, tc.replicas, 0, 14, 1)
			w.down[tc.down] = true
			w.remove(tc.remove...)
			w.settle()
		})
	}
	w := newLife(t, 5, 3, 0, 20, 1)
	if err := CheckRemovals(w.view(), []raftid.StoreID{1, 2, 3, 4, 5}); !errors.As(err, new(Denial)) {
		t.Errorf("all members: %v", err)
	}
	w.store(1).DiskCapacity = uint64(0.9 * w.dataBytes())
	w.advance(2 * time.Second)
	if room, known := w.memory.Room(3, 4, 5); !known || room.Lacking == 0 {
		t.Errorf("without two stores: %+v, %t", room, known)
	}
	w.store(1).DiskCapacity = 0
	w.advance(2 * time.Second)
	if room, known := w.memory.Room(3, 4, 5); !known || room != (Room{Needed: uint64(w.bytesOn(4, 5))}) {
		t.Errorf("with large disks: %+v, %t", room, known)
	}
	w.down[3] = true
	if err := CheckRemovals(w.view(), []raftid.StoreID{4, 5}); !errors.Is(err, pdpb.RefusedUnhealthy) {
		t.Errorf("while a member that must take replicas is down: %v", err)
	}
}
