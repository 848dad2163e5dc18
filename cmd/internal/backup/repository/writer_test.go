package repository

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"braid/cmd/internal/backup/objstore"
	"braid/cmd/internal/backup/objstore/objstoretest"
	"braid/mvcc"
)

var errFault = errors.New("injected fault")

func changesStore(op objstoretest.Op) bool {
	return slices.Contains([]objstoretest.Op{objstoretest.Commit, objstoretest.Committed, objstoretest.Delete}, op)
}

// checkNoGarbage sweeps, and compares the objects with the catalog.
func checkNoGarbage(t *testing.T, d *driver, s *objstoretest.Memory) {
	t.Helper()
	must(t, d.w.Sweep(t.Context(), d.now))
	needed, err := d.w.needed(t.Context(), d.w.Catalog())
	must(t, err)
	want := len(copies)
	for _, n := range needed {
		want += n
	}
	if have := slices.Sorted(maps.Keys(s.Objects())); len(have) != want {
		t.Fatalf("%d objects are needed, and there are %d: %v", want, len(have), have)
	}
}

func TestCrashAtEveryWrite(t *testing.T) {
	const seed, steps = 3, 14
	t.Parallel()
	for crash := int64(1); ; crash++ {
		s := &objstoretest.Memory{}
		d, rng := newDriver(t, s), rand.New(rand.NewPCG(seed, 0))
		d.o.Retention.Period = 4 * time.Second
		var writes atomic.Int64
		s.SetFault(func(op objstoretest.Op, _ string) error {
			if changesStore(op) {
				writes.Add(1)
			}
			if writes.Load() >= crash {
				return errFault
			}
			return nil
		})
		err := d.claim()
		for i := 0; i < steps && err == nil; i++ {
			err = d.step(rng)
		}
		if writes.Load() < crash {
			must(t, err)
			t.Logf("crashed at each of %d writes", crash-1)
			return
		}
		s.SetFault(nil)
		check(t, s, objstore.Keys{}, d.acked)
		must(t, d.claim())
		must(t, d.full(1))
		checkNoGarbage(t, d, s)
		check(t, s, objstore.Keys{}, d.acked)
	}
}

func TestWriterOutlastsFailuresAndLostResponses(t *testing.T) {
	for seed := range uint64(10) {
		s := &objstoretest.Memory{}
		d, rng := newDriver(t, s), rand.New(rand.NewPCG(seed, 0))
		retries := 0
		d.o.Retry = func(context.Context, error) error { retries++; return nil }
		must(t, d.claim())
		must(t, d.full(0))
		var ops atomic.Uint64
		s.SetFault(func(objstoretest.Op, string) error {
			if rand.New(rand.NewPCG(seed, ops.Add(1))).IntN(6) == 0 {
				return errFault
			}
			return nil
		})
		for range 40 {
			d.add(rng.IntN(3))
			must(t, d.commit())
		}
		if s.SetFault(nil); retries == 0 {
			t.Fatal("nothing was retried")
		}
		must(t, d.commit())
		checkNoGarbage(t, d, s)
		check(t, s, objstore.Keys{}, d.acked)
	}
}

// pausing lets a test act before each request of one writer.
type pausing struct {
	objstore.Store
	before func()
}

func (p pausing) Create(ctx context.Context, name string) (objstore.Writer, error) {
	p.before()
	return p.Store.Create(ctx, name)
}

func (p pausing) Delete(ctx context.Context, name string) error {
	p.before()
	return p.Store.Delete(ctx, name)
}

func TestSecondWriterAtEveryWrite(t *testing.T) {
	for pause := int64(3); ; pause++ {
		s := &objstoretest.Memory{}
		rng := rand.New(rand.NewPCG(uint64(pause), 0))
		second := newDriver(t, s)
		var requests atomic.Int64
		var takeover error
		first := newDriver(t, pausing{s, func() {
			if requests.Add(1) != pause {
				return
			}
			// With more than one commit, the name of the first writer's next checkpoint is free again.
			takeover = second.claim()
			for i := rng.IntN(5); i > 0 && takeover == nil; i-- {
				takeover = second.step(rng)
			}
		}})
		first.o.Retention.Period, second.o.Retention.Period = 4*time.Second, 4*time.Second
		err := first.claim()
		for i, own := 0, rand.New(rand.NewPCG(3, 0)); i < 14 && err == nil; i++ {
			err = first.step(own)
		}
		if must(t, takeover); second.w == nil {
			must(t, err)
			t.Logf("took over at each of %d requests", pause-3)
			return
		}
		if err == nil {
			err = first.commit()
		}
		if !errors.Is(err, ErrSuperseded) {
			t.Fatalf("pause %d: the first writer got %v", pause, err)
		}
		if first.w != nil {
			_ = first.w.Sweep(t.Context(), first.now) // it may miss what the second has merged, but must do no harm
		}
		must(t, second.full(1))
		check(t, s, objstore.Keys{}, max(first.acked, second.acked))
	}
}

// afterCheckpoint lets a test act when a writer has stored the first copy of its checkpoint, and is about to check.
type afterCheckpoint struct {
	objstore.Store
	act func()
}

func (s *afterCheckpoint) Create(ctx context.Context, name string) (objstore.Writer, error) {
	return &lateWriter{commit: func(data []byte) error {
		err := objstore.Put(ctx, s.Store, name, data)
		if act := s.act; act != nil && strings.HasPrefix(name, checkpointsDir) {
			s.act = nil
			act()
		}
		return err
	}}, nil
}

func TestTakeoverDuringACommitLeavesOneWriter(t *testing.T) {
	s := &objstoretest.Memory{}
	firstStore, secondStore := &afterCheckpoint{Store: s}, &afterCheckpoint{Store: s}
	first, second := newDriver(t, firstStore), newDriver(t, secondStore)
	must(t, first.claim())
	must(t, first.full(1))
	stored, stopped, claimed := make(chan struct{}), make(chan struct{}), make(chan error)
	secondStore.act = func() { close(stored); <-stopped }
	firstStore.act = func() {
		go func() { claimed <- second.claim() }()
		<-stored
	}
	first.add(1)
	err := first.commit() // the second writer builds on this checkpoint, so it may succeed
	if err == nil {
		err = first.commit()
	}
	if !errors.Is(err, ErrSuperseded) {
		t.Errorf("the first writer got %v", err)
	}
	close(stopped)
	must(t, <-claimed)
	must(t, second.commit())
	checkNoGarbage(t, second, s)
	check(t, s, objstore.Keys{}, first.acked)
}

func TestWriterStopsWhenTheRepositoryIsEmptied(t *testing.T) {
	s := &objstoretest.Memory{}
	d := newDriver(t, s)
	must(t, d.claim())
	must(t, d.full(1))
	must(t, d.w.deleteAll(t.Context(), s, slices.Collect(maps.Keys(s.Objects()))))
	if err := d.commit(); !errors.Is(err, ErrAbsent) || len(s.Objects()) > 0 {
		t.Errorf("got %v, and %d objects", err, len(s.Objects()))
	}
}

func TestRetentionKeepsThePeriod(t *testing.T) {
	for seed := range uint64(8) {
		s := &objstoretest.Memory{}
		d, rng := newDriver(t, s), rand.New(rand.NewPCG(seed, 1))
		d.o.Retention.Period = time.Duration(5+rng.IntN(30)) * time.Second
		must(t, d.claim())
		restorable := map[mvcc.Revision]time.Time{} // the time at which each was the newest
		for i := range 120 {
			must(t, d.step(rng))
			if l := d.w.Catalog().Last(); len(l.Fulls) > 0 {
				restorable[l.Tip.Cursor.Revision] = d.now
			}
			if i%10 != 9 {
				continue
			}
			checkNoGarbage(t, d, s)
			r, err := Open(t.Context(), s, objstore.Keys{})
			must(t, err)
			for rev, at := range restorable {
				if _, err := readPoint(t, r, Target{Revision: rev}); err != nil && (!errors.Is(err, ErrNoPoint) || d.now.Sub(at) <= d.o.Retention.Period) {
					t.Fatalf("seed %d: revision %d of %v ago: %v", seed, rev, d.now.Sub(at), err)
				}
			}
		}
		if oldest := d.w.Catalog().Logs[0]; oldest.Parts[0].First < d.acked/4 {
			t.Errorf("seed %d: the log still has positions %d to %d", seed, oldest.Parts[0].First, d.acked)
		}
	}
}

func TestRetentionSurvivesAClockJump(t *testing.T) {
	d := newDriver(t, &objstoretest.Memory{})
	d.o.Retention = Retention{Period: time.Hour, FullsMin: 3}
	must(t, d.claim())
	for range 4 {
		must(t, d.full(1))
	}
	d.now = d.now.AddDate(10, 0, 0)
	must(t, d.commit())
	if kept := d.w.Catalog().Last().Fulls; len(kept) != 3 {
		t.Errorf("kept %+v", kept)
	}
}

func TestRepositoryStaysSmall(t *testing.T) {
	s := &objstoretest.Memory{}
	d := newDriver(t, s)
	d.o = WriterOptions{Fanout: 4, PartBytes: 4 << 10}
	must(t, d.claim())
	must(t, d.full(0))
	const commits, levels = 1000, 5
	for range commits {
		d.add(1)
		must(t, d.commit())
		if parts := len(d.w.Catalog().Last().Parts); parts > levels*(d.o.Fanout-1) {
			t.Fatalf("the checkpoint has %d parts", parts)
		}
	}
	if objects := len(s.Objects()); objects > commits/10 {
		t.Errorf("%d objects", objects)
	}
	var reads int
	s.SetFault(func(op objstoretest.Op, name string) error {
		if op == objstoretest.Open && !strings.HasPrefix(name, checkpointsDir) {
			reads++
		}
		return nil
	})
	if must(t, d.claim()); reads > 0 {
		t.Errorf("a start read %d objects beside the checkpoint", reads)
	}
	s.SetFault(nil)
	check(t, s, objstore.Keys{}, d.acked)
}

func TestEveryObjectIsChecked(t *testing.T) {
	s := &objstoretest.Memory{}
	d := newDriver(t, s)
	must(t, d.claim())
	must(t, d.full(0))
	for range 40 {
		d.add(2)
		must(t, d.commit())
	}
	newest := func() error {
		r, err := Open(t.Context(), s, objstore.Keys{})
		if err != nil {
			return err
		}
		p, err := readPoint(t, r, Target{})
		if err != nil {
			return err
		} else if p.Position != d.acked {
			t.Fatalf("restored position %d of %d", p.Position, d.acked)
		}
		b, err := r.OpenFull(t.Context(), p.Full)
		must(t, err)
		return b.Verify(t.Context(), func(int64, int64) {})
	}
	objects := s.Objects()
	for name, data := range objects {
		flipped := bytes.Clone(data)
		flipped[len(data)/2] ^= 1
		for how, damage := range map[string]func(){
			"missing":   func() { must(t, s.Delete(t.Context(), name)) },
			"flipped":   func() { s.Set(name, flipped) },
			"truncated": func() { s.Set(name, data[:len(data)/2]) },
		} {
			damage()
			if err := newest(); (err == nil) != strings.HasPrefix(name, checkpointsDir) {
				t.Errorf("%s is %s: restore: %v", name, how, err)
			}
			r, err := Open(t.Context(), s, objstore.Keys{})
			must(t, err)
			if err := r.Verify(t.Context(), func(int64, int64) {}); err == nil || !strings.Contains(err.Error(), filepath.Base(name)) {
				t.Errorf("%s is %s: verify: %v", name, how, err)
			}
			if how == "missing" && !strings.HasPrefix(name, checkpointsDir) {
				if err := d.w.Sweep(t.Context(), d.now); !errors.Is(err, ErrDamaged) || len(s.Objects()) != len(objects)-1 {
					t.Errorf("%s is missing: sweep: %v, with %d of %d objects left", name, err, len(s.Objects()), len(objects))
				}
			}
			s.Set(name, data)
		}
	}
	must(t, d.w.deleteAll(t.Context(), s, checkpointNames(d.w.Catalog().Sequence)))
	if err := newest(); !errors.Is(err, ErrDamaged) {
		t.Errorf("without a checkpoint: restore: %v", err)
	}
	if err := d.claim(); !errors.Is(err, ErrDamaged) {
		t.Errorf("without a checkpoint: claim: %v", err)
	}
}

func TestMergeReportsDamageAndContinues(t *testing.T) {
	s := &objstoretest.Memory{}
	d := newDriver(t, s)
	var reported error
	d.o.Report = func(err error) { reported = err }
	must(t, d.claim())
	must(t, d.full(0))
	s.Set(partName(d.w.Catalog().Last().Parts[0].ID), []byte("damage"))
	for range 3 {
		d.add(1)
		must(t, d.commit())
	}
	if !errors.Is(reported, ErrDamaged) {
		t.Errorf("reported %v", reported)
	}
	must(t, d.full(0))
	r, err := Open(t.Context(), s, objstore.Keys{})
	must(t, err)
	_, err = readPoint(t, r, Target{})
	must(t, err)
}

func TestReaderFollowsMergesAndNoticesRetention(t *testing.T) {
	s := &objstoretest.Memory{}
	d := newDriver(t, s)
	d.o.Retention.Period = 100 * time.Second
	must(t, d.claim())
	must(t, d.full(0))
	d.add(2)
	must(t, d.commit())
	r, err := Open(t.Context(), s, objstore.Keys{})
	must(t, err)
	p, err := r.Resolve(t.Context(), Target{})
	must(t, err)
	var positions []Position
	for rec, err := range r.Changes(t.Context(), p, true) {
		must(t, err)
		positions = append(positions, rec.Position)
		d.add(1)
		must(t, d.commit())
	}
	if got := fmt.Sprint(slices.Compact(positions)); got != "[1 2 3 4]" {
		t.Errorf("read positions %s", got)
	}
	for range 3 {
		must(t, d.full(200))
	}
	must(t, d.w.Sweep(t.Context(), d.now))
	for _, err = range r.Changes(t.Context(), p, true) {
	}
	if !errors.Is(err, errExpired) {
		t.Errorf("after the retention: %v", err)
	}
}

func TestEncryption(t *testing.T) {
	generate := func() (public, private objstore.Keys) {
		file := filepath.Join(t.TempDir(), "key")
		recipient, err := objstore.GenerateKey(file)
		must(t, err)
		public, err = objstore.LoadKeys([]string{recipient}, "")
		must(t, err)
		private, err = objstore.LoadKeys(nil, file)
		must(t, err)
		return public, private
	}
	public, private := generate()
	_, other := generate()
	s := &objstoretest.Memory{}
	d := newDriver(t, s)
	d.o.Keys, d.o.PartBytes = public, 1500
	must(t, d.claim())
	must(t, d.full(0))
	for range 12 {
		d.add(1)
		must(t, d.commit())
	}
	check(t, s, private, d.acked)
	for name, data := range s.Objects() {
		if bytes.Contains(data, []byte("secret")) {
			t.Errorf("%s has a value in the clear", name)
		}
	}
	for want, keys := range map[error]objstore.Keys{objstore.ErrWrongKey: other, objstore.ErrKeyMissing: {}} {
		r, err := Open(t.Context(), s, keys)
		must(t, err)
		if _, err := r.Resolve(t.Context(), Target{Revision: 3}); !errors.Is(err, want) {
			t.Errorf("reading: got %v, want %v", err, want)
		}
		if _, err := Claim(t.Context(), s, WriterOptions{Keys: keys}); err == nil || !strings.Contains(err.Error(), "wrong key") {
			t.Errorf("writing: %v", err)
		}
	}
	must(t, d.commit()) // the refused writers have not taken over
}
