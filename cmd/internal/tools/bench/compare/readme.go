package compare

import (
	"cmp"
	"context"
	"fmt"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/internal/tools/bench"
)

// Readme is the default suite. It has the summary's measurements with small values, and some that the summary lacks.
const Readme = "readme"

const (
	readmeValueSize = 256
	// readmeDurationMin keeps the timed loads meaningful at a small --scale.
	readmeDurationMin = 2 * time.Second
)

func readmeSuite() suite {
	allRanges := inOrder(ranges("range", "ranges of %s keys", 0), ranges("stream", "streams of %s keys", 0), pagedLists)
	return suite{groups: []group{
		{prepare: bulkLoad, stages: []stage{
			{name: "put-latency", about: "puts of one client, at each node", measure: putLatency},
			{name: "puts", about: "puts of 1,000 clients, to all keys and to a cached few", measure: summaryPuts},
			{name: "gets", about: "linearizable and serializable gets", measure: inOrder(summaryGets, serializableGets)},
			{name: "cas", about: "compare-and-put of hot keys", measure: hotCompares},
			{name: "txn", about: "transactions over regions", measure: summaryTxns},
			{name: "kubernetes", about: "lists, gets, compare-and-puts and watches", measure: kubernetesMix},
			{name: "watch", about: "events to watchers", measure: inOrder(watchFanOut, watchLatency)},
			{name: "range", about: "ranges of 10,000 keys", measure: allRanges},
		}},
		{prepare: fill, stages: []stage{
			{name: "count", about: "one repeated (cached) count of many keys, each written once", measure: repeatedCount("written once")},
		}},
		{prepare: fillTenTimes, stages: []stage{
			{name: "count-versions", about: "the same, each written ten times", measure: repeatedCount("written 10 times")},
		}},
		{stages: []stage{{name: "catch-up", about: "a watcher far behind", measure: catchUp}}},
		{space: diskSpace, prepare: bulkLoad, stages: []stage{
			{name: "disk", about: "bytes written to the device by a store that is no longer young", measure: putBytes},
		}},
		{life: fresh, once: true, space: func(p params) int64 { return 2 * p.Keys }, prepare: bulkLoad, stages: []stage{
			{name: "memory", about: "memory with many keys, and restart", measure: inOrder(loadRate, footprint, restartAndRead)},
		}},
	}}
}

// diskSpace is large at any scale, because a young store has no tables to merge, and writes its first 256 MiB of WAL
// twice.
func diskSpace(p params) int64 { return p.count(2_000_000, 1_200_000) }

func fillTenTimes(ctx context.Context, s *side) error {
	for range 10 {
		if err := fill(ctx, s); err != nil {
			return err
		}
	}
	return nil
}

func putLatency(ctx context.Context, s *side) ([]value, error) {
	rate, err := s.atEachNode(ctx, s.job(s.load("put"), 1, 0.005), sectionUncached, "puts, one client")
	if err != nil {
		return nil, err
	}
	return []value{{section: sectionLatency, name: "mean put latency, one client", unit: "ms", value: 1000 / rate.value, headline: true}, rate}, nil
}

func serializableGets(ctx context.Context, s *side) ([]value, error) {
	r, err := s.complete(ctx, s.job(s.load("get-serializable"), 1000, 0.1))
	if err != nil {
		return nil, err
	}
	return []value{r.throughput(sectionUncached, "serializable gets, 1,000 clients", 1.1)}, nil
}

// hotCompares updates 16 keys that lie in all regions.
func hotCompares(ctx context.Context, s *side) ([]value, error) {
	l := s.load("cas")
	l.Keys.Space, l.Keys.Step, l.RangeKeys = 16, s.space/16, 1
	r, err := s.send(ctx, l, s.options(200, s.Duration/2))
	if err != nil {
		return nil, err
	}
	return []value{
		r.throughput(sectionCached, "compare-and-put, 16 hot keys, 200 clients", 1.2),
		{section: sectionCached, name: "of them successful", unit: "/s", value: r.Kind("cas").PerSecond, higher: true},
		{section: sectionLatency, name: "compare-and-put p99", unit: "ms", value: r.Kind("cas").Latency.P99},
	}, nil
}

// kubernetesMix resembles an API server that serves no read from its cache.
func kubernetesMix(ctx context.Context, s *side) ([]value, error) {
	l := s.load("get")
	l.Mix = []bench.Share{{Kind: "list", Weight: 2}, {Kind: "get", Weight: 58}, {Kind: "cas", Weight: 40}}
	l.RangeKeys, l.Watchers, l.WatchParts, l.RetryConflicts = 500, 200, 20, true
	r, err := s.send(ctx, l, s.options(100, s.Duration))
	if err != nil {
		return nil, err
	}
	return []value{
		r.throughput(sectionUncached, "Kubernetes mix, 200 watches", 1.2),
		{section: sectionUncached, name: "successful updates in the mix", unit: "/s", value: r.Kind("cas").PerSecond, higher: true},
		r.cpuPer("request of the mix", r.count()),
	}, nil
}

func watchFanOut(ctx context.Context, s *side) ([]value, error) {
	l, o := s.load("put"), s.options(200, s.Duration/2)
	l.Watchers, o.Rate = 1000, 20
	r, err := s.send(ctx, l, o)
	if err != nil {
		return nil, err
	}
	events := r.Kind("watch event")
	return []value{
		{section: sectionCached, name: "events to 1,000 watchers", unit: "/s", value: events.PerSecond, higher: true, failed: r.Failed()},
		r.cpuPer("event to 1,000 watchers", events.Count),
	}, nil
}

func catchUp(ctx context.Context, s *side) ([]value, error) {
	behind := s.count(500_000, 5_000)
	o := bench.Options{Clients: 256, Connections: 16, Rate: 500, WarmUp: time.Second, Duration: 2 * time.Minute, Timeout: callTimeout}
	r, err := bench.CatchUp(ctx, s.target(), s.load("put"), o, behind, bench.Observer{Progress: s.show})
	if err := cmp.Or(ctx.Err(), err); err != nil {
		return nil, err
	}
	rise := 0.0
	if before := r.Kind("put before").Latency.P99; before > 0 {
		rise = r.Kind("put meanwhile").Latency.P99 / before
	}
	return []value{
		{section: sectionLatency, name: fmt.Sprintf("a watcher catches up with %d revisions", behind), unit: "s", value: r.Figure(bench.CatchUpTime), failed: r.Failed()},
		{section: sectionLatency, name: "put p99 meanwhile, as a multiple of before", unit: "×", value: rise},
	}, nil
}

// putBytes sends enough puts for LSM compactions to fall into the measurement.
func putBytes(ctx context.Context, s *side) ([]value, error) {
	j := job{target: s.target(), load: s.load("put"), clients: 1000, requests: s.count(2_000_000, 100_000)}
	if _, err := s.write(ctx, j, 1); err != nil {
		return nil, err
	}
	return deviceBytes(ctx, s)
}

func restartAndRead(ctx context.Context, s *side) ([]value, error) {
	return s.recovery(ctx, "the first read", func(ctx context.Context, conns []*clientv3.Client) error {
		keys := s.load("get").Keys
		_, err := conns[0].Get(ctx, keys.Key(0))
		return err
	})
}
