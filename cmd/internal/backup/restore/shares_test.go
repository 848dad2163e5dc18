package restore

import (
	"crypto/rand"
	"fmt"
	"reflect"
	"slices"
	"testing"

	"braid/cmd/internal/backup"
	"braid/cmd/internal/backup/backuppb"
	"braid/cmd/internal/base/disk/datadir"
	"braid/internal/raftid"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/pd/placement"
)

func foundersOf(n int) (founders []pdpb.Store) {
	for i := range n {
		founders = append(founders, pdpb.Store{ID: raftid.StoreID(i + 1)})
	}
	return founders
}

// Dealt by count, the last ranges would all go to the first members.
func TestSharesFollowTheBytes(t *testing.T) {
	const small, large, largeKeys = 8, 4, 10
	header := &backuppb.Header{Revision: 2}
	var versions []*mvcc.Version
	for i := range small + large {
		start := fmt.Sprintf("%02d", i)
		if i > 0 {
			header.SplitKeys = append(header.SplitKeys, []byte(start))
		}
		for k := 0; i >= small && k < largeKeys; k++ {
			versions = append(versions, &mvcc.Version{Key: fmt.Append(nil, start, k), Value: []byte(rand.Text()), Create: 2, Mod: 2, Version: 1})
		}
	}
	source := t.TempDir()
	w, err := backup.Create(source, backup.Options{})
	check(t, err)
	check(t, w.Begin(header))
	for _, v := range versions {
		check(t, w.Key(v))
	}
	_, err = w.Commit()
	check(t, err)
	check(t, w.Close())

	founders := foundersOf(9)
	var keys []int64
	var first *datadir.Restored
	for _, self := range founders {
		dir := t.TempDir()
		res, err := Run(t.Context(), source, dir, Options{Cluster: &datadir.InitialCluster{Self: self.ID, Founders: founders}, Replicas: 3})
		check(t, err)
		keys = append(keys, res.Versions)
		r, err := datadir.ReadRestored(dir)
		check(t, err)
		if first == nil {
			first = r
		}
		if r.ID != first.ID || !reflect.DeepEqual(Regions(r, founders, nil, 3), Regions(first, founders, nil, 3)) {
			t.Errorf("member %d has other regions than the first, or another id", self.ID)
		}
	}
	if slices.Min(keys) != largeKeys || slices.Max(keys) != 2*largeKeys {
		t.Errorf("the members hold %v keys, want one or two ranges of %d each", keys, largeKeys)
	}
}

func TestEqualRangesAreDealtEvenly(t *testing.T) {
	for _, size := range []struct{ founders, replicas int }{{4, 3}, {7, 3}, {9, 3}, {7, 5}, {9, 5}, {13, 7}} {
		founders := foundersOf(size.founders)
		r := &datadir.Restored{SplitKeys: make([][]byte, 99), Origin: datadir.Origin{Replicas: size.replicas}}
		r.Shares = deal(slices.Repeat([]int64{1}, 100), size.founders, size.replicas)
		held, led := make([]int, size.founders), make([]int, size.founders)
		for _, d := range sharesOf(r, founders) {
			led[d.Peers[0].Store-1]++
			for _, p := range d.Peers {
				held[p.Store-1]++
			}
		}
		if slices.Max(held)-slices.Min(held) > 1 || slices.Max(led)-slices.Min(led) > 2 {
			t.Errorf("%+v: the members hold %v ranges, and lead %v", size, held, led)
		}
	}
}

func TestSharesOfAnEarlierRestoreStay(t *testing.T) {
	r, founders := &datadir.Restored{SplitKeys: keyList(letters), Origin: datadir.Origin{Replicas: 3}}, foundersOf(7)
	if got, want := Regions(r, founders, nil, 3), placement.InitialRegions(founders, r.SplitKeys, 3); !reflect.DeepEqual(got, want) {
		t.Errorf("got the regions %v, want %v", got, want)
	}
}
