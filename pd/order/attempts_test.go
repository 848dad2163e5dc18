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
