package restore

import (
	"bytes"
	"fmt"
	"slices"

	"braid/pd/pdpb"
	"braid/pd/placement"
)

// addSplitKeys adds an operator's ascending boundaries. A change of the layout changes the id, so that members that
// were given different keys refuse each other.
func (r *Restored) addSplitKeys(keys [][]byte) {
	all, auto := r.withSplitKeys(keys)
	if len(all) == len(r.SplitKeys) && len(auto) == len(r.AutoSplitKeys) {
		return
	}
	r.distinguish(fmt.Sprintf("%x %x", all, auto))
	r.SplitKeys, r.AutoSplitKeys = all, auto
}

// withSplitKeys returns SplitKeys and AutoSplitKeys as they are with an operator's ascending boundaries.
func (r *Restored) withSplitKeys(keys [][]byte) (all, auto [][]byte) {
	all = slices.Concat(r.SplitKeys, keys)
	slices.SortFunc(all, bytes.Compare)
	auto = slices.DeleteFunc(slices.Clone(r.AutoSplitKeys), func(key []byte) bool { return hasKey(keys, key) })
	return slices.CompactFunc(all, bytes.Equal), auto
}

// Regions returns the first regions of the cluster. splitKeys are the node's, and add to the recorded boundaries
// unless those are a recovered cluster's. Members may differ in them: a part of a share stays where the share is.
func (r *Restored) Regions(founders []pdpb.Store, splitKeys [][]byte, replicas int) []pdpb.Descriptor {
	if r.Recovered && len(r.SplitKeys) > 0 {
		splitKeys = nil
	}
	all, auto := r.withSplitKeys(splitKeys)
	regions := placement.InitialRegions(founders, all, replicas)
	for i := range regions {
		regions[i].AutoSplit = hasKey(auto, regions[i].Span.Start)
	}
	if r.Replicas > 0 {
		shares := placement.InitialRegions(founders, r.SplitKeys, r.Replicas)
		for i := range regions {
			regions[i].Peers = slices.Clone(shares[r.rangeOf(regions[i].Span.Start)].Peers)
		}
	}
	return regions
}

// share reports for each range between SplitKeys whether this member gets a replica of it at bootstrap.
func (r *Restored) share() []bool {
	local := slices.Repeat([]bool{true}, len(r.SplitKeys)+1)
	if r.Replicas > 0 {
		for i, d := range placement.InitialRegions(r.Cluster.Founders, r.SplitKeys, r.Replicas) {
			_, local[i] = d.PeerOn(r.Cluster.Self)
		}
	}
	return local
}

// rangeOf returns the index of the range between SplitKeys that contains a key.
func (r *Restored) rangeOf(key []byte) int {
	i, boundary := slices.BinarySearchFunc(r.SplitKeys, key, bytes.Compare)
	if boundary {
		i++
	}
	return i
}

func hasKey(sorted [][]byte, key []byte) bool {
	_, found := slices.BinarySearchFunc(sorted, key, bytes.Compare)
	return found
}
