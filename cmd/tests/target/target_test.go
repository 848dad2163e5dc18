package target

import (
	"errors"
	"fmt"
	"strings"
	"testing"
)

func TestReport(t *testing.T) {
	slow, lost := []string{"slow"}, errors.New("lost a key")
	for _, c := range []struct {
		tolerate string
		misses   []string
		failure  error
		want     int
	}{
		{"", nil, nil, 0},
		{"", slow, nil, ExitMissed},
		{"", slow, lost, 1},
		{"1", slow, nil, 0},
		{"1", slow, lost, 1},
	} {
		t.Setenv(TolerateVariable, c.tolerate)
		var out strings.Builder
		got := Report(&out, "suite", c.misses, c.failure)
		if got != c.want || strings.Count(out.String(), Marker) != len(c.misses) {
			t.Errorf("%+v: status %d, output %q", c, got, &out)
		}
	}
}

type recorder struct {
	testing.TB
	log    string
	failed bool
}

func (r *recorder) Log(args ...any) { r.log += fmt.Sprint(args...) }
func (r *recorder) Fail()           { r.failed = true }

func TestMiss(t *testing.T) {
	for tolerate, wantFailed := range map[string]bool{"": true, "1": false} {
		t.Setenv(TolerateVariable, tolerate)
		r := &recorder{TB: t}
		Miss(r, "took %d s", 3)
		if r.failed != wantFailed || r.log != Marker+"took 3 s" {
			t.Errorf("with %q: failed %t, logged %q", tolerate, r.failed, r.log)
		}
	}
}
