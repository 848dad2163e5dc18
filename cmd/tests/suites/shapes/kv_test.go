//go:build linux

package shapes

import (
	"context"
	"errors"
	"fmt"
	"io"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	tc "braid/cmd/tests/testcluster"
)

// These shapes have targets of their own.
const (
	wideTxn   = "transaction of 128 spread puts"
	sharedKey = "transaction with a shared key"
	wideLease = "lease with 20 spread keys"
)

var smallValue = value(0, 256)

var kvShapes = []shape{
	{"put", 2000, nil, put},
	{"get", 4000, nil, get(listKey(7), 1)},
	{"serializable get", 4000, nil, get(listKey(7), 1, clientv3.WithSerializable())},
	{"get of a deleted key", 4000, nil, get("absent", 0)},
	{"get at an old revision", 4000, putHistory, func(ctx context.Context, w *worker, i int) error {
		return get("counter", 1, clientv3.WithRev(w.revision))(ctx, w, i)
	}},
	{"first of 500 keys", 3000, nil, get("list/", listKeys, clientv3.WithFirstKey()...)},
	{"newest of 500 keys", 400, nil, get("list/", listKeys, clientv3.WithLastRev()...)},
	{"count of 500 keys", 3000, nil, get("list/", listKeys, clientv3.WithPrefix(), clientv3.WithCountOnly())},
	{"500 keys without values", 800, nil, get("list/", listKeys, clientv3.WithPrefix(), clientv3.WithKeysOnly())},
	{"500 keys in pages", 240, nil, listPages},
	{"500 keys as a stream", 320, nil, listStream},
	{"get and compare-and-swap", 1200, putHistory, compareAndSwap},
	{"put and delete", 1000, nil, func(ctx context.Context, w *worker, i int) error {
		key := fmt.Sprint(w.prefix, "scratch/", i)
		return errors.Join(tc.ErrOf(w.Put(ctx, key, smallValue)), remove(ctx, w, key, 1, clientv3.WithPrevKV()))
	}},
	{"10 puts and a prefix delete", 500, nil, func(ctx context.Context, w *worker, _ int) error {
		prefix := w.prefix + "scratch/"
		err := putTogether(ctx, w, 10, func(k int) string { return fmt.Sprint(prefix, k) })
		return errors.Join(err, remove(ctx, w, prefix, 10, clientv3.WithPrefix()))
	}},
	{"transaction of 2 spread puts", 1000, nil, func(ctx context.Context, w *worker, _ int) error { return putSpread(ctx, w, 2) }},
	{wideTxn, 96, nil, func(ctx context.Context, w *worker, _ int) error { return putSpread(ctx, w, txnOps) }},
	{sharedKey, 400, nil, func(ctx context.Context, w *worker, _ int) error {
		return tc.ErrOf(w.Txn(ctx).Then(clientv3.OpPut(w.prefix+"own", smallValue), clientv3.OpPut(slot(slots-1)+"shared", smallValue)).Commit())
	}},
}

func expect(what string, got, want int) error {
	if got != want {
		return fmt.Errorf("got %d %s, want %d", got, what, want)
	}
	return nil
}

func put(ctx context.Context, w *worker, _ int) error {
	return tc.ErrOf(w.Put(ctx, w.prefix+"counter", smallValue))
}

const historyVersions = 20

// putHistory writes versions of the worker's counter, and notes the revision of the first.
func putHistory(ctx context.Context, w *worker) error {
	for i := range historyVersions {
		resp, err := w.Put(ctx, w.prefix+"counter", smallValue)
		if err != nil {
			return err
		}
		if i == 0 {
			w.revision = resp.Header.Revision
		}
	}
	return nil
}

func get(key string, count int, opts ...clientv3.OpOption) func(context.Context, *worker, int) error {
	return func(ctx context.Context, w *worker, _ int) error {
		resp, err := w.Get(ctx, w.prefix+key, opts...)
		if err != nil {
			return err
		}
		return expect("keys", int(resp.Count), count)
	}
}

func remove(ctx context.Context, w *worker, key string, count int, opts ...clientv3.OpOption) error {
	resp, err := w.Delete(ctx, key, opts...)
	if err != nil {
		return err
	}
	return expect("deletions", int(resp.Deleted), count)
}

func listPages(ctx context.Context, w *worker, _ int) error {
	from, keys, revision := w.prefix+"list/", 0, int64(0)
	end := clientv3.GetPrefixRangeEnd(from)
	for {
		page, err := w.Get(ctx, from, clientv3.WithRange(end), clientv3.WithLimit(100), clientv3.WithRev(revision))
		if err != nil {
			return err
		}
		keys += len(page.Kvs)
		if !page.More {
			return expect("keys", keys, listKeys)
		}
		from = string(page.Kvs[len(page.Kvs)-1].Key) + "\x00"
		if revision == 0 {
			revision = page.Header.Revision
		}
	}
}

func listStream(ctx context.Context, w *worker, _ int) error {
	from := w.prefix + "list/"
	stream, err := pb.NewKVClient(w.ActiveConnection()).RangeStream(ctx, &pb.RangeRequest{Key: []byte(from), RangeEnd: []byte(clientv3.GetPrefixRangeEnd(from))})
	if err != nil {
		return err
	}
	for keys := 0; ; {
		part, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return expect("keys", keys, listKeys)
		} else if err != nil {
			return err
		}
		keys += len(part.RangeResponse.Kvs)
	}
}

func compareAndSwap(ctx context.Context, w *worker, _ int) error {
	key := w.prefix + "counter"
	old, err := w.Get(ctx, key)
	if err != nil {
		return err
	}
	unchanged := clientv3.Compare(clientv3.ModRevision(key), "=", old.Kvs[0].ModRevision)
	resp, err := w.Txn(ctx).If(unchanged).Then(clientv3.OpPut(key, smallValue)).Else(clientv3.OpGet(key)).Commit()
	if err == nil && !resp.Succeeded {
		return errors.New("the compare failed")
	}
	return err
}

func putTogether(ctx context.Context, w *worker, keys int, key func(k int) string, opts ...clientv3.OpOption) error {
	var ops []clientv3.Op
	for k := range keys {
		ops = append(ops, clientv3.OpPut(key(k), smallValue, opts...))
	}
	return tc.ErrOf(w.Txn(ctx).Then(ops...).Commit())
}

func putSpread(ctx context.Context, w *worker, keys int, opts ...clientv3.OpOption) error {
	return putTogether(ctx, w, keys, func(k int) string { return fmt.Sprint(spread(k, keys), "spread/", w.id) }, opts...)
}
