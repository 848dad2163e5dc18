package placement

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

func TestMiddleOf(t *testing.T) {
	for _, c := range []struct{ keys, want string }{
		{"", ""},
		{"a", ""},
		{"a a a a", ""},
		{"a b", "b"},
		{"d c b a", "c"},
		{"a c c c c c c c", "c"},
		{"c c c c c c c z", "z"},
		{"c c c c c c c c c z", ""},
	} {
		var keys [][]byte
		for _, k := range strings.Fields(c.keys) {
			keys = append(keys, []byte(k))
		}
		if got := middleOf(keys); string(got) != c.want {
			t.Errorf("%q: %q, want %q", c.keys, got, c.want)
		}
	}
}

func TestDivides(t *testing.T) {
	var growing, mixed [][]byte
	for i := range 64 {
		growing = append(growing, fmt.Appendf(nil, "%03d", i))
		mixed = append(mixed, fmt.Appendf(nil, "%03d", i*37%64))
	}
	for _, c := range []struct {
		name string
		keys [][]byte
		want bool
	}{{"keys that grow with the time", growing, false}, {"others", mixed, true}} {
		newest := slices.Clone(c.keys[48:])
		if got := divides(middleOf(slices.Clone(c.keys)), newest); got != c.want {
			t.Errorf("%s: %v", c.name, got)
		}
	}
}
