package gateway_test

import (
	"context"
	"errors"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"braid/gateway"
)

func TestOnlyRootChangesLimits(t *testing.T) {
	f, ctx := start(t, nil, "_", "m"), t.Context()
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	dial := func(user string) *clientv3.Client {
		c, err := clientv3.New(clientv3.Config{Endpoints: []string{f.addr}, Username: user, Password: user, Logger: zap.NewNop(), Context: context.Background()})
		must(c, err)
		t.Cleanup(func() { c.Close() })
		return c
	}
	anybody := dial("")
	for _, name := range []string{"root", "user"} {
		must(anybody.RoleAdd(ctx, name))
		must(anybody.UserAdd(ctx, name, name))
		must(anybody.UserGrantRole(ctx, name, name))
	}
	must(anybody.RoleGrantPermission(ctx, "user", "\x00", "\x00", clientv3.PermissionType(clientv3.PermReadWrite)))
	must(anybody.AuthEnable(ctx))
	root, user := dial("root"), dial("user")

	const key = gateway.LimitsPrefix + "/a/"
	otherwise := func(op clientv3.Op) clientv3.Op {
		return clientv3.OpTxn([]clientv3.Cmp{clientv3.Compare(clientv3.Version("absent"), "=", 1)}, nil, []clientv3.Op{op})
	}
	forms := func(op clientv3.Op) []clientv3.Op { return []clientv3.Op{op, otherwise(op), otherwise(otherwise(op))} }
	wide := []clientv3.Op{
		clientv3.OpDelete("", clientv3.WithPrefix()), clientv3.OpDelete("_", clientv3.WithFromKey()), clientv3.OpDelete("__braid/", clientv3.WithPrefix()),
		clientv3.OpDelete(key, clientv3.WithPrefix()),
	}
	must(root.Put(ctx, key, "limit"))
	before, err := root.Put(ctx, "z", "")
	must(before, err)
	for _, op := range append(wide, clientv3.OpPut(key, ""), clientv3.OpPut(key+"b/", ""), clientv3.OpPut(key, "", clientv3.WithIgnoreValue()), clientv3.OpDelete(key)) {
		for i, form := range forms(op) {
			if _, err := user.Do(ctx, form); !errors.Is(err, rpctypes.ErrPermissionDenied) {
				t.Errorf("form %d of a write to [%q, %q): %v", i, op.KeyBytes(), op.RangeBytes(), err)
			}
		}
	}
	if got, err := user.Get(ctx, key); err != nil || got.Count != 1 || got.Header.Revision != before.Header.Revision {
		t.Fatalf("after the refusals: %v, %v", got, err)
	}
	must(user.Put(ctx, "__braid/limits0", ""))
	must(user.Delete(ctx, "\x00", clientv3.WithRange(key)))

	// Without a limit in the range, the responses are those that root gets.
	must(root.Delete(ctx, "", clientv3.WithPrefix()))
	for i, form := range forms(clientv3.OpDelete("", clientv3.WithPrefix(), clientv3.WithPrevKV())) {
		put, err := root.Put(ctx, "z", "")
		must(put, err)
		resp, err := user.Do(ctx, form)
		must(resp, err)
		deleted := resp.Del()
		var header *pb.ResponseHeader
		if i == 0 {
			header = deleted.Header
		} else {
			op := resp.Txn().Responses[0]
			if header = resp.Txn().Header; i == 2 {
				op = op.GetResponseTxn().Responses[0]
			}
			deleted = (*clientv3.DeleteResponse)(op.GetResponseDeleteRange())
		}
		if deleted.Deleted != 1 || len(deleted.PrevKvs) != 1 || header.Revision != put.Header.Revision+1 || header.MemberId == 0 || i > 0 && resp.Txn().Succeeded {
			t.Errorf("form %d: %v with the header %v", i, deleted, header)
		}
	}
}
