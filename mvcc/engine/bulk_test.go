package engine

import (
	"errors"
	"fmt"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"braid/mvcc"
)

// tenKeys has the keys 0 to 9 at revision 2, with separated values. The odd ones have a lease.
func tenKeys(t *testing.T, old bool) *Engine {
	e, err := Open(Options{Dir: "d", FS: vfs.NewMem()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := e.Close(); err != nil {
			t.Error(err)
		}
	})
	b := writerOf(e, old).NewBatch()
	for i := range int64(10) {
		err = errors.Join(err, b.Put(&mvcc.Version{Key: fmt.Append(nil, i), Mod: 2, Sub: i, Create: 2, Version: 1, Lease: i % 2, Value: make([]byte, 4096)}))
	}
	if err = errors.Join(err, b.Commit(), b.Close(), e.Flush()); err != nil {
		t.Fatal(err)
	}
	return e
}

func TestScanOfLeasesFetchesFewValues(t *testing.T) {
	// In format 2 the lease is stored with the value, so only keys without one are spared.
	for old, want := range map[bool]string{false: "0:0:0 1:1:0 2:0:0 ", true: "0:0:0 1:1:4096 2:0:0 "} {
		got := ""
		err := tenKeys(t, old).Scan(mvcc.Span{End: []byte("3")}, 2, mvcc.ScanOptions{LeasesOnly: true}, func(v *mvcc.Version) bool {
			got += fmt.Sprintf("%s:%d:%d ", v.Key, v.Lease, len(v.Value))
			return true
		})
		if err != nil || got != want {
			t.Errorf("got %q, %v; want %q", got, err, want)
		}
	}
}

func TestEventsBetweenResumes(t *testing.T) {
	e, got := tenKeys(t, false), ""
	for from, to := (mvcc.EventID{Rev: 2, Sub: 1}), (mvcc.EventID{Rev: 2, Sub: 9}); from != to && len(got) < 20; got += "|" {
		var err error
		if from, err = e.EventsBetween(t.Context(), from, to, mvcc.Span{Start: []byte("5")}, nil, 3, func(v *mvcc.Version) error {
			got += string(v.Key)
			return nil
		}); err != nil {
			t.Fatal(err)
		}
	}
	if want := "|56|78|"; got != want {
		t.Errorf("got pages %q, want %q", got, want)
	}
}

func TestScanWithoutMetadataFetchesNoValues(t *testing.T) {
	got := ""
	err := tenKeys(t, false).Scan(mvcc.Span{End: []byte("3")}, 2, mvcc.ScanOptions{NoMetadata: true}, func(v *mvcc.Version) bool {
		got += fmt.Sprintf("%s:%d ", v.Key, len(v.Value))
		return true
	})
	if want := "0:0 1:0 2:0 "; err != nil || got != want {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
}
