package orderlog

import (
	"errors"
	"io/fs"
	"testing"

	"braid/cmd/internal/testonly/orderlog/orderlogtest"
)

func TestCombine(t *testing.T) {
	// Region 2 moves from b to a between cuts 1 and 2, and only b has a replica of pd.
	a, b := newStore(t), newStore(t)
	a.entry(1, 1, 1, 7, 1, "a", "b")
	b.entry(1, 1, 1, 7, 1, "a", "b")
	b.entry(2, 1, 1, 11, 3, "x", "", "y")
	a.rec.Installed("region 2")
	a.commit(2, 2, 2, 6, 0, "x")
	a.reopen()
	a.commit(1, 2, 2, 6, 1, "a")
	b.events()
	out := t.TempDir()
	if err := errors.Join(a.died, b.died, Combine(out, []string{a.dir, b.dir})); err != nil {
		t.Fatal(err)
	}
	if got := orderlogtest.Read(t, out); got != firstLog {
		t.Errorf("got  %s\nwant %s", got, firstLog)
	}
	if err := Combine(out, []string{a.dir, b.dir}); !errors.Is(err, fs.ErrExist) {
		t.Errorf("onto an existing log: %v", err)
	}
	if err := Combine(t.TempDir(), []string{a.dir}); !errors.Is(err, ErrHole) {
		t.Errorf("without one journal: %v", err)
	}
	c := newStore(t)
	c.entry(1, 1, 1, 7, 1, "a", "other")
	if err := Combine(t.TempDir(), []string{a.dir, b.dir, c.dir}); !errors.Is(err, ErrDiverged) {
		t.Errorf("with a diverged replica: %v", err)
	}
}
