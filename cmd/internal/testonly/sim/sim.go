// Package sim runs a whole cluster from a seed, with the product's own router, region client and cores:
// raft groups (raftstore.Group around raft's RawNode), pd's members and oracle, each store's
// oracle client, the regions' replicas with evaluation, order intake and apply, its watches and the
// time of its leases, the replica lifecycle (region/host, pd.Host), the member table and placement;
// or a cluster in single-group mode. Only what is below and between them is simulated: disks, the
// state engine, the network, clients, the operator and time.
//
// Messages are lost, delayed, duplicated and reordered, stores and links are cut off, stores
// crash to what their disks had flushed and come back, clocks stand still, leaders change, logs
// are cut so short that snapshots are needed. Harsh runs add long stalls, pauses and delays, and
// crashes at the worst moments. While that goes on, and after everything was healed, checkers hold
// what happened against the invariants I1 to I8 (see checker) and Raft's own (package raftcheck).
//
// It is not a model of the protocol: nothing is decided here. One World belongs to one goroutine,
// which takes turns with those of the routers; see bubble.go. A run needs a testing/synctest bubble.
// It is a function of its Config and of raft's election jitter, which the caller must take
// from the same seed (testing/cryptotest); then it repeats exactly.
package sim

import (
	"cmp"
	"fmt"
	"io"
	"math/rand/v2"
	"runtime/debug"
	"slices"
	"strings"
	"time"

	"braid/internal/raftid"
	"braid/internal/testonly/mutant"
	"braid/mvcc"
	"braid/mvcc/mvccmem"
	"braid/pd"
	"braid/pd/pdpb"
	"braid/pd/placement"
)

// Config is one run.
type Config struct {
	Seed    uint64
	Steps   int // before everything is healed; a step is a millisecond
	Regions int // default 4
	Mutant  string
	// Aim biases the schedule towards what a rule is about; see aims.
	Aim string
	// Harsh adds faults whose mix and extremes the seed draws; see harsh.go. Overload and health scenarios have none.
	Harsh bool
	// NoPolicies runs a health scenario without standings, early cuts and the scheduler.
	NoPolicies bool
	Trace      io.Writer // every event in a line, nil for none
}

// Result is what a run did.
type Result struct {
	Err   error // the first violation
	Stats Stats
}

// storesMax bounds the stores of a run.
const storesMax = 16

// World is a cluster in one goroutine.
type World struct {
	cfg      Config
	rng      *rand.Rand
	aim      aim
	mut      mutants
	now      time.Duration
	calm     bool // healing: no faults
	quiet    bool // no faults either, but requests as ever; see progress.go
	quietAt  time.Duration
	stores   []*store
	net      network
	bubble   bubble
	stopped  int // the store whose clock stands still, -1 for none
	deposed  deposal
	boot     *pd.Bootstrap
	regions  []pdpb.Descriptor // by start key, as of the newest cut
	pd       pdpb.Descriptor   // of pd's own group, likewise
	table    *pdpb.Cluster     // the newest that any replica has applied; nil before the first raise
	founders *pdpb.Cluster     // stands for the table on a store that has none yet
	replicas int               // of a region, given enough stores
	operator operator
	ended    map[pdpb.RegionID]*endedRegion
	exports  []*mvccmem.SpanState // the state in snapshots
	check    *checker
	stats    Stats
	err      error

	conversion conversion
	disaster   disaster
	outage     pdOutage
	harsh      harshFaults
	overload   *overload  // nil outside an overload scenario, and while it heals
	health     *healthRun // likewise
}

// Run runs one schedule and checks it. Call it in a testing/synctest bubble.
func Run(cfg Config) Result {
	defer mutant.Disable()
	w := newWorld(cfg)
	defer w.stopRouters()
	if w.err == nil {
		w.guard(func() {
			switch {
			case w.aim.overload > 0:
				w.runOverload()
			case w.health != nil:
				w.health.run()
			default:
				w.steps(w.cfg.Steps)
			}
			w.heal()
			w.check.final()
		})
	}
	return w.result()
}

// newWorld describes the cluster and starts all stores.
func newWorld(cfg Config) *World {
	if cfg.Regions == 0 {
		cfg.Regions = 4
	}
	w := &World{cfg: cfg, rng: rand.New(rand.NewPCG(cfg.Seed, 0x6272616964)), stopped: -1}
	w.check, w.ended = newChecker(w), map[pdpb.RegionID]*endedRegion{}
	w.err = w.setUp()
	return w
}

// guard turns a panic of the product into a violation.
func (w *World) guard(f func()) {
	defer func() {
		if p := recover(); p != nil && w.err == nil {
			w.err = fmt.Errorf("step %d: panic: %v\n%s", w.stats.Steps, p, debug.Stack())
		}
	}()
	f()
}

func (w *World) steps(n int) {
	for range n {
		if w.err != nil {
			return
		}
		w.stats.Steps++
		w.now += time.Millisecond
		w.step()
	}
}

func (w *World) result() Result {
	for _, s := range w.stores {
		if s != nil {
			s.countStats()
		}
	}
	w.stats.Revisions = int(w.check.mark.Rev)
	return Result{Err: w.err, Stats: w.stats}
}

func (w *World) setUp() error {
	var ok bool
	if w.mut, ok = mutantByName(w.cfg.Mutant); !ok {
		return fmt.Errorf("no mutant %q", w.cfg.Mutant)
	}
	if err := mutant.Enable(w.mut.product...); err != nil {
		return err
	}
	if w.aim, ok = aims[w.cfg.Aim]; !ok {
		return fmt.Errorf("no aim %q", w.cfg.Aim)
	}
	w.harsh.w = w
	if (w.cfg.Harsh || w.aim.harsh) && !w.aim.productTimers() {
		w.harsh.draw()
	}
	if w.aim.schedule != nil {
		w.health = newHealthRun(w)
	}
	w.boot = &pd.Bootstrap{ClusterID: 7, Mode: pdpb.MultiGroup}
	w.cfg.Steps *= max(1, w.aim.length)
	if w.aim.regions > 0 {
		w.cfg.Regions = w.aim.regions
	}
	if w.aim.oneGroup {
		w.boot.Mode = pdpb.SingleGroup
		if w.aim.convert == 0 {
			w.cfg.Regions = 1
		}
	}
	n := pick(w, w.aim.stores)
	w.replicas = pick(w, w.aim.replicas)
	voters := w.replicas
	if w.aim.oneGroup {
		voters = storesMax
	}
	for i := range n {
		w.boot.Stores = append(w.boot.Stores, pdpb.Store{ID: storeID(i), Name: fmt.Sprintf("s%d", i), PeerURLs: urls(i), ClientURLs: urls(i)})
	}
	w.founders = &pdpb.Cluster{}
	for _, s := range w.boot.Stores {
		w.founders.Members = append(w.founders.Members, pdpb.Member{Store: s})
	}
	var splitKeys [][]byte
	for r, regions := 1, cmp.Or(w.aim.overload, w.cfg.Regions); r < regions && w.aim.splits == 0; r++ { // else they are split off on the way
		splitKeys = append(splitKeys, w.block(r*w.cfg.Regions/regions).Start)
	}
	w.boot.Regions = placement.InitialRegions(w.boot.Stores, splitKeys, voters)
	if !w.aim.oneGroup {
		w.pd = placement.InitialPD(w.boot.Stores)
	}
	w.regions = slices.Clone(w.boot.Regions)
	for i := range n {
		w.stores = append(w.stores, newStore(w, i))
	}
	for _, s := range w.stores {
		if err := s.start(); err != nil {
			return err
		}
	}
	return nil
}

func storeID(i int) raftid.StoreID { return raftid.StoreID(i + 1) }

func urls(i int) []string { return []string{fmt.Sprintf("sim://s%d", i)} }

// key is the i-th of at most 100 keys; keys of one region are neighbours.
func key(i int) []byte { return []byte{'k', '0' + byte(i/10), '0' + byte(i%10)} }

// keyIndex is the inverse of key.
func keyIndex(k []byte) int { return int(k[1]-'0')*10 + int(k[2]-'0') }

// keysPerRegion is how many keys a block has: there are cfg.Regions of them, and no region has a part of one.
const keysPerRegion = 4

// block is the keys of a block, and what lies beside the first and the last.
func (w *World) block(i int) (s mvcc.Span) {
	if i > 0 {
		s.Start = key(i * keysPerRegion)
	}
	if i < w.cfg.Regions-1 {
		s.End = key((i + 1) * keysPerRegion)
	}
	return s
}

// region is the one that has a block now.
func (w *World) region(i int) *pdpb.Descriptor { return w.regionAt(key(i * keysPerRegion)) }

func (w *World) regionAt(key []byte) *pdpb.Descriptor {
	return &w.regions[slices.IndexFunc(w.regions, func(d pdpb.Descriptor) bool { return d.Span.Contains(key) })]
}

func (w *World) byID(id pdpb.RegionID) *pdpb.Descriptor {
	if e := w.ended[id]; e != nil {
		return &e.Descriptor
	}
	return &w.regions[slices.IndexFunc(w.regions, func(d pdpb.Descriptor) bool { return d.ID == id })]
}

// chance is true once in n times; never for n = 0.
func (w *World) chance(n int) bool { return n > 0 && w.rng.IntN(n) == 0 }

// fail records the first violation.
func (w *World) fail(format string, args ...any) {
	if w.err == nil {
		w.err = fmt.Errorf("step %d: %s", w.stats.Steps, fmt.Sprintf(format, args...))
		w.event("VIOLATION %v", w.err)
	}
}

// event puts what happened into the trace.
func (w *World) event(format string, args ...any) {
	if w.cfg.Trace != nil {
		fmt.Fprintf(w.cfg.Trace, "%6d %s\n", w.stats.Steps, strings.TrimRight(fmt.Sprintf(format, args...), "\n"))
	}
}
