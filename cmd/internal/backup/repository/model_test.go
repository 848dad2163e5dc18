package repository

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"braid/cmd/internal/backup"
	"braid/cmd/internal/backup/changes"
	"braid/cmd/internal/backup/objstore"
	"braid/gateway/auth"
	"braid/mvcc"
)

var epoch = time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// revision is a function of its number, so any reader knows what to expect.
func revision(n mvcc.Revision, seen time.Time) *changes.Revision {
	r := &changes.Revision{Number: n, Seen: seen}
	for i := range 1 + int64(n)%3 {
		v := mvcc.Version{Key: fmt.Appendf(nil, "key-%d-%d", n%7, i), Mod: n, Sub: i}
		if (int64(n)+i)%4 != 0 {
			v.Create, v.Version, v.Lease, v.Value = n, 1, i, fmt.Appendf(nil, "secret-%d", n)
		}
		r.Versions = append(r.Versions, v)
	}
	return r
}

// driver uses a writer as a backup process does. Its clock advances by a second for each revision.
type driver struct {
	t     *testing.T
	store objstore.Store
	o     WriterOptions
	now   time.Time
	w     *Writer
	b     *Builder
	// acked is the last position that Append has confirmed.
	acked Position
}

func newDriver(t *testing.T, s objstore.Store) *driver {
	return &driver{t: t, store: s, now: epoch, o: WriterOptions{Fanout: 3, PartBytes: 600}}
}

func (d *driver) claim() (err error) {
	if d.w, err = Claim(d.t.Context(), d.store, d.o); err != nil {
		return err
	}
	if l := d.w.Catalog().Last(); l != nil {
		d.b = ContinueLog(l.Tip)
	} else {
		d.begin(1, 0, 1)
	}
	return nil
}

func (d *driver) begin(timeline int, after Position, rev mvcc.Revision) {
	first := revision(rev, d.now)
	d.b = BeginLog(Origin{timeline, 7}, after, first, first.Cursor(), auth.State{})
}

func (d *driver) add(revisions int) {
	for range revisions {
		_, end := d.b.End()
		d.now = d.now.Add(time.Second)
		d.b.Revision(revision(end+1, d.now))
		d.b.Confirm(d.now)
	}
}

func (d *driver) commit() error {
	u, err := d.b.Seal(d.o.Keys)
	must(d.t, err)
	if err := d.w.Append(d.t.Context(), []Update{u}); err != nil {
		return err
	}
	d.acked = u.Tip.Position
	_, err = d.w.Tidy(d.t.Context(), d.now)
	return err
}

// full takes a full backup, during which the log grows and is swept.
func (d *driver) full(meanwhile int) error {
	began, rev := d.b.End()
	id, store := d.w.BeginFull()
	w, err := backup.CreateIn(d.t.Context(), store, backup.Options{Keys: d.o.Keys})
	if err != nil {
		return err
	}
	var m *backup.Manifest
	err = w.Begin(backup.NewHeader(7, rev, nil, nil))
	if err == nil {
		err = w.Key(&mvcc.Version{Key: []byte("k"), Value: []byte("secret"), Create: 1, Mod: 1, Version: 1})
	}
	if err == nil {
		m, err = w.Commit()
	}
	if err = errors.Join(err, w.Close()); err == nil && meanwhile > 0 {
		d.add(meanwhile)
		if err = d.commit(); err == nil {
			err = d.w.Sweep(d.t.Context(), d.now)
		}
	}
	if err != nil {
		return err
	}
	d.b.Full(d.now, DescribeFull(id, m, began))
	return d.commit()
}

func (d *driver) step(rng *rand.Rand) error {
	switch l, n := d.w.Catalog().Last(), rng.IntN(20); {
	case l == nil || len(l.Fulls) == 0 || n < 3:
		return d.full(rng.IntN(3))
	case n == 3:
		position, end := d.b.End()
		d.begin(1, position, end+5)
	case n == 4:
		return d.w.Sweep(d.t.Context(), d.now)
	case n == 5:
		d.b.Leases(d.now, []Lease{{ID: 1, TTL: 5}}, false)
	default:
		d.add(rng.IntN(4))
	}
	return d.commit()
}

// readPoint checks that a point has every revision from its full backup's on, and no other.
func readPoint(t *testing.T, r *Reader, target Target) (Point, error) {
	p, err := r.Resolve(t.Context(), target)
	if err != nil {
		return p, err
	}
	if _, err := r.OpenFull(t.Context(), p.Full); err != nil {
		return p, err
	}
	for history, from := range map[bool]mvcc.Revision{true: p.Full.Revision, false: p.Full.Revision + 1} {
		var got, want []string
		for rec, err := range r.Changes(t.Context(), p, history) {
			if err != nil {
				return p, err
			}
			if rec.Kind == KindVersion && rec.Revision >= from {
				got = append(got, fmt.Sprint(rec.Version))
			}
		}
		for n := from; n <= p.Revision; n++ {
			for _, v := range revision(n, epoch).Versions {
				want = append(want, fmt.Sprint(v))
			}
		}
		if !slices.Equal(got, want) || target.Revision != 0 && p.Revision != target.Revision {
			t.Fatalf("target %+v gave %+v with\n%v\nwant\n%v", target, p, got, want)
		}
	}
	return p, nil
}

// check verifies a repository that must have reached a position.
func check(t *testing.T, s objstore.Store, keys objstore.Keys, acked Position) {
	t.Helper()
	r, err := Open(t.Context(), s, keys)
	if acked == 0 && errors.Is(err, ErrEmpty) {
		return
	}
	must(t, err)
	if acked > 0 && r.Last().Tip.Position < acked {
		t.Fatalf("the repository ends at position %d, and %d was confirmed", r.Last().Tip.Position, acked)
	}
	for _, l := range r.Restorable() {
		for _, rev := range []mvcc.Revision{l.Fulls[0].Revision, l.Tip.Cursor.Revision} {
			_, err := readPoint(t, r, Target{Revision: rev})
			must(t, err)
		}
	}
	if len(r.Restorable()) > 0 {
		must(t, r.Verify(t.Context(), func(int64, int64) {}))
	}
}
