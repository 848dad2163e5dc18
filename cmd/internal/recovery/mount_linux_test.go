package recovery

import (
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"braid/cmd/internal/base/disk/datadir"
	"braid/cmd/internal/testonly/mounttest"
)

func TestMountedWALIsRefused(t *testing.T) {
	mounttest.Run(t, func(ns mounttest.Namespace) {
		otherDisk := func(dir string) {
			saved := t.TempDir()
			must(t, os.CopyFS(saved, os.DirFS(dir)))
			ns.Tmpfs(dir, 8<<20)
			must(t, os.CopyFS(dir, os.DirFS(saved)))
		}
		for name, mount := range map[string]func(string){"bind mount": ns.Bind, "other disk": otherDisk} {
			dir := newStory().write(t, disk{})
			mount(filepath.Join(dir, datadir.WALDir))
			before := checksums(t, dir)
			if got := recovered(t, Options{Dir: dir}); !strings.Contains(got, "wal is a mount point") {
				t.Errorf("%s: %s", name, got)
			}
			if !maps.Equal(checksums(t, dir), before) {
				t.Errorf("%s: the refusal changed the directory", name)
			}
		}
	})
}

func TestWALLinkedToAnotherDisk(t *testing.T) {
	mounttest.Run(t, func(ns mounttest.Namespace) {
		s := newStory()
		dir, otherDisk := s.write(t, disk{}), t.TempDir()
		link := filepath.Join(dir, datadir.WALDir)
		ns.Tmpfs(otherDisk, 8<<20)
		must(t, os.CopyFS(otherDisk, os.DirFS(link)))
		must(t, os.RemoveAll(link))
		must(t, os.Symlink(otherDisk, link))
		before := checksums(t, otherDisk)
		if got, want := recovered(t, Options{Dir: dir}), "revision 4 of 4: a@2 b@3 x@3 z@4,"; !strings.Contains(got, want) {
			t.Errorf("%s\nwant %s", got, want)
		}
		kept, err := filepath.Glob(filepath.Join(dir, "pre-recovery-*", datadir.WALDir))
		if must(t, err); len(kept) != 1 || !maps.Equal(checksums(t, kept[0]), before) {
			t.Errorf("the old WAL is not intact in %v", kept)
		}
	})
}
