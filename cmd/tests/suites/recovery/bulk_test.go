package recovery

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

const (
	bulkValueBytes = 32 << 10
	bulkBatchKeys  = 32 // 1 MiB
	bulkWorkers    = 4
)

// bulkValue is incompressible, and follows from its key.
func bulkValue(key string) []byte {
	value := make([]byte, bulkValueBytes)
	rand.NewChaCha8(sha256.Sum256([]byte(key))).Read(value)
	return value
}

// eachBatch calls do with the key prefix of each MiB of the bulk data, and a client of a node that held it at first.
func (c *cluster) eachBatch(mib int, do func(ctx context.Context, client *clientv3.Client, prefix string) error) {
	c.T.Helper()
	clients := make([]*clientv3.Client, len(c.parts))
	for i := range clients {
		holders := c.holders(i)
		clients[i] = c.Client(holders[slices.IndexFunc(holders, (*proc.Node).Running)])
	}
	errs := make([]error, bulkWorkers)
	var wg sync.WaitGroup
	for w := range bulkWorkers {
		wg.Go(func() {
			for i := w; i < mib && errs[w] == nil; i += bulkWorkers {
				ctx, cancel := context.WithTimeout(c.T.Context(), timeout)
				errs[w] = do(ctx, clients[i%len(clients)], c.parts[i%len(clients)].key(fmt.Sprintf("bulk/%06d/", i)))
				cancel()
			}
		})
	}
	wg.Wait()
	tc.Must(c.T, errors.Join(errs...))
}

// fill repeats the writes that an overloaded machine fails.
func (c *cluster) fill(mib int) {
	c.T.Helper()
	c.eachBatch(mib, func(ctx context.Context, client *clientv3.Client, prefix string) error {
		var puts []clientv3.Op
		for i := range bulkBatchKeys {
			key := fmt.Sprint(prefix, i)
			puts = append(puts, clientv3.OpPut(key, string(bulkValue(key))))
		}
		return tc.Bounds{Timeout: timeout, Interval: time.Second}.Retry(ctx, func(ctx context.Context) error {
			return tc.ErrOf(client.Txn(ctx).Then(puts...).Commit())
		})
	})
}

func (c *cluster) checkFilled(mib int) {
	c.T.Helper()
	c.eachBatch(mib, func(ctx context.Context, client *clientv3.Client, prefix string) error {
		resp, err := client.Get(ctx, prefix, clientv3.WithPrefix())
		if err != nil {
			return fmt.Errorf("reading %q: %w", prefix, err)
		}
		if len(resp.Kvs) != bulkBatchKeys {
			return fmt.Errorf("%q has %d of %d keys", prefix, len(resp.Kvs), bulkBatchKeys)
		}
		for _, kv := range resp.Kvs {
			if !bytes.Equal(kv.Value, bulkValue(string(kv.Key))) {
				return fmt.Errorf("%q has a wrong value", kv.Key)
			}
		}
		return nil
	})
}
