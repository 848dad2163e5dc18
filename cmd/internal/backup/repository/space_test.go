package repository

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"braid/cmd/internal/backup/objstore"
	"braid/cmd/internal/backup/objstore/objstoretest"
	"braid/cmd/internal/testonly/mounttest"
)

// quota refuses writes while a store holds at least limit bytes. It does not count the new object, as MinIO.
func quota(s *objstoretest.Memory, limit int) func(objstoretest.Op, string) error {
	return func(op objstoretest.Op, _ string) error {
		if op == objstoretest.Commit && used(s) >= limit {
			return syscall.EDQUOT
		}
		return nil
	}
}

func used(s *objstoretest.Memory) (total int) {
	for _, data := range s.Objects() {
		total += len(data)
	}
	return total
}

// filled returns a driver whose repository has six full backups, six seconds apart.
func filled(t *testing.T, s objstore.Store) *driver {
	d := newDriver(t, s)
	d.o.Now = func() time.Time { return d.now }
	must(t, d.claim())
	for range 6 {
		must(t, d.work())
	}
	return d
}

// checkPeriod reads every point of the last seconds.
func checkPeriod(t *testing.T, s objstore.Store, seconds int) {
	t.Helper()
	r, err := Open(t.Context(), s, objstore.Keys{})
	must(t, err)
	for rev := r.Newest(); seconds >= 0; rev, seconds = rev-1, seconds-1 {
		_, err := readPoint(t, r, Target{Revision: rev})
		must(t, err)
	}
}

// The process dies at each request of a start that has to delete before it can write.
func TestStartOverQuota(t *testing.T) {
	full := &objstoretest.Memory{}
	d := filled(t, full)
	d.o.Retention.Period = 7 * time.Second
	for crash := int64(1); ; crash++ {
		s := copyOf(full)
		d.store = s
		limit := quota(s, used(s)*3/4)
		var requests atomic.Int64
		s.SetFault(func(op objstoretest.Op, name string) error {
			if changesStore(op) {
				requests.Add(1)
			}
			if requests.Load() >= crash {
				return errFault
			}
			return limit(op, name)
		})
		err := d.claim()
		s.SetFault(limit)
		checkPeriod(t, s, 7)
		if requests.Load() < crash {
			must(t, err)
			checkNoGarbage(t, d, s)
			check(t, s, objstore.Keys{}, d.acked)
			return
		}
		must(t, d.claim())
		checkPeriod(t, s, 7)
	}
}

func TestStartOverQuotaKeepsWhatHasNotExpired(t *testing.T) {
	s := &objstoretest.Memory{}
	d := filled(t, s)
	running := d.w
	// A running writer has stored a part and a file of a full backup, which it has yet to commit.
	_, store := running.BeginFull()
	must(t, objstore.Put(t.Context(), store, "file", nil))
	part, err := running.putPart(t.Context(), []byte("part"), Part{})
	must(t, err)
	d.o.Retention.Period = time.Hour
	s.SetFault(quota(s, 1))
	if err := d.claim(); err == nil || !strings.Contains(err.Error(), "the destination is full") {
		t.Errorf("got %v", err)
	}
	_, fileErr := objstore.Get(t.Context(), store, "file")
	_, partErr := readPart(t.Context(), s, part)
	must(t, errors.Join(fileErr, partErr))
	checkPeriod(t, s, 30)
}

func TestRunningWriterAppliesTheRetentionWhenFull(t *testing.T) {
	s := &objstoretest.Memory{}
	d, waits := filled(t, s), 0
	d.o.Retention.Period = 40 * time.Second
	d.o.Report = func(err error) { t.Error(err) }
	d.o.Retry = func(_ context.Context, err error) error {
		if waits++; waits > 100 {
			return err
		}
		d.now = d.now.Add(time.Second)
		return d.w.Sweep(t.Context(), d.now)
	}
	must(t, d.claim())
	s.SetFault(quota(s, used(s)*3/5))
	d.add(1)
	if must(t, d.commit()); waits < 10 {
		t.Errorf("it continued after %d seconds, before enough had expired", waits)
	}
	s.SetFault(nil)
	must(t, d.commit())
	checkNoGarbage(t, d, s)
	check(t, s, objstore.Keys{}, d.acked)
}

func TestFullDisk(t *testing.T) {
	mounttest.Run(t, func(ns mounttest.Namespace) {
		dir := t.TempDir()
		ns.Tmpfs(dir, 1<<20)
		s, filler := objstore.Dir(filepath.Join(dir, "repository")), ""
		fill := func() {
			f, err := os.CreateTemp(dir, "")
			must(t, err)
			defer f.Close()
			if _, err := f.Write(make([]byte, 1<<20)); !errors.Is(err, syscall.ENOSPC) {
				t.Fatalf("the disk is not full: %v", err)
			}
			filler = f.Name()
		}
		d, waits := filled(t, s), 0
		d.o.Retry = func(context.Context, error) error {
			if waits++; waits == 3 {
				return os.Remove(filler)
			}
			return nil
		}
		fill()
		must(t, d.claim())
		must(t, d.work())
		if checkPeriod(t, s, 36); waits != 3 {
			t.Errorf("it waited %d times", waits)
		}

		fill()
		d.o.Retention.Period, d.o.Retry = 7*time.Second, nil
		must(t, d.claim())
		must(t, d.work())
		checkPeriod(t, s, 7)
		check(t, s, objstore.Keys{}, d.acked)
	})
}
