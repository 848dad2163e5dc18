package restore

import (
	"cmp"
	"fmt"
	"slices"

	"braid/cmd/internal/backup"
	"braid/cmd/internal/base/disk/datadir"
	"braid/internal/raftid"
	"braid/pd/pdpb"
	"braid/pd/placement"
)

// recordOverheadBytes is about what a key takes on disk beyond its part of a backup's compressed file.
const recordOverheadBytes = 32

// divide decides which members hold each range. Every member's restore arrives at the same result, which is part of
// the id, so members that divided the ranges differently refuse each other.
func (res *Result) divide(b *backup.Manifest) {
	if res.Replicas == 0 {
		return
	}
	res.Shares = deal(res.rangeSizes(b), len(res.Cluster.Founders), res.Replicas)
	res.distinguish(fmt.Sprint(res.Shares))
}

// rangeSizes estimates the size of each range between SplitKeys. The parts of one file count as equal.
func (res *Result) rangeSizes(b *backup.Manifest) []int64 {
	sizes := make([]int64, len(res.SplitKeys)+1)
	for i, r := range b.Ranges {
		first, end := res.rangesOfFile(b, i)
		for part := first; part < end; part++ {
			sizes[part] = 1 + (r.Bytes+r.Records*recordOverheadBytes)/int64(end-first)
		}
	}
	return sizes
}

// rangesOfFile returns the indexes of the ranges between SplitKeys that make up a file of the backup.
func (res *Result) rangesOfFile(b *backup.Manifest, file int) (first, end int) {
	end = len(res.SplitKeys) + 1
	if file+1 < len(b.Ranges) {
		end = res.RangeOf(b.Ranges[file+1].Start)
	}
	return res.RangeOf(b.Ranges[file].Start), end
}

// deal gives each range, largest first, to the consecutive founders that hold least so far, and returns the first of
// them for each. Consecutive founders keep the number of members that share regions low.
func deal(sizes []int64, founders, replicas int) []int {
	order := make([]int, len(sizes))
	for i := range order {
		order[i] = i
	}
	slices.SortStableFunc(order, func(a, b int) int { return cmp.Compare(sizes[b], sizes[a]) })

	firsts, held := make([]int, len(sizes)), make([]int64, founders)
	for _, r := range order {
		sums := make([]int64, founders)
		for first := range sums {
			for i := range replicas {
				sums[first] += held[(first+i)%founders]
			}
		}
		firsts[r] = slices.Index(sums, slices.Min(sums))
		for i := range replicas {
			held[(firsts[r]+i)%founders] += sizes[r]
		}
	}
	return firsts
}

// sharesOf returns a region for each range between SplitKeys, whose voters are the members that hold it.
func sharesOf(r *datadir.Restored, founders []pdpb.Store) []pdpb.Descriptor {
	regions := placement.InitialRegions(founders, r.SplitKeys, r.Replicas)
	leads := map[raftid.StoreID]int{}
	for i, first := range r.Shares {
		peers := regions[i].Peers
		for j := range peers {
			peers[j].Store = founders[(first+j)%len(founders)].ID
		}
		// The first voter becomes the leader.
		for j := range peers {
			if leads[peers[j].Store] < leads[peers[0].Store] {
				peers[0].Store, peers[j].Store = peers[j].Store, peers[0].Store
			}
		}
		leads[peers[0].Store]++
	}
	return regions
}

// share reports for each range between SplitKeys whether this member gets a replica of it at bootstrap.
func (res *Result) share() []bool {
	local := slices.Repeat([]bool{true}, len(res.SplitKeys)+1)
	if res.Replicas > 0 {
		for i, d := range sharesOf(&res.Restored, res.Cluster.Founders) {
			_, local[i] = d.PeerOn(res.Cluster.Self)
		}
	}
	return local
}
