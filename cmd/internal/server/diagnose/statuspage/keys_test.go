package statuspage

import "testing"

func TestParseKey(t *testing.T) {
	for text, want := range map[string]string{
		`"/a\x20b\xff\""`: "/a b\xff\"",
		"\t\"/a b\" ":     "/a b",
		`"/head"…"tail"`:  "/head",
		`/a `:             "/a ",
		`\"a"`:            `"a"`,
		`"a`:              `"a`,
		`"a"/b`:           `"a"/b`,
		`'a'`:             `'a'`,
	} {
		if got, err := parseKey(text); string(got) != want || err != nil {
			t.Errorf("%s: got %q, %v; want %q", text, got, err, want)
		}
	}
}
