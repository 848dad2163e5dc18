//go:build linux

package memlock

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// lockedPages sums the locked mappings of files below dir, deleted ones included.
func lockedPages(t *testing.T, dir string) (pages int) {
	t.Helper()
	smaps, err := os.ReadFile("/proc/self/smaps")
	if err != nil {
		t.Fatal(err)
	}
	for _, mapping := range strings.Split(string(smaps), dir)[1:] {
		_, rest, _ := strings.Cut(mapping, "\nLocked:")
		var kib int
		if _, err := fmt.Sscan(rest, &kib); err != nil {
			t.Fatal(err)
		}
		pages += kib << 10 / os.Getpagesize()
	}
	return pages
}

func TestLocksFollowFiles(t *testing.T) {
	dir, page := t.TempDir(), os.Getpagesize()
	a, b := filepath.Join(dir, "a.data"), filepath.Join(dir, "b.data")
	tree := New(dir, func(name string) bool { return strings.HasSuffix(name, ".data") })
	write := func(path string, pages int) error { return os.WriteFile(path, make([]byte, pages*page), 0o600) }
	for _, step := range []struct {
		name   string
		change func() error
		want   int
	}{
		{"empty", func() error { return write(a, 0) }, 0},
		{"new", func() error { return errors.Join(write(b, 2), write(filepath.Join(dir, "log"), 1)) }, 2},
		{"grown", func() error { return os.Truncate(b, int64(5*page)) }, 5},
		{"cut", func() error { return os.Truncate(b, int64(3*page)) }, 3},
		{"renamed", func() error { return os.Rename(b, a) }, 3},
		{"replaced", func() error { return errors.Join(os.Remove(a), write(a, 4)) }, 4},
		{"deleted", func() error { return errors.Join(os.Remove(a), write(b, 1)) }, 1},
	} {
		if err := step.change(); err != nil {
			t.Fatal(err)
		}
		u, err := tree.Update()
		if errors.Is(err, ErrLock) && step.name == "new" {
			t.Skip(err)
		}
		if got := lockedPages(t, dir); err != nil || got != step.want || step.want > 0 && u.All <= u.Wanted {
			t.Errorf("%s: %d pages are locked, want %d; %+v, %v", step.name, got, step.want, u, err)
		}
	}
	if err := tree.Close(); err != nil || lockedPages(t, dir) != 0 {
		t.Errorf("after Close, %d pages are locked: %v", lockedPages(t, dir), err)
	}
}
