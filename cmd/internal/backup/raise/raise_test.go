package raise

import (
	"testing"
	"time"

	"braid/mvcc"
)

var today = time.Date(2027, time.March, 1, 12, 0, 0, 0, time.UTC)

// Each restore is made from the last one, twice, a second apart. The cluster in between writes 50,000 revisions.
func TestEachRestoreIsAboveTheLast(t *testing.T) {
	now, source, seen := today, mvcc.Revision(100), mvcc.Revision(150)
	for generation := range 20 {
		for range 2 {
			now = now.Add(time.Second)
			first := Above(source, now)
			if first <= seen {
				t.Fatalf("generation %d starts at %d, and clients have seen %d", generation, first, seen)
			}
			seen = first + 50_000
		}
		source = seen - 100
	}
	if seen >= 1e14 {
		t.Errorf("revision %d has more than 14 digits", seen)
	}
}

func TestRisesWithAWrongClock(t *testing.T) {
	for _, known := range []mvcc.Revision{1, 5 * Step, Above(1, today)} {
		for _, now := range []time.Time{{}, time.Unix(30, 0), epoch, epoch.Add(time.Second), today.AddDate(-1, 0, 0), today.AddDate(9000, 0, 0)} {
			if got := Above(known, now); got < known+Step || got >= 1<<53 {
				t.Errorf("above %d at %v: %d", known, now, got)
			}
		}
	}
	ahead := Above(1, today.AddDate(50, 0, 0))
	if first, second := Above(ahead, today), Above(ahead, today.Add(time.Second)); second < first+50_000 {
		t.Errorf("after a clock that was ahead, two restores start at %d and %d", first, second)
	}
}

func TestOvertook(t *testing.T) {
	first, seen := Above(1, today), today.Add(time.Minute)
	if !Overtook(first+10, Above(1, seen.Add(time.Second)), seen) {
		t.Error("a second restore counts as writes")
	}
	if Overtook(first+10, first+1_000_000, seen) || Overtook(10, 1_000_000, seen) || Overtook(first+10, first+20, today.Add(-time.Hour)) {
		t.Error("writes count as a restore")
	}
}
