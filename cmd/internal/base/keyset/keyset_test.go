package keyset

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"braid/mvcc"
)

func TestCheckPattern(t *testing.T) {
	for pattern, want := range map[string]string{
		"/": "", "*/": "", "/registry/*/*/shop/": "", "/é/": "",
		"": "end with a slash", "/a": "end with a slash", "/a/*": "end with a slash",
		"/a*/": "whole segment", "/**/": "whole segment", `/\x00/`: "no escapes",
		"/\n/": "printable", "/\xff/": "printable", strings.Repeat("/", PatternBytesMax+1): "at most",
	} {
		if err := CheckPattern(pattern); (err == nil) != (want == "") || !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%q: got %v, want %q", pattern, err, want)
		}
	}
}

// TestSetAgainstRegexp tries all short keys of a small alphabet.
func TestSetAgainstRegexp(t *testing.T) {
	keys := [][]byte{{}}
	for i := 0; len(keys[i]) < 6; i++ {
		for _, c := range []byte("/ab") {
			keys = append(keys, append(bytes.Clone(keys[i]), c))
		}
	}
	keys = keys[1:]
	slices.SortFunc(keys, bytes.Compare)
	random := rand.New(rand.NewPCG(1, 2))
	for range 200 {
		var s Set
		var alternatives []string
		for range 1 + random.IntN(2) {
			var pattern string
			for range 1 + random.IntN(3) {
				pattern += []string{"/", "a/", "b/", "*/"}[random.IntN(4)]
			}
			s.Patterns = append(s.Patterns, pattern)
			expression := strings.ReplaceAll(pattern, "*", "[^/]*")
			if pattern[0] == '*' {
				expression = "[^/]" + expression
			}
			alternatives = append(alternatives, "^"+expression)
		}
		s.Keys = [][]byte{keys[random.IntN(len(keys))]}
		model := regexp.MustCompile(strings.Join(append(alternatives, "^"+string(s.Keys[0])+"$"), "|"))
		ranges := s.Ranges()
		for i := 1; i < len(ranges); i++ {
			if end := ranges[i-1].End; end == nil || bytes.Compare(end, ranges[i].Start) > 0 {
				t.Fatalf("%s: the ranges %v overlap", s, ranges)
			}
		}
		for i, key := range keys {
			selected := model.Match(key)
			in := slices.IndexFunc(ranges, func(r Range) bool { return r.Contains(key) })
			if s.Contains(key) != selected || selected && in < 0 || !selected && in >= 0 && ranges[in].Whole {
				t.Fatalf("%s: %q is selected: %t, contained: %t, and in range %d of %v", s, key, selected, s.Contains(key), in, ranges)
			}
			span := mvcc.Span{Start: keys[max(i-random.IntN(9), 0)]}
			if end := i + 1 + random.IntN(9); end < len(keys) {
				span.End = keys[end]
			}
			if selected && !s.Overlaps(span) {
				t.Fatalf("%s does not overlap %s, which has %q", s, span, key)
			}
		}
	}
}

func TestOverlapsExcludesOtherDirectories(t *testing.T) {
	s := Set{Patterns: []string{"/registry/*/shop/"}, Keys: [][]byte{[]byte("/k")}}
	for _, span := range [][2]string{{"/registry/pods/big/a", "/registry/pods/big/z"}, {"/a", "/k"}, {"/l", "/registry/"}, {"/registry0", "z"}} {
		if s.Overlaps(mvcc.Span{Start: []byte(span[0]), End: []byte(span[1])}) {
			t.Errorf("%s overlaps %q", s, span)
		}
	}
}

func TestKeyFlagAlsoNamesTheTLSKey(t *testing.T) {
	t.Chdir(t.TempDir())
	for name, content := range map[string]string{"one.key": "-----BEGIN PRIVATE KEY-----\n", "two.key": "-----BEGIN EC PRIVATE KEY-----\r\n", "hosts": "::1 localhost\n"} {
		if err := os.WriteFile(name, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for _, tc := range []struct{ flags, certVariable, keyVariable, want string }{
		{"--key /b --key /a --key /b", "", "", `"/a", "/b" with ""`},
		{"--key one.key", "", "", `"one.key" with ""`},
		{"--cert c --key /a --key one.key --key .", "", "", `".", "/a" with "one.key"`},
		{"--key one.key --key /a", "c", "", `"/a" with "one.key"`},
		{"--key /a", "c", "one.key", `"/a" with ""`},
		{"--key /a --key hosts", "c", "one.key", `"/a", "hosts" with ""`},
		{"--cert c --key hosts --key two.key", "", "", `"hosts" with "two.key"`},
		{"--cert= --key= --match /a/", "", "", `"/a/" with ""`},
		{"--cert c --key one.key --key two.key", "", "", "only one can be the TLS key"},
		{"--cert c --key typo.key", "", "", "needs its TLS key"},
		{"--key=", "", "", "--key is empty"},
		{"--match=", "", "", "must end with a slash"},
	} {
		t.Setenv("ETCDCTL_CERT", tc.certVariable)
		t.Setenv("ETCDCTL_KEY", tc.keyVariable)
		var f Flags
		cmd := &cobra.Command{}
		cmd.PersistentFlags().String("cert", "", "")
		tlsKey := cmd.PersistentFlags().String("key", "", "")
		f.Register(cmd)
		if err := cmd.ParseFlags(strings.Fields(tc.flags)); err != nil {
			t.Fatal(err)
		}
		s, err := f.Parse(cmd, func(s string) ([]byte, error) { return []byte(s), nil })
		if got := fmt.Sprintf("%s with %q, %v", s, *tlsKey, err); !strings.Contains(got, tc.want) {
			t.Errorf("%+v: got %s", tc, got)
		}
		if changed := cmd.Flag("key").Changed; err == nil && tc.keyVariable != "" && changed {
			t.Errorf("%+v: the flag hides the variable", tc)
		}
	}
}
