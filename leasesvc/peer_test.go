package leasesvc

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"braid/pd/pdpb"
	"braid/raftstore/raftid"
)

// follower is the cluster as seen by a node that leads nothing.
type follower struct {
	*fakeStore
	roundTrip time.Duration
}

func (follower) Leader(*pdpb.Descriptor) (raftid.StoreID, bool) { return 1, false }

func (f follower) Call(_ context.Context, _ raftid.StoreID, batch []byte) ([]byte, error) {
	time.Sleep(f.roundTrip)
	return f.s.Serve(batch)
}

func TestForwardingRate(t *testing.T) {
	for _, c := range []struct {
		roundTrip     time.Duration
		callers, each int
	}{{100 * time.Microsecond, 1, 5000}, {80 * time.Millisecond, 2000, 3}} {
		synctest.Test(t, func(t *testing.T) {
			leader := &fakeStore{}
			defer newService(leader, Config{}, c.callers, 10).Close()
			s := NewService(Config{Store: leader, Cluster: follower{leader, c.roundTrip}})
			defer s.Close()
			began := time.Now()
			var wg sync.WaitGroup
			for id := range int64(c.callers) {
				wg.Go(func() {
					for range c.each {
						if ttl, err := s.Renew(t.Context(), id+1); err != nil || ttl != 10 {
							t.Errorf("lease %d: %d, %v", id+1, ttl, err)
							return
						}
					}
				})
			}
			if wg.Wait(); time.Since(began) > time.Second {
				t.Errorf("%d callers took %v for %d renewals", c.callers, time.Since(began), c.callers*c.each)
			}
		})
	}
}
