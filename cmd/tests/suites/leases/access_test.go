//go:build linux

// Package leases tests leases under authentication, and in large numbers.
package leases

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/tests/etcdbin"
	tc "braid/cmd/tests/testcluster"
)

var (
	long    = flag.Bool("long", false, "also run the tests that need an idle machine")
	control = flag.Bool("etcd", false, "test etcd instead of Braid")
)

var bounds = tc.Bounds{Timeout: 3 * time.Minute, Interval: 20 * time.Millisecond}

// userKeys is what the user "app" may read and write.
var userKeys = tc.Span{Start: "m/", End: "m0"}

// newCluster prepares a cluster of the system under test. Only Braid gets the flags.
func newCluster(t *testing.T, size int, flags ...string) *tc.Cluster {
	if *control {
		return tc.New(t, bounds, tc.Etcd(t), size)
	}
	return tc.New(t, bounds, tc.Braid(t), size, flags...)
}

// secure enables authentication, makes later clients log in as "app", and returns root's client of the first node.
func secure(c *tc.Cluster) (root *clientv3.Client) {
	c.AddUser("app", "pw", userKeys)
	c.EnableAuth("pw")
	c.LogIn("root", "pw")
	root = c.KV()
	c.LogIn("app", "pw")
	return root
}

// Each region lacks a replica on one of the four nodes.
var spread = []string{"--region-replicas=3", "--region-split-keys=d,m/5,t"}

func TestAccess(t *testing.T) {
	checkAccess(t, newCluster(t, 4, spread...))
}

func TestAccessInOneGroup(t *testing.T) {
	checkAccess(t, newCluster(t, 3, "--single-group"))
}

func TestAccessDuringUpgrade(t *testing.T) {
	if *control {
		t.Skip("etcd has no earlier release here")
	}
	c := newCluster(t, 4, spread...)
	releases := tc.Value(etcdbin.Releases())(t)
	c.Nodes[1].Bin = tc.Value(releases[len(releases)-1].Binary())(t)
	c.Nodes[2].Bin = c.Nodes[1].Bin
	checkAccess(t, c)
}

// checkAccess takes a lease away from a user in several ways through one node, and has the user try it through each.
func checkAccess(t *testing.T, c *tc.Cluster) {
	root, ctx := secure(c.StartAll()), bounds.Context(t)
	for _, keys := range []int{1, 120} {
		id := tc.Value(root.Grant(ctx, 280))(t).ID
		var puts []clientv3.Op
		for i := range keys {
			puts = append(puts, clientv3.OpPut(fmt.Sprint("m/", i), "", clientv3.WithLease(id)))
		}
		tc.Value(root.Txn(ctx).Then(puts...).Commit())(t)
		for _, n := range c.Nodes {
			h := holder{t: t, client: c.Client(n), id: id}
			// In other regions, and on either side of the user's keys in theirs.
			for _, key := range []string{"a", "m", "m0", "\xff"} {
				h.losesAccess(fmt.Sprintf("%s, %d keys and %q", n.Name, keys, key), func() {
					tc.Value(root.Put(ctx, key, "", clientv3.WithLease(id)))(t)
				})
				tc.Value(root.Put(ctx, key, "detached"))(t)
			}
			h.losesAccess(fmt.Sprintf("%s, %d keys and no role", n.Name, keys), func() {
				tc.Value(root.UserRevokeRole(ctx, "app", "app"))(t)
			})
			tc.Value(root.UserGrantRole(ctx, "app", "app"))(t)
		}
		tc.Value(c.KV().Revoke(ctx, id))(t)
	}
	checkOpenStreams(t, c, root)
}

type holder struct {
	t      *testing.T
	client *clientv3.Client
	id     clientv3.LeaseID
}

// openStream renews the lease, and returns a function that does so again on the same stream.
func (h holder) openStream(ctx context.Context) func() error {
	t := h.t
	stream := tc.Value(pb.NewLeaseClient(h.client.ActiveConnection()).LeaseKeepAlive(ctx))(t)
	renew := func() error {
		tc.Must(t, stream.Send(&pb.LeaseKeepAliveRequest{ID: int64(h.id)}))
		return rpctypes.Error(tc.ErrOf(stream.Recv()))
	}
	tc.Must(t, renew())
	return renew
}

// losesAccess checks that the lease can be used before a change, and not after it.
func (h holder) losesAccess(what string, change func()) {
	t, ctx := h.t, bounds.Context(h.t)
	h.expect(ctx, "before "+what, nil)
	renew := h.openStream(ctx)
	change()
	h.expect(ctx, what, rpctypes.ErrPermissionDenied)
	for name, err := range map[string]error{"an open stream": renew(), "revocation": tc.ErrOf(h.client.Revoke(ctx, h.id))} {
		if !errors.Is(err, rpctypes.ErrPermissionDenied) {
			t.Fatalf("%s: %s: %v, want a refusal", what, name, err)
		}
	}
}

// expect tries the calls in random order, because the first makes the node catch up.
func (h holder) expect(ctx context.Context, what string, want error) {
	if *control {
		// etcd authorizes some calls by a member's own state, which this brings up to date.
		tc.Value(h.client.MemberList(ctx))(h.t)
	}
	put := clientv3.OpPut("m/0", "", clientv3.WithLease(h.id))
	for name, call := range map[string]func() error{
		"renewal": func() error { return tc.ErrOf(h.client.KeepAliveOnce(ctx, h.id)) },
		"put":     func() error { return tc.ErrOf(h.client.Do(ctx, put)) },
		"txn": func() error {
			return tc.ErrOf(h.client.Txn(ctx).Else(clientv3.OpTxn(nil, []clientv3.Op{put}, nil)).Commit())
		},
		"time to live": func() error { return tc.ErrOf(h.client.TimeToLive(ctx, h.id, clientv3.WithAttachedKeys())) },
		"list":         func() error { return tc.ErrOf(h.client.Leases(ctx)) },
	} {
		if err := call(); !errors.Is(err, want) {
			h.t.Fatalf("%s: %s: %v, want %v", what, name, err, want)
		}
	}
}

// checkOpenStreams checks that a stream learns of a key although nothing else makes its node catch up.
func checkOpenStreams(t *testing.T, c *tc.Cluster, root *clientv3.Client) {
	ctx := bounds.Context(t)
	id := tc.Value(root.Grant(ctx, 280))(t).ID
	var holders []func() error
	for _, n := range c.Nodes {
		holders = append(holders, holder{t: t, client: c.Client(n), id: id}.openStream(ctx))
	}
	tc.Value(root.Put(ctx, "a", "", clientv3.WithLease(id)))(t)
	for i, renew := range holders {
		bounds.Eventually(t, "a refusal by "+c.Nodes[i].Name, func(context.Context) error {
			if err := renew(); !errors.Is(err, rpctypes.ErrPermissionDenied) {
				return fmt.Errorf("the renewal returned %v", err)
			}
			return nil
		})
	}
}
