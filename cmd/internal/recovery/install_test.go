package recovery

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"braid/cmd/internal/base/disk/datadir"
	"braid/raftstore/wal"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

var errCrash = errors.New("crash")

// dyingFS fails every change of a directory once its steps are used up.
type dyingFS struct {
	wal.FS
	steps int
}

func (f *dyingFS) step(op func() error) error {
	if f.steps--; f.steps < 0 {
		return errCrash
	}
	return op()
}

func (f *dyingFS) Rename(a, b string) error { return f.step(func() error { return f.FS.Rename(a, b) }) }
func (f *dyingFS) Remove(a string) error    { return f.step(func() error { return f.FS.Remove(a) }) }
func (f *dyingFS) SyncDir(string) error     { return f.step(func() error { return nil }) }

func TestCrashDuringInstall(t *testing.T) {
	fill := func(dir, name, generation string, parts ...string) {
		must(t, os.MkdirAll(dir, 0o700))
		for _, part := range parts {
			must(t, os.WriteFile(filepath.Join(dir, part), []byte(name), 0o600))
		}
		must(t, os.WriteFile(filepath.Join(dir, datadir.RestoredFile), []byte(`{"Format":1,"Settings":"AA==","ID":`+generation+`}`), 0o600))
		must(t, datadir.WriteIdentity(dir, datadir.Identity{Format: 1, ClusterID: 1, StoreID: 1, Name: name}))
	}
	contents := func(dir string) (all string) {
		for _, part := range oldParts {
			data, err := os.ReadFile(filepath.Join(dir, part))
			if !os.IsNotExist(err) {
				must(t, err)
				all += part + "=" + string(data)
			}
		}
		return all
	}
	for steps := 0; ; steps++ {
		dir := t.TempDir()
		built := filepath.Join(dir, workDir, "new")
		fill(dir, "old", "1", datadir.StateDir, datadir.WALDir)
		fill(built, "new", "2", datadir.StateDir)
		before, after := contents(dir), contents(built)

		crash := commit(&dyingFS{wal.OS, steps}, dir, built)
		if !errors.Is(crash, errCrash) {
			must(t, crash)
		}
		identified, err := exists(filepath.Join(dir, datadir.IdentityFile))
		must(t, err)
		if now := contents(dir); identified && now != before && now != after {
			t.Fatalf("crash after %d steps: an identity beside mixed parts: %s", steps, now)
		}
		must(t, Resume(dir))
		want, wantBackup := after, before
		if steps == 0 { // the first step is the commit
			want, wantBackup = before, ""
		}
		if got, backup := contents(dir), contents(backupDir(dir, 2)); got != want || backup != wantBackup {
			t.Fatalf("crash after %d steps: %s with backup %s", steps, got, backup)
		}
		if left, _ := filepath.Glob(filepath.Join(dir, ".*")); len(left) > 0 {
			t.Fatalf("crash after %d steps left %v", steps, left)
		}
		if crash == nil {
			return
		}
	}
}
