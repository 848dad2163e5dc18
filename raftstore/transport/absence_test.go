package transport

import (
	"testing"
	"time"
)

func TestAbsence(t *testing.T) {
	at := func(seconds int) time.Time { return time.Unix(int64(1000+seconds), 0) }
	announce := func(a *absence) { a.announce(at(0), time.Second) }
	restart := func(a *absence) { announce(a); a.begin(at(1)); a.end(at(2), time.Second) }
	for _, tc := range []struct {
		name       string
		before     func(*absence)
		gone       int
		planned    bool
		quietUntil int
	}{
		{"crash", func(*absence) {}, 1, false, 0},
		{"stop", announce, 1, true, 301},
		{"crash long after an announcement", announce, 16, false, 0},
		{"crash of the next process", restart, 3, false, 0},
	} {
		var a absence
		tc.before(&a)
		if planned, until := a.begin(at(tc.gone)), a.quietUntil(at(0)); planned != tc.planned || !until.Equal(at(tc.quietUntil)) {
			t.Errorf("%s: planned is %t, and failures are expected for %v", tc.name, planned, until.Sub(at(0)))
		}
	}
	var planned, crashed absence
	restart(&planned)
	crashed.begin(at(1))
	crashed.end(at(2), time.Second)
	if p, c := planned.quietUntil(at(0)), crashed.quietUntil(at(0)); !p.Equal(at(12)) || !c.Equal(at(0)) {
		t.Errorf("the next process counts as new for %v after a stop, and for %v after a crash", p.Sub(at(0)), c.Sub(at(0)))
	}
}
