package engine

import (
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"braid/mvcc"
)

func TestThrottle(t *testing.T) {
	for _, c := range []struct {
		name      string
		sublevels int32
		batch     int64
		want      time.Duration // for 256 MiB
	}{
		{"below the mark", l0SublevelsHigh - 1, 64 << 10, 0},
		{"at the mark", l0SublevelsHigh, 64 << 10, time.Second},
		{"small writes add up", l0SublevelsHigh + 2, 4 << 10, 4 * time.Second},
		{"near the lowest rate", l0SublevelsMax - 1, 64 << 10, 128 * time.Second},
		{"far beyond it", 100, 64 << 10, 256 * time.Second},
		{"one huge write", l0SublevelsMax - 1, 256 << 20, throttleDelayMax},
		{"large writes at the lowest rate", l0SublevelsMax, 4 << 20, 64 * throttleLowestDelayMax},
	} {
		var th throttle
		th.setSublevels(c.sublevels)
		var took time.Duration
		clock := func() time.Time { return time.Unix(1, 0).Add(took) }
		for range 256 << 20 / c.batch {
			took += th.delay(c.batch, clock)
		}
		if (took - c.want).Abs() > throttleDelayMin {
			t.Errorf("%s: took %v, want %v", c.name, took, c.want)
		}
		if th.setSublevels(0); th.delay(c.batch, clock) != 0 {
			t.Errorf("%s: a write waits after compaction caught up", c.name)
		}
	}
}

func TestOnlyVersionsAreThrottled(t *testing.T) {
	e := tenKeys(t, false)
	e.notify.stop()                     // it would reset the rate
	e.notify.quit = make(chan struct{}) // for Close
	e.throttle.setSublevels(l0SublevelsMax)
	for _, version := range []bool{false, true} {
		b := e.NewBatch()
		err := b.SetPosition(1, []byte("position"))
		if version {
			err = errors.Join(err, b.Put(&mvcc.Version{Key: []byte("0"), Mod: 3}))
		}
		err = errors.Join(err, b.Commit(), b.Close())
		if throttled := !e.throttle.next.IsZero(); err != nil || throttled != version {
			t.Errorf("with a version: %v; throttled: %v, %v", version, throttled, err)
		}
	}
}

// All regions share one bucket after an upgrade, so their delays would add up.
func TestAThrottledBatchHoldsNoBucket(t *testing.T) {
	e := countedStore(t, vfs.NewMem())
	defer e.Close()
	e.notify.stop()                     // it would reset the rate
	e.notify.quit = make(chan struct{}) // for Close
	e.throttle.setSublevels(l0SublevelsMax)
	e.throttle.mu.Lock() // stands for a long delay
	var wg sync.WaitGroup
	defer wg.Wait()
	defer e.throttle.mu.Unlock()
	for i, key := range []string{"k050-a", "k050-b"} {
		wg.Go(func() {
			b := e.NewBatch()
			if err := errors.Join(b.Put(new(created(key, mvcc.Revision(200+i)))), b.Commit(), b.Close()); err != nil {
				t.Error(err)
			}
		})
	}
	for began := time.Now(); e.Counts().SpanKeys(mvcc.Span{}) != 102; time.Sleep(time.Millisecond) {
		if time.Since(began) > time.Minute {
			t.Fatal("a batch waits for the delay of another")
		}
	}
}

func compactsAfter(finished <-chan struct{}, fs vfs.FS) vfs.FS {
	return createdFS{fs, func(category vfs.DiskWriteCategory) {
		if category == "pebble-compaction" {
			<-finished
		}
	}}
}

// A burst of splits flushes about once a second, and an LSM compaction of a large store can take most of a minute.
func TestTinyFlushesBesideALongCompactionStopNoWrites(t *testing.T) {
	const flushes = 50
	finished := make(chan struct{})
	finish := sync.OnceFunc(func() { close(finished) })
	e, err := Open(Options{Dir: "db", FS: compactsAfter(finished, vfs.NewMem())})
	succeeds(t, err)
	defer func() { succeeds(t, e.Close()) }()
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { // ends a stall, or the test would hang
		for e.pressure.total.Load() == 0 {
			select {
			case <-finished:
				return
			case <-time.After(time.Millisecond):
			}
		}
		finish()
	})
	defer finish()
	for i := range mvcc.Revision(flushes) {
		commitVersions(t, e, mvcc.Version{Key: []byte("k"), Create: 2, Mod: 2 + i, Version: 1 + int64(i)})
		succeeds(t, e.Flush())
	}
	if stalls, sublevels := e.pressure.total.Load(), e.db.Metrics().Levels[0].Sublevels; stalls > 0 || sublevels < flushes {
		t.Errorf("%d write stalls, and %d sublevels after %d flushes", stalls, sublevels, flushes)
	}
}

// Open must not wait for an LSM compaction, which is long on a large store. And it must report the backlog at once,
// because a caller that finds the engine not Stalled writes on a goroutine that must not sleep for long.
func TestOpenWithADeepLevel0(t *testing.T) {
	finished := make(chan struct{})
	finish := sync.OnceFunc(func() { close(finished) })
	fs := vfs.NewCrashableMem()
	e, err := Open(Options{Dir: "db", FS: compactsAfter(finished, fs)})
	succeeds(t, err)
	defer func() { succeeds(t, e.Close()) }()
	defer finish()
	for i := range mvcc.Revision(l0SublevelsMax + 2) {
		commitVersions(t, e, mvcc.Version{Key: []byte("k"), Create: 2, Mod: 2 + i, Version: 1 + int64(i)})
		succeeds(t, e.Flush())
	}

	hung := time.AfterFunc(time.Minute, finish)
	reopened, err := Open(Options{Dir: "db", FS: compactsAfter(finished, fs.CrashClone(vfs.CrashCloneCfg{}))})
	if !hung.Stop() {
		t.Error("Open waited for an LSM compaction")
	}
	succeeds(t, err)
	defer func() { succeeds(t, reopened.Close()) }()
	defer finish()
	if m := reopened.Metrics(); !m.Stalled || m.WriteStalls != 1 {
		t.Errorf("with %d sublevels: stalled: %v, %d write stalls", m.L0Sublevels, m.Stalled, m.WriteStalls)
	}

	finish()
	for began := time.Now(); reopened.Stalled(); time.Sleep(time.Millisecond) {
		if time.Since(began) > time.Minute {
			t.Fatal("LSM compactions did not resume after Open")
		}
	}
}

// A snapshot's installation needs these locks, with its group parked.
func TestThrottledGCHoldsNoLock(t *testing.T) {
	e, err := Open(Options{Dir: "db", FS: vfs.NewMem()})
	succeeds(t, err)
	defer func() { succeeds(t, e.Close()) }()
	for i := range mvcc.Revision(2) {
		commitVersions(t, e, mvcc.Version{Key: []byte("k"), Create: 2, Mod: 2 + i, Version: 1 + int64(i)})
	}
	e.notify.stop()                     // it would reset the rate
	e.notify.quit = make(chan struct{}) // for Close
	e.throttle.setSublevels(l0SublevelsMax)
	e.throttle.mu.Lock() // stands for a long delay
	var wg sync.WaitGroup
	defer func() {
		e.throttle.mu.Unlock()
		wg.Wait()
		if e.throttle.next.IsZero() {
			t.Error("MVCC GC was not throttled")
		}
	}()
	before := e.Metrics().LogicalBytes
	wg.Go(func() {
		if _, err := collect(t.Context(), e, mvcc.Span{}, 0, 3); err != nil {
			t.Error(err)
		}
	})
	for began := time.Now(); e.Metrics().LogicalBytes == before || !isFree(&e.installs.mu) || !isFree(&e.rewriting); time.Sleep(time.Millisecond) {
		if time.Since(began) > time.Minute {
			t.Fatal("MVCC GC removed nothing, or waits for the throttle under a lock")
		}
	}
}

func isFree(lock *sync.Mutex) bool {
	if !lock.TryLock() {
		return false
	}
	lock.Unlock()
	return true
}
