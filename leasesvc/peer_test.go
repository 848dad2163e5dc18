package leasesvc

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"braid/internal/raftid"
	"braid/pd/pdpb"
)

// follower is the cluster as seen by a node that leads nothing.
type follower struct {
	*fakeStore
	roundTrip time.Duration
}

func (follower) Leader(*pdpb.Descriptor) (raftid.StoreID, bool) { return 1, false }

func (f follower) Call(_ context.Context, _ raftid.StoreID, batch []byte) ([]byte, error) {
	time.Sleep(f.roundTrip)
	return serve(f.s, batch)
}

// serve waits for the response to a batch.
func serve(s *Service, batch []byte) (resp []byte, err error) {
	done := make(chan struct{})
	s.Serve(batch, func(r []byte, e error) {
		resp, err = r, e
		close(done)
	})
	<-done
	return resp, err
}

// hinted records what the router's leader hint is told.
type hinted struct {
	follower
	learned []raftid.StoreID
}

func (h *hinted) Learn(_ pdpb.RegionID, leader raftid.StoreID) { h.learned = append(h.learned, leader) }

// Writes share the hint, and without it a transaction goes to a follower and starts again.
func TestAbandonedRenewalKeepsLeaderHint(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		leader := &fakeStore{}
		defer newService(leader, Config{}, 1, 10).Close()
		cluster := &hinted{follower: follower{leader, 400 * time.Millisecond}}
		s := NewService(Config{Store: leader, Cluster: cluster})
		defer s.Close()
		ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
		defer cancel()
		if _, err := s.Renew(ctx, 1); !errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("got %v, want a timeout", err)
		}

		setWaiting := func(waiting []*asked) {
			p := s.peers.get(1)
			p.mu.Lock()
			defer p.mu.Unlock()
			p.waiting = waiting
		}
		setWaiting(make([]*asked, waitingMax))
		ctx, cancel = context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		if _, err := s.Renew(ctx, 1); !errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("with a full queue: got %v, want a timeout", err)
		}
		setWaiting(nil)
		if len(cluster.learned) > 0 {
			t.Errorf("the hint was set to %v without a response from the leader", cluster.learned)
		}
	})
}

// unreachable is a follower whose calls time out.
type unreachable struct{ hinted }

func (*unreachable) Call(ctx context.Context, _ raftid.StoreID, _ []byte) ([]byte, error) {
	<-ctx.Done()
	return nil, ctx.Err()
}

func TestFailedCallClearsLeaderHintAfterItsCallerHasLeft(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		leader := &fakeStore{}
		defer newService(leader, Config{}, 1, 10).Close()
		cluster := &unreachable{hinted{follower: follower{fakeStore: leader}}}
		s := NewService(Config{Store: leader, Cluster: cluster})
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := s.Renew(ctx, 1); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v, want a timeout", err)
		}
		time.Sleep(s.callTimeout())
		synctest.Wait()
		if len(cluster.learned) != 1 || cluster.learned[0] != 0 {
			t.Errorf("the hint was set to %v, want it cleared", cluster.learned)
		}
		s.Close()
	})
}

func TestSlowBatchIsOvertaken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const roundTrip = 800 * time.Millisecond
		leader := &fakeStore{}
		defer newService(leader, Config{}, 3, 10).Close()
		s := NewService(Config{Store: leader, Cluster: follower{leader, roundTrip}})
		defer s.Close()
		var wg sync.WaitGroup
		for id := range int64(3) {
			wg.Go(func() {
				began := time.Now()
				// The lease is unknown, so that the leader responds without a confirmation.
				_, _, err := s.ask(t.Context(), request{askRenew, id + 100})
				if err != nil || time.Since(began) != roundTrip {
					t.Errorf("request %d took %v: %v", id, time.Since(began), err)
				}
			})
			time.Sleep(200 * time.Millisecond)
		}
		wg.Wait()
	})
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
