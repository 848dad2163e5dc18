package datadir

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestStartsAreCounted: each start on a directory has a number of its own, also the one after a
// first start that was cut short before its identity was in place.
func TestStartsAreCounted(t *testing.T) {
	dir := t.TempDir()
	id := Identity{ClusterID: 1, StoreID: 2, Name: "n", Mode: "m"}
	if err := os.WriteFile(filepath.Join(dir, "identity.json.tmp"), []byte("{"), 0o600); err != nil {
		t.Fatal(err)
	}
	for want := uint64(1); want <= 3; want++ {
		got, err := OpenIdentity(dir, id)
		if err != nil || got.Starts != want || !got.Joining {
			t.Fatalf("start %d: %+v, %v", want, got, err)
		}
	}
}

// TestFailedFirstStartBindsNothing: other flags may follow a first start that got no further than the
// identity, and none that may have voted (A7), which keeps its mode too (A16).
func TestFailedFirstStartBindsNothing(t *testing.T) {
	first := Identity{ClusterID: 1, StoreID: 2, Name: "n", Mode: "m"}
	for _, other := range []Identity{
		{ClusterID: 5, StoreID: 2, Name: "n", Mode: "m"}, {ClusterID: 1, StoreID: 5, Name: "n", Mode: "m"}, {ClusterID: 1, StoreID: 2, Name: "n", Mode: "x"},
	} {
		dir := t.TempDir()
		for i, id := range []Identity{first, other, first} {
			want := id
			want.Format, want.Starts, want.Joining = identityFormat, uint64(i+1), true
			if got, err := OpenIdentity(dir, id); err != nil || got != want {
				t.Errorf("start %d: %+v, %v, want %+v", i+1, got, err, want)
			}
		}
		for _, name := range []string{"state", "wal"} {
			path := filepath.Join(dir, name)
			if err := os.Mkdir(path, 0o700); err != nil {
				t.Fatal(err)
			}
			if _, err := OpenIdentity(dir, other); err == nil || !strings.Contains(err.Error(), "; if this node never was a member of a cluster, the directory may be removed") {
				t.Errorf("%+v with %s: %v", other, name, err)
			}
			if err := os.Remove(path); err != nil {
				t.Fatal(err)
			}
		}
		joined := first
		joined.Format, joined.Starts = identityFormat, 4
		if err := WriteIdentity(dir, joined); err != nil {
			t.Fatal(err)
		}
		if _, err := OpenIdentity(dir, other); err == nil || strings.Contains(err.Error(), "may be removed") {
			t.Errorf("%+v on the directory of a member: %v", other, err)
		}
	}
}
