package leasesvc

import (
	"testing"
	"time"

	"braid/region/regionpb"
)

func TestRetiredLeaseRunsOut(t *testing.T) {
	c := New(Options{Extend: time.Second})
	c.Lead(1, 1)
	c.LoadedAll(1, 1)
	rec := &regionpb.LeaseRecord{Grant: 9, TTL: 5}
	c.Changed(1, 7, rec, 0)
	c.Changed(1, 8, rec, 0)
	rec.Retire()
	c.Changed(1, 7, rec, time.Second)
	if out, _, _ := c.Renew(1, 7, 2*time.Second); out != Unconfirmed {
		t.Errorf("a leader that may be deposed responded with outcome %d", out)
	}
	c.Confirmed(1, 1, 4*time.Second)
	for id, want := range map[int64]int64{7: 0, 8: 5} {
		if out, ttl, forget := c.Renew(1, id, 4*time.Second); out != Renewed || ttl != want || forget.Kind != 0 {
			t.Errorf("lease %d: outcome %d, TTL %d, %+v; want TTL %d", id, out, ttl, forget, want)
		}
	}
	if early := c.Tick(5*time.Second-1, nil); len(early) > 0 {
		t.Errorf("before the deadline: %+v", early)
	}
	if due := c.Tick(5*time.Second, nil); len(due) != 1 || due[0].Kind != Expire || due[0].ID != 7 {
		t.Errorf("at the deadline: %+v", due)
	}
}

func TestCheckpointsKeepALeaseRetired(t *testing.T) {
	rec := regionpb.LeaseRecord{TTL: 900}
	for _, step := range []struct {
		remaining, left int64
		retired         bool
	}{{600, 600, false}, {0, 900, false}, {-600, 900, true}, {300, 300, true}, {0, 300, true}} {
		rec.Checkpoint(step.remaining)
		if rec.Left() != step.left || rec.Retired() != step.retired {
			t.Fatalf("after %+v: %v", step, &rec)
		}
	}
}
