package compare

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/dustin/go-humanize"
	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"

	"braid/cmd/internal/tools/bench"
)

// Summary is the suite of the published table. docs/bench/README.md describes its method.
const Summary = "summary"

const (
	sectionRealistic  = "Kubernetes control plane, realistic profile"
	sectionKubernetes = "Kubernetes control plane"
	sectionUncached   = "throughput over all keys (higher is better)"
	sectionCached     = "throughput within the caches (higher is better)"
	sectionLatency    = "latency (lower is better)"
	sectionCost       = "cost (lower is better)"

	unitCount = "count"
	// backgroundRate is the puts per second beside counts and watches.
	backgroundRate = 1000
)

var sectionOrder = []string{sectionRealistic, sectionKubernetes, sectionUncached, sectionCached, sectionCloud, sectionLatency, sectionCost}

func summarySuite() suite {
	// Reads follow the writes, so that they do not see a freshly loaded store. Light loads follow a restart, so that
	// the background work of heavy writes does not delay them.
	stages := []stage{
		{name: "puts", about: "puts of 1,000 clients, to all keys and to a cached few", measure: summaryPuts},
		{name: "txn", about: "transactions over regions", measure: summaryTxns},
		{name: "disk", about: "bytes that the stages puts and txn wrote to the device", passive: true, measure: deviceBytes},
		{name: "gets", about: "linearizable gets of 1,000 clients, of all keys and of a cached few, and of 16 clients", measure: summaryGets},
		{name: "list", about: "paged lists", measure: pagedLists},
		{name: "count", about: "counts of new ranges during writes, and one repeated count", measure: inOrder(newCounts, repeatedCount("no writes"))},
		{name: "memory", about: "memory and regions after the stages above", passive: true, measure: footprint},
		{name: "start", about: "bulk load, and restart after kill -9", restarted: true, measure: inOrder(restartTime, loadRate)},
		{name: "first-gets", about: "linearizable gets of 1,000 clients, of all keys, without a warm-up", restarted: true, measure: firstGets},
		{name: "latency", about: "puts and gets of one client, at each node, and puts of 16", restarted: true, measure: loneClient},
		{name: "watch", about: "watch latency at 1,000 puts/s", restarted: true, measure: watchLatency},
		{name: "first-count", about: "counts of keys that no count or list has covered, during writes", restarted: true, measure: firstCounts},
	}
	return suite{data: params.summaryData, groups: []group{
		kubernetesGroup("kubernetes-realistic", bench.RealisticProfile, largestRealisticCluster),
		kubernetesGroup("kubernetes", bench.ChurnProfile, largestChurnCluster),
		{prepare: bulkLoad, stages: stages},
		cloudGroup(),
	}}
}

// summaryData describes the sizes. The picture shows the first line.
func (p params) summaryData() string {
	compactions := "two compactions"
	if p.Kube.CompactOnce {
		compactions = "one compaction of that much history"
	}
	text := fmt.Sprintf("%s keys with %s-byte random values in %d regions; Kubernetes runs on its own data.\n"+
		"All systems keep running, and take turns at each stage.\n"+
		"Puts, gets, transactions and lists send a fixed number of requests; counts and watches last %s.\n"+
		"The cloud rows use %s keys, and add %s to every sync and %s to a round trip between peers.\n"+
		"Kubernetes trials of the churn profile last at least %s with %s. Searches stop within %.3g%%.",
		commas(p.Keys), commas(int64(p.ValueSize)), p.Regions, p.Duration/2, commas(cloudSpace(p)), p.Cloud.Sync, p.Cloud.RoundTrip, p.Kube.Duration, compactions, 100*p.Kube.Precision)
	if p.Kube.Duration < fairTrialMin {
		text += "\nTrials this short favour Braid: they may end before it removes compacted versions."
	}
	return text + "\n" + p.Trials.String()
}

func commas(n int64) string { return humanize.Comma(n) }

// cached is a load of few enough keys, from all regions, that a warm-up brings them into every cache.
func (s *side) cached(kind string) bench.Load {
	l := s.load(kind)
	l.Keys.Space, l.Keys.Step = keysMin, s.space/keysMin
	return l
}

// throughput is a row of successful requests per second. A row with a goal is in the picture.
func (r *result) throughput(section, name string, goal float64) value {
	return value{section: section, name: name, unit: "/s", value: r.perSecond(), higher: true, goal: goal, headline: goal > 0,
		failed: r.Failed(), generatorLimited: r.generatorCPU > r.cpu, reads: r.reads}
}

// saturated gives the throughput, p99 and CPU of a load over all keys.
func (r *result) saturated(request, name string, goal float64) []value {
	return []value{
		r.throughput(sectionUncached, name, goal),
		{section: sectionLatency, name: fmt.Sprintf("%s p99, %s clients", request, commas(int64(r.Clients))), unit: "ms", value: r.Kinds[0].Latency.P99, reads: r.reads},
		r.cpuPer(request, r.count()),
	}
}

// cpuPer is a row of the servers' CPU time for each of n.
func (r *result) cpuPer(what string, n int64) value {
	return value{section: sectionCost, name: "server CPU per " + what, unit: "µs", value: r.cpuMicros(n), reads: r.reads}
}

func fill(ctx context.Context, s *side) error {
	_, _, err := s.fillNoting(ctx, s.load("put"))
	return err
}

// fillNoting writes each key of a load once, and notes each quarter.
func (s *side) fillNoting(ctx context.Context, l bench.Load) (took time.Duration, retries int64, err error) {
	began, noted := time.Now(), 0.0
	err = bench.Fill(ctx, s.target(), l, func(p bench.Progress) {
		s.show(p)
		retries += p.Failed
		if p.Done >= noted+0.25 {
			noted += 0.25
			s.note(fmt.Sprintf("%.0f%% loaded, %d retries", 100*noted, retries))
		}
	})
	return time.Since(began), retries, err
}

func bulkLoad(ctx context.Context, s *side) error {
	before := s.readCounter()
	took, retries, err := s.fillNoting(ctx, s.load("put"))
	if err != nil {
		return err
	}
	v := value{section: sectionUncached, name: "keys loaded in bulk (one run)", unit: "/s", higher: true,
		value: float64(s.space) / took.Seconds(), failed: retries, reads: s.readCounter().since(before)}
	// etcd replays up to 10,000 entries at a restart and keeps them in memory. They should not be bulk transactions.
	o := s.options(500, 0)
	o.Count = min(12_000, s.space/10)
	r, err := s.send(ctx, s.load("put"), o)
	if err != nil {
		return err
	}
	v.failed += r.Failed()
	s.loaded = []value{v}
	return s.settle(ctx, longSettle*s.Settle)
}

func restartTime(_ context.Context, s *side) ([]value, error) {
	return []value{{section: sectionCost, name: "restart of all nodes after kill -9", unit: "s", value: s.turn.restart.Seconds(), reads: s.turn.restartReads}}, nil
}

// loadRate reports the bulk load, in the first round only.
func loadRate(_ context.Context, s *side) ([]value, error) {
	values := s.loaded
	s.loaded = nil
	return values, nil
}

func loneClient(ctx context.Context, s *side) ([]value, error) {
	get, err := s.atEachNode(ctx, s.job(s.load("get"), 1, 0.001), sectionUncached, "linearizable gets, one client")
	if err != nil {
		return nil, err
	}
	put, err := s.atEachNode(ctx, s.job(s.load("put"), 1, 0.001), sectionUncached, "puts, one client")
	if err != nil {
		return nil, err
	}
	put.goal, put.headline = 1, true
	few, err := s.complete(ctx, s.job(s.load("put"), 16, 0.02))
	if err != nil {
		return nil, err
	}
	return []value{put, get, few.throughput(sectionUncached, "puts, 16 clients", 1.2)}, nil
}

func watchLatency(ctx context.Context, s *side) ([]value, error) {
	l, o := s.load("put"), s.options(100, s.Duration/2)
	l.Watchers, l.WatchParts, o.Rate, o.Clients = 100, 100, backgroundRate, backgroundRate
	r, err := s.send(ctx, l, o)
	if err != nil {
		return nil, err
	}
	lag := r.Kind("watch event").Latency
	if lag.Max == 0 {
		return nil, errors.New("no event arrived in time")
	}
	return []value{
		{section: sectionLatency, name: "watch latency p50 at 1,000 puts/s", unit: "ms", value: lag.P50, failed: r.Failed() + r.Unsent, headline: true},
		{section: sectionLatency, name: "watch latency p99 at 1,000 puts/s", unit: "ms", value: lag.P99},
	}, nil
}

// write completes a job and accounts for its bytes. Revisions count its requests, warm-up included.
func (s *side) write(ctx context.Context, j job, keysPerRequest int) (r *result, err error) {
	before, err := s.revision(ctx)
	if err != nil {
		return nil, err
	}
	if err := s.countDeviceBytes(func() error {
		r, err = s.complete(ctx, j)
		if err != nil {
			return err
		}
		return s.settle(ctx, longSettle*s.Settle)
	}); err != nil {
		return nil, err
	}
	after, err := s.revision(ctx)
	if err != nil {
		return nil, err
	}
	s.turn.payloadBytes += (after - before) * int64(keysPerRequest*(j.load.Keys.Size+j.load.ValueSize))
	return r, nil
}

func summaryPuts(ctx context.Context, s *side) ([]value, error) {
	j := s.job(s.cached("put"), 1000, 0.04)
	j.warmUp = j.requests / 2 // a load after idle time grows heaps and stacks
	few, err := s.write(ctx, j, 1)
	if err != nil {
		return nil, err
	}
	j = s.job(s.load("put"), 1000, 0.2)
	j.warmUp = 0
	all, err := s.write(ctx, j, 1)
	if err != nil {
		return nil, err
	}
	memory, err := s.anonymousMemory("memory per node after the puts")
	if err != nil {
		return nil, err
	}
	return append(all.saturated("put", "puts, 1,000 clients", 1.5), few.throughput(sectionCached, "puts to 1,000 keys, 1,000 clients", 0), memory), nil
}

// crossRegion is a load of transactions over several regions.
func (s *side) crossRegion() bench.Load {
	l := s.load("txn")
	l.TxnKeys, l.TxnParts = 10, 5
	return l
}

func (s *side) crossRegionName() string {
	l := s.crossRegion()
	return fmt.Sprintf("transactions of %d puts over %d regions", l.TxnKeys, min(l.TxnParts, s.Regions))
}

func summaryTxns(ctx context.Context, s *side) ([]value, error) {
	l := s.crossRegion()
	r, err := s.write(ctx, s.job(l, 100, 0.015), l.TxnKeys)
	if err != nil {
		return nil, err
	}
	return r.saturated("transaction", s.crossRegionName()+", 100 clients", 1.1), nil
}

// deviceBytes reports the round's writes. They flush about as much of earlier writes as they leave in memory.
func deviceBytes(_ context.Context, s *side) ([]value, error) {
	if s.turn.deviceErr != nil {
		return nil, s.turn.deviceErr
	}
	if s.turn.payloadBytes == 0 {
		return nil, errors.New("nothing was written: run the stage puts or txn too")
	}
	return []value{{section: sectionCost, name: "bytes written to the device per byte put", unit: "B", headline: true,
		value: float64(s.turn.deviceBytes) / float64(s.turn.payloadBytes)}}, nil
}

func summaryGets(ctx context.Context, s *side) ([]value, error) {
	few, err := s.complete(ctx, s.job(s.cached("get"), 1000, 0.1))
	if err != nil {
		return nil, err
	}
	j := s.job(s.load("get"), 1000, 0.1)
	j.warmUp = j.requests // refills a block cache, from which LSM compaction drops what it rewrites
	all, err := s.complete(ctx, j)
	if err != nil {
		return nil, err
	}
	memory, err := s.anonymousMemory("memory per node after the gets")
	if err != nil {
		return nil, err
	}
	light, err := s.complete(ctx, s.job(s.load("get"), 16, 0.015))
	if err != nil {
		return nil, err
	}
	return append(all.saturated("get", "linearizable gets, 1,000 clients", 1.2), light.throughput(sectionUncached, "linearizable gets, 16 clients", 0),
		few.throughput(sectionCached, "linearizable gets of 1,000 keys, 1,000 clients", 1.2), memory), nil
}

// firstGets meets the empty caches of a restart.
func firstGets(ctx context.Context, s *side) ([]value, error) {
	j := s.job(s.load("get"), 1000, 0.1)
	j.warmUp = 0
	r, err := s.complete(ctx, j)
	if err != nil {
		return nil, err
	}
	return r.saturated("first get", "first linearizable gets after a restart, 1,000 clients", 1), nil
}

var pagedLists = ranges("list", "lists of %s keys in pages of 500", 2)

// ranges reads 10,000 keys at a time with a kind of request. name has a verb for that number.
func ranges(kind, name string, goal float64) measurement {
	return func(ctx context.Context, s *side) ([]value, error) {
		l := s.load(kind)
		l.RangeKeys, l.Page = min(10_000, s.space/10), 500
		r, err := s.complete(ctx, s.job(l, 4, 0.0001))
		if err != nil {
			return nil, err
		}
		return []value{r.throughput(sectionUncached, fmt.Sprintf(name, commas(l.RangeKeys))+", 4 clients", goal)}, nil
	}
}

// firstCounts misses Braid's key count cache, which is empty after the restart. Each node counts other keys, once.
func firstCounts(ctx context.Context, s *side) ([]value, error) {
	conns, err := s.dial(ctx, s.nodes)
	if err != nil {
		return nil, err
	}
	defer bench.CloseAll(conns)
	keys, size := s.load("count").Keys, s.space/5
	var took time.Duration
	writes, err := s.duringPuts(ctx, s.backgroundPuts(s.Duration/6), func() error {
		ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
		defer cancel()
		began := time.Now()
		for i, conn := range conns {
			first := int64(i) * size
			resp, err := conn.Get(ctx, keys.Key(first), clientv3.WithRange(keys.Key(first+size)), clientv3.WithCountOnly())
			if err != nil {
				return err
			}
			if resp.Count != size {
				return fmt.Errorf("counted %d keys instead of %d", resp.Count, size)
			}
		}
		took = time.Since(began)
		return nil
	})
	if err := cmp.Or(err, ctx.Err()); err != nil {
		return nil, err
	}
	return []value{{section: sectionUncached, name: fmt.Sprintf("first counts of %s keys during writes", commas(size)), unit: "/s",
		value: float64(len(conns)) / took.Seconds(), higher: true, goal: 1, headline: true, failed: writes.Failed()}}, nil
}

// newCounts draws new bounds for each count, but earlier counts have covered most keys between them.
func newCounts(ctx context.Context, s *side) (values []value, err error) {
	l := s.load("count")
	writes, err := s.duringPuts(ctx, s.backgroundPuts(0), func() error {
		for _, c := range []struct {
			keys int64
			goal float64
		}{{s.space / 5, 1}, {s.space / 100, 0}} {
			l.RangeKeys = c.keys
			r, err := s.send(ctx, l, s.options(s.nodes, s.Duration/2))
			if err != nil {
				return err
			}
			values = append(values, r.throughput(sectionCached, fmt.Sprintf("cached counts of a new range of %s keys during writes", commas(c.keys)), c.goal))
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return append(values, value{section: sectionLatency, name: "put p99 at 1,000 puts/s during counts", unit: "ms", value: writes.Kind("put").Latency.P99, failed: writes.Failed()}), nil
}

// repeatedCount counts all keys again and again. detail ends the name of its row.
func repeatedCount(detail string) measurement {
	return func(ctx context.Context, s *side) ([]value, error) {
		l := s.load("count")
		l.RangeKeys = s.space
		r, err := s.send(ctx, l, s.options(s.nodes, s.Duration/2))
		if err != nil {
			return nil, err
		}
		return []value{r.throughput(sectionCached, fmt.Sprintf("the same count of %s keys, %s", commas(s.space), detail), 0)}, nil
	}
}

func (s *side) backgroundPuts(warmUp time.Duration) bench.Options {
	o := s.options(100, 0)
	o.Clients = backgroundRate // keeps the rate up to a second of latency
	o.Rate, o.WarmUp = backgroundRate, warmUp
	return o
}

// duringPuts measures puts for as long as work runs.
func (s *side) duringPuts(ctx context.Context, o bench.Options, work func() error) (*bench.Report, error) {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	o.Duration = 24 * time.Hour
	var worker errgroup.Group
	rep, err := bench.Run(ctx, s.target(), s.load("put"), o, bench.Observer{Begin: func() error {
		worker.Go(func() error { defer stop(); return work() })
		return nil
	}})
	return rep, errors.Join(err, worker.Wait())
}

// anonymousMemory is a row with the nodes' mean memory, without file pages.
func (s *side) anonymousMemory(name string) (value, error) {
	u, err := s.usage()
	return value{section: sectionCost, name: name, unit: "MiB", value: u.anonymous / float64(s.nodes)}, err
}

// footprint reports anonymous memory first: etcd's RSS includes its mapped database, while Braid's
// excludes the page cache that it reads through.
func footprint(ctx context.Context, s *side) ([]value, error) {
	u, err := s.usage()
	if err != nil {
		return nil, err
	}
	values := []value{
		{section: sectionCost, name: "memory per node, without file pages", unit: "MiB", value: u.anonymous / float64(s.nodes), headline: true},
		{section: sectionCost, name: "peak RSS per node, with mapped files", unit: "MiB", value: u.peakRSS / float64(s.nodes)},
	}
	if s.system.Name != Multi {
		return values, nil
	}
	regions, err := s.regions(ctx)
	if err != nil {
		return values, err
	}
	return append(values, value{section: sectionCost, name: "regions at the end of a round", unit: unitCount, value: float64(len(regions))}), nil
}
