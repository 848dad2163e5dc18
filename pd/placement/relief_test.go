package placement

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"braid/internal/raftid"
	"braid/pd/pdpb/statspb"
	"braid/region/load"
	"braid/region/regionpb"
)

// sampler draws requests for keys under a text prefix.
type sampler struct{ *rand.Rand }

func (s sampler) key() []byte { return fmt.Appendf(nil, "/app/%06d", s.IntN(1e6)) }

func (s sampler) put() []load.Request { return []load.Request{{First: s.key()}} }

// lease is a grant, some puts and, unless the lease is left to expire, a revocation.
func (s sampler) lease(puts int, revoked bool) []load.Request {
	place := regionpb.LeasePlace(s.Int64())
	list := []load.Request{{Op: load.Grant, First: place}}
	for range puts {
		list = append(list, load.Request{First: s.key(), Lease: place})
	}
	if revoked {
		list = append(list, load.Request{First: place})
	}
	return list
}

// putsAndLeases has so many leases for every hundred plain puts.
func putsAndLeases(leases int) func(sampler) []load.Request {
	return func(s sampler) []load.Request {
		if s.IntN(100+leases) < leases {
			return s.lease(1, true)
		}
		return s.put()
	}
}

func TestSplitByLoadMustPay(t *testing.T) {
	for name, c := range map[string]struct {
		draw        func(sampler) []load.Request
		three, nine bool // whether it is split; the three have idle processors
	}{
		"puts":                 {sampler.put, true, true},
		"revoked leases":       {func(s sampler) []load.Request { return s.lease(1, true) }, false, false},
		"expiring leases":      {func(s sampler) []load.Request { return s.lease(1, false) }, false, false},
		"leases without keys":  {func(s sampler) []load.Request { return s.lease(0, true) }, true, true},
		"long-lived leases":    {func(s sampler) []load.Request { return s.lease(200, false) }, true, true},
		"puts and few leases":  {putsAndLeases(2), true, true},
		"puts and many leases": {putsAndLeases(12), false, true},
		"leases with remote keys": {func(s sampler) []load.Request {
			list := s.lease(0, true)
			return append(list, list[1]) // the registration
		}, true, true},
		"transactions": {func(s sampler) []load.Request {
			a, b := s.key(), s.key()
			return []load.Request{{First: []byte(min(string(a), string(b))), Last: []byte(max(string(a), string(b))), Units: 2}}
		}, false, false},
		"short pages": {func(s sampler) []load.Request {
			return []load.Request{{Op: load.Scan, First: s.key(), Last: []byte("/app0")}}
		}, false, false},
	} {
		for stores, want := range map[int]bool{3: c.three, 9: c.nine} {
			w := newWorld(t, stores, 1, simRegion{load: Load{Writes: 20000}})
			w.limitByWorker()
			req := w.awaitSplit()
			s := sampler{rand.New(rand.NewPCG(1, 1))}
			var sample []load.Request
			for len(sample) < load.SampleMax {
				sample = append(sample, c.draw(s)...)
			}
			resp := load.Divide(sample, int(req.LoadParts), float64(req.GetRelief()))
			if got := resp.Outcome == statspb.SplitResponse_SPLIT; got != want || got && len(resp.Keys) != int(req.LoadParts)-1 {
				t.Errorf("%s on %d stores, %v: %v with %d keys", name, stores, req, resp.Outcome, len(resp.Keys))
			}
		}
	}
}

// setWorker says how busy the worker of the first region's leader is.
func (w *world) setWorker(busy float32) {
	w.report(w.descriptor(first)) // elects a leader
	leader := w.store(w.leaders[first])
	leader.WorkerBusy, leader.BusiestRegion = busy, uint64(first)
}

// limitByWorker makes the first region's worker the only limit.
func (w *world) limitByWorker() {
	for _, m := range w.dir.Cluster.Members {
		w.store(m.ID).Cpu = 0.3
	}
	w.setWorker(1)
}

// Only the leader's surplus can spread if every store has a replica, and for writes that is less than smaller batches cost.
func TestSplitByLoadNeedsMoreProcessors(t *testing.T) {
	for name, c := range map[string]struct {
		stores int
		load   Load
		cpu    float64 // of every store
		worker float32 // of the region
		split  bool
	}{
		"writes":                         {3, Load{Writes: 5000}, 0.9, 0.5, false},
		"writes and reads":               {3, Load{Writes: 2500, Reads: 2500}, 0.9, 0.5, false},
		"renewals":                       {3, Load{Leases: 5000}, 0.9, 0.5, true},
		"writes on more stores":          {4, Load{Writes: 5000}, 0.9, 0.5, true},
		"a busy worker on busy stores":   {3, Load{Writes: 20000}, 0.9, 1, false},
		"a busy worker beside idle CPUs": {3, Load{Writes: 2000}, 0.3, 1, true},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, c.stores, 1, simRegion{bytes: DefaultPolicy().SplitBytes / 2, load: c.load}) // large enough to even out the leader counts
			for id := range raftid.StoreID(c.stores) {
				w.store(id + 1).Cpu = c.cpu
			}
			w.policy.Colocate = c.load.Leases == 0 // renewals gain only on other leaders
			w.setWorker(c.worker)
			w.advance(5 * time.Minute)
			if split := len(w.dir.Regions) > 1; split != c.split {
				t.Fatalf("%d regions", len(w.dir.Regions))
			}
			if c.split {
				return
			}
			w.expectReason(first, "not split because of too few stores")
			if s, _ := w.memory.Status(); len(s.HotSpots) > 0 {
				t.Errorf("the region is listed as a hot spot: %+v", s.HotSpots)
			}
			if s, _ := w.memory.Status(); !s.Operators[0].Declined() {
				t.Errorf("the first operator ended with %q", s.Operators[0].Result)
			}
		})
	}
}

// The operator adds nodes as the reason advises, and must not wait for the next sample or for a copy of the whole region.
func TestAddedStoreEndsARefusalForTooFewStores(t *testing.T) {
	w := newWorld(t, 3, 1, simRegion{load: Load{Writes: 5000}})
	for id := range raftid.StoreID(3) {
		w.store(id + 1).Cpu = 0.9
	}
	w.memory.ObserveSplit(w.awaitSplit(), &statspb.SplitResponse{Outcome: statspb.SplitResponse_NO_GAIN})
	w.advance(retryTicks / 6 * time.Second)
	if s, _ := w.memory.Status(); s.Started != 1 {
		t.Fatalf("%d operators were started on three stores", s.Started)
	}
	w.join(4, false)
	w.advance(retryTicks / 3 * time.Second)
	if s, _ := w.memory.Status(); len(s.Operators) < 2 || s.Operators[1].Kind != SplitRegion || len(w.dir.Regions) == 1 {
		t.Errorf("%d regions after these operators: %+v", len(w.dir.Regions), s.Operators)
	}
}

// A store may be added while a request is in flight. The refusal is then still one for the earlier stores.
func TestStoreAddedBeforeARefusalArrives(t *testing.T) {
	w := newWorld(t, 3, 1, simRegion{load: Load{Writes: 5000}})
	for id := range raftid.StoreID(3) {
		w.store(id + 1).Cpu = 0.9
	}
	inFlight := w.awaitSplit()
	w.join(4, false)
	repeated := w.awaitSplit()
	for repeated.GetRelief() == 0 && w.now < time.Minute {
		repeated = w.awaitSplit()
	}
	if s, _ := w.memory.Status(); s.Started != 1 || repeated.GetRelief() == 0 {
		t.Fatalf("the first operator did not repeat its request for four stores: %+v", s.Operators)
	}
	w.memory.ObserveSplit(inFlight, &statspb.SplitResponse{Outcome: statspb.SplitResponse_NO_GAIN})
	w.advance(retryTicks / 3 * time.Second)
	if s, _ := w.memory.Status(); len(s.Operators) < 2 || s.Operators[1].Kind != SplitRegion || len(w.dir.Regions) == 1 {
		t.Errorf("%d regions after these operators: %+v", len(w.dir.Regions), s.Operators)
	}
}

// Without relief, a store blames the size of the cluster only if more stores would help.
func TestRefusedSplitNamesItsLastingCause(t *testing.T) {
	for want, draw := range map[statspb.SplitResponse_Outcome]func(sampler) []load.Request{
		statspb.SplitResponse_NO_GAIN:  sampler.put,
		statspb.SplitResponse_SPANNING: func(s sampler) []load.Request { return s.lease(1, true) },
		statspb.SplitResponse_HOT_KEY: func(s sampler) []load.Request {
			return append(s.put(), load.Request{First: []byte("/app/5")}, load.Request{First: []byte("/app/5")})
		},
	} {
		s := sampler{rand.New(rand.NewPCG(1, 1))}
		var sample []load.Request
		for len(sample) < load.SampleMax {
			sample = append(sample, draw(s)...)
		}
		if got := load.Divide(sample, 3, 0).Outcome; got != want {
			t.Errorf("got %v, want %v", got, want)
		}
	}
}

func TestExplainWeighsARefusedSplit(t *testing.T) {
	for want, resp := range map[string]*statspb.SplitResponse{
		"leases that would be parted from their keys: a split would add 90% to its work, and gain at most 11%": {ExtraWork: 0.9, PartsLeases: true},
		"not split because of requests that span its keys":                                                     {}, // from a store of 0.6
	} {
		w := newWorld(t, 3, 1, simRegion{load: Load{Writes: 20000}})
		w.limitByWorker()
		resp.Outcome = statspb.SplitResponse_SPANNING
		w.memory.ObserveSplit(w.awaitSplit(), resp)
		w.expectReason(first, want)
	}
}
