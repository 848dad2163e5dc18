package keyset

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"
)

// PatternBytesMax bounds a pattern.
const PatternBytesMax = 512

// CheckPattern accepts a prefix that ends with a slash, and in which * stands for one path segment.
func CheckPattern(p string) error {
	hasPartialStar := slices.ContainsFunc(strings.Split(p, "/"), func(s string) bool { return s != "*" && strings.Contains(s, "*") })
	switch {
	case !strings.HasSuffix(p, "/"):
		return errors.New("a pattern must end with a slash")
	case hasPartialStar:
		return errors.New("a * must be a whole segment of a pattern, as in /registry/*/")
	case strings.Contains(p, `\`):
		return errors.New("a pattern has no escapes, and must not contain a backslash")
	case len(p) > PatternBytesMax || !utf8.ValidString(p) || strings.ContainsFunc(p, func(r rune) bool { return !strconv.IsPrint(r) }):
		return fmt.Errorf("a pattern must be printable text of at most %d bytes", PatternBytesMax)
	}
	return nil
}

// match returns the prefix of a key that a pattern matches, or nil. possible says that it matches some key that begins
// with this one.
func match(pattern string, key []byte) (prefix []byte, possible bool) {
	for at := 0; ; {
		literal, rest, hasStar := strings.Cut(pattern, "*")
		n := min(len(literal), len(key)-at)
		equal := string(key[at:at+n]) == literal[:n]
		if !equal || n < len(literal) {
			return nil, equal
		}
		at += n
		if !hasStar {
			return key[:at], true
		}
		segment := bytes.IndexByte(key[at:], '/')
		if segment < 0 {
			return nil, true
		}
		if at+segment == 0 { // as for limits, a leading slash ends no segment
			return nil, false
		}
		at, pattern = at+segment, rest
	}
}

// literalPrefix returns what precedes a pattern's first star.
func literalPrefix(pattern string) []byte {
	literal, _, _ := strings.Cut(pattern, "*")
	return []byte(literal)
}
