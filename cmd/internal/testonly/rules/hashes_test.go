package rules

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// Member and cluster ids have up to 16 digits, so only short and full hashes match.
var hexWord = regexp.MustCompile(`\b(?:[0-9a-f]{7,12}|[0-9a-f]{40})\b`)

// commitHashes returns the hexadecimal words that are neither numbers nor English.
func commitHashes(text string) []string {
	return slices.DeleteFunc(hexWord.FindAllString(text, -1), func(word string) bool {
		return !strings.ContainsAny(word, "0123456789") || !strings.ContainsAny(word, "abcdef")
	})
}

// A reader with a package has no repository in which to look a commit up.
func TestDocumentsNameNoCommits(t *testing.T) {
	for _, path := range documents(t, root) {
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		for _, hash := range commitHashes(string(text)) {
			t.Errorf("%s: name a release instead of commit %s", path, hash)
		}
	}
}

func TestCommitHashesAreSeen(t *testing.T) {
	full := strings.Repeat("0a", 20)
	text := "Build `12ab34c` defaced 1048576 keys at 0x7a007a00 on member 8e9e05c52164694d (" + full + ")."
	if got := commitHashes(text); !slices.Equal(got, []string{"12ab34c", full}) {
		t.Errorf("found %q", got)
	}
}
