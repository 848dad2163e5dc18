package integrity

import (
	"fmt"
	"testing"

	"braid/mvcc"
)

// Comparing one half of a region that has split leaves the other half to do.
func TestSubtract(t *testing.T) {
	f, m := []byte("f"), []byte("m")
	for _, c := range []struct {
		from, hole mvcc.Span
		want       []mvcc.Span
	}{
		{mvcc.Span{}, mvcc.Span{}, nil},
		{mvcc.Span{}, mvcc.Span{End: m}, []mvcc.Span{{Start: m}}},
		{mvcc.Span{}, mvcc.Span{Start: m}, []mvcc.Span{{End: m}}},
		{mvcc.Span{}, mvcc.Span{Start: f, End: m}, []mvcc.Span{{End: f}, {Start: m}}},
		{mvcc.Span{Start: f, End: m}, mvcc.Span{End: m}, nil},
		{mvcc.Span{End: f}, mvcc.Span{Start: m}, []mvcc.Span{{End: f}}},
	} {
		if got := subtract([]mvcc.Span{c.from}, c.hole); fmt.Sprint(got) != fmt.Sprint(c.want) {
			t.Errorf("%v without %v is %v, want %v", c.from, c.hole, got, c.want)
		}
	}
}
