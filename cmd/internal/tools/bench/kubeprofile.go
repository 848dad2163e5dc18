package bench

import (
	"math"
	"math/rand/v2"
	"slices"
	"time"
)

// KubeProfile is a mix of writes and their sizes. docs/bench/README.md gives the sources.
type KubeProfile string

const (
	// ChurnProfile replaces pods quickly, lists them, and has small incompressible objects.
	ChurnProfile KubeProfile = "churn"
	// RealisticProfile follows a public measurement of 25,000 simulated nodes.
	RealisticProfile KubeProfile = "realistic"
	// LargePodsProfile follows Kubernetes' write-throughput test, which only patches pods.
	LargePodsProfile KubeProfile = "large-pods"
)

// The write-throughput test has ten watchers, and by default patches each pod every ten seconds.
const (
	largePodBytes    = 30_000
	largePodWatchers = 10
	largePodInterval = 10 * time.Second
)

// Percentages of the realistic profile's writes.
const leaseShare, statusShare, podShare, eventShare = 87, 8, 3, 2

// Object sizes in bytes.
var (
	churnBytes     = [resourceCount]int{kubeEvents: 700, kubeLeases: 500, kubeNodes: 6 << 10, kubePods: 4 << 10}
	realisticBytes = [resourceCount]int{kubeEvents: 950, kubeLeases: 870, kubeNodes: 55_000, kubePods: 9_600}
)

// watchers returns the number of watches of a kind.
func (o *KubeOptions) watchers(r resource) int {
	switch {
	case o.Profile != LargePodsProfile:
		return apiServers
	case r == kubePods:
		return largePodWatchers
	}
	return 0
}

func (o *KubeOptions) size(r resource) int {
	if o.Profile == LargePodsProfile && r == kubePods {
		return largePodBytes
	}
	if o.Profile == RealisticProfile {
		return realisticBytes[r]
	}
	return churnBytes[r]
}

// requests returns the profile's sources, apart from compactions.
func (t *trial) requests() []*source {
	o := &t.opts
	nodes := t.nodes
	if t.cycles != nil {
		nodes = t.cycles.Nodes // fewer objects take their writes
	}
	perNode := func(n float64, every time.Duration) pace { return pace{n * float64(nodes) / every.Seconds()} }
	if o.Profile == LargePodsProfile {
		return []*source{{pace: perNode(float64(o.PodsPerNode), largePodInterval), writes: 1, send: t.updater(kubePods, opPodUpdate)}}
	}
	if o.Profile == RealisticProfile {
		share := func(percent float64) pace { return perNode(percent/leaseShare, leaseInterval) }
		return []*source{
			{pace: share(leaseShare), writes: 1, send: t.updater(kubeLeases, opLease)},
			{pace: share(statusShare), writes: 1, send: t.updater(kubeNodes, opStatus)},
			{pace: share(podShare), writes: 1, send: t.updater(kubePods, opPodUpdate)},
			{pace: share(eventShare), writes: 1, send: t.createEvent},
		}
	}
	for i := range t.lists {
		t.lists[i].from = o.key(kubePods, o.count(kubePods, t.nodes)*i/apiServers, 0)
	}
	return []*source{
		{pace: perNode(1, leaseInterval), writes: 1, send: t.updater(kubeLeases, opLease)},
		{pace: perNode(1, statusInterval), writes: 1, send: t.updater(kubeNodes, opStatus)},
		{pace: perNode(1, o.PodChurn), writes: 2, send: t.replacePod},
		{pace: perNode(updatesPerPod, o.PodChurn), writes: 1, send: t.updater(kubePods, opPodUpdate)},
		{pace: perNode(eventsPerPod, o.PodChurn), writes: 1, send: t.createEvent},
		// The offset gives even a short trial a measured page.
		{pace: perNode(apiServers*float64(o.PodsPerNode)/listPage, listInterval), send: t.listPods, offset: o.WarmUp},
	}
}

// Of every fieldBytes of a compressible object, uniqueBytes are its own, like UIDs, hashes and times.
const fieldBytes, uniqueBytes = 128, 32

// valueSource makes the values of one kind and size. It is safe for concurrent use.
type valueSource struct {
	size     int
	noise    []byte
	template []byte // nil for incompressible values
}

// newValueSource takes random bytes. Compressible values share a template whose phrases repeat, some of them often. The
// number of phrases makes a single value compress as a Kubernetes object of its size does.
func newValueSource(size int, compressible bool, noise []byte) valueSource {
	v := valueSource{size: size, noise: noise}
	if !compressible {
		return v
	}
	const phrases, phraseBytes, letters = 300, 16, `eeettaaoinnsrrlcdpmu/.-:"{}fghkvyb`
	rng := rand.New(rand.NewPCG(uint64(size), 0))
	text := make([]byte, phrases*phraseBytes)
	for i := range text {
		if text[i] = letters[rng.IntN(len(letters))]; i%phraseBytes == 0 {
			text[i] = byte(rng.Uint32()) // a protobuf tag
		}
	}
	for len(v.template) < size {
		phrase := int(math.Pow(phrases, rng.Float64())) - 1
		v.template = append(v.template, text[phrase*phraseBytes:][:phraseBytes]...)
	}
	return v
}

func (v valueSource) next() []byte {
	noise := v.noise[rand.IntN(len(v.noise)-v.size):][:v.size]
	if v.template == nil {
		return slices.Clone(noise)
	}
	value := slices.Clone(v.template[:v.size])
	for field := 0; field < v.size; field += fieldBytes {
		for i := field; i < min(field+uniqueBytes, v.size); i++ {
			value[i] = "0123456789abcdef"[noise[i]&15]
		}
	}
	return value
}
