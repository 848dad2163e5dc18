package sim

import (
	"time"

	"braid/internal/raftid"
	"braid/leasesvc"
	"braid/mvcc"
	"braid/mvcc/mvccmem"
	"braid/pd"
	"braid/pd/order"
	"braid/pd/pdpb"
	"braid/pd/placement"
	"braid/raftstore"
	"braid/raftstore/raftmem"
	"braid/region"
	"braid/region/host"
	"braid/region/pin"
	"braid/region/regionpb"
	"braid/watchsvc"
	"braid/watchsvc/remote"
)

// store is one node. It wires the product's components together, as package node does.
type store struct {
	w  *World
	i  int
	id raftid.StoreID
	// joining is set until a new member has claimed its id, and wiped once its disk is gone. It does not run then.
	joining, wiped bool
	// away is set while the store is lost in a disaster. It reaches only stores that are too.
	away bool

	// These survive a crash.
	disk   *raftmem.Disk
	engine *mvccmem.Store
	table  *pdpb.Cluster // the cached member table (N4); nil until the store hears of one
	life   uint64
	stalls stalls

	up      bool
	oracle  *oracle
	client  *order.Client // idle in single-group mode, like pd
	pd      *pd.Host
	own     *singleOracle
	host    *host.Host
	counts  *storedCounts
	front   *frontend
	tasks   [host.NumTasks]bool // step functions that are due
	control control
	hub     *watchsvc.Hub
	hubDue  time.Duration // its next turn if nobody wakes it, 0 for none
	groups  map[raftid.GroupID]*group
	ids     []raftid.GroupID // of groups, ascending
	calls   map[uint64]func([]byte, error)
	lastID  uint64
	reading bool // a client's read is about to scan the engine

	sources    *remote.Service // feeds hub
	sourcesDue time.Duration   // on its own clock

	pins        pinState
	timers      []timer // in order of time
	awaitsPoint bool    // see resolveOrphans

	ticks    int
	todo     []*group // room for work
	later    []raftstore.Deferred
	ahead    []aheadJob
	ackFloor mvcc.Revision // of compactions acknowledged by this store in this life
	doomed   int           // the step in which it crashes, 0 for none

	leases *leasesvc.Core
	loads  []*leaseLoad
	// confirming are the regions whose terms are being confirmed for leases.
	confirming map[pdpb.RegionID]bool
	// confirmingRegion are those that pd is being asked about.
	confirmingRegion map[pdpb.RegionID]bool
	// probing says that the timers wait for pd's response to a probe.
	probing      bool
	probeSent    time.Duration
	probeWasLate bool // the previous one
	// expiring are leases of one region and term that are about to be ended together.
	expiring []leasesvc.Action
	origin   time.Duration // of its time of leases
}

func newStore(w *World, i int) *store {
	return &store{w: w, i: i, id: storeID(i), disk: raftmem.NewDisk(), engine: mvccmem.New()}
}

// bootstrap is nil on a store that joined later.
func (s *store) bootstrap() *pd.Bootstrap {
	if s.i < len(s.w.boot.Stores) {
		return s.w.boot
	}
	return nil
}

// must turns an error that would stop a node into a violation.
func (s *store) must(err error) {
	if err != nil {
		s.w.fail("store %d: %v", s.i, err)
	}
}

// start brings the store up with what its disk and engine hold.
func (s *store) start() error {
	w := s.w
	s.up = true
	s.life++
	if w.health != nil {
		w.health.started(s)
	}
	s.timers, s.awaitsPoint = nil, false
	s.pins = pinState{Table: pin.NewTable(s.id, pinTTL), failing: map[raftid.StoreID]time.Duration{}}
	s.groups, s.ids = map[raftid.GroupID]*group{}, nil
	s.calls = map[uint64]func([]byte, error){}
	s.doomed, s.ackFloor = 0, order.NoFloor
	s.host, s.tasks = host.New(), [host.NumTasks]bool{host.TaskReconcile: true}
	s.counts = loadCounts(s)
	memory := &placement.Memory{}
	s.control = control{runner: placement.NewRunner(s.id, memory), memory: memory}
	s.openHub()
	s.openLeases()
	cfg := host.Config{
		Replica: region.Config{
			Store: s.id, Life: s.life, Fatal: s.must, Limits: w.regionLimits(),
			Recent:    region.NewRecent(4), // no more, so that a seed replays
			ReadAhead: s.readAhead(),
			Tallies:   region.NewTallies(region.TallyOptions{Regions: 3, Worth: 1, BucketKeys: 1, BucketsMax: 3}),
			Abort: func(id pdpb.AttemptID) {
				s.oracle.ProposeFunc(order.Event{Kind: order.EventAbort, Attempt: id}, func(order.EventResult, error) {})
			},
		},
		Engine: stateEngine{s.engine, s.counts, s}, Groups: raftStore{s}, Logs: raftStore{s}, Observe: s.observe,
		Preferred: func(d pdpb.Descriptor) bool { return s.localView().PreferredLeader(&d, false) == s.id },
		Wake:      func(t host.Task) { s.tasks[t] = true },
		GC:        host.GCOptions{Pins: s.pins.Table},
	}
	if !w.mut.noRecoveryDelay {
		cfg.RecoveryDelay = w.leaseOptions().RecoveryDelay() / leaseRate
	}
	if err := s.startOracle(&cfg); err != nil {
		return err
	}
	s.front = newFrontend(s)
	return s.host.Start(cfg)
}

// observe connects a new replica to watches, leases and the checker.
func (s *store) observe(r *host.Replica) host.Observer {
	o := host.WatchObserver(r, s.sources)
	o.Applied = func(index, term uint64, it *pdpb.Item, e *regionpb.Entry, rev mvcc.Revision, void bool) {
		s.w.check.applied(s, r.ID(), index, term, it, e, rev, void)
	}
	o.Decided = func(it *pdpb.Item, p *regionpb.Prepared, d pdpb.Decision) { s.w.check.partDecided(s, r.ID(), it, p, d) }
	s.feedLeases(r, &o)
	s.observeSweeps(&o)
	s.observeRecovery(r, &o)
	return o
}

// stepHost runs some of the host's step functions that are due, or all of them. Each has a goroutine of
// its own in a node, so any may be late.
func (s *store) stepHost(all bool) {
	s.stepReadAhead(all)
	s.counts.step()
	due := func(t host.Task, delay int) bool {
		if !s.tasks[t] || s.w.err != nil || s.w.stalled(s.stalls.tasks[t]) || !all && !s.w.chance(delay) {
			return false
		}
		s.tasks[t] = false
		return true
	}
	if s.host.MayReconcile(s.oracle) && due(host.TaskReconcile, s.w.aim.reconcile) {
		if s.own != nil && !s.table.MultiGroup() {
			s.must(s.host.Reconcile([]pdpb.Descriptor{s.own.descriptor()}))
		}
		if d := s.oracle.Directory(); d != nil {
			s.must(s.host.Reconcile(d.Regions))
		}
	}
	s.resolveOrphans()
	if due(host.TaskStartChildren, 4) {
		retry, err := s.host.StartChildren(s.w.now)
		s.must(err)
		s.tasks[host.TaskStartChildren] = s.tasks[host.TaskStartChildren] || retry > 0
	}
	if due(host.TaskDiscard, 3*s.w.aim.reconcile) {
		pending := s.disk.Pending()
		_, err := s.host.Discard()
		s.must(err)
		if s.disk.Pending() > pending {
			s.w.crashSoon(s, 4) // between tombstone and drop
		}
		s.w.check.checkRecoverable(s)
	}
	if due(host.TaskFlush, 10) {
		s.must(s.host.Flush())
	}
}

// crash loses what was not flushed. The disk may have written some of it without having said so.
func (s *store) crash() {
	s.w.event("s%d crashes", s.i)
	s.w.stats.Crashes++
	s.countStats()
	s.up = false
	s.stalls.pause = 0
	if n := s.disk.Pending(); n > 0 && s.w.chance(2) && !s.w.harsh.losesQueue(s) {
		s.disk.Flush(s.w.rng.IntN(n + 1))
	}
	s.disk = s.disk.Crash()
	s.engine = s.engine.Crash()
	s.later = nil
	s.front.close()
	s.w.check.crashed(s)
}

// runLater ends a round of turns.
func (s *store) runLater() {
	later := s.later
	s.later = nil
	for _, d := range later {
		d.Run()
	}
}

// countStats takes over the counters of replicas that end.
func (s *store) countStats() {
	if !s.up {
		return
	}
	for _, id := range s.ids {
		if r := s.groups[id].replica; r != nil {
			s.w.stats.Deferred += int(r.Stats().Deferred)
		}
	}
}

// flushEngine makes applied state durable and tells the replicas (D6).
func (s *store) flushEngine() {
	s.engine.Flush()
	s.w.stats.Flushes++
	if !s.w.calm && s.w.chance(4) {
		return // they hear of a later one
	}
	s.host.Flushed()
	for _, r := range s.host.All() {
		r.Wake() // to truncate now: by itself a replica waits for a long log
	}
}
