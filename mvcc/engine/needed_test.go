package engine

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/cockroachdb/pebble/v2"
)

func TestFindMissing(t *testing.T) {
	for pattern, needed := range map[string]bool{
		"*.sst": true, "MANIFEST-*": true, "marker.*": true, formatFile: true, "OPTIONS-*": false, "LOCK": false,
	} {
		t.Run(pattern, func(t *testing.T) {
			must := func(err error) {
				t.Helper()
				if err != nil {
					t.Fatal(err)
				}
			}
			o := Options{Dir: t.TempDir(), ReturnFailures: true}
			var e *Engine
			for run := range 3 { // Pebble replaces and removes files at each start, and when it compacts
				var err error
				e, err = Open(o)
				must(err)
				for range 3 {
					must(e.db.Set([]byte{spaceMeta, 'x'}, nil, pebble.NoSync))
					must(e.db.Flush())
				}
				must(e.db.Compact(t.Context(), []byte{spaceMeta}, []byte{spaceMeta + 1}, false))
				if path, err := e.Needed.FindMissing(); path != "" || err != nil {
					t.Fatalf("an intact engine misses %q: %v", path, err)
				}
				if run < 2 {
					must(e.Close())
				}
			}
			e.db.TestOnlyWaitForCleaning()
			paths, err := filepath.Glob(filepath.Join(o.Dir, pattern))
			must(err)
			must(os.Remove(paths[len(paths)-1]))
			want := ""
			if needed {
				want = paths[len(paths)-1]
			}
			if path, err := e.Needed.FindMissing(); path != want || err != nil {
				t.Errorf("found %q (%v), want %q", path, err, want)
			}
			t.Logf("closing: %v", e.Close())
		})
	}
}
