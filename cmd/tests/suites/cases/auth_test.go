package cases

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	tc "braid/cmd/tests/testcluster"
)

// TestAuthChangesStarveNoRequest has ten clients add roles without a pause. Each change restarts the writes in progress,
// on any member. No transaction over two regions, large deletion or change may fail, as none does on etcd.
func TestAuthChangesStarveNoRequest(t *testing.T) {
	const changers = 10
	c := tc.New(t, bounds, tc.Braid(t), 3, "--region-split-keys=m", tc.LargeTransactions).StartAll()
	keys := scaled(40_000, 1_000_000)
	c.PutMany("large/", keys)
	clients := []*clientv3.Client{c.Client(c.Nodes[0]), c.Client(c.Nodes[1]), c.Client(c.Nodes[2])}

	var changes atomic.Int64
	var changing sync.WaitGroup
	defer changing.Wait()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	for i := range changers {
		changing.Go(func() {
			// The last member gets no changes, so its requests depend on what it tells the others.
			for n := 0; ctx.Err() == nil; n++ {
				if _, err := clients[i%2].RoleAdd(ctx, fmt.Sprint(i, "-", n)); err != nil && ctx.Err() == nil {
					t.Errorf("adding a role: %v", err)
					return
				}
				changes.Add(1)
			}
		})
	}

	txns, slowest := 0, time.Duration(0)
	for began := time.Now(); time.Since(began) < time.Duration(scaled(2, 20))*time.Second || changes.Load() < 5*changers && !t.Failed(); txns++ {
		sent := time.Now()
		_, err := clients[txns%3].Txn(bounds.Context(t)).If(clientv3.Compare(clientv3.Value("a"), "!=", "x")).
			Then(clientv3.OpPut("a", "v"), clientv3.OpPut("z", "v")).Else(clientv3.OpPut("a", "w"), clientv3.OpPut("z", "w")).Commit()
		if err != nil {
			t.Errorf("transaction %d: %v", txns, err)
		}
		slowest = max(slowest, time.Since(sent))
	}
	began := time.Now()
	if resp, err := clients[2].Delete(bounds.Context(t), "large/", clientv3.WithPrefix()); err != nil || resp.Deleted != int64(keys) {
		t.Errorf("deleting %d keys: %v, %v", keys, resp, err)
	}
	t.Logf("%d changes; the slowest of %d transactions took %v, and the deletion %v", changes.Load(), txns, slowest, time.Since(began))
}
