package statefulset

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"braid/cmd/internal/base/disk/diskspace"
)

func TestFormerDataIsKept(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "data")
	contents := map[string]string{dir + ".removed-ab": "old", dir + ".removed-ab-2": "newer"}
	for _, want := range []string{dir + ".removed-ab", dir + ".removed-ab-2"} {
		if err := errors.Join(os.Mkdir(dir, 0o700), os.WriteFile(filepath.Join(dir, "log"), []byte(contents[want]), 0o600)); err != nil {
			t.Fatal(err)
		}
		if got, err := moveAside(dir, 0xab); err != nil || got != want {
			t.Fatalf("got %q, %v; want %q", got, err, want)
		}
	}
	for former, want := range contents {
		if got, err := os.ReadFile(filepath.Join(former, "log")); err != nil || string(got) != want {
			t.Errorf("%s holds %q, %v", former, got, err)
		}
	}
	for disk, want := range map[diskspace.Status]string{
		{Capacity: 20, Available: 5}:              "",
		{Capacity: 20, Available: 4}:              dir + ".removed-ab-2",
		{Capacity: 20, Available: 5, Headroom: 1}: dir + ".removed-ab-2",
		{}: "",
	} {
		if got, err := crampedBy(dir, func(string) (diskspace.Status, error) { return disk, nil }); err != nil || got != want {
			t.Errorf("%+v: got %q, %v; want %q", disk, got, err, want)
		}
	}
}
