package keepalive

import (
	"context"
	"sync/atomic"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"
	etcdauth "go.etcd.io/etcd/server/v3/auth"

	"braid/mvcc"
	"braid/pd/pdpb"
)

// permitsMax bounds the memory to about 15 MB. Further leases wait for their searches.
const permitsMax = 64 << 10

// Claim says that a user may renew a lease, under the settings of a fence.
type Claim struct {
	User     etcdauth.AuthInfo
	Lease    int64
	Settings pdpb.Fence
}

// permit records that a search of a lease's keys has passed.
type permit struct {
	covers    mvcc.Revision
	searching atomic.Bool // a later search is running
}

// Permits keeps a slow search of a lease's keys from delaying its renewals. A search takes seconds on an overloaded
// cluster, and the lease would be lost. The previous search then decides, as the applied state does on an etcd follower
// that lags. It is safe for concurrent use.
type Permits struct {
	patience time.Duration
	start    func(func())
	passed   *lru.Cache[Claim, *permit]
}

// NewPermits returns permits that stand in for searches which take longer than patience. start runs a goroutine.
func NewPermits(patience time.Duration, start func(func())) *Permits {
	passed, _ := lru.New[Claim, *permit](permitsMax) // fails only for a size below one
	return &Permits{patience: patience, start: start, passed: passed}
}

// Check runs a search that covers a revision, and returns its error. It does not wait for a slow search if an earlier one
// has passed and covered that revision too. The search then goes on, so it needs a time limit of its own. If it fails,
// the next check waits.
func (p *Permits) Check(ctx context.Context, c Claim, covers mvcc.Revision, search func() error) error {
	earlier, ok := p.passed.Get(c)
	if !ok || earlier.covers < covers {
		return p.record(c, covers, search())
	}
	slow := earlier.searching.Swap(true)
	if slow {
		return nil
	}
	result := make(chan error, 1)
	p.start(func() { result <- p.record(c, earlier.covers, search()) })
	select {
	case err := <-result:
		return err
	case <-time.After(p.patience):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// record takes the result of a search, and returns it.
func (p *Permits) record(c Claim, covers mvcc.Revision, result error) error {
	if result != nil {
		p.passed.Remove(c)
		return result
	}
	p.passed.Add(c, &permit{covers: covers})
	return nil
}
