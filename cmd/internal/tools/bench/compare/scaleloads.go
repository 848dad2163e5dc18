package compare

import (
	"context"
	"slices"
	"time"

	"braid/cmd/internal/tools/bench"
)

// Names of the loads that others refer to.
const (
	loadIdle    = "idle"
	loadPut     = "put"
	loadGet     = "get"
	loadTable   = "table" // all loads but those above
	loadBarePut = "bare-put"
	loadBareGet = "bare-get"
)

// ScaleLoads is a choice of loads by name. None stands for put and get.
type ScaleLoads []string

func (l ScaleLoads) has(load string) bool {
	if len(l) == 0 {
		return load == loadPut || load == loadGet
	}
	return slices.Contains(l, load)
}

// among returns the chosen ones of these loads.
func (l ScaleLoads) among(loads []scaleLoad) []scaleLoad {
	return slices.DeleteFunc(slices.Clone(loads), func(s scaleLoad) bool { return !l.has(s.name) && !(s.inTable() && l.has(loadTable)) })
}

// HasRates reports whether the loads include requests, whose rates can be plotted.
func (l ScaleLoads) HasRates() bool { return len(l.among(scaleLoads())) > 0 }

const (
	scaleValueSize = 256
	// scaleReadStep makes gets read every twentieth key, because writing all keys first takes minutes.
	scaleReadStep = 20

	tablePrefix = "/registry/"
	tableDigits = 10 // for any number of keys that the options allow

	quietWatches, narrowWatches, wideWatches = 200, 2000, 3

	// tableKubeNodes exceeds the concurrent writes on nine nodes, so that they seldom wait for the same object.
	tableKubeNodes = 2000
	tableLargePods = 10_000
	tableListKeys  = 20_000

	// revokedTTL outlasts any request, and expiringTTL the time from a grant to its put on a saturated cluster.
	revokedTTL, expiringTTL = 600, 3

	// Writes per second at which the delays are measured without saturation.
	kubeSteadyRate, largePodsSteadyRate = 200, 50
	steadyWarmUp                        = 500 * time.Millisecond
)

// scaleGroup is a set of loads that share a cluster, because they write the same keys.
type scaleGroup struct {
	idle  bool                                   // begins with the load idle
	fill  func(*scaleRun, context.Context) error // optional
	loads []scaleLoad
}

// scaleLoad is one row of the report.
type scaleLoad struct {
	name    string
	request string // what its rate counts
	// reference, if not empty, is the load with whose speed-up its own is compared.
	reference string
	// clientShare divides the number of clients for expensive requests, which would otherwise wait for many seconds.
	clientShare int
	warmUp      time.Duration // beyond the usual
	// fill, if not nil, runs before the load, and so on the layout that the earlier ones left.
	fill func(*scaleRun, context.Context) error
	send scaleSender
	// steady, if not nil, measures the delays at a fixed rate.
	steady scaleSender
}

func (l scaleLoad) inTable() bool { return l.name != loadPut && l.name != loadGet }

type scaleSender func(*scaleRun, context.Context, bench.Options, bench.Observer) (scaleSample, error)

// scaleSample is what the clients saw of one run.
type scaleSample struct {
	requests bench.KindReport
	failed   int64
	errors   map[string]int64 // by text
	delays   *bench.KubeDelays
}

// scaleGroups lists the loads in the order in which they run. The first load of a cluster spreads its regions.
var scaleGroups = []scaleGroup{
	{idle: true, loads: []scaleLoad{
		{name: loadPut, request: "put", clientShare: 1, send: sendMix(loadPut, plainKeys)},
		{name: loadGet, request: "get", clientShare: 1, send: sendMix(loadGet, plainReadKeys), fill: fillWith(plainReadKeys)},
	}},
	{fill: fillWith(readKeys), loads: []scaleLoad{
		{name: loadBarePut, request: "put", reference: loadBarePut, clientShare: 1, send: sendMix(loadPut, writtenKeys)},
		watchedLoad("quiet-watches", bench.QuietWatches, quietWatches),
		watchedLoad("narrow-watches", bench.NarrowWatches, narrowWatches),
		watchedLoad("wide-watches", bench.WideWatches, wideWatches),
		{name: loadBareGet, request: "get", reference: loadBareGet, clientShare: 1, send: sendMix(loadGet, readKeys)},
	}},
	{fill: fillKubernetes(bench.RealisticProfile, tableKubeNodes), loads: []scaleLoad{
		kubeLoad("kubernetes", false, 4, kubeSteadyRate),
		kubeLoad("kubernetes-busy", false, 2, kubeSteadyRate),
	}},
	// The scheduler finds another layout for clients on few nodes.
	{fill: fillKubernetes(bench.RealisticProfile, tableKubeNodes), loads: []scaleLoad{
		kubeLoad("kubernetes-pinned", true, 4, kubeSteadyRate),
	}},
	{fill: fillKubernetes(bench.LargePodsProfile, tableLargePods), loads: []scaleLoad{
		kubeLoad("kubernetes-large-pods", false, 30, largePodsSteadyRate),
	}},
	{loads: []scaleLoad{
		{name: "lease-revoke", request: "lease", reference: loadBarePut, clientShare: 4, send: sendLoad(revokedLeases)},
		{name: "lease-expire", request: "lease", reference: loadBarePut, clientShare: 6, send: sendExpiring, warmUp: expiringTTL * time.Second},
	}},
	{fill: fillWith(listedKeys), loads: []scaleLoad{
		{name: "list", request: "page", reference: loadBareGet, clientShare: 30, send: sendLoad(lists)},
	}},
}

func scaleLoads() (loads []scaleLoad) {
	for _, g := range scaleGroups {
		loads = append(loads, g.loads...)
	}
	return loads
}

func loadNames() (names []string) {
	for _, l := range scaleLoads() {
		names = append(names, l.name)
	}
	return names
}

// plainKeys have no prefix, unlike those of the table.
func plainKeys(o *ScaleOptions) *bench.Keys { return &bench.Keys{Size: 16, Space: o.Keys, Step: 1} }

func plainReadKeys(o *ScaleOptions) *bench.Keys {
	return &bench.Keys{Size: 16, Space: o.Keys / scaleReadStep, Step: scaleReadStep}
}

func tableKeys(dir string, space, step int64) *bench.Keys {
	prefix := tablePrefix + dir
	return &bench.Keys{Prefix: prefix, Size: len(prefix) + tableDigits, Space: space, Step: step}
}

// objects limits a load's number of objects if the key space is small.
func (o *ScaleOptions) objects(most int64) int64 { return min(most, o.Keys/scaleReadStep) }

func writtenKeys(o *ScaleOptions) *bench.Keys { return tableKeys("items/", o.Keys, 1) }
func listedKeys(o *ScaleOptions) *bench.Keys  { return tableKeys("items/", o.objects(tableListKeys), 1) }
func readKeys(o *ScaleOptions) *bench.Keys {
	return tableKeys("items/", o.Keys/scaleReadStep, scaleReadStep)
}

func keyLoad(kind string, keys *bench.Keys) bench.Load {
	return bench.Load{Name: kind, Mix: []bench.Share{one(kind)}, Keys: *keys, ValueSize: scaleValueSize, RangeKeys: 1}
}

func fillWith(keys func(*ScaleOptions) *bench.Keys) func(*scaleRun, context.Context) error {
	return func(t *scaleRun, ctx context.Context) error {
		return bench.Fill(ctx, t.target(), keyLoad(loadPut, keys(t.opts)), t.show)
	}
}

// send runs a load through the load runner.
func (t *scaleRun) send(ctx context.Context, load bench.Load, run bench.Options, observe bench.Observer) (scaleSample, *bench.Report, error) {
	rep, err := bench.Run(ctx, t.target(), load, run, observe)
	if err != nil {
		return scaleSample{}, nil, err
	}
	return scaleSample{requests: rep.Kind(load.Name), failed: rep.Failed(), errors: rep.Errors}, rep, nil
}

// sendLoad describes the load anew for each run, because a workload serves only one.
func sendLoad(load func(*ScaleOptions) bench.Load) scaleSender {
	return func(t *scaleRun, ctx context.Context, run bench.Options, observe bench.Observer) (scaleSample, error) {
		sample, _, err := t.send(ctx, load(t.opts), run, observe)
		return sample, err
	}
}

func sendMix(kind string, keys func(*ScaleOptions) *bench.Keys) scaleSender {
	return sendLoad(func(o *ScaleOptions) bench.Load { return keyLoad(kind, keys(o)) })
}

func workload(w bench.Workload, keys *bench.Keys, ttl int64) bench.Load {
	return bench.Load{Name: "request", Workload: w, Keys: *keys, ValueSize: scaleValueSize, RangeKeys: 1, LeaseTTL: ttl}
}

func watchedLoad(name string, watch func(int) bench.Workload, watches int) scaleLoad {
	send := sendLoad(func(o *ScaleOptions) bench.Load { return workload(watch(watches), writtenKeys(o), 0) })
	return scaleLoad{name: name, request: "put", reference: loadBarePut, clientShare: 1, send: send}
}

func revokedLeases(o *ScaleOptions) bench.Load {
	return workload(bench.RevokedLeases(), writtenKeys(o), revokedTTL)
}

// sendExpiring counts no more leases than expired in the measured time.
func sendExpiring(t *scaleRun, ctx context.Context, run bench.Options, observe bench.Observer) (scaleSample, error) {
	sample, rep, err := t.send(ctx, workload(bench.ExpiringLeases(), writtenKeys(t.opts), expiringTTL), run, observe)
	if err != nil {
		return sample, err
	}
	if expired := rep.Events(); expired.Count < sample.requests.Count {
		sample.requests.Count, sample.requests.PerSecond = expired.Count, expired.PerSecond
	}
	return sample, nil
}

func lists(o *ScaleOptions) bench.Load { return workload(bench.PagedLists(), listedKeys(o), 0) }

// fillKubernetes creates a control plane with one pod per node. It compacts once in each measured time, so that the
// store stops growing and every sample has the same work.
func fillKubernetes(profile bench.KubeProfile, nodes int64) func(*scaleRun, context.Context) error {
	return func(t *scaleRun, ctx context.Context) (err error) {
		o := bench.DefaultKubeOptions()
		o.Profile, o.Nodes, o.PodsPerNode = profile, int(t.opts.objects(nodes)), 1
		o.Prefix, o.Timeout, o.Progress = tablePrefix, callTimeout, t.show
		o.NoPrevKV = true
		t.plane, err = bench.NewControlPlane(t.target(), o)
		if err != nil {
			return err
		}
		return t.plane.Populate(ctx)
	}
}

func kubeLoad(name string, pinned bool, clientShare int, steadyRate float64) scaleLoad {
	at := func(rate float64) scaleSender {
		return func(t *scaleRun, ctx context.Context, run bench.Options, observe bench.Observer) (scaleSample, error) {
			m, err := t.plane.Measure(ctx, bench.KubeRun{Pinned: pinned, Clients: run.Clients, Rate: rate, WarmUp: run.WarmUp, Duration: run.Duration}, observe)
			if err != nil {
				return scaleSample{}, err
			}
			return scaleSample{requests: m.Writes, failed: m.Failed, errors: m.Errors, delays: &m.Delays}, nil
		}
	}
	return scaleLoad{name: name, request: "write", reference: loadBarePut, clientShare: clientShare, send: at(0), steady: at(steadyRate)}
}
