package engine

import (
	"errors"
	"reflect"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"braid/mvcc"
)

// flushBeforePublishing makes the next commit flush and call read between Pebble's apply and publish. Pebble has no
// hook there, so this replaces a private function.
func flushBeforePublishing(t *testing.T, e *Engine, read func()) {
	field := reflect.ValueOf(e.db).Elem().FieldByName("commit").Elem().FieldByName("env").FieldByName("apply")
	field = reflect.NewAt(field.Type(), field.Addr().UnsafePointer()).Elem()
	apply, called := reflect.ValueOf(field.Interface()), false
	field.Set(reflect.MakeFunc(field.Type(), func(args []reflect.Value) []reflect.Value {
		field.Set(apply)
		results := apply.Call(args)
		succeeds(t, e.db.Flush())
		read()
		called = true
		return results
	}))
	t.Cleanup(func() {
		if !called {
			t.Error("nothing was committed")
		}
	})
}

func TestFlushDuringCollectionRevivesNoKey(t *testing.T) {
	e := openMem(t, vfs.NewMem())
	key := []byte("a")
	commitVersions(t, e, mvcc.Version{Key: key, Mod: 2, Create: 2, Version: 1})
	succeeds(t, e.Flush())
	commitVersions(t, e, mvcc.Version{Key: key, Mod: 3})
	absent := func(when string, r mvcc.Reader) {
		if v, found, err := r.Get(key, mvcc.Latest); err != nil || found && !v.Tombstone() {
			t.Errorf("%s: the deleted key is %v, %v", when, v, err)
		}
	}
	var snapshot *Snapshot
	flushBeforePublishing(t, e, func() {
		absent("during the commit", e)
		var err error
		snapshot, err = e.Snapshot()
		succeeds(t, err)
	})
	if st, err := collect(t.Context(), e, mvcc.Span{}, 0, 4); err != nil || st.Removed != 2 {
		t.Fatalf("collected %+v, %v", st, err)
	}
	absent("in the snapshot", snapshot)
	absent("afterwards", e)
	if n := e.db.Metrics().Snapshots.Count; n != 0 {
		t.Errorf("%d Pebble snapshots keep the garbage", n)
	}
	succeeds(t, errors.Join(snapshot.Close(), e.Close()))
}

func TestFlushDuringOverwriteHidesNoRecord(t *testing.T) {
	e := openMem(t, vfs.NewMem())
	key := mvcc.RecordKey{Kind: mvcc.RecordLease, At: []byte("a"), ID: 1}
	set := func(value string) {
		b := e.NewBatch()
		succeeds(t, errors.Join(b.SetRecord(key, []byte(value)), b.Commit(), b.Close()))
	}
	set("old")
	flushBeforePublishing(t, e, func() {
		if value, _, err := e.Record(key); err != nil || string(value) != "old" {
			t.Errorf("during the commit, the record is %q, %v", value, err)
		}
	})
	set("new")
	succeeds(t, e.Close())
}

func TestFlushDuringDetachHidesNoAttachedKey(t *testing.T) {
	e := openMem(t, vfs.NewMem())
	key := []byte("a")
	commitVersions(t, e, mvcc.Version{Key: key, Mod: 2, Create: 2, Version: 1, Lease: 1})
	flushBeforePublishing(t, e, func() {
		attached := false
		succeeds(t, e.Attaching([]int64{1}, mvcc.Key(key), func(int64) { attached = true }))
		if !attached {
			t.Error("the key has lost its lease before the commit is visible")
		}
	})
	b := e.NewBatch()
	succeeds(t, errors.Join(b.Detach(1, key), b.Commit(), b.Close(), e.Close()))
}
