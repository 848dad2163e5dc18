package order

import (
	"context"
	"testing"
	"time"

	"braid/pd/pdpb"
)

func TestAttemptIDs(t *testing.T) {
	var now time.Duration
	var block uint64
	a := AttemptIDs{
		Now:   func() time.Duration { return now },
		Alloc: func(context.Context, uint64) (uint64, error) { block += 1000; return block, nil },
	}
	expect := func(fresh bool, want pdpb.AttemptID) {
		t.Helper()
		if got, err := a.Take(t.Context(), fresh); got != want || err != nil {
			t.Fatalf("got %d, %v, want %d", got, err, want)
		}
	}
	for i := range pdpb.AttemptID(attemptBlock) {
		expect(false, 1000+i)
	}
	expect(false, 2000)
	expect(true, 3000)
	now += attemptBlockAge + 1
	expect(false, 4000)
}

func TestAttemptIDsPrefetch(t *testing.T) {
	var next, waits uint64
	var last pdpb.AttemptID
	lost := false
	alloc := func(n uint64) uint64 { next += n; return next - n + 1 }
	a := AttemptIDs{
		Now:   func() time.Duration { return 0 },
		Alloc: func(_ context.Context, n uint64) (uint64, error) { waits++; return alloc(n), nil },
		Prefetch: func(n uint64, done func(uint64)) {
			if first := alloc(n); !lost {
				done(first)
			}
		},
	}
	take := func(n int, fresh bool, wantWaits uint64) {
		t.Helper()
		for range n {
			id, err := a.Take(t.Context(), fresh)
			if err != nil || id <= last || uint64(id) > next {
				t.Fatalf("got %d, %v after %d, with %d allocated", id, err, last, next)
			}
			last = id
		}
		if waits != wantWaits {
			t.Fatalf("waited %d times, want %d", waits, wantWaits)
		}
	}
	take(3*busyAttemptBlock, false, 1)
	take(1, true, 2) // discards the spare block
	lost = true
	take(attemptBlock, false, 3)
}

// A store that is slowed by contention must not get large blocks, which would keep it ahead of the others for seconds.
func TestAttemptBlocksFollowDemand(t *testing.T) {
	var now time.Duration
	var size uint64
	a := AttemptIDs{
		Now:      func() time.Duration { return now },
		Alloc:    func(context.Context, uint64) (uint64, error) { return 1, nil },
		Prefetch: func(n uint64, done func(uint64)) { size = n; done(1) },
	}
	for _, tc := range []struct {
		interval time.Duration
		want     uint64
	}{{5 * time.Millisecond, attemptBlock}, {100 * time.Microsecond, busyAttemptBlock}, {5 * time.Millisecond, attemptBlock}} {
		for range 4 * busyAttemptBlock {
			now += tc.interval
			if _, err := a.Take(t.Context(), false); err != nil {
				t.Fatal(err)
			}
		}
		if size != tc.want {
			t.Errorf("blocks of %d with an attempt every %v, want %d", size, tc.interval, tc.want)
		}
	}
}
