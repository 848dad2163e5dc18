package leasesvc

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"braid/region/regionpb"
)

// TestSlowConfirmations renews a lease of five seconds as clientv3 does, a third of the reported TTL after each response.
func TestSlowConfirmations(t *testing.T) {
	for _, tc := range []struct {
		round, waitMax time.Duration
		ttlMin         int64
	}{
		{round: 400 * time.Millisecond, ttlMin: 5},
		{round: 900 * time.Millisecond, ttlMin: 4},
		{round: 1300 * time.Millisecond, ttlMin: 4, waitMax: 600 * time.Millisecond},
	} {
		t.Run(tc.round.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := &fakeStore{round: tc.round}
				s := newService(f, Config{Options: Options{Extend: time.Second}}, 1, 5)
				defer s.Close()
				ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
				defer cancel()
				for i := range 30 {
					began := time.Now()
					ttl, err := s.Renew(ctx, 1)
					if took := time.Since(began); err != nil || ttl < tc.ttlMin || i > 0 && took > tc.waitMax {
						t.Fatalf("renewal %d took %v: TTL %d, %v", i, took, ttl, err)
					}
					time.Sleep(seconds(ttl) / 3)
				}
				time.Sleep(6 * time.Second)
				before := f.asked()
				time.Sleep(time.Minute)
				if n := f.asked() - before; n != 0 {
					t.Errorf("%d confirmations without renewals", n)
				}
			})
		})
	}
}

// An overloaded node has quick confirmations between its slow ones, and receives renewals late.
func TestConfirmationsStayAheadUnderUnevenLoad(t *testing.T) {
	const ms = time.Millisecond
	c := New(Options{Extend: time.Second})
	c.Lead(1, 1)
	c.LoadedAll(1, 1)
	c.Changed(1, 7, &regionpb.LeaseRecord{TTL: 5}, 0)
	confirm := func(asked, took time.Duration) (again bool) {
		c.Confirmed(1, 1, asked)
		_, again = c.ConfirmEnded(1, asked, asked+took)
		return again
	}
	c.Renew(1, 7, 0)
	confirm(0, 400*ms)
	for asked := 500 * ms; asked <= 3000*ms; asked += 500 * ms {
		if !confirm(asked, 20*ms) {
			t.Fatalf("confirmations stop at %v", asked)
		}
	}
	if out, ttl, _ := c.Renew(1, 7, 4200*ms); out != Renewed || ttl != 4 {
		t.Errorf("a renewal during the next slow confirmation: outcome %d with TTL %d", out, ttl)
	}
	c.Renew(1, 7, 8000*ms)
	if confirm(10500*ms, 20*ms) {
		t.Error("confirmations continue long after the last slow one")
	}
}

func TestFailedConfirmationIsRepeatedAfterAPause(t *testing.T) {
	const ms = time.Millisecond
	c := New(Options{Extend: time.Second})
	c.Lead(1, 1)
	c.LoadedAll(1, 1)
	c.Changed(1, 7, &regionpb.LeaseRecord{TTL: 5}, 0)
	c.Renew(1, 7, 0)
	if wait, again := c.ConfirmEnded(1, 0, 400*ms); !again || wait != 0 {
		t.Errorf("after a slow failure: wait %v, again %t", wait, again)
	}
	if wait, again := c.ConfirmEnded(1, 400*ms, 401*ms); !again || wait != 99*ms {
		t.Errorf("after a quick failure: wait %v, again %t", wait, again)
	}
}

// TestLateConfirmationPromise checks each promise against the earliest successor, which began when the quorum was asked.
func TestLateConfirmationPromise(t *testing.T) {
	const asked, responded = time.Duration(0), 1100 * time.Millisecond
	rec := &regionpb.LeaseRecord{TTL: 5}
	lead := func(term uint64) *Core {
		c := New(Options{Extend: time.Second})
		c.Lead(1, term)
		c.Loaded(1, term, 7, rec, asked)
		c.LoadedAll(1, term)
		return c
	}
	old := lead(1)
	kept, _ := lead(2).Deadline(1, 7)
	old.Renew(1, 7, asked)
	old.Confirmed(1, 1, asked)
	old.ConfirmEnded(1, asked, responded)
	for now := responded; now < 4*time.Second; now += 100 * time.Millisecond {
		out, ttl, _ := old.Renew(1, 7, now)
		if (out == Renewed) != (now < 2*time.Second) || now+seconds(ttl) > kept {
			t.Errorf("at %v: outcome %d with TTL %d; the successor keeps the lease until %v", now, out, ttl, kept)
		}
	}
}

func TestLateConfirmationShortensOnlyWhatHelps(t *testing.T) {
	for ttl, want := range map[int64]int64{2: 0, 3: 2, 30: 29, 31: 0} {
		c := New(Options{Extend: time.Second})
		c.Lead(1, 1)
		c.LoadedAll(1, 1)
		c.Changed(1, 7, &regionpb.LeaseRecord{TTL: ttl}, 0)
		c.Renew(1, 7, 0)
		c.Confirmed(1, 1, 0)
		c.ConfirmEnded(1, 0, time.Second)
		if _, got, _ := c.Renew(1, 7, time.Second); got != want {
			t.Errorf("TTL %d: promised %d, want %d", ttl, got, want)
		}
	}
}

func TestNewLeaderConfirmsBeforeTheFirstRenewal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakeStore{round: 400 * time.Millisecond}
		s := newService(f, Config{}, 0, 0)
		defer s.Close()
		s.Lead(regionOf(1), 5, func(_ context.Context, load func(int64, *regionpb.LeaseRecord)) error {
			load(1, &regionpb.LeaseRecord{TTL: 5})
			return nil
		})
		time.Sleep(500 * time.Millisecond)
		began := time.Now()
		if ttl, err := s.Renew(t.Context(), 1); ttl != 5 || err != nil || time.Since(began) > 0 {
			t.Errorf("renewal took %v: TTL %d, %v", time.Since(began), ttl, err)
		}
	})
}
