package mvcc

import (
	"strings"
	"testing"
)

func TestSpansPrintLongKeysShort(t *testing.T) {
	head, tail := strings.Repeat("h", printedHeadBytes), strings.Repeat("t", printedTailBytes)
	long := []byte(head + strings.Repeat("x", 200_000) + tail)
	short := `"` + head + `"..."` + tail + `"(200128 bytes)`
	for want, span := range map[string]Span{
		`["",+inf)`:                       {},
		`["a\xff","` + head + tail + `")`: {Start: []byte("a\xff"), End: []byte(head + tail)},
		"[" + short + ",+inf)":            {Start: long},
		`["",` + short + ")":              {End: long},
	} {
		if got := span.String(); got != want {
			t.Errorf("got %.300s, want %s", got, want)
		}
	}
}
