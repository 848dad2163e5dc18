package notation

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/dustin/go-humanize"
)

// check compares results as text. An empty one stands for an error.
func check[T any](t *testing.T, parse func(string) (T, error), cases map[string]string) {
	t.Helper()
	for text, want := range cases {
		if got, err := parse(text); (err != nil) != (want == "") || err == nil && fmt.Sprint(got) != want {
			t.Errorf("%q: got %v, %v; want %q", text, got, err, want)
		}
	}
}

func TestNumbers(t *testing.T) {
	check(t, ParseInt, map[string]string{
		"010": "10", "09": "9", "0": "0", "000": "0", "-010": "-10", " 7 ": "7", "1_000": "1000", "0_10": "10", "0x10": "16", "0o10": "8",
		"": "", "_1": "", "1,000": "", "1.000": "", "1e3": "", "10s": "", "9223372036854775808": "",
	})
	check(t, ParseUint, map[string]string{"010": "10", "18446744073709551615": "18446744073709551615", "-1": ""})
	check(t, ParseSize, map[string]string{
		"010": "10", "010KiB": "10240", "2GB ": "2000000000", humanize.IBytes(3 << 29): "1610612736", humanize.IBytes(152): "152",
		"1,5GB": "", "1.000": "", "9EiB": "",
	})
}

func TestDurations(t *testing.T) {
	check(t, ParseDuration, map[string]string{
		"0": "0s", "1h30m": "1h30m0s", "7d": "168h0m0s", "1.5d": "36h0m0s", "1w1d1h1ms": "193h0m0.001s", "-1d": "-24h0m0s",
		" 2 hours ": "2h0m0s", "1 day 30 min": "24h30m0s", "5 ms": "5ms", "106751d": "2562024h0m0s",
		"": "", "-": "", "7": "", "d": "", "1d7": "", "1M": "", "1mo": "", "1y": "", "1,5h": "", "1..5d": "", "106752d": "", "106751d106751d": "",
	})
}

func TestTimes(t *testing.T) {
	now := time.Date(2026, 12, 26, 16, 22, 34, 0, time.UTC)
	const second, minute = "2026-12-26T16:12:34Z", "2026-12-26T16:12:00Z"
	check(t, func(s string) (string, error) {
		at, relative, err := ParseTime(s, now)
		if err == nil && relative != strings.HasSuffix(s, "ago") {
			t.Errorf("%q: relative is %t", s, relative)
		}
		return at.UTC().Format(time.RFC3339Nano), err
	}, map[string]string{
		second: second, "2026-12-26T16:12Z": minute, "2026-12-26 17:12 +01": minute, "2026-12-26t16:12:34z": second,
		"2026-12-26 16:12:34 UTC": second, "2026-12-26 16:12:34+0000": second, "2026-12-26T21:42:34+05:30": second,
		"2026-12-26 08:12:34 -0800 PST": second, "2026/12/26 16:12:34 GMT": second, "2026-12-26 9:12:34-07": second,
		"Sat Dec 26 16:12:34 UTC 2026": second, "Sat, 26 Dec 2026 16:12:34 GMT": second, "Sat 2026-12-26 16:12:34 UTC": second,
		"Sat Dec  5 16:12:34 UTC 2026": "2026-12-05T16:12:34Z", "2026-12-26T16:12:34,25Z": "2026-12-26T16:12:34.25Z",
		"@1798301554": second, "10m ago": second, "10 minutes ago": second,
		"": "", "2026-12-26": "", "2026-12-26 16:12:34": "", "2026-12-26 16:12:34 IST": "", "2026-12-26 16:12 UTC+1": "", "16:12Z": "",
		"01/02/2026 16:12Z": "", "2026-02-30T16:12Z": "", "2026-12-26T24:12Z": "", "0001-01-01T00:00:00Z": "",
		"1798301554": "", "@1798301554000": "", "@1m1": "", "10m": "", "10 ago": "", "-10m ago": "",
	})
	if _, _, err := ParseTime("2026-12-26 16:12", now); err == nil || !strings.Contains(err.Error(), "no zone") {
		t.Errorf("got %v, want an error about the zone", err)
	}
}

func TestReadText(t *testing.T) {
	check(t, func(content string) (string, error) {
		file := filepath.Join(t.TempDir(), "file")
		if err := os.WriteFile(file, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		return ReadText(file)
	}, map[string]string{"pä \n": "pä \n", "\ufeffpä": "pä", "\xff\xfep\x00\xe4\x00": "pä", "\xfe\xff\x00p\x00\xe4": "pä", "p\xe4": "p\xe4", "\ufeffp\xe4": "p\xe4"})
}
