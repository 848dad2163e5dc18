package auth

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	etcdauth "go.etcd.io/etcd/server/v3/auth"

	"braid/pd/pdpb"
)

// hashCost is about bcrypt's default.
const hashCost = 100 * time.Millisecond

// hashFixture stores passwords as they are, and counts the hashes.
type hashFixture struct {
	*hashing
	t               *testing.T
	running, hashed atomic.Int64
}

func withHashing(t *testing.T, atOnce int, test func(*testing.T, *hashFixture)) {
	synctest.Test(t, func(t *testing.T) { test(t, &hashFixture{hashing: newHashing(atOnce), t: t}) })
}

func (f *hashFixture) expect(ctx context.Context, a attempt, want error) {
	f.t.Helper()
	err := f.run(ctx, a, func() error {
		running := f.running.Add(1)
		defer f.running.Add(-1)
		if running > int64(cap(f.turns)) {
			f.t.Errorf("%d hashes run at once", running)
		}
		time.Sleep(hashCost)
		f.hashed.Add(1)
		if a.password != string(a.stored) {
			return etcdauth.ErrAuthFailed
		}
		return nil
	})
	if !errors.Is(err, want) {
		f.t.Errorf("%s with %q: got %v, want %v", a.user, a.password, err, want)
	}
}

func (f *hashFixture) expectHashes(want int64) {
	f.t.Helper()
	if got := f.hashed.Load(); got != want {
		f.t.Errorf("%d passwords were hashed, want %d", got, want)
	}
}

func right(user string) attempt { return attempt{user, "pw", []byte("pw")} }
func wrong(user string) attempt { return attempt{user, "guess", []byte("pw")} }

func TestLoginsWaitAndShareOneHashPerUser(t *testing.T) {
	withHashing(t, 2, func(t *testing.T, f *hashFixture) {
		const users, clients = 400, 2000 // 20 s of hashing
		var wg sync.WaitGroup
		for i := range clients {
			wg.Go(func() { f.expect(t.Context(), right(fmt.Sprint(i%users)), nil) })
		}
		wg.Wait()
		f.expectHashes(users)
	})
}

func TestRememberedLoginsArePaced(t *testing.T) {
	withHashing(t, 1, func(t *testing.T, f *hashFixture) {
		began := time.Now()
		for range hashWaitersMax + 10*loginsPerSecond {
			f.expect(t.Context(), right("u"), nil)
		}
		if took := time.Since(began).Round(time.Second); took != 10*time.Second {
			t.Errorf("they took %v of simulated time", took)
		}
	})
}

func TestOnlyTheCurrentPasswordIsRemembered(t *testing.T) {
	withHashing(t, 1, func(t *testing.T, f *hashFixture) {
		for range 2 {
			f.expect(t.Context(), right("u"), nil)
			f.expect(t.Context(), wrong("u"), etcdauth.ErrAuthFailed)
		}
		f.expectHashes(3)
		f.expect(t.Context(), attempt{"u", "pw", []byte("changed")}, etcdauth.ErrAuthFailed)

		f.expect(t.Context(), right("deleted"), nil)
		f.dropDeleted(newRecords([]pdpb.Setting{{Name: userPrefix + "u", Value: []byte("record")}}))
		if len(f.users) != 1 || f.users["u"] == nil {
			t.Errorf("the remembered users are %v", f.users)
		}
	})
}

func TestAnAbandonedGuessStillCostsAHash(t *testing.T) {
	withHashing(t, 1, func(t *testing.T, f *hashFixture) {
		f.expect(t.Context(), right("u"), nil)
		gone, cancel := context.WithCancel(t.Context())
		cancel()
		f.expect(gone, wrong("u"), context.Canceled)
		f.expectHashes(1)
		f.expect(t.Context(), right("u"), nil)
		f.expectHashes(2)
	})
}

func TestAFullQueueOfOneUserLetsOthersIn(t *testing.T) {
	withHashing(t, 1, func(t *testing.T, f *hashFixture) {
		var wg sync.WaitGroup
		defer wg.Wait()
		for range 1 + hashWaitersMax {
			wg.Go(func() { f.expect(t.Context(), wrong("u"), etcdauth.ErrAuthFailed) })
		}
		synctest.Wait()
		f.expect(t.Context(), right("u"), rpctypes.ErrTooManyRequests)
		f.expect(t.Context(), right("other"), nil)
		f.expectHashes(2)
	})
}
