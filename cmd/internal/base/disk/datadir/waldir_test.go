package datadir

import (
	"os"
	"path/filepath"
	"testing"

	"go.uber.org/zap"
)

func TestWALStaysOutOfEtcdFolder(t *testing.T) {
	for name, wantLink := range map[string]bool{"member": false, "member/wal": false, "member/new/wal": false, "alias": false, "members": true, "other/member": true} {
		dir := t.TempDir()
		walDir, link := filepath.Join(dir, name), filepath.Join(dir, WALDir)
		must(t, os.MkdirAll(filepath.Join(dir, "member/wal"), 0o700))
		must(t, os.Symlink("member/wal", filepath.Join(dir, "alias")))
		must(t, CreateWAL(dir, walDir, zap.NewNop()))
		if target, err := os.Readlink(link); (err == nil) != wantLink {
			t.Errorf("--wal-dir %s: link to %q, want a link: %v", name, target, wantLink)
		}
		must(t, os.MkdirAll(link, 0o700))
		must(t, LocateWAL(dir, walDir))
	}
}
