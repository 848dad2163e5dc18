package locks

import (
	"context"
	"fmt"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"braid/internal/backoff"
)

// The pause between the attempts of a cleanup doubles from a tenth of the default heartbeat interval to the default
// election timeout.
const (
	cleanupPauseMin = 10 * time.Millisecond
	cleanupPauseMax = time.Second
)

// cleanUp deletes the key of a failed call, if L11 allows it. It returns after the first
// attempt, and repeats a failed one in the background until the service stops (L12). Each cleanup follows a committed
// write, so they cannot pile up without a quorum.
func (s *Service) cleanUp(ctx context.Context, c claim) {
	ctx, cancel := until(context.WithoutCancel(ctx), s.stopped)
	err := c.withdraw(ctx, s.cfg.KV)
	if err == nil {
		cancel()
		return
	}
	s.running.Go(func() {
		defer cancel()
		pauses := backoff.New(cleanupPauseMin, cleanupPauseMax)
		for err != nil {
			if pauses.Wait(ctx) != nil {
				s.cfg.Logger.Warn("failed to delete the key of an ended Lock or Campaign call; it stays until its lease ends",
					zap.String("key", fmt.Sprintf("%.256q", c.key)), zap.Error(err))
				return
			}
			err = c.withdraw(ctx, s.cfg.KV)
		}
	})
}

// withdraw deletes the key if this call's write is the latest, and no other call can hold the lock through it (L11).
func (c claim) withdraw(ctx context.Context, kv clientv3.KV) error {
	latest := clientv3.Compare(clientv3.ModRevision(c.key), "=", c.written)
	if c.written == c.createRevision { // no other call has had the key
		_, err := kv.Txn(ctx).If(latest).Then(clientv3.OpDelete(c.key)).Commit()
		return err
	}
	for { // until the older keys run out; none can appear
		older, err := c.newestOlder(ctx, kv)
		if err != nil || len(older.Kvs) == 0 {
			return err
		}
		waiting := createdAt(string(older.Kvs[0].Key), older.Kvs[0].CreateRevision)
		resp, err := kv.Txn(ctx).If(latest, waiting).Then(clientv3.OpDelete(c.key)).Else(clientv3.OpGet(c.key, clientv3.WithKeysOnly())).Commit()
		if err != nil || resp.Succeeded {
			return err
		}
		if own := resp.Responses[0].GetResponseRange().Kvs; len(own) == 0 || own[0].ModRevision != c.written {
			return nil
		}
	}
}
