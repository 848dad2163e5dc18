package etcdbin

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"golang.org/x/sync/errgroup"
)

// Parallel tests of one program build the same binary when the cache is empty.
func TestConcurrentBuilds(t *testing.T) {
	source, cache := t.TempDir(), t.TempDir()
	for name, text := range map[string]string{"go.mod": "module empty\n", "main.go": "package main\n\nfunc main() {}\n"} {
		if err := os.WriteFile(filepath.Join(source, name), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	path := filepath.Join(cache, "empty")
	for _, state := range []string{"missing", "up to date"} {
		var builds errgroup.Group
		for range 8 {
			builds.Go(func() error {
				if err := build("go", source, path, "."); err != nil {
					return err
				}
				return exec.Command(path).Run()
			})
		}
		if err := builds.Wait(); err != nil {
			t.Fatalf("with the binary %s: %v", state, err)
		}
		entries, err := os.ReadDir(cache)
		if err != nil || len(entries) != 1 {
			t.Fatalf("with the binary %s, the cache holds %v (%v), want only the binary", state, entries, err)
		}
	}
}
