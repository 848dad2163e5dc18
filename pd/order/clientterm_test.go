package order

import (
	"testing"
	"time"

	"braid/internal/raftid"
)

// A member tells of term 3, and crashes before it has synced it. The others then elect a leader in term 2.
func TestTermThatWasNeverDurableIsForgotten(t *testing.T) {
	c := NewClientCore(ClientOptions{Self: 1, Members: []raftid.StoreID{1, 2, 3}, CallTimeout: time.Second})
	step := func(now time.Duration, heard, want Role) {
		t.Helper()
		c.Tick(now)
		c.SetRole(heard)
		if got := c.Role(); got != want {
			t.Fatalf("at %v, after hearing of %+v: got %+v, want %+v", now, heard, got, want)
		}
	}
	step(0, Role{Term: 1, Leader: 2}, Role{Term: 1, Leader: 2})
	step(5*time.Second, Role{Term: 3}, Role{Term: 3})
	step(5500*time.Millisecond, Role{Term: 1, Leader: 2}, Role{Term: 3}) // a late message of an ordinary election
	step(6*time.Second, Role{Term: 2}, Role{Term: 3})
	step(6*time.Second, Role{Term: 2, Leader: 1}, Role{Term: 2, Leader: 1, Leading: true})
	step(time.Minute, Role{Term: 1, Leader: 2}, Role{Term: 2, Leader: 1, Leading: true})
}
