package repository

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"braid/cmd/internal/backup/objstore"
	"braid/cmd/internal/backup/objstore/objstoretest"
	"braid/mvcc"
)

// growLog commits each revision by itself. Revision n is seen at second n-1.
func growLog(t *testing.T, d *driver, revisions int) {
	for range revisions {
		d.add(1)
		must(t, d.commit())
	}
}

func readWindow(t *testing.T, r *Reader, w Window) (revisions []mvcc.Revision, _ error) {
	for rec, err := range r.Within(t.Context(), &r.Logs[0], w) {
		if err != nil {
			return revisions, err
		}
		if rec.Kind == KindRevision {
			revisions = append(revisions, rec.Revision)
		}
	}
	return revisions, nil
}

func TestWithinReadsOnlyItsWindow(t *testing.T) {
	store := &objstoretest.Memory{}
	d := newDriver(t, store)
	must(t, d.claim())
	must(t, d.full(0))
	growLog(t, d, 299)
	var opened []string
	store.SetFault(func(_ objstoretest.Op, name string) error {
		opened = append(opened, name)
		return nil
	})
	read := func(w Window) (revisions []mvcc.Revision, objects int) {
		r, err := Open(t.Context(), store, objstore.Keys{})
		must(t, err)
		opened = nil
		revisions, err = readWindow(t, r, w)
		must(t, err)
		if slices.ContainsFunc(opened, func(name string) bool { return strings.HasPrefix(name, fullDir) }) {
			t.Errorf("%+v read a full backup", w)
		}
		return revisions, len(opened)
	}
	all, objects := read(Window{})
	if len(all) != 300 || !slices.IsSorted(all) {
		t.Fatalf("the whole log has the revisions %v", all)
	}
	at := func(seconds time.Duration) time.Time { return epoch.Add(seconds * time.Second) }
	for want, w := range map[string]Window{
		"[101 102 103]": {Since: at(100), Until: at(102)},
		"[1 2]":         {Until: at(1)},
		"[300]":         {Since: at(299), Until: epoch.AddDate(7000, 0, 0)},
		"[]":            {Since: epoch.AddDate(7000, 0, 0)},
	} {
		if got, n := read(w); fmt.Sprint(got) != want || n > objects/4 {
			t.Errorf("%+v: got %v from %d of %d objects, want %s", w, got, n, objects, want)
		}
	}
}

func TestWithinReportsWhatTheRetentionRemoves(t *testing.T) {
	d := newDriver(t, &objstoretest.Memory{})
	d.o.Retention.Period = 100 * time.Second
	must(t, d.claim())
	must(t, d.full(0))
	growLog(t, d, 49)
	open := func() *Reader {
		r, err := Open(t.Context(), d.store, objstore.Keys{})
		must(t, err)
		return r
	}
	merged, expired := open(), open()
	growLog(t, d, 30)
	if got, err := readWindow(t, merged, Window{}); err != nil || len(got) != 50 {
		t.Errorf("after merges: %v, %v", got, err)
	}
	must(t, d.full(0))
	growLog(t, d, 110)
	if got, err := readWindow(t, expired, Window{}); !errors.Is(err, errExpired) {
		t.Errorf("after the retention: %v, %v", got, err)
	}
}
