package engine

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"braid/mvcc"
)

func TestSpanSizesAddUp(t *testing.T) {
	const keys, flushes = 3000, 3
	key := func(i int) []byte { return fmt.Appendf(nil, "%06d", i) }
	for _, valueBytes := range []int{100, 1000} {
		e, err := Open(Options{Dir: "db", FS: vfs.NewMem()})
		succeeds(t, err)
		random := rand.NewChaCha8([32]byte{})
		for flush := range flushes { // every span overlaps a table of each
			var versions []mvcc.Version
			for i := flush; i < keys; i += flushes {
				value := make([]byte, valueBytes)
				_, _ = random.Read(value) // never fails
				versions = append(versions, mvcc.Version{Key: key(i), Mod: 2, Sub: int64(i), Create: 2, Version: 1, Value: value})
			}
			commitVersions(t, e, versions...)
			succeeds(t, e.Flush())
		}
		size := func(span mvcc.Span) int {
			n, err := e.SpanBytes(span)
			succeeds(t, err)
			return int(n)
		}
		whole := size(mvcc.Span{})
		for _, regions := range []int{3, 30, 1000} {
			for i := range regions {
				got, want := size(mvcc.Span{Start: key(i * keys / regions), End: key((i + 1) * keys / regions)}), whole/regions
				if got < want*3/4 || got > want*5/4 {
					t.Fatalf("values of %d bytes: region %d of %d has %d bytes, want about %d", valueBytes, i, regions, got, want)
				}
			}
		}
		if got := size(mvcc.Span{Start: []byte("001000a"), End: []byte("001000b")}); got != 0 {
			t.Errorf("an empty span has %d bytes", got)
		}
		succeeds(t, e.Close())
	}
}

// A replica that got its data by a snapshot has it in tables, while the others may still have it in memory.
func TestSpanSizeIsTheSameBeforeAndAfterAFlush(t *testing.T) {
	const keys, valueBytes = 3000, 3000
	for _, randomBytes := range []int{valueBytes / 6, valueBytes} {
		e, err := Open(Options{Dir: "db", FS: vfs.NewMem()})
		succeeds(t, err)
		e.pressure.growing.Store(false) // a new engine would flush a varying part of the versions by itself
		random := rand.NewChaCha8([32]byte{})
		for i := range keys {
			value, mod := make([]byte, valueBytes), mvcc.Revision(i+2)
			_, _ = random.Read(value[:randomBytes]) // never fails
			key := fmt.Appendf(nil, "%c/%06d", "acc"[i%3], i)
			commitVersions(t, e, mvcc.Version{Key: key, Mod: mod, Create: mod, Version: 1, Value: value})
		}
		size := func(prefix string) uint64 {
			n, err := e.SpanBytes(mvcc.Span{Start: []byte(prefix + "/"), End: []byte(prefix + "0")})
			succeeds(t, err)
			return n
		}
		before := map[string]uint64{"a": size("a"), "b": size("b"), "c": size("c")}
		succeeds(t, e.Flush())
		for prefix, got := range before {
			if want := size(prefix); got < want*85/100 || got > want*115/100 {
				t.Errorf("%d random bytes in each value: span %s has %d bytes before the flush, and %d after it", randomBytes, prefix, got, want)
			}
		}
		succeeds(t, e.Close())
	}
}
