package sim

import (
	"errors"
	"testing"

	"braid/mvcc"
)

// No scenario imports versions, so only this test calls AddKeys.
func TestMiscountMakesStoredCountUnknown(t *testing.T) {
	s := newStore(&World{}, 0)
	e := stateEngine{s.engine, loadCounts(s), s}
	if _, err := e.counts.drop(mvcc.Span{}); err != nil {
		t.Fatal(err)
	}
	if _, _, known := e.StoredCount(mvcc.Span{}, mvcc.Latest); !known {
		t.Fatal("the count of a dropped span is unknown")
	}
	v := mvcc.Version{Key: []byte("k"), Mod: 9, Create: 2, Version: 3}
	b := e.NewBatch()
	if err := b.Put(&v); err != nil {
		t.Fatal(err)
	}
	b.AddKeys(v.Miscount(false))
	if err := errors.Join(b.Commit(), b.Close()); err != nil {
		t.Fatal(err)
	}
	if n, _, known := e.StoredCount(mvcc.Span{}, mvcc.Latest); known || e.LiveKeys() != 1 {
		t.Errorf("stored count %+v, known %t; %d live keys", n, known, e.LiveKeys())
	}
}
