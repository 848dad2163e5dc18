package doctor

import (
	"fmt"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"braid/cmd/internal/base/config"
	"braid/cmd/internal/base/notation"
	"braid/cmd/internal/server/diagnose/doctor/doctorpb"
)

// keyBytesMax bounds a key in a text. Commands have the whole key.
const keyBytesMax = 120

// Printable escapes backslashes, invalid UTF-8, and characters that could control a terminal or reorder text.
func Printable(s string) string {
	quoted := strconv.Quote(s)
	return strings.ReplaceAll(quoted[1:len(quoted)-1], `\"`, `"`)
}

// beginning returns at most n bytes of a key as printable text, without a part of a character.
func beginning(key []byte, n int) string {
	if len(key) <= n {
		return Printable(string(key))
	}
	end := 0
	for i := range string(key[:min(len(key), n+utf8.UTFMax)]) {
		if i <= n {
			end = i
		}
	}
	return Printable(string(key[:end])) + "..."
}

// quoteKey also bounds the escaped text, which is four times as long as a binary key.
func quoteKey(key []byte) string {
	text := beginning(key, keyBytesMax)
	for n := min(len(key), keyBytesMax) - 1; utf8.RuneCountInString(text) > keyBytesMax+len("..."); n-- {
		text = beginning(key, n)
	}
	return `"` + strings.ReplaceAll(text, `"`, `\"`) + `"`
}

// Span writes a key range, whose empty end means no bound.
func Span(start, end []byte) string {
	if len(end) == 0 {
		return fmt.Sprintf("[%s, end)", quoteKey(start))
	}
	return fmt.Sprintf("[%s, %s)", quoteKey(start), quoteKey(end))
}

// shellWord quotes text as one argument. Unprintable characters stay escaped.
func shellWord(s string) string { return notation.ShellWord(Printable(s)) }

// keyArgument writes a key as an argument of a braid command, in hexadecimal where need be.
func keyArgument(key []byte) string {
	if len(key) > 0 && key[0] == '-' { // it would be taken for a flag
		return fmt.Sprintf("0x%x", key)
	}
	return shellWord(config.FormatSplitKeys([][]byte{key}))
}

// clientURL returns a placeholder if the member has published none.
func clientURL(m *doctorpb.Member) string {
	if len(m.ClientUrls) == 0 {
		return "CLIENT_URL"
	}
	return m.ClientUrls[0]
}

// metrics returns a command that shows a member's metrics that match a pattern.
func metrics(m *doctorpb.Member, pattern string) string {
	return fmt.Sprintf("curl -s %s | grep -E %s", shellWord(clientURL(m)+"/metrics"), shellWord(pattern))
}

// Count writes a number with a noun that has a regular plural.
func Count(n int, noun string) string {
	if n != 1 {
		noun += "s"
	}
	return fmt.Sprintf("%d %s", n, noun)
}

func duration(seconds float64) time.Duration {
	d := time.Duration(seconds * float64(time.Second))
	if d < time.Second {
		return d.Round(time.Millisecond)
	}
	return d.Round(time.Second)
}

func positions(p *doctorpb.Positions) string {
	return fmt.Sprintf("committed %d, ordered %d, applied %d", p.GetCommitted(), p.GetOrdered(), p.GetApplied())
}
