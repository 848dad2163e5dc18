package keyset

import (
	"math/rand/v2"
	"slices"
	"testing"

	"braid/mvcc"
)

// The last key stands for all that lie above the bounds of spans.
const keys = 13

func randomSpan(rng *rand.Rand) mvcc.Span {
	span := mvcc.Span{Start: []byte{byte(rng.IntN(keys - 1))}}
	if rng.IntN(8) > 0 {
		span.End = []byte{min(span.Start[0]+byte(rng.IntN(4)), keys-1)}
	}
	return span
}

func randomSet(rng *rand.Rand) (set Set, members [keys]bool) {
	spans := make([]mvcc.Span, rng.IntN(6))
	for i := range spans {
		spans[i] = randomSpan(rng)
	}
	for k := range members {
		members[k] = slices.ContainsFunc(spans, func(s mvcc.Span) bool { return s.Contains([]byte{byte(k)}) })
	}
	return New(spans), members
}

func check(t *testing.T, set Set, members [keys]bool, span mvcc.Span) {
	t.Helper()
	covered := true
	for k, want := range members {
		key := []byte{byte(k)}
		if set.Contains(key) != want {
			t.Fatalf("%v contains %d: got %v", set, k, !want)
		}
		covered = covered && (want || !span.Contains(key))
	}
	if set.Covers(span) != covered {
		t.Fatalf("%v covers %v: got %v", set, span, !covered)
	}
}

func TestAgainstModel(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 0))
	for range 20_000 {
		a, inA := randomSet(rng)
		b, inBoth := randomSet(rng)
		for k := range inBoth {
			inBoth[k] = inBoth[k] && inA[k]
		}
		check(t, a, inA, randomSpan(rng))
		check(t, a.Intersect(b), inBoth, randomSpan(rng))
	}
}
