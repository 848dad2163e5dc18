package restore

import (
	"bytes"
	"fmt"
	"slices"

	"braid/cmd/internal/base/disk/datadir"
	"braid/pd/pdpb"
	"braid/pd/placement"
)

// addSplitKeys adds an operator's ascending boundaries. A change of the layout changes the id, so that members that
// were given different keys refuse each other.
func (res *Result) addSplitKeys(keys [][]byte) {
	all, auto := withSplitKeys(&res.Restored, keys)
	if len(all) == len(res.SplitKeys) && len(auto) == len(res.AutoSplitKeys) {
		return
	}
	res.distinguish(fmt.Sprintf("%x %x", all, auto))
	res.SplitKeys, res.AutoSplitKeys = all, auto
}

// withSplitKeys returns SplitKeys and AutoSplitKeys as they are with an operator's ascending boundaries.
func withSplitKeys(r *datadir.Restored, keys [][]byte) (all, auto [][]byte) {
	all = slices.Concat(r.SplitKeys, keys)
	slices.SortFunc(all, bytes.Compare)
	auto = slices.DeleteFunc(slices.Clone(r.AutoSplitKeys), func(key []byte) bool { return hasKey(keys, key) })
	return slices.CompactFunc(all, bytes.Equal), auto
}

// Regions returns the first regions of the cluster. splitKeys are the node's, and add to the recorded boundaries
// unless those are a recovered cluster's. Members may differ in them: a part of a share stays where the share is.
func Regions(r *datadir.Restored, founders []pdpb.Store, splitKeys [][]byte, replicas int) []pdpb.Descriptor {
	if r.Recovered && len(r.SplitKeys) > 0 {
		splitKeys = nil
	}
	all, auto := withSplitKeys(r, splitKeys)
	regions := placement.InitialRegions(founders, all, replicas)
	for i := range regions {
		regions[i].AutoSplit = hasKey(auto, regions[i].Span.Start)
	}
	if r.Replicas > 0 {
		shares := sharesOf(r, founders)
		for i := range regions {
			regions[i].Peers = slices.Clone(shares[r.RangeOf(regions[i].Span.Start)].Peers)
		}
	}
	return regions
}

func hasKey(sorted [][]byte, key []byte) bool {
	_, found := slices.BinarySearchFunc(sorted, key, bytes.Compare)
	return found
}
