package statuspage

import (
	"strconv"
	"strings"
	"unicode/utf8"

	"braid/cmd/internal/server/diagnose/usageview"
)

const (
	// Each part of a key has at most so many bytes. There are ten times as many columns as rows.
	rowKeyBytes, columnKeyBytes = 1024, 96
	// leadBytes of the tail precede the first byte that tells a key from its neighbors.
	leadBytes = 8
)

// key is a region boundary, quoted as in braid region list. An ellipsis outside the quotes stands for omitted bytes.
// Neighbors often differ only near their ends, so the page shortens the head before the tail.
type key struct {
	Head string `json:"head"`
	Tail string `json:"tail"`
}

// boundary returns nil for the ends of the key space.
func (s *snapshot) boundary(k []byte, partBytes int) *key {
	if len(k) == 0 {
		return nil
	}
	shared := 0
	if i := s.Find(k); i >= 0 {
		shared = max(sharedBytes(k, s.Regions[max(i-1, 0)].StartKey), sharedBytes(k, s.Regions[i].EndKey))
	}
	split := characterStart(k, max(shared-leadBytes, 0))
	return &key{Head: `"` + escape(k[:split], partBytes, `"…"`, ""), Tail: escape(k[split:], partBytes, `"…`, `"`)}
}

// parseKey reads what a user has typed, or has copied from the page with its quotes. Of a key that was shown with an
// ellipsis, it returns the beginning.
func parseKey(text string) ([]byte, error) {
	trimmed := strings.TrimSpace(text)
	quoted, err := strconv.QuotedPrefix(trimmed)
	rest := trimmed[len(quoted):]
	if err == nil && quoted[0] == '"' && (rest == "" || strings.HasPrefix(rest, "…")) {
		text = quoted[1 : len(quoted)-1]
	}
	return usageview.ParsePrefix(text)
}

// escape writes at most limit bytes of a part, and then one of two endings.
func escape(part []byte, limit int, ifCut, ifWhole string) string {
	ending := ifWhole
	if len(part) > limit {
		part, ending = part[:characterStart(part, limit)], ifCut
	}
	quoted := strconv.Quote(string(part))
	return strings.ReplaceAll(quoted[1:len(quoted)-1], " ", `\x20`) + ending
}

// characterStart moves an index of k back to the start of its character.
func characterStart(k []byte, i int) int {
	for start := i; start >= 0 && start > i-utf8.UTFMax; start-- {
		if utf8.RuneStart(k[start]) {
			return start
		}
	}
	return i
}

func sharedBytes(a, b []byte) (n int) {
	for n < min(len(a), len(b)) && a[n] == b[n] {
		n++
	}
	return n
}
