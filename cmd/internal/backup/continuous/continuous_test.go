package continuous

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"braid/cmd/internal/backup/changes"
	"braid/cmd/internal/backup/repository"
	"braid/cmd/internal/backup/spool"
	"braid/mvcc"
)

func TestDecide(t *testing.T) {
	end := changes.Cursor{Revision: 10, Puts: 1}
	last := &repository.Log{Origin: repository.Origin{Timeline: 2, Cluster: 7}, Tip: repository.Tip{Cursor: end}}
	for _, tc := range []struct {
		o    observed
		want string
	}{
		{observed{cluster: 7, head: 10, cursor: end}, "continues"},
		{observed{cluster: 7, head: 2 * raisedMin, cursor: end}, "continues"},
		{observed{cluster: 7, head: 50, compacted: true}, "hole"},
		{observed{cluster: 7, head: 50, cursor: end, skips: true}, "skips revision 11"},
		{observed{cluster: 8, head: 50}, "it is cluster 8"},
		{observed{cluster: 7, head: 9}, "went back"},
		{observed{cluster: 7, head: 1_000_000_003, compacted: true}, "was raised"},
		{observed{cluster: 7, head: 50, cursor: changes.Cursor{Revision: 10, Puts: 2}}, "other changes"},
	} {
		at, err := decide(last, tc.o, false)
		allowed, allowedErr := decide(last, tc.o, true)
		got, want := map[bool]string{true: "continues", false: "hole"}[at.continues], start{last.Origin, last, at.continues, at.hole}
		if errors.Is(err, ErrOtherHistory) {
			got, want.origin = err.Error(), repository.Origin{Timeline: 3, Cluster: tc.o.cluster}
		}
		if tc.want == "hole" {
			want.origin.Timeline, want.hole = 3, true
		}
		if !strings.Contains(got, tc.want) || allowed != want || allowedErr != nil {
			t.Errorf("%+v: %q, want %q; with a new timeline %+v, %v", tc.o, got, tc.want, allowed, allowedErr)
		}
	}
}

func TestLeaseBook(t *testing.T) {
	var b leaseBook
	expect := func(want string, got ...any) {
		t.Helper()
		if text := fmt.Sprint(got...); text != want {
			t.Errorf("got %s, want %s", text, want)
		}
	}
	poll := func(from mvcc.Revision, ttl map[int64]int64) string {
		return fmt.Sprint(b.listed(leasesPoll{changes.Leases{TTL: ttl, From: from, Through: from + 1}, map[int64]bool{3: true}}))
	}
	list := []changes.Revision{{Number: 5, Versions: []mvcc.Version{{Key: []byte("a"), Lease: 2}, {}, {Lease: 1}, {Lease: 2}}}}
	expect("[1 2]", b.unknown(list))
	expect("[{2 20 false false}]", b.named(&list[0], changes.Leases{TTL: map[int64]int64{2: 20}}))
	expect("[1]", b.unknown(list))
	// Lease 2 may be newer than this poll.
	expect("[{2 20 false false} {3 30 false false}] true", poll(4, map[int64]int64{3: 30}))
	expect("[] false", poll(4, map[int64]int64{3: 30}))
	expect("[{2 20 true false} {4 40 false false}] false", poll(5, map[int64]int64{3: 30, 4: 40}))
	expect("[{3 33 false false}] false", poll(5, map[int64]int64{3: 33, 4: 40}))
	// Lease 4 is looked up for its first key, and again once it may have been revoked.
	change := func(rev mvcc.Revision, key string, lease int64) changes.Revision {
		return changes.Revision{Number: rev, Versions: []mvcc.Version{{Key: []byte(key), Lease: lease}}}
	}
	list = []changes.Revision{change(6, "b", 4), change(7, "c", 4), change(8, "b", 0), change(9, "d", 4)}
	expect("[4]", b.unknown(list[:1]))
	expect("[{4 40 false false}]", b.named(&list[0], changes.Leases{TTL: map[int64]int64{4: 40}}))
	expect("[] [4]", b.unknown(list[1:3]), b.unknown(list[1:]))
	again := changes.Leases{TTL: map[int64]int64{4: 44}}
	expect("[] [] [{4 44 false false}]", b.named(&list[1], again), b.named(&list[2], again), b.named(&list[3], again))
	expect("[] false", poll(9, map[int64]int64{3: 33, 4: 40}))
	expect("[{3 33 true false} {4 44 true false}] false", poll(9, nil))
}

func TestLeaseBookFollowsRetirement(t *testing.T) {
	var b leaseBook
	for i, step := range []struct {
		told map[int64]bool
		want string
	}{
		{map[int64]bool{1: false}, "[{1 10 false false}]"},
		{map[int64]bool{1: true}, "[{1 10 false true}]"},
		{nil, "[]"},
		{map[int64]bool{1: true}, "[]"},
		{map[int64]bool{1: false}, "[{1 10 false false}]"}, // granted again with the same TTL
	} {
		list, _ := b.listed(leasesPoll{Leases: changes.Leases{TTL: map[int64]int64{1: 10}, Retired: step.told}})
		if got := fmt.Sprint(list); got != step.want {
			t.Errorf("poll %d recorded %s, want %s", i, got, step.want)
		}
	}
}

func TestFullSchedule(t *testing.T) {
	s, now := fullSchedule{interval: time.Hour}, time.Unix(1e9, 0)
	for i, step := range []struct {
		wait           time.Duration
		request, start bool
		result         string
	}{
		{0, false, true, ""},
		{2 * time.Hour, false, false, "failed"},
		{0, false, false, ""},
		{time.Second, false, true, "failed"},
		{time.Second, false, false, ""},
		{time.Second, false, true, "done"},
		{59 * time.Minute, false, false, ""},
		{time.Minute, false, true, ""},
		{0, true, false, "done"}, // the running one may need the damaged object
		{0, false, true, "done"},
		{0, false, false, ""},
		{-2 * time.Hour, false, true, ""},
	} {
		now = now.Add(step.wait)
		if got := s.start(now, step.request); got != step.start {
			t.Fatalf("step %d: started %t", i, got)
		}
		if step.result != "" {
			s.finished(now, step.result == "done")
		}
	}
}

func TestSpool(t *testing.T) {
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	free := uint64(1 << 30)
	s := newSpool(spool.Options{MemoryBytes: 100, Dir: t.TempDir(), Free: func() (uint64, error) { return free, nil }})
	segment := func(p repository.Position) []byte { return bytes.Repeat([]byte{byte(p)}, 1+int(p)%70) }
	var put, taken repository.Position
	add := func() {
		put++
		s.put(repository.Update{Segment: segment(put), Tip: repository.Tip{Position: put}})
		_ = s.MakeRoom() // so that some times advance on disk
		s.put(repository.Update{Tip: repository.Tip{Position: put, Current: time.Unix(int64(put), 0)}})
	}
	take := func() int {
		updates, err := s.Take(t.Context(), 150)
		if errors.Is(err, errRecorded) {
			return 0
		}
		check(err)
		for _, u := range updates {
			if taken++; !bytes.Equal(u.Segment, segment(taken)) || u.Tip.Current.Unix() != int64(taken) {
				t.Fatalf("update %d is %+v", taken, u)
			}
		}
		return len(updates)
	}
	rng, spilled := rand.New(rand.NewPCG(1, 0)), false
	for range 2000 {
		if taken < put && rng.IntN(4) == 0 {
			take()
		} else {
			add()
			check(s.awaitRoom(t.Context(), nil))
		}
		spilled = spilled || s.Bytes() > 3*s.MemoryBytes
	}
	for free = 0; s.MakeRoom() == nil; {
		add()
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	if err := s.awaitRoom(ctx, func(string, error) { cancel() }); !errors.Is(err, context.Canceled) {
		t.Errorf("on a full disk: %v", err)
	}
	for s.End(errRecorded); take() > 0; {
	}
	if !spilled || taken != put || s.Bytes() != 0 {
		t.Errorf("took %d of %d; spilled %t; %d bytes left", taken, put, spilled, s.Bytes())
	}
	check(s.Close())
}

func TestAbandonedSnapshotsAreRemoved(t *testing.T) {
	s := &service{Options: Options{WorkDir: t.TempDir()}}
	kept := map[string]bool{
		filepath.Join(s.WorkDir, scratchPrefix+"killed", "source-1.db"): false,
		filepath.Join(s.WorkDir, scratchPrefix+"killed", "spool-1"):     false,
		filepath.Join(s.WorkDir, scratchPrefix+"monday", "saved.db"):    true,
		filepath.Join(s.WorkDir, "other", "source-1.db"):                true,
	}
	err := s.withScratch(func(running changes.Scratch) (err error) {
		kept[filepath.Join(running.Dir, "source-2.db")] = true
		for file := range kept {
			err = errors.Join(err, os.MkdirAll(filepath.Dir(file), 0o700), os.WriteFile(file, nil, 0o600))
		}
		err = errors.Join(err, removeAbandoned(s.WorkDir))
		for file, want := range kept {
			if _, err := os.Stat(file); (err == nil) != want {
				t.Errorf("%s: %v", file, err)
			}
		}
		return err
	})
	if left, listErr := os.ReadDir(s.WorkDir); err != nil || listErr != nil || len(left) != 2 {
		t.Errorf("left %v: %v, %v", left, err, listErr)
	}
}
