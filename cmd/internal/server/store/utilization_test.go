package store

import (
	"testing"
	"time"
)

func TestDiskIsBusyOnlyWithABacklog(t *testing.T) {
	var m DiskMeter
	for range 100 { // one client on a disk with a high latency
		m.ObserveSync(10*time.Millisecond, 4<<10)
	}
	if busy := m.take(); busy != 0 {
		t.Errorf("small syncs count for %v", busy)
	}
	m.ObserveSync(300*time.Millisecond, 1<<20)
	m.ObserveSync(20*time.Millisecond, backlogBytes)
	if busy := m.take(); busy != 320*time.Millisecond {
		t.Errorf("large syncs count for %v, want 320ms", busy)
	}
	if busy := m.take(); busy != 0 {
		t.Errorf("%v count twice", busy)
	}
}
