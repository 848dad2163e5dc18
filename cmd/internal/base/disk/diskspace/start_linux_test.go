package diskspace

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"go.uber.org/zap"

	"braid/cmd/internal/base/disk/datadir"
	"braid/cmd/internal/testonly/mounttest"
)

func TestCheckStart(t *testing.T) {
	mounttest.Run(t, func(ns mounttest.Namespace) {
		for filler, want := range map[string]error{"foreign": syscall.ENOSPC, datadir.ReserveFile: nil} {
			dir := t.TempDir()
			ns.Tmpfs(dir, mib)
			g, err := New(Config{Dir: dir, Logger: zap.NewNop()})
			if err := errors.Join(err, os.WriteFile(filepath.Join(dir, filler), make([]byte, mib-12<<10), 0o600)); err != nil {
				t.Fatal(err)
			}
			for range 2 { // a failed allocation must not count as a reserve
				if err := g.CheckStart(filepath.Join(dir, "state")); !errors.Is(err, want) {
					t.Errorf("disk filled by %s: got %v, want %v", filler, err, want)
				}
			}
		}
	})
}
