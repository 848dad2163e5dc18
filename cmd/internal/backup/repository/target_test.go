package repository

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"braid/cmd/internal/backup/objstore"
	"braid/cmd/internal/backup/objstore/objstoretest"
)

func TestResolve(t *testing.T) {
	d := newDriver(t, &objstoretest.Memory{})
	at := func(seconds float64) time.Time { return epoch.Add(time.Duration(seconds * float64(time.Second))) }
	idleUntil := func(seconds float64) {
		d.now = at(seconds)
		d.b.Confirm(d.now)
	}
	add := func(n int) {
		d.add(n)
		must(t, d.commit())
	}
	must(t, d.claim())
	must(t, d.full(0)) // revision 1 at second 0
	add(4)             // 2 to 5, at 1 to 4
	idleUntil(50)
	d.b.Users(d.now, nil) // position 7
	idleUntil(100)
	add(2)             // 6 and 7, at 101 and 102
	d.now = at(200)    // the backup was stopped
	add(2)             // 8 and 9, at 201 and 202
	must(t, d.full(2)) // of 9, complete after 10 and 11, at 204
	add(6)             // 12 to 17, at 205 to 210
	idleUntil(207)     // the clock goes back
	add(6)             // 18 to 23, at 208 to 213
	idleUntil(1000)    // and ahead
	add(1)             // 24, at 1001
	end, _ := d.b.End()
	d.now = at(2000)
	d.begin(1, end, 40)
	must(t, d.full(0))
	add(2) // 41 and 42
	end, _ = d.b.End()
	d.now = at(3000)
	d.begin(2, end, 20)
	must(t, d.full(0))
	idleUntil(3100)
	must(t, d.commit())

	r, err := Open(t.Context(), d.store, objstore.Keys{})
	must(t, err)
	resolve := func(r *Reader, target Target) string {
		p, err := readPoint(t, r, target)
		if err != nil {
			return err.Error()
		}
		return fmt.Sprintf("timeline %d revision %d from %d at %d", p.Timeline, p.Revision, p.Full.Revision, p.Position)
	}
	for _, tc := range []struct {
		target Target
		want   string
	}{
		{Target{}, "timeline 2 revision 20 from 20"},
		{Target{Timeline: 1}, "timeline 1 revision 42 from 40"},
		{Target{Timeline: 3}, "nothing of timeline 3"},
		{Target{Revision: 1}, "revision 1 from 1"},
		{Target{Revision: 5}, "revision 5 from 1 at 7"},
		{Target{Revision: 10}, "revision 10 from 1"},
		{Target{Revision: 10, Full: 9}, "revision 10 from 9"},
		{Target{Revision: 12}, "revision 12 from 9"},
		{Target{Revision: 12, Full: 1}, "revision 12 from 1"},
		{Target{Revision: 41, Full: 9}, "no full backup of revision 9"},
		{Target{Revision: 20}, "several timelines"},
		{Target{Revision: 20, Timeline: 1}, "timeline 1 revision 20 from 9"},
		{Target{Revision: 24}, "revision 24 from 9"},
		{Target{Revision: 25}, "in the hole between revision 24"},
		{Target{Revision: 39}, "in the hole"},
		{Target{Revision: 43}, "after the end"},
		{Target{Revision: 19, Timeline: 2}, "before the oldest full backup"},
		{Target{Position: 6}, "revision 5 from 1 at 6"},
		{Target{Position: 1000}, "cannot be restored"},
		{Target{Time: at(-1)}, "before the oldest full backup"},
		{Target{Time: at(0)}, "revision 1 "},
		{Target{Time: at(1.999)}, "revision 2 "},
		{Target{Time: at(2)}, "revision 3 "},
		{Target{Time: at(49)}, "revision 5 from 1 at 6"},
		{Target{Time: at(99)}, "revision 5 from 1 at 7"},
		{Target{Time: at(103)}, "revision 7 "},
		{Target{Time: at(150)}, "is unknown; it was at most 7"},
		{Target{Time: at(206.5)}, "revision 13 "},
		{Target{Time: at(208.5)}, "clock went back: it is revision 15 on timeline 1"},
		{Target{Time: at(211.5)}, "revision 21 "},
		{Target{Time: at(500)}, "revision 23 "},
		{Target{Time: at(1500)}, "in the hole"},
		{Target{Time: at(2500)}, "no timeline has"},
		{Target{Time: at(3100)}, "timeline 2 revision 20"},
		{Target{Time: at(3101)}, "after the end"},
		{Target{Time: epoch.AddDate(584, 0, 0)}, "after the end"},
	} {
		if got := resolve(r, tc.target); !strings.Contains(got, tc.want) {
			t.Errorf("%+v: got %q, want %q", tc.target, got, tc.want)
		}
	}

	// Growth changes no point, even by a full backup of its own revision.
	before := resolve(r, Target{Time: at(3050)})
	idleUntil(3200)
	must(t, d.full(1))
	end, _ = d.b.End()
	d.begin(2, end, 90)
	must(t, d.commit())
	r, err = Open(t.Context(), d.store, objstore.Keys{})
	must(t, err)
	if after := resolve(r, Target{Time: at(3050)}); after != before {
		t.Errorf("%q became %q", before, after)
	}
	if got := resolve(r, Target{}); !strings.Contains(got, "90 on timeline 2, has no complete full backup") {
		t.Errorf("the newest state without a full backup: %q", got)
	}
}
