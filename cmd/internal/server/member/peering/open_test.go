package peering

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"

	"braid/cmd/internal/base/config"
	"braid/cmd/internal/base/disk/datadir"
	"braid/pd/pdpb"
)

func startup(t *testing.T, dir, flags string) *Startup {
	t.Helper()
	base := "--name=a --initial-advertise-peer-urls=unix://a:1 --initial-cluster=a=unix://a:1,b=unix://b:1 "
	p, err := config.Parse(append(strings.Fields(base+flags), "--data-dir", dir), nil)
	if err != nil {
		t.Fatal(err)
	}
	s := &Startup{Flags: p.Config}
	if p.Config.SingleGroup {
		s.Mode = pdpb.SingleGroup
	}
	return s
}

// Flags may change until the node could have voted (A7). Once it has joined, only another mode or another member's
// name and URL are refused (N4, A16).
func TestFlagsAfterFirstStart(t *testing.T) {
	for _, other := range []string{"--initial-cluster-token=x", "--name=b --initial-advertise-peer-urls=unix://b:1", "--single-group"} {
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, "identity.json.tmp"), []byte("{"), 0o600); err != nil {
			t.Fatal(err)
		}
		var id datadir.Identity
		for i, flags := range []string{"", other, ""} {
			s := startup(t, dir, flags)
			var err error
			id, err = s.Open(t.Context())
			if err != nil || id.Starts != uint64(i+1) || !id.Joining || id.Format != pdpb.LevelMin ||
				id.ClusterID != s.Flags.ClusterID() || uint64(id.StoreID) != s.Flags.MemberID() || id.Mode != s.Mode.String() {
				t.Fatalf("start %d with %q: %+v, %v", i+1, flags, id, err)
			}
		}

		if err := os.CopyFS(filepath.Join(dir, datadir.WALDir), fstest.MapFS{"segment": {}}); err != nil {
			t.Fatal(err)
		}
		if _, err := startup(t, dir, other).Open(t.Context()); err == nil || !strings.Contains(err.Error(), "move the directory aside") {
			t.Errorf("%q during the bootstrap: %v", other, err)
		}

		id.Joining = false
		if err := datadir.WriteIdentity(dir, id); err != nil {
			t.Fatal(err)
		}
		for _, flags := range []string{"--name=b", "--initial-advertise-peer-urls=unix://b:1"} {
			if err := startup(t, dir, flags).check(t.Context(), &id); err != nil {
				t.Errorf("%q after joining: %v", flags, err)
			}
		}
		got, err := startup(t, dir, other).Open(t.Context())
		if !strings.HasPrefix(other, "--initial-cluster-token") {
			if err == nil || strings.Contains(err.Error(), "move the directory aside") {
				t.Errorf("%q after joining: %v", other, err)
			}
		} else if err != nil || got.ClusterID != id.ClusterID || got.StoreID != id.StoreID || got.Starts != 4 {
			t.Errorf("%q after joining: %+v, %v", other, got, err)
		}
	}
}
