package placement

import (
	"cmp"
	"flag"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"braid/internal/raftid"
	"braid/pd/pdpb"
)

var loopSeeds = flag.Uint64("loop.seeds", 1, "runs of each case of the closed-loop simulation")

// A write of Kubernetes' mix. These figures follow profiles of real nodes, and are not the scheduler's own weights.
const (
	loopGateway, loopLeader, loopFollower = 330e-6, 150e-6, 80e-6 // seconds of CPU
	// loopRound is a write's share of the CPU that a store spends on the syncs and messages of one leader's rounds. It is
	// fitted to three stores, which serve 1.2 times as much with their leaders together as apart.
	loopRound = 35e-6

	loopUnits   = 2.1  // of region load
	loopClients = 1.5  // of client load, with the watches
	loopBytes   = 1024 // of compressed history
	// loopHistory is the mean age at which history is removed, by a compaction every few minutes.
	loopHistory = 2 * time.Minute
	// loopCopyRate is the bytes per second and core of one copy, and loopCopyShare what copies take of a store's CPU and disk.
	loopCopyRate, loopCopyShare = 16 << 20, 0.4
)

const loopPDLeader raftid.StoreID = 1

// machine is what one store has in a second.
type machine struct {
	name  string
	cores float64
	// The writes that its disk stores, that its link sends to followers, and that one region's worker applies. Zero is unlimited.
	diskWrites, linkWrites, workerWrites float64
	// round is loopRound or zero. The best layout of a larger cluster is known only without it.
	round float64
}

// loop is a world whose load follows the placement: the busiest resource of any store limits the rate of all clients.
type loop struct {
	*world
	machine
	gateways []raftid.StoreID
	offered  func(time.Duration) float64 // as a part of what three stores serve from one region
	served   float64                     // writes per second
	largest  uint64                      // region so far
}

// cost is the part of a store's CPU, disk, link and busiest worker that one write per second takes.
type cost struct{ cpu, disk, link, worker float64 }

func (c cost) highest() float64 { return max(c.cpu, c.disk, c.link, c.worker) }

// costOf is that of a store with these parts of the clients, of the leaders' and the followers' writes, and of its
// busiest region.
func (m machine) costOf(clients, leading, following, busiest float64) cost {
	per := func(part, limit float64) float64 { return part / cmp.Or(limit, math.Inf(1)) }
	return cost{
		cpu:  (clients*loopGateway + leading*loopLeader + following*loopFollower) / m.cores,
		disk: per(leading+following, m.diskWrites), link: per(2*leading, m.linkWrites), worker: per(busiest, m.workerWrites),
	}
}

func (m machine) threeStores() float64 { return 1 / m.costOf(1.0/3, 1, 0, 1).highest() }

// best is the rate of a layout with one leader per store, whose regions have exactly the sizes that load all stores alike.
func (l *loop) best() (rate float64) {
	stores, gateways := float64(len(l.dir.Cluster.Members)), float64(len(l.gateways))
	for percent := range 101 {
		part := float64(percent) / 100 // of the regions' work, on the gateways' stores
		own, other := part/gateways, (1-part)/max(stores-gateways, 1e-9)
		highest := max(l.costOf(1/gateways, own, 2*own, own).highest(), l.costOf(0, other, 2*other, other).highest())
		rate = max(rate, 1/highest)
	}
	return rate
}

// costs returns each store's cost under the present placement, and which stores send or receive a copy.
func (l *loop) costs() (costs map[raftid.StoreID]cost, copying map[raftid.StoreID]bool) {
	type parts struct{ clients, leading, following, busiest float64 }
	held, total := map[raftid.StoreID]*parts{}, l.writes()
	costs, copying = map[raftid.StoreID]cost{}, map[raftid.StoreID]bool{}
	for _, m := range l.dir.Cluster.Members {
		held[m.ID] = &parts{}
	}
	for _, id := range l.gateways {
		held[id].clients = 1 / float64(len(l.gateways))
	}
	for _, d := range l.dir.Regions {
		part, leader := l.regions[d.ID].load.Writes/total, l.leaders[d.ID]
		for _, p := range d.Peers {
			h := held[p.Store]
			switch {
			case p.Store != leader:
				h.following += part
			case part > h.busiest:
				h.leading, h.busiest = h.leading+part, part
				l.store(leader).BusiestRegion = uint64(d.ID)
			default:
				h.leading += part
			}
			if p.Role == pdpb.Learner {
				copying[p.Store], copying[leader] = true, true
			}
		}
	}
	for id, h := range held {
		c := l.costOf(h.clients, h.leading, h.following, h.busiest)
		c.cpu += float64(l.rounds(id)) * l.round / l.cores
		costs[id] = c
	}
	return costs, copying
}

// rounds counts the rounds in which a store takes part. The regions of one leader share theirs, and pd shares it too
// unless another store leads a region.
func (l *loop) rounds(id raftid.StoreID) int {
	leaders := map[raftid.StoreID]bool{}
	for _, d := range l.dir.Regions {
		if d.HasRole(id, pdpb.Voter) {
			leaders[l.leaders[d.ID]] = true
		}
	}
	if len(leaders) == 1 && leaders[loopPDLeader] {
		return 1
	}
	return len(leaders) + 1
}

func (l *loop) writes() (total float64) {
	for _, d := range l.dir.Regions {
		total += l.regions[d.ID].load.Writes
	}
	return total
}

// tick derives the rate and the stores' utilization from the placement, and advances a second.
func (l *loop) tick() {
	costs, copying := l.costs()
	taken := func(id raftid.StoreID) float64 { return loopCopyShare * float64(boolToInt(copying[id])) }
	l.served = l.offered(l.now) * l.threeStores()
	for id, c := range costs {
		l.served = min(l.served, 1/c.highest(), (1-taken(id))/max(c.cpu, c.disk))
	}
	for id, c := range costs {
		st := l.store(id)
		st.Cpu = max(0.01, l.served*c.cpu+taken(id))
		st.DiskBusy, st.WorkerBusy = float32(l.served*c.disk), float32(l.served*c.worker)
		st.LinkBusy = float32(boolToInt(l.served*c.link > 0.95)) // a queue forms only on a full link
	}
	total := l.writes()
	for _, d := range l.dir.Regions {
		x := l.regions[d.ID]
		part := x.load.Writes / total
		x.load.Writes = part * l.served * loopUnits
		x.bytes = uint64(float64(x.bytes)*(1-1/loopHistory.Seconds()) + part*l.served*loopBytes)
		l.largest = max(l.largest, x.bytes)
	}
	l.clients = clientsOn(loopClients*l.served, l.gateways...)
	l.advance(l.policy.Interval)
}

// run returns the operators that started, and the part that was served of what the best layout would have.
func (l *loop) run(d time.Duration) (operators uint64, served float64) {
	before, _ := l.memory.Status()
	best, possible := l.best(), 0.0
	for end := l.now + d; l.now < end; {
		possible += min(best, l.offered(l.now)*l.threeStores())
		l.tick()
		served += l.served
	}
	after, _ := l.memory.Status()
	return after.Started - before.Started, served / possible
}

func newLoop(t *testing.T, stores int, m machine, gateways []raftid.StoreID, offered func(time.Duration) float64) *loop {
	l := &loop{world: newWorld(t, stores, 1, simRegion{bytes: 20 << 20, load: Load{Writes: 1}}), machine: m, gateways: gateways, offered: offered}
	l.copyRate = min(m.cores*loopCopyRate, l.copyRate)
	return l
}

// swing alternates between two loads every 40 s.
func swing(low, high float64) func(time.Duration) float64 {
	return func(now time.Duration) float64 { return []float64{high, low}[int(now/(40*time.Second))%2] }
}

var (
	saturating   = swing(math.Inf(1), math.Inf(1))
	loopMachines = []machine{
		{name: "0.05 cores", cores: 0.05}, {name: "0.13 cores", cores: 0.13}, {name: "half a core", cores: 0.5}, {name: "two cores", cores: 2},
		{name: "slow disk", cores: 8, diskWrites: 1500}, {name: "narrow link", cores: 8, linkWrites: 2000},
		{name: "busy worker", cores: 16, workerWrites: 1000},
	}
	loopGateways = [][]raftid.StoreID{{1, 2, 3, 4, 5, 6, 7, 8, 9}, {1, 2, 3}, {4, 7, 8}, {2}}
)

// Neither the size of the machines may matter, nor what limits them, nor where the clients are, nor a load that swings.
func TestLoadedClustersRestNearTheBestLayout(t *testing.T) {
	const (
		// The data has stopped growing after settling, and the window is longer than any of the scheduler's timers.
		settling, window = 14 * time.Minute, 12 * time.Minute
		lateMax          = 2    // operators in the window, for a region that reaches its size limit
		servedMin        = 0.85 // since stores may stay startBand from their shares
	)
	loads := map[string]func(time.Duration) float64{"saturating": saturating, "steady": swing(1.2, 1.2), "swinging": swing(0.15, 1.5)}
	for _, m := range loopMachines {
		for name, offered := range loads {
			for _, gateways := range loopGateways {
				for seed := range *loopSeeds {
					t.Run(fmt.Sprint(m.name, "/", name, "/", gateways, "/", seed), func(t *testing.T) {
						l := newLoop(t, 9, m, gateways, offered)
						l.rng = rand.New(rand.NewPCG(seed, 0))
						early, _ := l.run(settling)
						late, served := l.run(window)
						t.Logf("%d operators and then %d, %d regions, %.2f of the best rate", early, late, len(l.dir.Regions), served)
						if late > lateMax || served < servedMin || l.largest >= 2*l.policy.SplitBytes {
							status, _ := l.memory.Status()
							t.Errorf("the largest region had %d MiB, and the last operators were %v", l.largest>>20, lastOperators(status))
						}
					})
				}
			}
		}
	}
}

func lastOperators(status Status) (texts []string) {
	for _, o := range status.Operators[max(0, len(status.Operators)-6):] {
		texts = append(texts, fmt.Sprintf("%v: %v", o.Began, &o))
	}
	return texts
}

// The rate crosses every threshold that a fixed number of requests could set, while the busiest store stays below a third.
func TestLoadWithoutPressureMovesNothing(t *testing.T) {
	for _, m := range slices.Concat(loopMachines, []machine{{name: "64 cores", cores: 64}}) {
		t.Run(m.name, func(t *testing.T) {
			l := newLoop(t, 9, m, []raftid.StoreID{2}, swing(0.04, 0.16))
			l.policy.SplitBytes = 1 << 40 // so that the history is no reason either
			operators, served := l.run(10 * time.Minute)
			if operators > 0 || served < 0.999 {
				status, _ := l.memory.Status()
				t.Errorf("%.2f of the load was served, with these operators: %v", served, lastOperators(status))
			}
		})
	}
}

// A backup keeps pd's leader busy for a while, under a load that one store can carry or under one that saturates it.
func TestLeadersStayTogetherWhileEveryStoreHoldsEverything(t *testing.T) {
	for name, offered := range map[string]func(time.Duration) float64{"light": swing(0.3, 0.3), "swinging": swing(0.15, 1.5), "saturating": saturating} {
		t.Run(name, func(t *testing.T) {
			l := &loop{world: newWorld(t, 3, 6, simRegion{load: Load{Writes: 1}}), machine: machine{cores: 0.5}, gateways: []raftid.StoreID{1, 2, 3}, offered: offered}
			l.run(time.Minute)
			transfers := l.done[TransferLeader]
			l.store(1).Cpu = 1
			l.advance(10 * time.Second)
			l.run(15 * time.Minute)
			if led := l.holdings()[1][leaderCount]; int(led) != len(l.dir.Regions) || l.done[TransferLeader] != transfers {
				t.Errorf("after %d more transfers, pd's leader leads %v of %d regions", l.done[TransferLeader]-transfers, led, len(l.dir.Regions))
			}
			l.policy.Colocate = false
			l.run(time.Minute)
			if led := l.holdings()[1][leaderCount]; led > 3 {
				t.Errorf("with leaders apart, it leads %v regions", led)
			}
		})
	}
}

// Leaders that part relieve pd's leader of less than their rounds cost.
func TestThreeSaturatedStoresRestInTheFasterLayout(t *testing.T) {
	rate := func(colocate bool) float64 {
		l := &loop{
			world: newWorld(t, 3, 6, simRegion{load: Load{Writes: 1}}), machine: machine{cores: 0.5, round: loopRound},
			gateways: []raftid.StoreID{1, 2, 3}, offered: saturating,
		}
		l.policy.Colocate = colocate
		l.run(15 * time.Minute)
		return l.served
	}
	if byDefault, apart := rate(true), rate(false); byDefault < 1.15*apart {
		t.Errorf("%.0f writes a second by default, and %.0f with leaders apart", byDefault, apart)
	}
}

func TestEndOfPressureMovesNothingBack(t *testing.T) {
	l := newLoop(t, 9, machine{cores: 0.5}, []raftid.StoreID{1, 2, 3}, saturating)
	l.run(14 * time.Minute)
	held := l.holdings()
	if held[1][replicaBytes] > held[9][replicaBytes]/2 {
		t.Fatalf("the bytes are even, so nothing would move back anyway: %v", held)
	}
	for _, x := range l.regions {
		x.load = Load{}
	}
	for _, st := range l.stores {
		st.Cpu = 0.01
	}
	l.clients = clientsOn(0, 1)
	l.expectQuiet(l.policy.Rest - time.Minute) // cold regions merge then
}

func TestRegionSplitsDuringASlowMove(t *testing.T) {
	l := newLoop(t, 4, machine{cores: 4}, []raftid.StoreID{1, 2, 3, 4}, swing(0.5, 0.5))
	l.policy.BusyShare, l.copyRate = 2, 200<<10 // no pressure, and 100 s for the copy
	l.run(time.Second)
	l.expect(pdpb.Command{Kind: pdpb.StartMove, Move: pdpb.Move{Group: first, From: 3, To: 4}}, nil)
	for l.largest <= l.policy.SplitBytes*5/4 {
		l.tick()
	}
	if len(l.dir.Regions) > 1 {
		t.Fatalf("the region was split a little above its limit, although the move might have ended soon:\n%v", &l.dir)
	}
	for l.descriptor(first).HasRole(3, pdpb.Voter) && l.now < 5*time.Minute {
		l.tick()
	}
	if len(l.dir.Regions) == 1 || l.largest >= 2*l.policy.SplitBytes || !l.descriptor(first).HasRole(4, pdpb.Voter) {
		t.Errorf("after %v, the largest region has had %d MiB:\n%v", l.now, l.largest>>20, &l.dir)
	}
}
