package sim

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"braid/internal/raftid"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/pd/pdpb/statspb"
	"braid/pd/placement"
	"braid/region"
	"braid/region/regionpb"
)

// An overload scenario has stores with limited CPU (cpu.go), and clients that offer several times what those can serve
// (flood.go). Admission's times are constants, so the timers are the product's defaults too.

var overloadAims = []string{"overload", "overloadthree", "overloadquorum", "overloadwide", "overloadrate"}

var overloadMutants = []Mutant{
	{"nowindow", "Z1", "overloadthree", []string{"Z1"},
		func(m *mutants) { m.noWindow = true }},
	{"oneflow", "Z2", "overloadquorum", []string{"Z2"},
		func(m *mutants) { m.oneFlow = true }},
	{"onelane", "Z3", "overloadquorum", []string{"Z3"},
		func(m *mutants) { m.oneLane = true }},
	{"nopacing", "Z4", "overloadwide", []string{"Z1"}, nil},
	{"splitgivesup", "B8", "overloadthree", []string{"B8"},
		func(m *mutants) { m.splitGivesUp = true }},
	{"norelease", "Z7", "overloadrate", []string{"Z7"},
		func(m *mutants) { m.noRelease = true }},
	{"onetenantflow", "Z8", "overloadrate", []string{"Z8: write"},
		func(m *mutants) { m.oneTenantFlow = true }},
	{"noweight", "Z8", "overloadrate", []string{"Z8: a flow"},
		func(m *mutants) { m.noWeight = true }},
	{"doublerate", "Z8", "overloadrate", []string{"Z8: the tenant"},
		func(m *mutants) { m.doubleRate = true }},
}

const (
	overloadStep    = 5 * time.Millisecond
	raftTick        = 100 * time.Millisecond
	electionTimeout = 10 * raftTick
	// blocks is as many as have keys of two digits. gateways are on the first stores.
	blocks, gateways = 25, 3
	// storeCapacity is about how many writes a second a store can apply, with its share of the other work.
	storeCapacity = 400

	// From manyStores on, the scheduler relieves pd's leader.
	manyStores = 7
	// spreadMax is the time in which the load must be spread. With manyStores, the scheduler may go on evening it out
	// until restMax. operatorMax is the time for one split or move.
	spreadMax, restMax, operatorMax = 100 * time.Second, 150 * time.Second, 30 * time.Second
	// lightEvery is the interval of the light flow's writes, and lightWaitMax how long they may wait at a gateway.
	lightEvery, lightWaitMax = 100 * time.Millisecond, time.Second
	// rateWindow is the time over which throughput is measured.
	rateWindow = 4 * time.Second
)

// overloaded is a scenario that starts with so many regions. Only a single one is left to the scheduler.
func overloaded(regions int, stores ...int) aim {
	return aim{
		overload: regions, stores: stores, replicas: []int{3}, regions: blocks, control: true, scheduler: regions == 1,
		reconcile: 1, checkpoint: 1000, window: plain.window,
	}
}

// overload is the state of an overload scenario.
type overload struct {
	w       *World
	cpus    [storesMax]cpu
	running *task    // whose work is being done
	copies  []func() // start the tasks of snapshots
	alarms  map[int][]func()

	gateways  []*gateway
	offered   int           // writes a second
	lightFrom time.Duration // when the light flow starts, and a tenant's releases
	writes    []*write
	open      int
	served    []*write // of the heavy flow, since measure began

	// terms has the last term in which each group had a leader, and transfers the last that a transfer began.
	terms, transfers map[raftid.GroupID]uint64
	// stranded are the blocks that lose their quorum. faulty is set from then on.
	stranded [blocks]bool
	faulty   bool
}

// runOverload replaces World.steps. It leaves a cluster without requests.
func (w *World) runOverload() {
	o := &overload{
		w: w, alarms: map[int][]func(){}, terms: map[raftid.GroupID]uint64{}, transfers: map[raftid.GroupID]uint64{},
	}
	w.overload, w.quiet, w.cfg.Steps = o, true, int(2*spreadMax/overloadStep)
	for _, s := range w.stores {
		o.cpus[s.i].workers = map[*group]*task{}
	}
	o.boot()
	switch {
	case w.aim.rate > 0:
		o.exceedRate()
	case w.aim.scheduler:
		o.spread()
	default:
		o.loseQuorum()
	}
	o.offered, o.lightFrom = 0, 0
	if !o.await(patience+requestTimeout+time.Second, func() bool { return o.open == 0 }) {
		w.fail("LIVENESS: %d writes are open long after the load has ended", o.open)
	}
	// Nothing paces a leader to a minority, which may have a long backlog.
	if !o.await(operatorMax, o.computed) {
		w.fail("LIVENESS: a store is still busy long after the load has ended")
	}
	o.checkEffects()
	w.overload = nil
}

// boot raises the cluster version, and waits until every group has a leader.
func (o *overload) boot() {
	w := o.w
	if !o.await(20*time.Second, w.booted) {
		w.fail("LIVENESS: the cluster does not start\n%s", w.describe())
	}
}

// flood starts to offer up to twice what the whole cluster can serve, which is several times what one region can.
func (o *overload) flood() {
	w := o.w
	o.offered = o.capacity() * (15 + w.rng.IntN(6)) / 10
	for _, s := range w.stores[:gateways] {
		o.gateways = append(o.gateways, o.newGateway(s))
	}
	w.event("flood of %d writes a second on %d stores", o.offered, len(w.stores))
}

// capacity is the writes a second that the cluster could serve if their load were even.
func (o *overload) capacity() int {
	return storeCapacity * len(o.w.stores) / o.w.replicas
}

// spread floods one region until the scheduler has spread its load.
func (o *overload) spread() {
	w := o.w
	o.flood()
	began := w.now
	o.lightFrom = began + time.Duration(1+w.rng.IntN(25))*time.Second
	for limit := spreadMax; w.err == nil; {
		rate := len(o.measure()) / int(rateWindow/time.Second)
		w.event("load: %d writes a second of %d after %v, in %d regions; %s", rate, o.capacity(), w.now-began, len(w.regions), o.describeInFlight())
		why := o.unspread(rate)
		if why == "" {
			// A transfer is optional, and is repeated for as long as its target is behind.
			ops := slices.DeleteFunc(o.operators(), func(x placement.Operator) bool { return x.Kind == placement.TransferLeader })
			if len(ops) == 0 {
				w.stats.Slowest = int((w.now - began) / time.Millisecond)
				return
			}
			if why = fmt.Sprintf("%v is running", &ops[0]); len(w.stores) >= manyStores {
				limit = restMax
			}
		}
		if w.now-began >= limit {
			w.fail("SPREAD: after %v %s\n%s", limit, why, w.describe())
		}
	}
}

// unspread says why the load does not count as spread, or returns "".
func (o *overload) unspread(rate int) string {
	w := o.w
	for _, s := range w.stores {
		if _, leadsPD := s.control.memory.Status(); leadsPD && len(w.stores) >= manyStores {
			continue // the scheduler relieves it, and its share may be less than one region
		}
		if !slices.ContainsFunc(w.regions, func(d pdpb.Descriptor) bool { return d.HasRole(s.id, pdpb.Voter) }) {
			return fmt.Sprintf("store %d has no replica", s.i)
		}
	}
	switch {
	case len(w.regions) == 1:
		return "the region has not split"
	case rate < o.capacity()*3/4:
		return fmt.Sprintf("the cluster serves %d writes a second, and could serve %d", rate, o.capacity())
	}
	return ""
}

// operators returns those that are running.
func (o *overload) operators() []placement.Operator {
	for _, s := range o.w.stores {
		if status, ok := s.control.memory.Status(); ok {
			return slices.DeleteFunc(status.Operators, func(x placement.Operator) bool { return x.Result != "" })
		}
	}
	return nil
}

// loseQuorum stops the last two stores, which have no replica of pd, and compares what the regions that keep a quorum
// serve before and meanwhile (Z3).
func (o *overload) loseQuorum() {
	w := o.w
	o.flood()
	o.lightFrom = w.now + time.Second
	lost := w.stores[len(w.stores)-2:]
	for i := range blocks {
		o.stranded[i] = w.region(i).HasRole(lost[0].id, pdpb.Voter) && w.region(i).HasRole(lost[1].id, pdpb.Voter)
	}
	others := func() int {
		return len(slices.DeleteFunc(o.measure(), func(x *write) bool { return o.stranded[x.key/keysPerRegion] }))
	}
	o.wait(2 * time.Second)
	before := others()
	o.faulty = true
	for _, s := range lost {
		s.crash()
		o.cpus[s.i] = cpu{workers: map[*group]*task{}}
	}
	o.wait(3 * electionTimeout)
	meanwhile := others()
	w.event("load: the regions with a quorum served %d writes before and %d meanwhile", before, meanwhile)
	if 3*meanwhile < 2*before {
		w.fail("Z3: the regions that have a quorum served %d writes in %v, and %d before another lost its own", meanwhile, rateWindow, before)
	}
	for _, s := range lost {
		w.restart(s)
	}
}

// measure returns the writes of the heavy flow that are served in the next rateWindow.
func (o *overload) measure() []*write {
	o.served = nil
	o.wait(rateWindow)
	return o.served
}

func (o *overload) wait(d time.Duration) { o.await(d, func() bool { return false }) }

// await steps until done returns true, for at most d.
func (o *overload) await(d time.Duration, done func() bool) bool {
	for end := o.w.now + d; o.w.now < end && o.w.err == nil; o.step() {
		if done() {
			return true
		}
	}
	return false
}

// computed reports whether no store owes CPU time.
func (o *overload) computed() bool {
	return len(o.copies) == 0 && !slices.ContainsFunc(o.cpus[:], func(c cpu) bool { return len(c.busy)+len(c.requests) > 0 })
}

// after runs f when d has passed.
func (o *overload) after(d time.Duration, f func()) {
	at := o.w.stats.Steps + int((d+overloadStep-1)/overloadStep)
	o.alarms[at] = append(o.alarms[at], f)
}

func (o *overload) step() {
	w := o.w
	w.stats.Steps++
	w.now += overloadStep
	for _, f := range slices.Concat(o.copies, o.alarms[w.stats.Steps]) {
		f()
	}
	o.copies = nil
	delete(o.alarms, w.stats.Steps)
	o.offerLoad()
	if w.now%gateTick == 0 {
		o.tickGateways()
	}
	for _, s := range w.stores {
		if !s.up {
			continue
		}
		// The stores' clocks are out of phase.
		if (w.now+time.Duration(s.i)*3*overloadStep)%raftTick == 0 {
			o.tick(s)
		}
		s.stepHost(true)
		o.compute(s)
		s.disk.Flush(-1)
	}
	w.stepRouters(overloadStep)
	w.deliverDue()
}

// offerLoad sends the clients' writes of one step.
func (o *overload) offerLoad() {
	w := o.w
	const perSecond = int(time.Second / overloadStep)
	for range (o.offered + w.rng.IntN(perSecond)) / perSecond {
		if w.aim.rate > 0 {
			o.offer(pick(w, tenantFloods))
		} else {
			o.offer(heavyFlow)
		}
	}
	if o.lightFrom == 0 || w.now < o.lightFrom {
		return
	}
	if w.now%lightEvery == 0 {
		o.offer(lightFlow)
	}
	if w.aim.rate > 0 && w.now%releaseEvery == 0 {
		o.offer(releaseFlow)
	}
}

func (o *overload) tick(s *store) {
	w := o.w
	w.tick(s)
	if w.chance(30) {
		s.flushEngine()
	}
	if _, stalled := s.oracle.StandsStillSince(); stalled && len(o.writes) > 0 && !o.faulty {
		w.fail("ELECTION: store %d takes its stream from pd for stalled, and gives up its regions", s.i)
	}
	if s.i != 0 || s.ticks%10 != 0 {
		return
	}
	for _, x := range o.operators() {
		if w.now-x.Began > operatorMax {
			w.fail("SPREAD: %v has run for %v\n%s", &x, w.now-x.Began, w.describe())
		}
	}
}

// split serves the scheduler's request as a node does: at one key after another, from the right, and with a response at
// the end. Each key is rounded to the start of a block, because the checker needs blocks to stay whole.
func (o *overload) split(s *store, req *statspb.SplitRequest, reply func(*statspb.SplitResponse)) {
	w, id := o.w, pdpb.RegionID(req.Region)
	resp, err := s.reporter().SplitKeys(req, w.now)
	if err != nil || resp.Outcome != statspb.SplitResponse_SPLIT {
		reply(resp)
		return
	}
	var next func(block int)
	epoch := w.byID(id).Epoch
	next = func(block int) {
		near := mvcc.Span{Start: key(block*keysPerRegion - keysPerRegion/2), End: key(block*keysPerRegion + keysPerRegion/2)}
		at, began := key(block*keysPerRegion), w.now
		switch leader := w.check.replicaFor(id); {
		case block == 0 && w.byID(id).Epoch == epoch:
			reply(&statspb.SplitResponse{Outcome: statspb.SplitResponse_NO_KEY})
		case block == 0:
			reply(resp)
		case !slices.ContainsFunc(resp.Keys, near.Contains) || !w.byID(id).CanSplit(at):
			next(block - 1)
		case leader == nil:
			reply(nil)
		default:
			w.check.splits.asked++
			child := pdpb.RegionID(firstChild + w.check.splits.asked)
			leader.groups[id].replica.Split(&region.Split{Key: at, Child: child, Auto: true, Reply: func(err error) {
				w.event("split of g%d at %s after %v: %v", id, at, w.now-began, err)
				if errors.Is(err, regionpb.ErrorOf(regionpb.TooManyRequests)) { // the quorum lags; operatorMax still applies
					o.after(time.Second, func() { next(block) })
					return
				}
				if err != nil {
					w.fail("B8: the split of region %d fails after %v, although nothing else has: %v", id, w.now-began, err)
				}
				o.after(2*overloadStep, func() { next(block - 1) })
			}})
		}
	}
	next(blocks - 1)
}

// finished is told the operators that have ended. The scheduler's transfers are optional, and it repeats them. A part
// may have too few blocks to be split again.
func (o *overload) finished(x *placement.Operator) {
	tooSmall := x.Kind == placement.SplitRegion && strings.Contains(x.Result, "too few keys") && len(o.w.regions) > 1
	if x.Result != placement.ResultDone && x.Kind != placement.TransferLeader && !tooSmall {
		o.w.fail("SPREAD: %v ended after %v: %s", x, o.w.now-x.Began, x.Result)
	}
}

// noteTransfer comes before a group's turn.
func (o *overload) noteTransfer(g *group) {
	for _, m := range g.in.Messages {
		if m.GetType() == raftpb.MsgTimeoutNow {
			o.transfers[g.id] = max(o.transfers[g.id], m.GetTerm()+1)
		}
	}
}

// checkTerm follows a group's turn. Without faults, only a transfer ends a leader's term.
func (o *overload) checkTerm(g *group) {
	switch st, led := g.g.Status(), o.terms[g.id]; {
	case o.faulty || len(o.writes) == 0:
		o.terms[g.id] = max(led, st.Term)
	case led != 0 && st.Term > max(led, o.transfers[g.id]):
		o.w.fail("ELECTION: store %d is in term %d of group %d, whose leader of term %d made no transfer", g.s.i, st.Term, g.id, led)
	case st.Leading:
		o.terms[g.id] = max(led, st.Term)
	}
}

// end checks a write's outcome.
func (o *overload) end(x *write, how outcome, err error) {
	w, took, light := o.w, o.w.now-x.begun, x.flow.light
	x.outcome = how
	o.open--
	fairness := "Z2"
	if w.aim.rate > 0 {
		fairness = "Z8"
	}
	switch {
	case how == served && !light:
		o.served = append(o.served, x)
	case o.faulty:
	case how == unknown:
		w.fail("Z1: write %d has an unknown outcome after %v, although nothing has failed: %v; %s", x.id, took, err, o.describeInFlight())
	case x.flow.releases:
		w.fail("Z7: release %d is refused after %v: %v", x.id, took, err)
	case light && how == refused:
		w.fail("%s: write %d of the light flow is refused after %v: %v", fairness, x.id, took, err)
	case light && x.admitted-x.begun > lightWaitMax:
		w.fail("%s: write %d of the light flow waited at the gateway for %v", fairness, x.id, x.admitted-x.begun)
	}
}

// describeInFlight counts the admitted writes of each region.
func (o *overload) describeInFlight() string {
	n := map[pdpb.RegionID]int{}
	for _, r := range o.w.check.requests {
		n[o.w.regionAt(key(r.op.key)).ID]++
	}
	return fmt.Sprintf("in flight by region: %v", n)
}

// checkEffects checks that a served write took effect once, at its revision, and a refused one never.
func (o *overload) checkEffects() {
	w := o.w
	at := map[string]mvcc.Revision{}
	deletions := map[mvcc.Revision][]byte{}
	for rev := mvcc.Revision(2); rev <= w.check.mark.Rev; rev++ {
		for _, e := range w.check.effects[rev] {
			if e.Delete {
				deletions[rev] = e.Key
				continue
			}
			if first := at[string(e.Value)]; first != 0 {
				w.fail("I3: %s was put at revisions %d and %d", e.Value, first, rev)
			}
			at[string(e.Value)] = rev
		}
	}
	for _, x := range o.writes {
		switch rev := at[string(x.value)]; {
		case x.flow.releases:
			o.claimDeletion(x, deletions)
		case x.outcome == refused && rev != 0:
			w.fail("Z1: write %d was refused and took effect at revision %d", x.id, rev)
		case x.outcome == served && int64(rev) != x.resp.GetHeader().GetRevision():
			w.fail("I3: write %d was acknowledged at revision %d and took effect at %d", x.id, x.resp.GetHeader().GetRevision(), rev)
		}
	}
	if len(deletions) > 0 {
		w.fail("I3: %d deletions took effect that no release reported", len(deletions))
	}
}

// claimDeletion checks the deletion that a release reported, if any, and removes it from deletions.
func (o *overload) claimDeletion(x *write, deletions map[mvcc.Revision][]byte) {
	if !changes(x.resp) {
		return
	}
	rev := mvcc.Revision(x.resp.GetHeader().GetRevision())
	if !bytes.Equal(deletions[rev], key(x.key)) {
		o.w.fail("I3: release %d was acknowledged at revision %d, which did not delete its key", x.id, rev)
	}
	delete(deletions, rev)
}
