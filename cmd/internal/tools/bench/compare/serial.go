package compare

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"braid/watchsvc"
)

// serialStage is work that runs on one core at a time, known by functions on its stack.
type serialStage struct {
	name      string
	functions []string
	// several says that each of its goroutines is a stage of its own. Without marks they count as one.
	several bool
	// perVersion charges it to the versions that MVCC GC removed. In the long run, that is one for each write.
	perVersion bool
	// helpers are goroutines that the stage waits for. On a large machine there are helperCount of them.
	helpers     []string
	helperCount int
}

// regionWorker is one goroutine only in a cluster with one region.
const regionWorker = "one region's worker"

// serialStages take a sample in this order, because PD runs on the regions' workers.
var serialStages = []serialStage{
	{name: "WAL writer", functions: []string{"braid/raftstore/wal.(*Log).writeLoop"}},
	{name: "PD", functions: []string{"braid/pd.(*Replica).Work", "braid/pd.(*Replica).Update"}},
	{name: regionWorker, functions: []string{"braid/raftstore.(*Store).work", "braid/raftstore.(*Store).runDetached"}},
	{name: "watch hub", functions: []string{"braid/watchsvc.(*Hub).run"}},
	{name: "watch stream", functions: []string{"braid/gateway.(*watchStream).send"}, several: true,
		helpers: []string{"braid/watchsvc.(*Hub).readParallel"}, helperCount: watchsvc.PrefetchersMax},
	{name: "MVCC GC", functions: []string{"braid/cmd/internal/server/store.(*Collector).collectLoop"}, perVersion: true},
	{name: "flushes", functions: []string{"github.com/cockroachdb/pebble/v2.(*DB).flush"}},
}

// scalable are goroutines of which a larger machine has more.
var scalable = []string{
	"braid/region/host.(*Pool).work", "google.golang.org/grpc.(*Server).serverWorker", "github.com/cockroachdb/pebble/v2.(*DB).compact",
	"runtime.gcBgMarkWorker", "runtime.bgsweep", // allocating goroutines sweep too
}

// serialWork is what one stage, goroutine or mutex took of a node's profile.
type serialWork struct {
	name       string
	perVersion bool
	samples    []cpuSample
	// busy is the time that it would take with a core for each goroutine.
	busy time.Duration
}

// findSerialWork returns serialStages. With marks, it adds every other goroutine and every mutex.
func findSerialWork(samples []cpuSample) (found []serialWork) {
	stages, helpers := make([][]cpuSample, len(serialStages)), make([]time.Duration, len(serialStages))
	var locked, others []cpuSample
	for _, s := range samples {
		own := slices.IndexFunc(serialStages, func(st serialStage) bool { return s.within(st.functions) })
		helped := slices.IndexFunc(serialStages, func(st serialStage) bool { return s.within(st.helpers) })
		switch {
		case s.lock != 0:
			locked = append(locked, s)
		case own >= 0:
			stages[own] = append(stages[own], s)
		case helped >= 0:
			helpers[helped] += s.cpu
		case s.goroutine != 0 && !s.within(scalable):
			others = append(others, s)
		}
	}
	byGoroutine := func(s cpuSample) uint64 { return s.goroutine }
	for i, st := range serialStages {
		own := stages[i]
		if len(own) == 0 {
			continue
		}
		if st.several {
			own = slices.MaxFunc(partition(own, byGoroutine), func(a, b []cpuSample) int { return cmp.Compare(totalCPU(a), totalCPU(b)) })
		}
		found = append(found, serialWork{st.name, st.perVersion, own, totalCPU(own) + helpers[i]/time.Duration(max(st.helperCount, 1))})
	}
	add := func(kind string, name func(cpuSample) string, parts [][]cpuSample) {
		for _, part := range parts {
			found = append(found, serialWork{name: kind + shortName(sumBy(part, name).ranked()[0]), samples: part, busy: totalCPU(part)})
		}
	}
	add("goroutine ", cpuSample.root, partition(others, byGoroutine))
	add("mutex of ", cpuSample.innermost, partition(locked, func(s cpuSample) uint64 { return s.lock }))
	return found
}

func partition(samples []cpuSample, key func(cpuSample) uint64) [][]cpuSample {
	parts := map[uint64][]cpuSample{}
	for _, s := range samples {
		parts[key(s)] = append(parts[key(s)], s)
	}
	return slices.Collect(maps.Values(parts))
}

// ceiling is serial work with its time for each request.
type ceiling struct {
	serialWork
	seconds float64
}

// lowestCeilings returns the costliest work of each name on any node, lowest ceiling first. removed has each node's
// versions that MVCC GC removed.
func lowestCeilings(nodes [][]cpuSample, requests float64, removed []float64) []ceiling {
	worst := map[string]ceiling{}
	for node, samples := range nodes {
		for _, w := range findSerialWork(samples) {
			count := requests
			if w.perVersion {
				count = removed[node]
			}
			if each := w.busy.Seconds() / count; count > 0 && each > worst[w.name].seconds {
				worst[w.name] = ceiling{w, each}
			}
		}
	}
	return slices.SortedFunc(maps.Values(worst), func(a, b ceiling) int { return cmp.Or(cmp.Compare(b.seconds, a.seconds), cmp.Compare(a.name, b.name)) })
}
