package cases

import (
	"fmt"
	"sync"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	tc "braid/cmd/tests/testcluster"
)

// TestFirstEventsSuffice: go-micro and etcd-cpp-apiv3 read only the first event of a response. They must see every
// concurrent put, and the expiry of every lease.
func TestFirstEventsSuffice(t *testing.T) {
	parallel(t)
	const instances = 20
	c := startSplit(t, 1)
	client := c.KV()
	watch := client.Watch(t.Context(), "service/", clientv3.WithPrefix(), clientv3.WithCreatedNotify())
	await(t, "the creation", watch)
	together := func(what string, do func(key string) error) {
		var clients sync.WaitGroup
		for i := range instances {
			clients.Go(func() {
				err := do(fmt.Sprint("service/", i))
				if err != nil {
					t.Errorf("%s: %v", what, err)
				}
			})
		}
		clients.Wait()
	}
	receive := func(what string) {
		for left := instances; left > 0; {
			resp := await(t, what, watch)
			if len(resp.Events) != 1 {
				t.Errorf("%s: a response has %d events, error %v", what, len(resp.Events), resp.Err())
			}
			left -= max(len(resp.Events), 1)
		}
	}
	for range 10 {
		together("puts", func(key string) error { return tc.ErrOf(client.Put(bounds.Context(t), key, "")) })
		receive("puts")
	}
	together("registrations", func(key string) error {
		lease, err := client.Grant(bounds.Context(t), 5)
		if err != nil {
			return err
		}
		return tc.ErrOf(client.Put(bounds.Context(t), key, "", clientv3.WithLease(lease.ID)))
	})
	receive("registrations")
	receive("expiries")
}

// TestKeysOnlyNamesTheLease: Vitess tells a held lock by its key's lease in a list without values.
func TestKeysOnlyNamesTheLease(t *testing.T) {
	parallel(t)
	client, ctx := startSplit(t, 1).KV(), bounds.Context(t)
	lease := tc.Value(client.Grant(ctx, 600))(t).ID
	tc.Value(client.Put(ctx, "lock/free", "v"))(t)
	tc.Value(client.Put(ctx, "lock/held", "v", clientv3.WithLease(lease)))(t)
	list, hold := clientv3.OpGet("lock/", clientv3.WithPrefix(), clientv3.WithKeysOnly()), clientv3.OpPut("lock/held", "w", clientv3.WithLease(lease))
	check := func(name string, resp *clientv3.GetResponse) {
		if kvs := resp.Kvs; len(kvs) != 2 || kvs[0].Lease != 0 || kvs[1].Lease != int64(lease) || kvs[0].Value != nil || kvs[1].Value != nil {
			t.Errorf("%s: got %v", name, kvs)
		}
	}
	check("a range", tc.Value(client.Do(ctx, list))(t).Get())
	for name, ops := range map[string][]clientv3.Op{
		"a read-only transaction": {list},
		"a write in one region":   {hold, list},
		"a write in two regions":  {hold, clientv3.OpPut("z", ""), list},
	} {
		resp := tc.Value(client.Txn(ctx).Then(ops...).Commit())(t)
		check(name, (*clientv3.GetResponse)(resp.Responses[len(ops)-1].GetResponseRange()))
	}
}
