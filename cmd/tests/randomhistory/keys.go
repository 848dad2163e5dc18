package randomhistory

import (
	"context"
	"fmt"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// SplitKeys is a value for --region-split-keys that spreads a history over four regions.
const SplitKeys = "c,f,i"

const letters = "abcdefghijk"

// key draws from few keys, so that requests meet.
func (g *Generator) key() string { return g.keyAt(letters[g.rng.IntN(len(letters))]) }

func (g *Generator) keyAt(letter byte) string {
	return string(letter) + pick(g, "", "1", "2", "/x", "\x00", "\xff\xfe")
}

func (g *Generator) value() string { return g.bytes(pick(g, 0, 1, 8, 8, 40, 40, 300, 2000)) }

func (g *Generator) bytes(n int) string {
	b := make([]byte, n)
	for i := range b {
		b[i] = byte(g.rng.Uint32())
	}
	return string(b)
}

func (g *Generator) put(ctx context.Context) error {
	_, err := g.client.Put(ctx, g.key(), g.value())
	return err
}

func (g *Generator) deleteKey(ctx context.Context) error {
	_, err := g.client.Delete(ctx, g.key())
	return err
}

func (g *Generator) deleteRange(ctx context.Context) error {
	from := g.key()
	_, err := g.client.Delete(ctx, from, clientv3.WithRange(string(from[0]+byte(1+g.rng.IntN(4)))))
	return err
}

func (g *Generator) txn(ctx context.Context) error {
	compare := clientv3.Compare(clientv3.Version(g.key()), pick(g, "=", ">", "<"), g.rng.IntN(3))
	_, err := g.client.Txn(ctx).If(compare).Then(g.ops()...).Else(g.ops()...).Commit()
	return except(err, rpctypes.ErrLeaseNotFound)
}

// ops draws changes in no key order, each under its own letter so that none overlap.
func (g *Generator) ops() []clientv3.Op {
	var ops []clientv3.Op
	for _, i := range g.rng.Perm(len(letters))[:1+g.rng.IntN(6)] {
		key := g.keyAt(letters[i])
		var op clientv3.Op
		switch n := g.rng.IntN(100); {
		case n < 70:
			op = clientv3.OpPut(key, g.value())
		case n < 78:
			op = clientv3.OpPut(key, g.value(), clientv3.WithLease(pick(g, longLeases...)))
		case n < 94:
			op = clientv3.OpDelete(key)
		default:
			op = clientv3.OpDelete(key[:1], clientv3.WithPrefix())
		}
		if g.chance(15) {
			op = nested(op)
		}
		ops = append(ops, op)
	}
	return ops
}

func nested(op clientv3.Op) clientv3.Op { return clientv3.OpTxn(nil, []clientv3.Op{op}, nil) }

// changeTwice uses the two gaps in etcd's check for duplicate keys. Braid has only the first.
func (g *Generator) changeTwice(ctx context.Context) error {
	key, last := g.key(), g.keyAt('z')
	other := clientv3.OpPut(g.keyAt('m'), g.value())
	put, deleteToEnd := clientv3.OpPut(last, g.value()), clientv3.OpDelete("z", clientv3.WithFromKey())
	if _, err := g.client.Txn(ctx).Then(nested(clientv3.OpPut(key, g.value())), other, nested(clientv3.OpDelete(key))).Commit(); err != nil {
		return err
	}
	// The key exists, so that deleting and putting it resets its version and create revision.
	if _, err := g.client.Do(ctx, put); err != nil {
		return err
	}
	_, err := g.client.Txn(ctx).Then(pick(g, []clientv3.Op{deleteToEnd, other, put}, []clientv3.Op{deleteToEnd, put}, []clientv3.Op{put, deleteToEnd})...).Commit()
	return except(err, rpctypes.ErrDuplicateKey)
}

// largeRevision makes a revision above the 2 MiB at which watch responses are fragmented. No
// request may be that large, so it rewrites large values without sending them. It then deletes
// them, since a recording reads every value at every revision.
func (g *Generator) largeRevision(ctx context.Context) error {
	if g.NoLarge {
		return nil
	}
	var rewrite, remove []clientv3.Op
	for _, letter := range "beh" {
		key := fmt.Sprintf("%c-large", letter)
		if _, err := g.client.Put(ctx, key, g.bytes(720<<10)); err != nil {
			return err
		}
		rewrite = append(rewrite, clientv3.OpPut(key, "", clientv3.WithIgnoreValue()))
		remove = append(remove, clientv3.OpDelete(key))
	}
	if _, err := g.client.Txn(ctx).Then(rewrite...).Commit(); err != nil {
		return err
	}
	_, err := g.client.Txn(ctx).Then(remove...).Commit()
	return err
}
