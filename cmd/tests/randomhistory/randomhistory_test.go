package randomhistory

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	tc "braid/cmd/tests/testcluster"
)

func startEtcd(t *testing.T) (context.Context, *clientv3.Client) {
	t.Parallel()
	bounds := tc.Bounds{Timeout: 2 * time.Minute}
	ctx := bounds.Context(t)
	cluster := tc.New(t, bounds, tc.Etcd(t), 1, "--unsafe-no-fsync", "--heartbeat-interval=10", "--election-timeout=100").StartAll()
	c := tc.Value(Store{Endpoints: cluster.Endpoints()}.Dial(ctx))(t)
	t.Cleanup(func() { c.Close() })
	return ctx, c
}

func TestDeckHasTheHardCases(t *testing.T) {
	ctx, c := startEtcd(t)
	g := New(c, 1)
	g.NoCompaction = true
	g.shuffle()
	if len(g.deck) != DeckSize {
		t.Fatalf("a deck has %d steps", len(g.deck))
	}
	tc.Must(t, g.Run(ctx, DeckSize))
	tc.Must(t, g.Settle(ctx))
	end, err := c.Put(ctx, "/end", "")
	tc.Must(t, err)

	stream, err := pb.NewWatchClient(c.ActiveConnection()).Watch(ctx)
	tc.Must(t, err)
	tc.Must(t, stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{
		Key: []byte{0}, RangeEnd: []byte{0}, StartRevision: 1, Fragment: true,
	}}}))
	type change struct {
		key string
		rev int64
	}
	changes, sizes := map[change]int{}, map[int64]int{}
	var twice, large, expired bool
	for changes[change{"/end", end.Header.Revision}] == 0 {
		resp, err := stream.Recv()
		tc.Must(t, err)
		for _, e := range resp.Events {
			id := change{string(e.Kv.Key), e.Kv.ModRevision}
			changes[id]++
			sizes[id.rev] += len(e.Kv.Value)
			twice = twice || changes[id] > 1
			large = large || sizes[id.rev] > 2<<20
			expired = expired || id.key[0] == 'l' && e.Type == clientv3.EventTypeDelete && id.rev == end.Header.Revision-1
		}
	}
	if !twice || !large || !expired {
		t.Errorf("a key changed twice: %t, a revision above 2 MiB: %t, an expiry: %t", twice, large, expired)
	}
}

// planted changes what a client reads of one revision.
type planted struct {
	clientv3.KV
	rev    int64
	change func(*clientv3.GetResponse)
}

func (p planted) Get(ctx context.Context, key string, opts ...clientv3.OpOption) (*clientv3.GetResponse, error) {
	resp, err := p.KV.Get(ctx, key, opts...)
	if err == nil && clientv3.OpGet(key, opts...).Rev() == p.rev && (len(resp.Kvs) > 1 || key == "b") {
		p.change(resp)
	}
	return resp, err
}

func TestPlantedDifferences(t *testing.T) {
	ctx, c := startEtcd(t)
	g := New(c, 2)
	g.NoLarge = true
	tc.Must(t, g.Run(ctx, DeckSize/2))
	tc.Must(t, g.Settle(ctx))
	tc.Must(t, EnableAuth(ctx, c))
	_, err := c.UserAdd(ctx, "ann", "first")
	tc.Must(t, except(err, rpctypes.ErrUserAlreadyExist))
	_, err = c.UserChangePassword(ctx, "ann", "first")
	tc.Must(t, err)
	want, err := Record(ctx, c)
	tc.Must(t, err)
	tc.Must(t, Await(ctx, want, c))
	expect := func(err error, text string) {
		t.Helper()
		if err == nil || !strings.Contains(err.Error(), text) {
			t.Errorf("got %v, want a difference with %q", err, text)
		}
	}

	kv := c.KV
	for _, change := range []func(*clientv3.GetResponse){
		func(r *clientv3.GetResponse) { r.Count++ },
		func(r *clientv3.GetResponse) { r.Kvs = r.Kvs[:len(r.Kvs)/2] },
		func(r *clientv3.GetResponse) {
			for _, kv := range r.Kvs {
				kv.Version++
			}
		},
	} {
		c.KV = planted{kv, want.Revision - 1, change}
		expect(Await(ctx, want, c), "keys at revision")
	}
	c.KV = kv

	got, err := Record(ctx, c)
	tc.Must(t, err)
	got.Events[want.Revision-1] = got.Events[want.Revision-1][1:]
	expect(Diff(want, got), "events of revision")

	for text, change := range map[string]func() error{
		`login of "ann"`:  func() error { _, err := c.UserChangePassword(ctx, "ann", "second"); return err },
		`role "planted"`:  func() error { _, err := c.RoleAdd(ctx, "planted"); return err },
		"leases differ":   func() error { _, err := c.Grant(ctx, 1000); return err },
		"oldest readable": func() error { _, err := c.Compact(ctx, want.Oldest+1); return err },
		"the revision is": func() error { _, err := c.Put(ctx, "/planted", ""); return err },
	} {
		changeErr := change()
		got, err := Record(ctx, c)
		tc.Must(t, errors.Join(changeErr, err))
		expect(Diff(want, got), text)
		want = got
	}
}
