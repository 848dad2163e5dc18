package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/internal/raftid"
	"braid/pd/pdpb"
	"braid/router"
)

// A health scenario plays a schedule of faults (healthfaults.go) to stores that judge their own health (healthnode.go),
// over links of limited rate (healthnet.go). It checks for how long requests go unserved (checkhealth.go), so its timers
// are the product's defaults.

var healthAims = []string{"healthfailover", "healthcopy", "healthequal", "healthrolling", "healthfaults", "healthwatch", "healthrest", "healthstop"}

var healthMutants = []Mutant{
	{"lastchoiceabstains", "K9", "healthfailover", []string{"K9"}, nil},
	{"yieldtonobody", "K10", "healthfailover", []string{"K10"}, nil},
	{"yieldduringcopy", "K11", "healthcopy", []string{"K11: the copy"}, nil},
	{"earlywithonedown", "K11", "healthfailover", []string{"K11: region"},
		func(m *mutants) { m.product, m.uncheckedEarlyParts = []string{"earlywhilebehind"}, true }},
	{"plannedrestarts", "K12", "healthequal", []string{"K12"}, nil},
	{"uncountedcopies", "K12", "healthequal", []string{"K12"},
		func(m *mutants) { m.uncountedCopies = true }},
	{"renewpenalty", "K13", "healthrest", []string{"K13"}, nil},
	{"showindex", "K14", "healthrolling", []string{"K14"}, nil},
	{"failedpoll", "K15", "healthwatch", []string{"K15"}, nil},
	{"stoplagging", "N11", "healthstop", []string{"N11"}, nil},
	{"stopduringmove", "N11", "healthstop", []string{"N11"}, nil},
}

const (
	// healthStep is also the least time that a packet takes.
	healthStep = 10 * time.Millisecond
	// putEvery is the interval of each region's puts.
	putEvery = 500 * time.Millisecond
	// healthRegions are enough to have a leader on each store of a small cluster, and an idle one beside them.
	healthRegions = 4
	// healthStepsMax is more than the longest schedule takes.
	healthStepsMax = int(20 * time.Minute / healthStep)
)

// judged is a health scenario.
func judged(schedule func(*healthRun), replicas int, stores ...int) aim {
	return aim{
		schedule: schedule, stores: stores, replicas: []int{replicas}, regions: healthRegions, control: true, scheduler: true,
		reconcile: 1, checkpoint: 1000, window: plain.window,
	}
}

// productTimers reports whether a scenario runs with the product's default timers.
func (a *aim) productTimers() bool { return a.overload > 0 || a.schedule != nil }

// healthRun is the state of a health scenario.
type healthRun struct {
	w *World
	// rng draws the schedule alone, so that a run without the optional policies gets the same one.
	rng      *rand.Rand
	colocate bool
	net      healthNet
	nodes    [storesMax]healthNode
	check    healthCheck

	loaded  bool
	putGap  time.Duration
	resting map[pdpb.RegionID]bool // get no puts
}

func newHealthRun(w *World) *healthRun {
	h := &healthRun{w: w, rng: rand.New(rand.NewPCG(w.cfg.Seed, 0x6865616c7468)), putGap: putEvery, resting: map[pdpb.RegionID]bool{}}
	h.colocate = h.rng.IntN(2) == 0
	h.net, h.check = newHealthNet(h), newHealthCheck(h)
	return h
}

// run replaces World.steps. It leaves a cluster without requests.
func (h *healthRun) run() {
	w := h.w
	w.quiet, w.cfg.Steps = true, healthStepsMax
	if !h.await(20*time.Second, w.booted) {
		w.fail("LIVENESS: the cluster does not start\n%s", w.describe())
	}
	for range watchesMax {
		w.check.startWatch()
	}
	h.loaded = true
	h.wait(20 * time.Second) // for the scheduler's first layout
	w.aim.schedule(h)
	h.repairAll()
	if !h.await(3*time.Minute, h.check.recovered) {
		w.fail("LIVENESS: the cluster has not recovered long after the last fault\n%s", w.describe())
	}
	h.loaded = false
	if !h.await(2*requestTimeout, func() bool { return len(w.check.requests) == 0 }) {
		w.fail("LIVENESS: %d requests are open long after the load has ended", len(w.check.requests))
	}
	h.net.flush()
	w.health = nil
}

func (h *healthRun) wait(d time.Duration) { h.await(d, func() bool { return false }) }

// await steps until done returns true, for at most d.
func (h *healthRun) await(d time.Duration, done func() bool) bool {
	for end := h.w.now + d; h.w.now < end && h.w.err == nil; h.step() {
		if done() {
			return true
		}
	}
	return false
}

func (h *healthRun) step() {
	w := h.w
	w.stats.Steps++
	w.now += healthStep
	h.offerLoad()
	for _, s := range w.stores {
		if !s.running() {
			continue
		}
		// The stores' clocks are out of phase.
		if (w.now+time.Duration(s.i)*3*healthStep)%raftTick == 0 {
			w.tick(s)
			h.nodes[s.i].tick()
		}
		s.stepHost(true)
		w.work(s, 40)
		s.disk.Flush(-1)
		w.work(s, 40)
		w.turnHub(s)
	}
	w.check.stepWatches()
	w.stepRouters(healthStep)
	h.net.step()
	w.deliverDue()
	if w.now%raftTick == 0 && h.loaded {
		h.check.step()
	}
}

func (s *store) running() bool { return s.up && !s.paused() }

// offerLoad sends each region's puts through the stores that have no fault, as behind a load balancer.
func (h *healthRun) offerLoad() {
	w := h.w
	for block := range healthRegions {
		due := (w.now+time.Duration(block)*12*healthStep)%h.putGap == 0
		if !h.loaded || !due || h.resting[w.region(block).ID] {
			continue
		}
		gateways := slices.DeleteFunc(slices.Clone(w.stores), func(s *store) bool {
			return !s.running() || s.oracle.Directory() == nil || h.net.faults[s.i] != linkFault{}
		})
		if len(gateways) > 0 {
			h.put(pick(w, gateways), block)
		}
	}
}

func (h *healthRun) put(s *store, block int) {
	c, id := h.w.check, h.w.region(block).ID
	o := c.newOp(s)
	o.key = block*keysPerRegion + h.w.rng.IntN(keysPerRegion)
	o.txn = &pb.TxnRequest{Success: []*pb.RequestOp{putOp(key(o.key), o.value)}}
	c.ops = append(c.ops, o)
	h.w.stats.Ops++
	h.check.requested(id)
	var resp *pb.TxnResponse
	o.routed = &request{op: o, client: true, over: func(err error) {
		if o.routed.gone {
			return
		}
		c.answerRouted(o, resp, err)
		if err == nil {
			h.check.served(id, o.begun)
		}
	}}
	permit := o.permitAt(s)
	c.route(s, o.routed, func(ctx context.Context, r *router.Router) (err error) {
		resp, err = r.Txn(router.WithPermit(ctx, permit), o.txn)
		return err
	})
}

// leaderOf returns the replica that leads a group in the highest term on a running store, or nil.
func (h *healthRun) leaderOf(id raftid.GroupID) (leader *group) {
	for _, s := range h.w.stores {
		if g := s.groups[id]; s.running() && g != nil && g.leading && (leader == nil || g.g.Status().Term > leader.g.Status().Term) {
			leader = g
		}
	}
	return leader
}

// note records a step of the schedule, which restarts the checker's clocks.
func (h *healthRun) note(format string, args ...any) {
	h.w.event("schedule: %s", fmt.Sprintf(format, args...))
	h.check.changed = h.w.now
}
