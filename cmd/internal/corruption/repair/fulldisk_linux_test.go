package repair

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"braid/cmd/internal/base/disk/datadir"
	"braid/cmd/internal/testonly/mounttest"
	"braid/internal/raftid"
	"braid/mvcc"
)

// Another program takes all free space before the record, the new engine and the copy are written.
func TestRepairOnFullDisk(t *testing.T) {
	mounttest.Run(t, func(ns mounttest.Namespace) {
		const capacity = 16 << 20
		s, dir := newStore(t), t.TempDir()
		damage(t, s, 'b')
		ns.Tmpfs(dir, capacity)
		must(t, os.CopyFS(dir, os.DirFS(s.cfg.Dir)))
		must(t, datadir.SetReserve(dir, capacity/2))
		foreign, err := os.Create(filepath.Join(dir, "foreign"))
		must(t, err)
		defer foreign.Close()
		fill := func() {
			if _, err := foreign.Write(make([]byte, capacity)); !errors.Is(err, syscall.ENOSPC) {
				t.Fatalf("filling the disk: %v", err)
			}
		}
		s.cfg.Dir = dir
		s.cfg.FreeBytes = func() (uint64, error) { return 0, nil }
		s.cfg.LogStart = func(raftid.GroupID) uint64 { fill(); return 0 }

		fill()
		must(t, s.MarkDamaged(errors.New("checksum mismatch")))
		must(t, s.Approve([]mvcc.Span{{}}))
		fill()
		s, err = Open(t.Context(), s.cfg)
		must(t, err)

		must(t, foreign.Truncate(0))
		if s, regions := restart(t, s); regions != "c" || len(s.Record().Quarantined) != 1 {
			t.Errorf("regions %q and record %+v, want the only copy and a quarantine", regions, s.Record())
		}
	})
}
