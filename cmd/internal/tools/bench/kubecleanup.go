package bench

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// Delete removes the keys and leases that the control plane created. It tries each endpoint, because
// a trial may have overloaded the store or brought a node down.
func (c *ControlPlane) Delete(ctx context.Context) (err error) {
	if !c.owned {
		return nil
	}
	target := c.target
	for _, endpoint := range c.target.Endpoints {
		target.Endpoints = []string{endpoint}
		if err = c.deleteAt(ctx, target); err == nil {
			c.owned, c.objects, c.leases = false, [resourceCount][]*object{}, [apiServers]eventLease{}
			return nil
		}
	}
	return fmt.Errorf("failed to delete the keys under %q and their leases: %w", c.opts.Prefix, err)
}

// shrink deletes the objects of a kind beyond count. etcd's compaction reads all live objects, so those of a larger
// trial would fail a smaller one. A Store keeps its objects, which do not form a range.
func (c *ControlPlane) shrink(ctx context.Context, kv clientv3.KV, r resource, count int) error {
	const keysPerDelete = 1000
	for have := len(c.objects[r]); have > count && c.opts.Store == (KubeStore{}); have = len(c.objects[r]) {
		keep := max(have-keysPerDelete, count)
		if err := Retry(ctx, new(atomic.Int64), func(ctx context.Context) error {
			_, err := kv.Delete(ctx, c.opts.key(r, keep, 0), clientv3.WithRange(c.opts.key(r, have, 0)))
			return err
		}); err != nil {
			return err
		}
		c.objects[r] = c.objects[r][:keep]
	}
	return nil
}

func (c *ControlPlane) deleteAt(ctx context.Context, target Target) error {
	conns, err := target.Dial(ctx, 1)
	if err != nil {
		return err
	}
	defer CloseAll(conns)
	var retries atomic.Int64
	for _, r := range resources {
		if err := Retry(ctx, &retries, func(ctx context.Context) error {
			_, err := conns[0].Delete(ctx, c.opts.Prefix+r.dir, clientv3.WithPrefix())
			return err
		}); err != nil {
			return err
		}
	}
	for i := range c.leases {
		for _, id := range c.leases[i].all {
			if _, err := conns[0].Revoke(ctx, id); err != nil && !errors.Is(err, rpctypes.ErrLeaseNotFound) {
				return err
			}
		}
	}
	return nil
}
