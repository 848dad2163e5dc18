package notation

import (
	"cmp"
	"errors"
	"math"
	"regexp"
	"strings"
	"time"
)

const day = 24 * time.Hour

// units are those that time.ParseDuration lacks, without a plural s. Months and years have no fixed length.
var units = map[string]time.Duration{
	"sec": time.Second, "second": time.Second, "min": time.Minute, "minute": time.Minute, "hr": time.Hour, "hour": time.Hour,
	"d": day, "day": day, "w": 7 * day, "week": 7 * day,
}

var durationTerm = regexp.MustCompile(`^([\d.]+) *(\pL+) *`)

// ParseDuration reads Go's durations, and also days, weeks and units in words: 90m, 7d, 1d12h, "2 hours".
func ParseDuration(s string) (time.Duration, error) {
	s = strings.TrimSpace(s)
	if d, err := time.ParseDuration(s); err == nil {
		return d, nil
	}
	invalid := errors.New("must be a duration below 292 years, with a unit, such as 300ms, 90s, 1h30m or 7d")
	rest, negative := strings.CutPrefix(s, "-")
	var sum time.Duration
	for first := true; first || rest != ""; first = false {
		term := durationTerm.FindStringSubmatch(rest)
		if term == nil {
			return 0, invalid
		}
		unit, factor := term[2], time.Duration(1)
		if length, ok := units[strings.TrimSuffix(unit, "s")]; ok {
			unit, factor = "s", length/time.Second
		}
		d, err := time.ParseDuration(term[1] + unit)
		if err != nil || d > (math.MaxInt64-sum)/factor {
			return 0, invalid
		}
		sum, rest = sum+d*factor, rest[len(term[0]):]
	}
	if negative {
		sum = -sum
	}
	return sum, nil
}

// clockAndZone finds the time of day and the zone. An abbreviation counts only if it means UTC or follows an offset,
// because IST and CST each name several zones.
var clockAndZone = regexp.MustCompile(`[T ](\d\d?:\d\d)(:\d\d(?:[.,]\d+)?)? ?(?:(Z|UTC|GMT)|([-+]\d\d):?([0-5]\d)?(?: [A-Z]{2,5})?)?( \d{4})?$`)

// dateLayouts are those of ISO 8601, of HTTP headers and of date(1). 01/02/2026 would be ambiguous.
var dateLayouts = []string{"2006-01-02", "2006/01/02", "Mon, 2 Jan 2006", "Mon Jan 2 2006", "Mon 2006-01-02"}

// ParseTime reads a date with a time of day and a zone, "@" with Unix seconds, or a duration followed by "ago". It
// reports whether the result depends on now. It never assumes a zone.
func ParseTime(s string, now time.Time) (t time.Time, relative bool, err error) {
	s = strings.Join(strings.Fields(s), " ")
	if text, ok := strings.CutSuffix(s, " ago"); ok {
		d, err := ParseDuration(text)
		if err == nil && d < 0 {
			err = errors.New(`the duration before "ago" must not be negative`)
		}
		return now.Add(-d).Truncate(time.Millisecond), true, err
	}
	if text, ok := strings.CutPrefix(s, "@"); ok {
		if d, err := time.ParseDuration(text + "s"); err == nil && strings.Trim(text, "0123456789.") == "" {
			return time.Unix(0, 0).Add(d), false, nil
		}
	}
	s = strings.ToUpper(s)
	if m := clockAndZone.FindStringSubmatch(s); m != nil {
		date, clock, utc, hours, minutes := strings.TrimSuffix(s, m[0])+m[6], m[1]+cmp.Or(m[2], ":00"), m[3], m[4], m[5]
		for _, layout := range dateLayouts {
			t, err := time.Parse(layout+" 15:04:05 -0700", date+" "+clock+" "+cmp.Or(hours, "+00")+cmp.Or(minutes, "00"))
			switch {
			case err != nil || t.IsZero():
			case utc == "" && hours == "":
				return time.Time{}, false, errors.New("the time has no zone: add a zone, such as Z for UTC or +01:00")
			default:
				return t, false, nil
			}
		}
	}
	return time.Time{}, false, errors.New(`give a date, a time and a zone, such as 2026-03-01T14:30:00Z or 2026-03-01T15:30:00+01:00, or a duration such as "10m ago"`)
}
