package auth

import (
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"golang.org/x/time/rate"
)

// hashWaitersMax bounds the logins that wait behind another of the same user, to some tens of MiB of goroutines and
// streams. Logins need no credentials, so they wait here and take no place from the gateway's other requests.
const hashWaitersMax = 4096

// loginsPerSecond is about what etcd hashes on 16 cores. Each login leaves a token in memory, by default for five
// minutes, so those that need no hash must be paced too. A full queue may pass at once.
const loginsPerSecond = 250

// hashing bounds the CPU that passwords take (docs/design/logins.md). bcrypt needs tens of milliseconds, and clientv3
// logs in for each stream that it opens, so a restart brings thousands of logins with the same few passwords.
type hashing struct {
	turns   chan struct{} // one element for each running hash
	key     []byte        // of the digests; it never leaves the process
	rate    *rate.Limiter
	waiters atomic.Int64

	mu    sync.Mutex
	users map[string]*userLogins
}

// userLogins lets one login of a user proceed at a time, so that users share the turns fairly.
type userLogins struct {
	turn     chan struct{} // its one element guards accepted
	accepted []byte        // the digest of the last correct password, or nil
}

// attempt is a password for an existing user.
type attempt struct {
	user, password string
	stored         []byte // the user's bcrypt hash
}

func newHashing(atOnce int) *hashing {
	return &hashing{
		turns: make(chan struct{}, atOnce),
		key:   []byte(rand.Text()),
		rate:  rate.NewLimiter(loginsPerSecond, hashWaitersMax),
		users: map[string]*userLogins{},
	}
}

// run returns the result of check, which it skips if the same attempt has passed before. It waits for as long as ctx
// lasts, and fails with "too many requests" only if the queue is full.
func (h *hashing) run(ctx context.Context, a attempt, check func() error) error {
	user := h.loginsOf(a.user)
	if err := h.enter(ctx, user); err != nil {
		return err
	}
	defer func() { <-user.turn }()
	if err := h.pace(ctx); err != nil {
		return err
	}
	digest := h.digest(a)
	if hmac.Equal(digest, user.accepted) {
		return nil
	}
	if err := acquire(ctx, h.turns); err != nil {
		// The delay has shown that the password is wrong. The next guess must not be free of a hash too.
		user.accepted = nil
		return err
	}
	defer func() { <-h.turns }()
	if err := check(); err != nil {
		return err
	}
	user.accepted = digest
	return nil
}

// enter takes a user's turn.
func (h *hashing) enter(ctx context.Context, user *userLogins) error {
	select {
	case user.turn <- struct{}{}:
		return nil
	default:
	}
	waiters := h.waiters.Add(1)
	defer h.waiters.Add(-1)
	if waiters > hashWaitersMax {
		return rpctypes.ErrTooManyRequests
	}
	return acquire(ctx, user.turn)
}

// pace is Limiter.Wait, except that it fails only with the context's error.
func (h *hashing) pace(ctx context.Context) error {
	reservation := h.rate.Reserve()
	delay := reservation.Delay()
	if delay == 0 {
		return nil
	}
	select {
	case <-time.After(delay):
		return nil
	case <-ctx.Done():
		reservation.Cancel()
		return ctx.Err()
	}
}

func acquire(ctx context.Context, turns chan<- struct{}) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	select {
	case turns <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// digest covers the stored hash, so that a change of the password invalidates it.
func (h *hashing) digest(a attempt) []byte {
	stored := sha256.Sum256(a.stored) // of a fixed length, which separates it from the password
	mac := hmac.New(sha256.New, h.key)
	mac.Write(stored[:])
	mac.Write([]byte(a.password))
	return mac.Sum(nil)
}

func (h *hashing) loginsOf(name string) *userLogins {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.users[name] == nil {
		h.users[name] = &userLogins{turn: make(chan struct{}, 1)}
	}
	return h.users[name]
}

// dropDeleted forgets the users that no longer exist.
func (h *hashing) dropDeleted(now *records) {
	h.mu.Lock()
	defer h.mu.Unlock()
	maps.DeleteFunc(h.users, func(name string, _ *userLogins) bool { return now.values[userPrefix+name] == nil })
}
