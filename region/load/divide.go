package load

import (
	"bytes"
	"slices"
	"sort"

	"braid/pd/pdpb/statspb"
)

// samplePerPartMin is the fewest sampled requests that justify a part.
const samplePerPartMin = 16

// largeClusterRelief is the relief of writes on nine stores.
const largeClusterRelief = 0.4

// Divide returns ascending keys that divide a sample into about so many equal parts, or why there are none.
//
// Every part must have requests in both the oldest and the newest quarter of the sample. Otherwise the load is
// moving, and one part would soon have all of it and be split again. The split must also gain more than the requests
// that cross its boundaries cost (K6). relief is the share of the busiest store's work that equal parts take off it.
func Divide(sample []Request, parts int, relief float64) *statspb.SplitResponse {
	if relief <= 0 {
		return whyUndivided(sample, parts)
	}
	n, wanted := len(sample), parts
	if parts = min(parts, n/samplePerPartMin); parts < 2 {
		return &statspb.SplitResponse{Outcome: statspb.SplitResponse_NO_KEY}
	}
	all, oldest, newest := sortedKeys(sample), sortedKeys(sample[:n/4]), sortedKeys(sample[n-n/4:])
	var even keyList
	var previous []byte
	for _, key := range all.boundaries(parts) {
		if oldest.divides(previous, key, parts) && newest.divides(previous, key, parts) {
			even, previous = append(even, key), key
		}
	}
	// Only what leaves the largest part relieves the store that leads it.
	pays := func(keys keyList) bool {
		realized := min(1, (1-all.largestPart(keys))/(1-1/float64(wanted)))
		return (1+crossingCost(sample, keys).total())*(1-relief*realized) <= 1
	}
	keys := even
	for _, key := range costliestFirst(sample, even) {
		if pays(keys) {
			return &statspb.SplitResponse{Outcome: statspb.SplitResponse_SPLIT, Keys: keys}
		}
		keys = slices.DeleteFunc(slices.Clone(keys), func(k []byte) bool { return bytes.Equal(k, key) })
	}
	switch median := all[len(all)/2]; {
	case len(even) > 0:
		return spanning(crossingCost(sample, even))
	case 2*crossing(sample, append(bytes.Clone(median), 0)) > n:
		return &statspb.SplitResponse{Outcome: statspb.SplitResponse_SPANNING}
	case all.isHalf(median):
		return &statspb.SplitResponse{Outcome: statspb.SplitResponse_HOT_KEY, Keys: [][]byte{median}}
	}
	return &statspb.SplitResponse{Outcome: statspb.SplitResponse_APPEND_POINT, Keys: [][]byte{newest[len(newest)/2]}}
}

// whyUndivided responds when a split gains nothing. It says so only if a larger cluster could spread the requests.
func whyUndivided(sample []Request, parts int) *statspb.SplitResponse {
	resp := Divide(sample, parts, largeClusterRelief)
	if resp.Outcome != statspb.SplitResponse_SPLIT {
		return resp
	}
	all := sortedKeys(sample)
	if median := all[len(all)/2]; all.isHalf(median) {
		return &statspb.SplitResponse{Outcome: statspb.SplitResponse_HOT_KEY, Keys: [][]byte{median}}
	}
	return &statspb.SplitResponse{Outcome: statspb.SplitResponse_NO_GAIN}
}

func spanning(c cost) *statspb.SplitResponse {
	return &statspb.SplitResponse{Outcome: statspb.SplitResponse_SPANNING, ExtraWork: float32(c.total()), PartsLeases: c.leases > c.keys}
}

func crossing(sample []Request, key []byte) (n int) {
	for _, r := range sample {
		if bytes.Compare(r.First, key) < 0 && bytes.Compare(key, r.Last) <= 0 {
			n++
		}
	}
	return n
}

// keyListMax bounds the memory for a sample of very large requests, and is as exact as a full sample.
const keyListMax = 2 * SampleMax

// keyList is sorted and may repeat keys.
type keyList [][]byte

// sortedKeys repeats each request's key in proportion to its work, so that quantiles divide the load as the scheduler
// counts it. Parts with equally many requests would leave it to split the one with the large values again.
func sortedKeys(sample []Request) keyList {
	var total float64
	for i := range sample {
		total += sample[i].work()
	}
	scale := min(1, keyListMax/total)
	var keys keyList
	var owed float64 // the fractions add up, so that light requests count too
	for i := range sample {
		owed += scale * sample[i].work()
		for ; owed >= 1; owed-- {
			keys = append(keys, sample[i].First)
		}
	}
	slices.SortFunc(keys, bytes.Compare)
	return keys
}

func (l keyList) below(key []byte) int {
	i, _ := slices.BinarySearchFunc(l, key, bytes.Compare)
	return i
}

func (l keyList) through(key []byte) int {
	return sort.Search(len(l), func(i int) bool { return bytes.Compare(l[i], key) > 0 })
}

// isHalf reports whether a key makes up at least half of the list.
func (l keyList) isHalf(key []byte) bool { return 2*(l.through(key)-l.below(key)) >= len(l) }

// boundaries returns the quantiles. A key that fills half a part gets a boundary on both sides.
func (l keyList) boundaries(parts int) (keys [][]byte) {
	for i := 1; i < parts; i++ {
		key := l[i*len(l)/parts]
		keys = append(keys, key)
		if end := l.through(key); end < len(l) && 2*parts*(end-l.below(key)) >= len(l) {
			keys = append(keys, l[end])
		}
	}
	return keys
}

// divides reports whether [previous, key) and the keys from key on each hold a quarter of a part.
func (l keyList) divides(previous, key []byte, parts int) bool {
	at := l.below(key)
	return 4*parts*min(at-l.below(previous), len(l)-at) >= len(l)
}

// largestPart returns the share of the keys in the largest of the parts that ascending boundaries make.
func (l keyList) largestPart(boundaries keyList) float64 {
	largest, start := 0, 0
	for _, key := range boundaries {
		end := l.below(key)
		largest, start = max(largest, end-start), end
	}
	return float64(max(largest, len(l)-start)) / float64(len(l))
}
