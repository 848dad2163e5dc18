package placement

import (
	"encoding/binary"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"braid/internal/raftid"
	"braid/pd/membership"
	"braid/pd/pdpb"
	"braid/pd/pdpb/statspb"
)

// world simulates placement: descriptors, sizes and noisy load, without Raft or data. Store 1 leads pd.
type world struct {
	*model
	policy      Policy
	term        uint64
	rng         *rand.Rand
	regions     map[raftid.GroupID]*simRegion
	nextID      raftid.GroupID
	stores      map[raftid.StoreID]*statspb.StoreStats // zone, disk capacity and CPU
	done        [numOperatorKinds]int
	copyRate    float64 // bytes per second
	copiedBytes uint64  // of the regions that got a learner
	// slowest, if set, serves half of its writes. The others catch up at twice their rate.
	slowest raftid.GroupID
	// clients, if set, returns the requests per second that a store's own clients make.
	clients func(raftid.StoreID) float64
	// learnerProgress, if set, is what leaders report on the learners of regions.
	learnerProgress func(raftid.GroupID) pdpb.PeerReport
	// diverged makes the leaders of regions refuse to give up a running voter.
	diverged bool
	// comparing, if set, reports whether a region's leader is comparing its replicas, and keeps its voters meanwhile.
	comparing func(*simRegion) bool
	// electing keeps all stores from reporting that they lead a region.
	electing bool
	// mergeCopiedBytes is what merges would have copied. They take no time here.
	mergeCopiedBytes uint64
}

type simRegion struct {
	index     int // in the directory
	bytes     uint64
	keys      uint64
	uncounted bool // its leader reports no keys
	load      Load
	outcome   statspb.SplitResponse_Outcome // of a split by load, unless it succeeds
	copiedAt  time.Duration                 // when its learner is a copy
	asked     int                           // for a split
	backlog   float64                       // writes that wait at the gateways
}

const (
	copyBytesPerSecond = 100 << 20
	compressionRatio   = 4
	// Unless a test sets a store's CPU use, it rises with the cluster's load, to busyCPU at busyLoad.
	busyLoad, busyCPU = 1000, 0.8
)

func simKey(n uint64) []byte { return binary.BigEndian.AppendUint64(nil, n) }

func newWorld(t testing.TB, stores, regions int, each simRegion) *world {
	w := &world{
		model: newModel(t, stores, 3, regions), policy: DefaultPolicy(), rng: rand.New(rand.NewPCG(1, 1)),
		regions: map[raftid.GroupID]*simRegion{}, stores: map[raftid.StoreID]*statspb.StoreStats{}, nextID: raftid.GroupID(regions + 10),
		copyRate: copyBytesPerSecond,
	}
	width := math.MaxUint64 / uint64(regions)
	for i := range w.dir.Regions {
		d := &w.dir.Regions[i]
		d.Span.Start, d.Span.End = simKey(uint64(i)*width), simKey(uint64(i+1)*width)
		w.regions[d.ID] = new(each)
	}
	w.reindex()
	return w
}

func (w *world) store(id raftid.StoreID) *statspb.StoreStats {
	if w.stores[id] == nil {
		w.stores[id] = &statspb.StoreStats{}
	}
	return w.stores[id]
}

func (w *world) reindex() {
	for i := range w.dir.Regions {
		w.regions[w.dir.Regions[i].ID].index = i
	}
}

func (w *world) descriptor(id raftid.GroupID) *pdpb.Descriptor {
	if id == raftid.PDGroup {
		return &w.dir.Cluster.PD
	}
	return &w.dir.Regions[w.regions[id].index]
}

func (w *world) plan() Round {
	v := w.view()
	v.Directory, v.Policy, v.Self, v.Term = new(w.dir), &w.policy, 1, w.term
	return Plan(v, &w.memory, w.now)
}

// advance runs four rounds a second while there is work.
func (w *world) advance(d time.Duration) {
	for end := w.now + d; w.now < end; {
		w.carryOut(w.plan())
	}
}

func (w *world) carryOut(r Round) {
	if len(r.Stats) > 0 {
		w.dir.Regions = slices.Clone(w.dir.Regions) // the scheduler keeps the directory of its last tick
	}
	for _, s := range r.Steps {
		if c := s.Change; (w.diverged || w.compares(s.Group)) && s.Group != raftid.PDGroup && c.Kind == pdpb.EnterJoint && c.Remove != 0 && !w.down[c.Remove] {
			continue
		}
		if w.executeOn(w.descriptor(s.Group), s); s.Change.Kind == pdpb.AddLearner && s.Group != raftid.PDGroup {
			x := w.regions[s.Group]
			w.copiedBytes += x.bytes
			x.copiedAt = w.now + time.Duration(float64(x.bytes)/w.copyRate*float64(time.Second))
		}
	}
	for _, p := range r.Polls {
		for _, id := range p.Groups {
			w.poll(id)
		}
	}
	for _, s := range r.Splits {
		w.split(s.Request)
	}
	for _, cmd := range r.Commands {
		if cmd.Kind == pdpb.StartMerge {
			w.merge(cmd.Merge)
		} else {
			w.dir.Cluster, _ = membership.Apply(&w.dir, &cmd)
		}
	}
	for _, o := range r.Finished {
		w.done[o.Kind] += boolToInt(o.Result == ResultDone)
	}
	if len(r.Stats) > 0 {
		w.sendStats(r.Stats)
	}
	if w.now += w.policy.Interval / 4; r.Idle() {
		w.now, _ = w.memory.Due()
	}
}

func (w *world) compares(id raftid.GroupID) bool {
	return w.comparing != nil && w.regions[id] != nil && w.comparing(w.regions[id])
}

func (w *world) poll(id raftid.GroupID) {
	x, d := w.regions[id], w.descriptor(id)
	if x != nil && w.now < x.copiedAt {
		return
	}
	reports := w.report(d)
	for i := range reports {
		reports[i].Comparing = w.compares(id)
	}
	for i, p := range d.Peers {
		if x != nil && w.learnerProgress != nil && p.Role == pdpb.Learner {
			reports[0].Peers[i] = w.learnerProgress(id)
			reports[0].Peers[i].Store = p.Store
		}
	}
	w.memory.Observe(reports)
}

func (w *world) sendStats(polls []StatsPoll) {
	for _, p := range polls {
		st := w.store(p.Store)
		st.Full, st.Regions, st.DiskUsed, st.DeferredWrites = true, st.Regions[:0], 0, map[uint64]float32{}
	}
	swing, total := 0.7+0.6*w.rng.Float64(), 0.0
	for i := range w.dir.Regions {
		d := &w.dir.Regions[i]
		x := w.regions[d.ID]
		total += x.load.total()
		if l := w.leaders[d.ID]; l == 0 || w.down[l] {
			w.report(d) // elects a leader
		}
		for _, p := range d.Peers {
			w.store(p.Store).DiskUsed += x.bytes
		}
		if leader := w.leaders[d.ID]; !w.down[leader] && !w.electing {
			l, st := Load{}.plus(x.load, swing*(0.95+0.1*w.rng.Float64())), w.store(leader)
			deferred := -min(x.backlog, l.Writes)
			if d.ID == w.slowest {
				deferred = l.Writes / 2
			}
			if x.backlog, l.Writes = x.backlog+deferred, l.Writes-deferred; deferred != 0 {
				w.store(1).DeferredWrites[uint64(d.ID)] = float32(deferred)
			}
			keys := &x.keys
			if x.uncounted {
				keys = nil
			}
			st.Regions = append(st.Regions, &statspb.RegionStats{
				Region: uint64(d.ID), Epoch: d.Epoch, Leading: true, Bytes: &x.bytes, Keys: keys, Writes: float32(l.Writes), Reads: float32(l.Reads), Leases: float32(l.Leases),
			})
		}
	}
	for _, p := range polls {
		if w.clients != nil {
			w.store(p.Store).Clients = w.clientDemand(p.Store, swing)
		}
		w.store(p.Store).LogicalBytes = compressionRatio * w.store(p.Store).DiskUsed
		w.store(p.Store).Sequence++
		w.observe(p.Store, total)
	}
}

func (w *world) observe(store raftid.StoreID, clusterLoad float64) {
	st := w.store(store)
	if st.Cpu == 0 {
		st.Cpu = busyCPU * min(1, clusterLoad/busyLoad)
		defer func() { st.Cpu = 0 }()
	}
	w.memory.ObserveStats(store, st)
}

// split takes three requests, as sampling does, and misses equal parts by up to 4%.
func (w *world) split(req *statspb.SplitRequest) {
	id := raftid.GroupID(req.Region)
	x := w.regions[id]
	if x.asked++; x.asked%3 != 0 {
		return
	}
	if req.LoadParts > 0 && x.outcome != 0 {
		w.memory.ObserveSplit(req, &statspb.SplitResponse{Outcome: x.outcome, Keys: [][]byte{[]byte("hot")}})
		return
	}
	if req.LoadParts > 0 && req.GetRelief() == 0 {
		w.memory.ObserveSplit(req, &statspb.SplitResponse{Outcome: statspb.SplitResponse_NO_GAIN})
		return
	}
	for parts := max(2, uint64(req.LoadParts)); parts > 1; parts-- {
		d := w.descriptor(id)
		start, end := binary.BigEndian.Uint64(d.Span.Start), binary.BigEndian.Uint64(d.Span.End)
		w.nextID++
		left, right := d.Split(simKey(end-(end-start)/parts), w.nextID, 1, 1)
		*d, right.AutoSplit = left, true
		w.dir.Regions = slices.Insert(w.dir.Regions, x.index+1, right)
		share := (0.96 + 0.08*w.rng.Float64()) / float64(parts)
		child := &simRegion{bytes: uint64(share * float64(x.bytes)), load: Load{}.plus(x.load, share), copiedAt: x.copiedAt}
		x.bytes, x.load = x.bytes-child.bytes, x.load.plus(child.load, -1)
		child.keys = uint64(share * float64(x.keys))
		x.keys -= child.keys
		w.regions[right.ID], w.leaders[right.ID] = child, w.leaders[id]
	}
	w.reindex()
}

func (w *world) merge(m pdpb.Merge) {
	d, left, right := w.descriptor(m.Left), w.regions[m.Left], w.regions[m.Right]
	w.mergeCopiedBytes += right.bytes * uint64(len(without(w.descriptor(m.Right).Voters(), d.Voters())))
	w.nextID++
	d.ID, d.Span.End = w.nextID, w.descriptor(m.Right).Span.End
	w.regions[d.ID] = &simRegion{bytes: left.bytes + right.bytes, keys: left.keys + right.keys, load: left.load.plus(right.load, 1)}
	w.dir.Regions = slices.Delete(w.dir.Regions, right.index, right.index+1)
	w.reindex()
}

// holdings returns what each store really holds, whatever the scheduler believes.
func (w *world) holdings() map[raftid.StoreID]amounts {
	held := map[raftid.StoreID]amounts{}
	for _, d := range w.dir.Regions {
		x := w.regions[d.ID]
		a := amounts{x.load.Writes + (x.load.Reads+x.load.Leases)/3, float64(x.bytes), x.load.Writes + x.load.Leases, 1}
		for _, p := range d.Peers {
			sum := held[p.Store]
			if sum.add(&a, replicaDimensions, 1); w.leaders[d.ID] == p.Store {
				sum.add(&a, leaderDimensions, 1)
			}
			held[p.Store] = sum
		}
	}
	return held
}

// expectEven checks that the running stores from first on are within a tolerance of their mean.
func (w *world) expectEven(first raftid.StoreID, tolerance float64, ds ...dimension) {
	w.t.Helper()
	held := w.holdings()
	for _, d := range ds {
		low, high := w.spread(held, first, d)
		w.t.Logf("%v: %+.0f%% to %+.0f%% of the mean", d, 100*low, 100*high)
		if max(-low, high) > tolerance {
			w.t.Errorf("%v is uneven after %v, with %d regions", d, w.now, len(w.dir.Regions))
		}
	}
}

func (w *world) spread(held map[raftid.StoreID]amounts, first raftid.StoreID, d dimension) (low, high float64) {
	var values []float64
	var sum float64
	for _, m := range w.dir.Cluster.Members {
		if m.ID >= first && !w.down[m.ID] {
			values, sum = append(values, held[m.ID][d]), sum+held[m.ID][d]
		}
	}
	mean := sum / float64(len(values))
	return slices.Min(values)/mean - 1, slices.Max(values)/mean - 1
}

// converge advances until no operator has run for half a minute.
func (w *world) converge(limit time.Duration) {
	w.t.Helper()
	began, busy := w.now, w.now
	for logged := began; w.now-busy < 30*time.Second; {
		if w.now-logged >= 2*time.Minute && w.dir.Cluster != nil {
			logged = w.now
			low, high := w.spread(w.holdings(), 2, replicaBytes)
			w.t.Logf("%v: bytes %+.0f%% to %+.0f%% of the mean, %d operators running", w.now-began, 100*low, 100*high, len(w.memory.scheduler.ops.running))
		}
		if w.advance(w.policy.Interval); len(w.memory.scheduler.ops.running) > 0 {
			if busy = w.now; busy-began > limit {
				w.t.Fatalf("after %v, operators still run: %v", limit, w.memory.scheduler.ops.running[0])
			}
		}
	}
	w.t.Logf("quiet after %v with %d regions; moves, transfers, splits and merges so far: %v", busy-began, len(w.dir.Regions), w.done)
}

func (w *world) expectQuiet(d time.Duration) {
	w.t.Helper()
	before, _ := w.memory.Status()
	w.advance(d)
	if after, _ := w.memory.Status(); after.Started != before.Started {
		last := after.Operators[len(after.Operators)-1]
		w.t.Errorf("%d operators started, the last at %v: %v", after.Started-before.Started, last.Began, &last)
	}
}
