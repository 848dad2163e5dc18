package leasesvc

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"braid/internal/raftid"
	"braid/pd/pdpb"
)

// electing is a cluster whose leader is unknown at first, and then unconfirmed. It counts the tries of requests.
type electing struct {
	follower
	local              bool
	elected, confirmed time.Time
	tries              atomic.Int64
}

func (e *electing) Leader(*pdpb.Descriptor) (raftid.StoreID, bool) {
	e.tries.Add(1)
	if time.Now().Before(e.elected) {
		return 0, false
	}
	return 1, e.local
}

func (e *electing) Confirm(ctx context.Context, region pdpb.RegionID) (uint64, error) {
	if time.Now().Before(e.confirmed) {
		time.Sleep(time.Until(e.confirmed))
		return 0, context.DeadlineExceeded
	}
	return e.fakeStore.Confirm(ctx, region)
}

func TestWaitersShareOneWaitPerRegion(t *testing.T) {
	const leases, outage = 2000, 5 * time.Second
	// One try on arrival, one per election timeout and one in the end. The shared polls add about one more.
	const triesMax = leases * (1 + 5 + 1 + 2)
	for _, c := range []struct {
		name     string
		local    bool
		election time.Duration
		ttl      int64
	}{
		{"no leader", false, outage, 60},
		// These leases survive only if each waiting renewal keeps postponing its expiry.
		{"unconfirmed local leader", true, 0, 2},
		{"unconfirmed remote leader", false, 0, 2},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				store, began := &fakeStore{}, time.Now()
				cluster := &electing{follower: follower{store, time.Millisecond}, local: c.local,
					elected: began.Add(c.election), confirmed: began.Add(outage)}
				s := newService(store, Config{}, leases, c.ttl)
				defer s.Close()
				s.cfg.Cluster = cluster
				if !c.local {
					s = NewService(Config{Store: store, Cluster: cluster})
					defer s.Close()
				}
				// All are served soon after the outage, without waiting for their turns.
				ctx, cancel := context.WithTimeout(t.Context(), outage+3*pauseMax)
				defer cancel()
				var renewed atomic.Int64
				var callers sync.WaitGroup
				for id := range int64(leases) {
					callers.Go(func() {
						if ttl, err := s.Renew(ctx, id+1); err == nil && ttl == c.ttl {
							renewed.Add(1)
						}
					})
				}
				callers.Wait()
				t.Logf("%d tries", cluster.tries.Load())
				if renewed.Load() != leases || cluster.tries.Load() > triesMax {
					t.Errorf("renewed %d of %d leases; the limit is %d tries", renewed.Load(), leases, triesMax)
				}
			})
		})
	}
}

func TestStuckWaitersBlockNoOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const leases = 2000
		s := newService(&fakeStore{round: 10 * time.Millisecond}, Config{}, leases, 60)
		var stuck []int64
		for id := int64(2); id < leases; id += 2 {
			stuck = append(stuck, id)
		}
		s.SetInDoubt(regionOf(leases), stuck)
		var callers sync.WaitGroup
		for _, id := range stuck {
			callers.Go(func() {
				if _, err := s.Renew(t.Context(), id); err == nil {
					t.Errorf("lease %d was renewed while in doubt", id)
				}
			})
		}
		synctest.Wait()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second+pauseMax)
		defer cancel()
		if _, err := s.Renew(ctx, leases); err != nil {
			t.Errorf("a renewal that waited only for the confirmation: %v", err)
		}
		s.Close()
		callers.Wait()
	})
}

// A forwarded request makes the leader confirm its term. The retry must arrive while that confirmation is valid.
func TestForwardedRequestsResumeAfterOutage(t *testing.T) {
	const outage, ttl = 2 * time.Second, 60
	for _, election := range []time.Duration{10 * time.Millisecond, 100 * time.Millisecond, time.Second} {
		for name, kind := range map[string]requestKind{"renewal": askRenew, "time to live": askRemaining} {
			t.Run(fmt.Sprint(name, " ", election), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					options := Options{Extend: election}
					store := &fakeStore{round: election / 100}
					leader := newService(store, Config{Options: options}, 1, ttl)
					defer leader.Close()
					cluster := &electing{follower: follower{store, election / 100}, elected: time.Now().Add(outage)}
					s := NewService(Config{Store: store, Cluster: cluster, Options: options})
					defer s.Close()
					ctx, cancel := context.WithTimeout(t.Context(), outage+election)
					defer cancel()
					out, _, err := s.ask(ctx, request{kind, 1})
					if err != nil || out != Renewed {
						t.Errorf("got outcome %d and error %v within an election timeout of the outage's end", out, err)
					}
				})
			})
		}
	}
}

// A retry from a distant follower would arrive after the confirmation that the first try started has run out.
func TestDistantFollowerIsServed(t *testing.T) {
	for _, c := range []struct {
		roundTrip, confirmation time.Duration
		trips                   int
	}{
		{1100 * time.Millisecond, time.Millisecond, 1},
		{1500 * time.Millisecond, 90 * time.Millisecond, 1},
		{1500 * time.Millisecond, 300 * time.Millisecond, 2},
	} {
		for name, kind := range map[string]requestKind{"renewal": askRenew, "time to live": askRemaining} {
			t.Run(fmt.Sprint(name, c), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					store := &fakeStore{round: c.confirmation}
					defer newService(store, Config{}, 1, 10).Close()
					s := NewService(Config{Store: store, Cluster: follower{store, c.roundTrip}})
					defer s.Close()
					ctx, cancel := context.WithTimeout(t.Context(), time.Duration(c.trips)*(c.roundTrip+2*pauseMax))
					defer cancel()
					out, _, err := s.ask(ctx, request{kind, 1})
					if err != nil || out != Renewed {
						t.Errorf("got outcome %d and error %v after %d round trips", out, err, c.trips)
					}
				})
			})
		}
	}
}

// A leader without a quorum renews nothing, and holds a batch only briefly.
func TestForwardedBatchWaitsBriefly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newService(&fakeStore{round: time.Second, refuse: context.DeadlineExceeded}, Config{}, 1, 10)
		defer s.Close()
		began := time.Now()
		resp, err := serve(s, []byte{byte(askRenew), 2}) // lease 1
		if err != nil || Outcome(resp[0]) != Unconfirmed || time.Since(began) > overtakeAfter {
			t.Errorf("got %v, %v after %v", resp, err, time.Since(began))
		}
	})
}
