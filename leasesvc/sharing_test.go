package leasesvc

import (
	"testing"
	"testing/synctest"
	"time"

	"braid/mvcc"
	"braid/region/regionpb"
)

func TestLeasesShareARevisionOnlyIfLate(t *testing.T) {
	for name, c := range map[string]struct {
		leases   int
		takes    time.Duration
		shared   bool
		deadline time.Duration
	}{
		"a few":                   {20, 10 * time.Millisecond, false, 100 * time.Millisecond},
		"a few on a slow disk":    {20, 500 * time.Millisecond, false, 2100 * time.Millisecond},
		"hundreds":                {600, 10 * time.Millisecond, false, time.Second},
		"hundreds on a slow disk": {600, 100 * time.Millisecond, true, time.Second},
		"thousands":               {2000, time.Millisecond, true, 1100 * time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := &fakeStore{takes: c.takes}
				s := newService(f, Config{}, 0, 0)
				defer s.Close()
				expire := func(leases int, within time.Duration) (revisions int) {
					f.ended = nil
					for id := range int64(leases) {
						s.Changed(regionOf(0), 2*id, &regionpb.LeaseRecord{TTL: 10, Spans: []mvcc.Span{mvcc.Key([]byte("k"))}})
					}
					time.Sleep(10 * time.Second)
					for range within / (100 * time.Millisecond) {
						s.Tick()
						time.Sleep(100 * time.Millisecond)
						synctest.Wait()
					}
					if left := s.leases(); left > 0 {
						t.Fatalf("%d of %d leases are left after %v", left, leases, within)
					}
					return len(f.ended)
				}
				if n := expire(c.leases, c.deadline); c.shared && n > c.leases/10 || !c.shared && n != c.leases {
					t.Errorf("%d leases took %d revisions", c.leases, n)
				}
				if n := expire(20, 3*time.Second); n != 20 {
					t.Errorf("20 later leases took %d revisions", n)
				}
			})
		})
	}
}
