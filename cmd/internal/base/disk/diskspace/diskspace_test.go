package diskspace

import (
	"context"
	"os"
	"path/filepath"
	"testing"
	"time"

	"go.uber.org/zap"

	"braid/cmd/internal/base/disk/datadir"
)

const mib, gib = 1 << 20, 1 << 30

func TestLevels(t *testing.T) {
	for _, c := range []struct {
		capacity, available, headroom int64
		want                          Level
	}{
		{400 * mib, 61 * mib, 0, OK}, {400 * mib, 59 * mib, 0, Filling}, {400 * mib, 39 * mib, 0, Full},
		{1000 * gib, 8 * gib, 0, OK}, {1000 * gib, 7 * gib, 0, Filling}, {1000 * gib, gib - 1, 0, Full},
		{1000 * gib, 25 * gib, 20 * gib, Filling}, {1000 * gib, 19 * gib, 20 * gib, Full}, {1000 * gib, 2 * mib, mib, Filling},
		{0, 0, gib, OK},
	} {
		if got := assess(Usage{Capacity: c.capacity, Available: c.available}, c.headroom).Level; got != c.want {
			t.Errorf("%+v: level %d", c, got)
		}
	}
}

func TestAllows(t *testing.T) {
	for _, c := range []struct {
		available, reserve  int64
		newReplica, rewrite bool
	}{{50, 12, true, true}, {44, 12, false, true}, {0, 12, false, true}, {0, 3, false, false}} {
		s := assess(Usage{Capacity: 400 * mib, Available: c.available * mib}, 0)
		s.Reserve = c.reserve * mib
		if s.allows(mib, false, 3*mib) != c.newReplica || s.allows(mib, true, 3*mib) != c.rewrite {
			t.Errorf("wrong decision for %+v", c)
		}
	}
}

func TestReserve(t *testing.T) {
	usage := Usage{Capacity: 400 * mib, Available: mib}
	g, err := New(Config{Dir: t.TempDir(), Logger: zap.NewNop(), Usage: func(string) (Usage, error) { return usage, nil }})
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct{ available, wal, want int64 }{{mib, 0, 0}, {100 * mib, gib, 400 * mib / 16}, {0, 0, 4 * mib}} {
		usage.Available = c.available
		if g.Maintain(c.wal, 0); g.Status().Reserve != c.want {
			t.Fatalf("%+v: %+v", c, g.Status())
		}
	}
	if first, second := g.Await(2*mib), g.Await(2*mib); !first || !second || g.Await(0) {
		t.Errorf("the reserve should cover two writes: %+v", g.Status())
	}
}

func TestReserveIsKeptWhenOnlyInodesLack(t *testing.T) {
	usage := Usage{Capacity: 400 * mib, Available: 100 * mib, LacksInodes: true}
	g, err := New(Config{Dir: t.TempDir(), Logger: zap.NewNop(), Usage: func(string) (Usage, error) { return usage, nil }})
	if err != nil {
		t.Fatal(err)
	}
	g.Maintain(0, 0)
	if g.Await(0) {
		t.Error("before Run, a write must fail")
	}
	g.patient.Store(true)
	if !g.Await(0) || !g.Blocks(g.lastWait, false) || g.Sample().Reserve != reserveMin {
		t.Errorf("the write should wait, and leave the reserve: %+v", g.Status())
	}
	usage.Available = 0
	if !g.Await(0) || g.Sample().Reserve >= reserveMin {
		t.Errorf("without free blocks, the write should get the reserve: %+v", g.Status())
	}
}

// kubeadm reset empties the directory of a running member, and kubeadm join refuses one that is not empty.
func TestEmptiedDirectoryGetsNoReserve(t *testing.T) {
	dir := t.TempDir()
	g, err := New(Config{Dir: dir, Logger: zap.NewNop(), Usage: func(string) (Usage, error) { return Usage{Capacity: 400 * mib, Available: 100 * mib}, nil }})
	if err == nil {
		err = os.Mkdir(filepath.Join(dir, datadir.WALDir), 0o700)
	}
	if err != nil {
		t.Fatal(err)
	}
	for i, step := range []struct {
		remove   string
		later    bool
		reserved bool
	}{
		{reserved: true},
		{remove: datadir.ReserveFile}, {later: true, reserved: true}, // deleted alone, it returns
		{remove: datadir.ReserveFile}, {remove: datadir.WALDir}, {later: true},
	} {
		if step.remove != "" {
			if err := os.Remove(filepath.Join(dir, step.remove)); err != nil {
				t.Fatal(err)
			}
		}
		if step.later {
			g.lastReserve = g.lastReserve.Add(-refillAfter)
		}
		g.Maintain(0, 0)
		if _, err := os.Stat(filepath.Join(dir, datadir.ReserveFile)); (err == nil) != step.reserved {
			t.Errorf("step %d: want a reserve: %t; stat: %v", i, step.reserved, err)
		}
	}
}

func TestAdmit(t *testing.T) {
	g, err := New(Config{Dir: t.TempDir(), Usage: func(string) (Usage, error) { return Usage{Capacity: 400 * mib, Available: 100 * mib}, nil }})
	if err != nil {
		t.Fatal(err)
	}
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	for range 2 {
		done, err := g.Admit(t.Context(), gib)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := g.Admit(canceled, mib); err == nil {
			t.Error("a second write was admitted")
		}
		done()
	}
}

func TestRewriteOnFullDisk(t *testing.T) {
	g, err := New(Config{Dir: t.TempDir(), Logger: zap.NewNop(), Usage: func(string) (Usage, error) { return Usage{Capacity: 400 * mib, Available: mib}, nil }})
	if err != nil {
		t.Fatal(err)
	}
	g.Maintain(0, 0)
	now, end := time.Now(), g.BeginReclaim()
	if !g.Allows(mib/2, true) || g.Allows(mib/2, false) || g.Blocks(now, true) {
		t.Error("a reclaim must admit the rewrite, and only that")
	}
	if end(); g.Allows(mib/2, true) {
		t.Error("a background rewrite took the last quarter of the reserve")
	}
	if !g.Blocks(now, true) || g.Blocks(now, false) || g.Blocks(time.Now().Add(refusalMemory), true) {
		t.Error("only a recent refusal must count as blocking, and only for a stalled engine")
	}
}

func TestInodesCountAsSpace(t *testing.T) {
	for _, c := range []struct {
		total, free uint64
		want        Level
	}{{1 << 20, 1000, OK}, {1 << 20, 100, Full}, {500, 100, OK}, {500, 0, Full}, {0, 0, OK}} {
		s := assess(Usage{Capacity: 400 * mib, Available: 300 * mib, LacksInodes: lacksInodes(c.total, c.free)}, 0)
		used, capacity := s.ForScheduler()
		if full := c.want == Full; s.Level != c.want || (s.Spare() < 0) != full || (used == capacity) != full {
			t.Errorf("%d of %d inodes are free: %+v, with %d spare bytes", c.free, c.total, s, s.Spare())
		}
	}
}

func TestFullDiskIsNotBlamedOnInodes(t *testing.T) {
	if s := assess(Usage{Capacity: 400 * mib, LacksInodes: true}, 0); s.LacksInodes || s.Level != Full {
		t.Errorf("%+v", s)
	}
}
