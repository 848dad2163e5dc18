package regionpb

import (
	"strings"
	"testing"

	"braid/mvcc"
)

func TestHasLeasePlace(t *testing.T) {
	last := strings.Repeat("\xff", 8)
	for _, c := range []struct {
		start, end string
		want       bool
	}{
		{"", "", true},
		{"a", "b", true},
		{"a", "a\x00", false},
		{"12345678", "12345678\x00", true},
		{"12345678a", "12345679", false},
		{"12345678a", "12345679\x00", true},
		{"/registry/a", "/registry/z", false},
		{last, "", true},
		{last + "a", "", false},
	} {
		span := mvcc.Span{Start: []byte(c.start)}
		if c.end != "" {
			span.End = []byte(c.end)
		}
		if got := HasLeasePlace(span); got != c.want {
			t.Errorf("%v: got %t", span, got)
		}
	}
}
