package budget

import (
	"context"
	"errors"
	"sync"
	"time"
)

// SmallBytes is what an account may use without being charged or delayed.
const SmallBytes = 64 << 10

// Account is the memory of one response that is being built. It must end with Reset or Seal.
// It is safe for concurrent use. A nil Account admits everything.
type Account struct {
	Pool *Pool
	// Client receives the response. Accounts without one share a client that may use the whole pool.
	Client *Client
	// Expansion is how many times its size a response will need in addition once it is built.
	Expansion int64
	// Waited is how long the request has been queued elsewhere. It counts against Limits.Wait.
	// Set it only while the account is not in use.
	Waited time.Duration

	mu           sync.Mutex // held while waiting; taken before Pool.mu
	bytes, spare int64      // spare is the part of bytes that Build has reserved and that is still unused
	flow         uint32     // 0 if it takes no turns
	building     bool       // it can start over

	// Guarded by Pool.mu.
	charged int64 // bytes, or 0 while that is small
	wanted  int64 // the charge for which it last had to start over
	waiter  *waiter
	turn    *time.Timer // ends the turn that it has
	hadTurn bool
}

type accountKey struct{}

// Context carries an Account, in one allocation.
type Context struct {
	context.Context
	Account Account
}

// NewContext returns a context with an empty account.
func NewContext(ctx context.Context, p *Pool) *Context { return &Context{ctx, Account{Pool: p}} }

// Value implements context.Context.
func (c *Context) Value(key any) any {
	if _, ok := key.(accountKey); ok {
		return &c.Account
	}
	return c.Context.Value(key)
}

// From returns the account of a request, or nil.
func From(ctx context.Context) *Account {
	a, _ := ctx.Value(accountKey{}).(*Account)
	return a
}

// Bytes returns the account's size.
func (a *Account) Bytes() int64 {
	if a == nil {
		return 0
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.bytes - a.spare
}

// Grow waits for n more bytes. It fails with ErrTooLarge, ErrBusy or context.Canceled.
func (a *Account) Grow(ctx context.Context, n int64) error { return a.grow(ctx, n, false) }

func (a *Account) grow(ctx context.Context, n int64, page bool) error {
	if a == nil || n <= 0 {
		return nil
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if n -= a.spare; n > 0 && a.bytes+n > SmallBytes {
		if err := a.Pool.raise(ctx, claim{a, a.bytes + n, page, 1}); err != nil {
			return err
		}
	}
	a.bytes, a.spare = a.bytes+max(n, 0), max(-n, 0)
	return nil
}

// TryGrow adds n bytes if they are free.
func (a *Account) TryGrow(n int64) bool { return a.tryGrow(n, false) }

func (a *Account) tryGrow(n int64, page bool) bool {
	if a == nil || n <= 0 {
		return true
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if n -= a.spare; n > 0 && a.bytes+n > SmallBytes && !a.Pool.try(claim{a, a.bytes + n, page, 1}) {
		return false
	}
	a.bytes, a.spare = a.bytes+max(n, 0), max(-n, 0)
	return true
}

// Shrink gives back n bytes.
func (a *Account) Shrink(n int64) {
	if a == nil || n <= 0 {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	before := a.bytes
	if a.spare > 0 {
		a.spare += n
	} else if a.bytes = max(before-n, 0); a.bytes > SmallBytes {
		a.Pool.lower(a, a.bytes)
	} else if before > SmallBytes {
		a.Pool.lower(a, 0)
	}
}

// Build returns the result of read, which fills the empty account and has no other effect. An account with a flow holds
// no memory while it waits for slow clients: it drops the result, waits for a quarter more, and calls read again.
// An error leaves the account empty, so that the caller can start over.
func Build[T any](ctx context.Context, a *Account, read func() (*T, error)) (*T, error) {
	result, err := build(ctx, a, read)
	if err != nil {
		a.Reset()
	}
	return result, err
}

func build[T any](ctx context.Context, a *Account, read func() (*T, error)) (*T, error) {
	if a == nil || a.flow == 0 {
		return read()
	}
	defer func() { a.building = false }()
	for a.building = true; ; a.spare = a.bytes {
		result, err := read()
		used := a.bytes - a.spare
		var expansion int64
		if err == nil && used > SmallBytes { // the account could not start over once Build has returned
			expansion = max(min(a.Expansion*used, a.Pool.limits.Max-used), 0)
			if err = a.Grow(ctx, expansion); err != nil {
				expansion = 0
			}
		}
		if a.spare = 0; !errors.Is(err, errDropped) {
			a.Shrink(a.bytes - used - expansion)
			a.spare = expansion // or many accounts could be admitted for the same free memory
			return result, err
		}
		a.Reset()
		if err := a.grow(ctx, min(a.wanted+a.wanted/4, a.Pool.limits.Max), true); err != nil {
			return nil, err
		}
	}
}

// Reset gives back everything.
func (a *Account) Reset() {
	if a != nil {
		a.mu.Lock()
		a.spare = 0
		a.mu.Unlock()
	}
	a.Shrink(a.Bytes())
}

// Seal empties the account and returns a hold of the given size in its place.
func (a *Account) Seal(bytes int64) *Hold {
	if a == nil {
		return nil
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.bytes, a.spare = 0, 0
	return a.Pool.seal(a, bytes)
}
