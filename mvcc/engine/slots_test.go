package engine

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"braid/mvcc"
)

// putSlot writes a key's first version in a batch of its own.
func putSlot(e *Engine, key string, rev mvcc.Revision, sub int64) error {
	b := e.NewBatch()
	err := b.Put(&mvcc.Version{Key: []byte(key), Mod: rev, Sub: sub, Create: rev, Version: 1})
	if err == nil {
		err = b.Commit()
	}
	return errors.Join(err, b.Close())
}

// The revisions share their places in usedSlots, and the slots lie on both sides of its bits.
func TestOnlyTakenSlotsAreRefused(t *testing.T) {
	fs, random := vfs.NewMem(), rand.New(rand.NewPCG(1, 2))
	taken := map[[2]int64]bool{}
	for life := range 3 {
		e := openMem(t, fs)
		for i := range 400 {
			rev, sub := 1+random.Int64N(int64(4+4*life))+slotRevisions*random.Int64N(int64(1+life)), 60+random.Int64N(8)
			err := putSlot(e, fmt.Sprint(life, " ", i), mvcc.Revision(rev), sub)
			slot := [2]int64{rev, sub}
			if errors.Is(err, mvcc.ErrSlotTaken) != taken[slot] || err != nil && !taken[slot] {
				t.Fatalf("slot %v, taken: %v; got %v", slot, taken[slot], err)
			}
			taken[slot] = true
		}
		if err := e.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

func TestLoadedSlotsAreTaken(t *testing.T) {
	e := openMem(t, vfs.NewMem())
	defer e.Close()
	if err := load(t.Context(), t, e, []mvcc.Version{{Key: []byte("a"), Mod: 5, Create: 5, Version: 1}}); err != nil {
		t.Fatal(err)
	}
	if err := putSlot(e, "b", 5, 0); !errors.Is(err, mvcc.ErrSlotTaken) {
		t.Errorf("got %v", err)
	}
}

func TestImportedSlotsAreTaken(t *testing.T) {
	from, e := openMem(t, vfs.NewMem()), openMem(t, vfs.NewMem())
	defer from.Close()
	defer e.Close()
	commit(t, from, 1, []mvcc.Version{{Key: append(groupSpan(1).Start, 'a'), Mod: 5, Create: 5, Version: 1}}, []byte("position"))
	stream, position := export(t, from, 1)
	install(t, e, 1, stream, position)
	if err := putSlot(e, "b", 5, 0); !errors.Is(err, mvcc.ErrSlotTaken) {
		t.Errorf("got %v", err)
	}
}

// Five regions apply their parts of the same transactions, one region after the other.
func TestRegionsNeedNoLookupOfSlots(t *testing.T) {
	e := openMem(t, vfs.NewMem())
	defer e.Close()
	before := e.iterators.Load()
	for _, region := range []int64{3, 0, 4, 1, 2} {
		for rev := range mvcc.Revision(20) {
			if err := putSlot(e, fmt.Sprint(region, " ", rev), 1+rev, region); err != nil {
				t.Fatal(err)
			}
		}
	}
	if n := e.iterators.Load() - before; n != 0 {
		t.Errorf("%d iterators were opened", n)
	}
	if err := putSlot(e, "other", 1, 0); !errors.Is(err, mvcc.ErrSlotTaken) || e.iterators.Load() == before {
		t.Errorf("a slot that is taken must be looked up; got %v", err)
	}
}
