package engine

import (
	"fmt"
	"math/bits"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"braid/mvcc"
	"braid/mvcc/mvccmem"
)

// contractHistory is in the order of its events. Its keys are neighbours, so that spans of one key lie between them.
var contractHistory = []mvcc.Version{
	{Key: []byte("k"), Mod: 2, Create: 2, Version: 1, Value: []byte("first")},
	{Key: []byte("k\x00"), Mod: 2, Sub: 1, Create: 2, Version: 1, Value: []byte("leased"), Lease: 7},
	{Key: []byte("a"), Mod: 3, Create: 3, Version: 1},
	{Key: []byte("k"), Mod: 4},
	{Key: []byte("z"), Mod: 4, Sub: 1, Create: 4, Version: 1, Value: []byte("last")},
	{Key: []byte("k\x00"), Mod: 5, Create: 2, Version: 2, Value: []byte("unleased")},
	{Key: []byte("k"), Mod: 6, Create: 6, Version: 1, Value: []byte("again"), Lease: 8},
	{Key: []byte("z"), Mod: 7},
}

// The simulator and many unit tests run on mvccmem.Store, so they prove something only where the engine behaves alike.
func TestReaderContract(t *testing.T) {
	write := func(t *testing.T, s mvcc.Store) {
		for i := range contractHistory {
			b := s.NewBatch()
			succeed(t, b.Put(&contractHistory[i]), b.Commit(), b.Close())
		}
	}
	t.Run("memory", func(t *testing.T) {
		s := mvccmem.New()
		write(t, s)
		checkReaderContract(t, s)
	})
	for _, old := range []bool{false, true} {
		t.Run(fmt.Sprint("engine format2=", old), func(t *testing.T) {
			e := openMem(t, vfs.NewMem())
			defer e.Close()
			write(t, writerOf(e, old))
			checkReaderContract(t, e)
			succeeds(t, e.Flush())
			pinned, err := e.Snapshot()
			succeeds(t, err)
			defer pinned.Close()
			checkReaderContract(t, pinned)
		})
	}
}

// A backward scan steps over few versions of a key, and seeks past many.
func TestBackwardScanOfManyVersions(t *testing.T) {
	for _, old := range []bool{false, true} {
		e, model := openMem(t, vfs.NewMem()), mvccmem.New()
		const last = 200
		for rev := mvcc.Revision(2); rev <= last; rev++ {
			v := mvcc.Version{Key: []byte{'a' + byte(bits.TrailingZeros(uint(rev)))}, Mod: rev}
			if rev%3 != 0 {
				v.Create, v.Version, v.Value = rev, 1, []byte("v")
			}
			for _, s := range []mvcc.Store{writerOf(e, old), model} {
				b := s.NewBatch()
				succeed(t, b.Put(&v), b.Commit(), b.Close())
			}
			if rev == last/2 {
				succeeds(t, e.Flush())
			}
		}
		opts := mvcc.ScanOptions{NoMetadata: true, Backward: true, Tombstones: true}
		scan := func(r mvcc.Reader, at mvcc.Revision) (list []string) {
			succeeds(t, r.Scan(mvcc.Span{}, at, opts, func(v *mvcc.Version) bool {
				list = append(list, promised(*v, opts))
				return true
			}))
			return list
		}
		for at := mvcc.Revision(1); at <= last; at++ {
			if got, want := scan(e, at), scan(model, at); !slices.Equal(got, want) {
				t.Fatalf("at %d: got %q, want %q", at, got, want)
			}
		}
		succeeds(t, e.Close())
	}
}

func checkReaderContract(t *testing.T, r mvcc.Reader) {
	bounds := [][]byte{nil, []byte("a"), []byte("a\x00"), []byte("k"), []byte("k\x00"), []byte("k\x00\x00"), []byte("z"), []byte("z\x00")}
	if testing.Short() {
		bounds = [][]byte{nil, []byte("k"), []byte("k\x00")}
	}
	for _, start := range bounds {
		for _, end := range bounds {
			for _, at := range []mvcc.Revision{1, 2, 3, 4, 5, 6, 7, mvcc.Latest} {
				span := mvcc.Span{Start: start, End: end}
				heads := contractHeads(span, at)
				checkScans(t, r, span, at, heads)
				checkPointReads(t, r, span, at, heads)
				checkEvents(t, r, span, at)
			}
		}
	}
}

// contractHeads returns the newest version at a revision of each key of span, tombstones included.
func contractHeads(span mvcc.Span, at mvcc.Revision) (heads []mvcc.Version) {
	for _, v := range contractHistory {
		if span.Contains(v.Key) && v.Mod <= at {
			heads = slices.DeleteFunc(heads, func(old mvcc.Version) bool { return string(old.Key) == string(v.Key) })
			heads = append(heads, v)
		}
	}
	slices.SortFunc(heads, func(a, b mvcc.Version) int { return slices.Compare(a.Key, b.Key) })
	return heads
}

// promised prints the fields that a scan with these options must fill in.
func promised(v mvcc.Version, opts mvcc.ScanOptions) string {
	switch {
	case opts.NoMetadata:
		return fmt.Sprintf("%q@%d deleted=%t", v.Key, v.Mod, v.Tombstone())
	case opts.LeasesOnly:
		return fmt.Sprintf("%q@%d deleted=%t lease=%d", v.Key, v.Mod, v.Tombstone(), v.Lease)
	case opts.KeysOnly:
		v.Value = nil
	}
	return v.String()
}

func checkScans(t *testing.T, r mvcc.Reader, span mvcc.Span, at mvcc.Revision, heads []mvcc.Version) {
	for _, opts := range []mvcc.ScanOptions{{}, {KeysOnly: true}, {LeasesOnly: true}, {NoMetadata: true}, {NoMetadata: true, Backward: true}} {
		for _, opts.Tombstones = range []bool{false, true} {
			var want []string
			for _, v := range heads {
				if opts.Tombstones || !v.Tombstone() {
					want = append(want, promised(v, opts))
				}
			}
			if opts.Backward {
				slices.Reverse(want)
			}
			for _, limit := range []int{1, len(contractHistory)} {
				var got []string
				succeeds(t, r.Scan(span, at, opts, func(v *mvcc.Version) bool {
					got = append(got, promised(*v, opts))
					return len(got) < limit
				}))
				if !slices.Equal(got, want[:min(limit, len(want))]) {
					t.Fatalf("scan of %v at %d with %+v and limit %d: got %q, want %q", span, at, opts, limit, got, want)
				}
			}
			if !opts.Tombstones {
				if n, err := r.Count(span, at); err != nil || n != int64(len(want)) {
					t.Fatalf("count of %v at %d: got %d, %v; want %d", span, at, n, err, len(want))
				}
			}
		}
	}
}

func checkPointReads(t *testing.T, r mvcc.Reader, span mvcc.Span, at mvcc.Revision, heads []mvcc.Version) {
	key, single := span.Single()
	if !single {
		return
	}
	got, found, err := r.Get(key, at)
	if err != nil || found != (len(heads) > 0) || found && got.String() != heads[0].String() {
		t.Fatalf("get of %q at %d: got %v, %t, %v; want %v", key, at, &got, found, err, heads)
	}
	got, found, err = r.Head(key, at)
	if err != nil || found != (len(heads) > 0) || found && got.String() != promised(heads[0], mvcc.ScanOptions{KeysOnly: true}) {
		t.Fatalf("head of %q at %d: got %v, %t, %v; want %v", key, at, &got, found, err, heads)
	}
}

func checkEvents(t *testing.T, r mvcc.Reader, span mvcc.Span, from mvcc.Revision) {
	var got, want []string
	for _, v := range contractHistory {
		if span.Contains(v.Key) && v.Mod >= from {
			want = append(want, v.String())
		}
	}
	succeeds(t, r.Events(t.Context(), from, mvcc.Latest, span, func(v *mvcc.Version) error {
		got = append(got, v.String())
		return nil
	}))
	if !slices.Equal(got, want) {
		t.Fatalf("events of %v from %d: got %q, want %q", span, from, got, want)
	}
}
