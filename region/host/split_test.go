package host

import (
	"testing"
	"time"
)

// The other stores may apply a split seconds later, and must then hear a campaign long before their election timeout.
func TestChildCampaignsUntilOtherStoresHaveSplit(t *testing.T) {
	s := newTestStore(t, Config{})
	s.fill()
	s.split()
	s.mu.children[0].campaign = true // the scripted leader is remote
	for now, want := time.Duration(0), 1; now < 4*time.Second; want++ {
		retry, err := s.StartChildren(now)
		if s.must(err); s.campaigns != want || retry <= 0 || retry > 200*time.Millisecond {
			t.Fatalf("after %v there were %d campaigns, want %d; the next is in %v", now, s.campaigns, want, retry)
		}
		now += retry
	}
}
