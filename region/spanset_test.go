package region

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"braid/mvcc"
	"braid/region/regionpb"
)

func randomSpans(rng *rand.Rand) []regionpb.LockSpan {
	list := make([]regionpb.LockSpan, rng.IntN(6))
	for i := range list {
		l := &list[i]
		l.Exclusive = rng.IntN(2) == 0
		start, end := fmt.Sprint(rng.IntN(8)), fmt.Sprint(rng.IntN(8))
		switch rng.IntN(5) {
		case 0:
			l.Lease = 1 + rng.Int64N(4)
		case 1:
			l.Span = mvcc.Span{Start: []byte(min(start, end)), End: []byte(max(start, end) + "x")}
		case 2:
			l.Span = mvcc.Span{Start: []byte(start)}
		default:
			l.Span = mvcc.Key([]byte(start))
		}
	}
	return list
}

// TestSpanSet compares the index with a look at every pair.
func TestSpanSet(t *testing.T) {
	t.Parallel()
	rng := rand.New(rand.NewPCG(1, 2))
	pair := func(a, b regionpb.LockSpan) bool {
		if !a.Exclusive && !b.Exclusive || a.Lease != b.Lease {
			return false
		}
		return a.Lease != 0 || !a.Span.Intersect(b.Span).Empty()
	}
	counts := map[bool]int{}
	for range 20_000 {
		a, b := randomSpans(rng), randomSpans(rng)
		want := slices.ContainsFunc(a, func(x regionpb.LockSpan) bool {
			return slices.ContainsFunc(b, func(y regionpb.LockSpan) bool { return pair(x, y) })
		})
		set := newSpanSet(a)
		if got := set.conflicts(b); got != want {
			t.Fatalf("%v and %v conflict: %v, want %v", a, b, got, want)
		}
		counts[want]++
	}
	if counts[true] < 1000 || counts[false] < 1000 {
		t.Errorf("one-sided: %v", counts)
	}
}

// BenchmarkBehindLargeRevoke is what a put pays for a lease of 20,000 keys that is being ended.
func BenchmarkBehindLargeRevoke(b *testing.B) {
	spans := []regionpb.LockSpan{{Lease: 1, Exclusive: true}}
	for i := range 20_000 {
		spans = append(spans, regionpb.LockSpan{Span: mvcc.Key(fmt.Appendf(nil, "key%06d", i)), Exclusive: true})
	}
	var t lockTable
	t.hold(&lock{spans: spans, set: newSpanSet(spans)})
	put := []regionpb.LockSpan{{Span: mvcc.Key([]byte("key010000x")), Exclusive: true}, {Lease: 2}}
	for b.Loop() {
		if t.inFront(put, 0) {
			b.Fatal("in conflict")
		}
	}
}

// BenchmarkBehindManyRanges is what a transaction of 6,000 ranges pays to pass another one.
func BenchmarkBehindManyRanges(b *testing.B) {
	var spans [2][]regionpb.LockSpan
	for i := range 12_000 {
		span := mvcc.Span{Start: fmt.Appendf(nil, "key%06d/", i), End: fmt.Appendf(nil, "key%06d0", i)}
		spans[i%2] = append(spans[i%2], regionpb.LockSpan{Span: span, Exclusive: true})
	}
	var t lockTable
	t.hold(&lock{spans: spans[0], set: newSpanSet(spans[0])})
	for b.Loop() {
		if t.inFront(spans[1], 0) {
			b.Fatal("in conflict")
		}
	}
}
