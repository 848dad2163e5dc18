package restore

import (
	"crypto/sha256"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"braid/cmd/internal/backup"
	"braid/cmd/internal/backup/backuppb"
	"braid/cmd/internal/base/disk/datadir"
	"braid/mvcc"
	"braid/mvcc/engine"
	"braid/pd/pdpb"
	"braid/region/regionpb"
)

func keyList(s string) (keys [][]byte) {
	for _, key := range strings.Fields(s) {
		keys = append(keys, []byte(key))
	}
	return keys
}

const letters = "a b c d e f g h i j"

// lettersBackup has an operator's boundary at c, and one by size at g. Each key has a lease of its own.
func lettersBackup(t *testing.T) string {
	dir := t.TempDir()
	w, err := backup.Create(dir, backup.Options{RangeBytes: 400})
	check(t, err)
	check(t, w.Begin(&backuppb.Header{Revision: 2, SplitKeys: keyList("c")}))
	for i, key := range keyList(letters) {
		check(t, w.Key(&mvcc.Version{Key: key, Value: make([]byte, 100), Create: 2, Mod: 2, Version: 1, Lease: int64(i + 1)}))
		check(t, w.Lease(int64(i+1), regionpb.LeaseRecord{TTL: 60}))
	}
	_, err = w.Commit()
	check(t, err)
	check(t, w.Close())
	return dir
}

// boundaries marks with ~ those that the scheduler may remove.
func boundaries(regions []pdpb.Descriptor) string {
	var list []string
	for _, d := range regions[1:] {
		list = append(list, map[bool]string{true: "~"}[d.AutoSplit]+string(d.Span.Start))
	}
	return strings.Join(list, " ")
}

func TestSplitKeysAddToABackup(t *testing.T) {
	source := lettersBackup(t)
	b, err := backup.Open(source)
	check(t, err)
	released := sha256.Sum256([]byte(b.Checksum + " 0"))
	ids := map[string]uint64{"c ~g": idOf(released[:])} // as release 0.2 computes it
	for given, want := range map[string]string{"": "c ~g", "c": "c ~g", "g": "c g", "e": "c e ~g", "c e": "c e ~g", "f": "c f ~g"} {
		dir := t.TempDir()
		_, err := Run(t.Context(), source, dir, Options{SplitKeys: keyList(given), KeepRevision: true})
		check(t, err)
		r, err := datadir.ReadRestored(dir)
		check(t, err)
		if got := boundaries(Regions(r, []pdpb.Store{{ID: 1}}, nil, 3)); got != want {
			t.Errorf("with %q: boundaries %q, want %q", given, got, want)
		}
		for layout, id := range ids {
			if (id == r.ID) != (layout == want) {
				t.Errorf("%q has id %x, and %q has id %x", want, r.ID, layout, id)
			}
		}
		ids[want] = r.ID
	}
}

func TestNodeSplitKeysSpareARecoveredLayout(t *testing.T) {
	r := &datadir.Restored{SplitKeys: keyList("c g"), AutoSplitKeys: keyList("g"), Origin: datadir.Origin{Recovered: true}}
	if got := boundaries(Regions(r, []pdpb.Store{{ID: 1}}, keyList("a g"), 3)); got != "c ~g" {
		t.Errorf("boundaries %q", got)
	}
}

// Keys divide files at the restore, and shares at the first start.
func TestSharesMatchTheRegions(t *testing.T) {
	source, founders := lettersBackup(t), []pdpb.Store{{ID: 1}, {ID: 2}, {ID: 3}, {ID: 4}, {ID: 5}}
	for _, self := range founders {
		dir := t.TempDir()
		res, err := Run(t.Context(), source, dir, Options{Cluster: &datadir.InitialCluster{Self: self.ID, Founders: founders}, Replicas: 3, SplitKeys: keyList("d e \xa0")})
		check(t, err)
		regions := Regions(&res.Restored, founders, keyList("b i"), 3)
		if got, want := boundaries(regions), "b c d e ~g i \xa0"; got != want {
			t.Fatalf("boundaries %q, want %q", got, want)
		}
		local := func(key []byte) bool {
			return slices.ContainsFunc(regions, func(d pdpb.Descriptor) bool { return d.Span.Contains(key) && d.HasRole(self.ID, pdpb.Voter) })
		}
		var got, want []string
		for i, key := range keyList(letters) {
			if local(key) {
				want = append(want, string(key))
			}
			if local(regionpb.LeasePlace(int64(i + 1))) {
				want = append(want, fmt.Sprint("lease ", i+1))
			}
		}
		state, err := engine.Open(engine.Options{Dir: filepath.Join(dir, datadir.StateDir)})
		check(t, err)
		check(t, state.Scan(mvcc.Span{}, mvcc.Latest, mvcc.ScanOptions{}, func(v *mvcc.Version) bool { got = append(got, string(v.Key)); return true }))
		check(t, state.Records(mvcc.RecordLease, mvcc.Span{}, func(k mvcc.RecordKey, _ []byte) bool { got = append(got, fmt.Sprint("lease ", k.ID)); return true }))
		check(t, state.Close())
		slices.Sort(got)
		if slices.Sort(want); !slices.Equal(got, want) {
			t.Errorf("member %d holds %q, want %q", self.ID, got, want)
		}
	}
}
