package node

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/internal/base/config"
	"braid/pd/pdpb"
	"braid/region/regionpb"
)

// A member with no replica, not even of pd, serves clients as any other does.
func TestMemberWithoutReplicas(t *testing.T) {
	if testing.Short() {
		t.Skip("starts six nodes")
	}
	c := newCluster(t, 6, threeReplicas, splitAt("b", "c", "d"), func(c *config.Config) { c.QuotaBytes = 1 << 20 })
	c.tune.requestTimeout = patience // the concurrent reads below queue
	c.start(c.nodes...)
	n, ctx := c.nodes[0], t.Context()
	c.eventually("the drain is accepted", func() bool { return n.n.membership.DrainStore(within(t), uint64(n.n.self), true) == nil })
	c.eventually("the member is empty", func() bool { return len(n.n.host.All()) == 0 && n.n.oracle.PDReplica() == nil })
	cli := n.client()

	var rev int64
	for _, key := range []string{"a", "b", "c", "d"} {
		rev = n.put(key, "v")
		if st, err := cli.Status(ctx, cli.Endpoints()[0]); err != nil || st.Header.Revision != rev {
			t.Fatalf("status after a write at revision %d: %v, %v", rev, st, err)
		}
	}

	point, err := n.n.oracle.ReadPoint(ctx)
	c.noError(err)
	regions := n.n.oracle.Regions()
	for i, resp := range n.n.store.Client.ReadRemote(ctx, regions, func(i int) *regionpb.ReadRequest {
		return &regionpb.ReadRequest{Region: regions[i].ID, Cut: point.Cut, Rev: point.Rev, Span: regions[i].Span}
	}) {
		if resp == nil || len(resp.KVs) != 1 || resp.KVs[0].Key[0] != "abcd"[i] {
			t.Errorf("batched read of region %d: %v", i, resp)
		}
	}

	other := c.nodes[1]
	for _, key := range []string{"d1", "d2", "d3"} {
		rev = n.put(key, "v")
	}
	last := mustDo[*clientv3.GetResponse](t)(cli.Get(ctx, "a", clientv3.WithFromKey(), clientv3.WithSort(clientv3.SortByKey, clientv3.SortDescend), clientv3.WithLimit(2)))
	if len(last.Kvs) != 2 || string(last.Kvs[0].Key) != "d3" || string(last.Kvs[1].Key) != "d2" || last.Count != 7 || !last.More {
		t.Errorf("the last two keys: %v", last)
	}
	point, d := mustDo[pdpb.ReadPoint](t)(n.n.oracle.ReadPoint(ctx)), n.regionOf("d")
	page, err := n.n.store.Client.Read(ctx, d, &regionpb.ReadRequest{Region: d.ID, Cut: point.Cut, Rev: point.Rev, Span: d.Span, Limit: 2, Last: true, WantCount: true})
	if err != nil || len(page.KVs) != 2 || string(page.KVs[0].Key) != "d2" || page.Count != 4 || page.LimitHit {
		t.Errorf("a replica's last two keys: %+v, %v", page, err)
	}

	const lists = 20
	before := other.n.oracle.AppliedIndex()
	for range lists {
		c.noError(second(cli.MemberList(ctx)))
	}
	if entries := other.n.oracle.AppliedIndex() - before; entries >= lists {
		t.Errorf("%d lists of members added %d entries to PD's log", lists, entries)
	}
	for _, host := range []string{"localhost", "127.0.0.1"} {
		url := "http://" + host + ":" + other.cfg.ListenPeerURLs[0].Port()
		c.noError(second(other.client().MemberUpdate(ctx, uint64(other.n.self), []string{url})))
		if list := mustDo[*clientv3.MemberListResponse](t)(cli.MemberList(ctx)); !strings.Contains(fmt.Sprint(list.Members), url) {
			t.Errorf("after an update to %s, the members are %v", url, list.Members)
		}
	}

	errs := make([]error, 2000)
	var wg sync.WaitGroup
	for i := range errs {
		wg.Go(func() { _, errs[i] = cli.Get(ctx, "a", clientv3.WithPrefix()) })
	}
	wg.Wait()
	c.noError(errors.Join(errs...))

	c.noError(second(cli.Get(ctx, "a", clientv3.WithSerializable()))) // brings the mark up to date
	n.compact(rev, false)
	if _, err := cli.Get(ctx, "a", clientv3.WithSerializable(), clientv3.WithRev(rev-1)); !errors.Is(err, rpctypes.ErrCompacted) {
		t.Errorf("serializable read below the compaction revision: %v", err)
	}

	c.eventually("the members with the data enforce their quota", func() bool {
		rev++
		_, err := cli.Put(ctx, fmt.Sprint("a", rev), strings.Repeat("x", 100<<10))
		return errors.Is(err, rpctypes.ErrNoSpace)
	})

	c.stop(c.nodes[1:]...)
	if code := statusOf(ctx, t, cli.Endpoints()[0], "/livez"); code != http.StatusOK {
		t.Errorf("/livez without peers: status %d", code)
	}
}

func statusOf(ctx context.Context, t *testing.T, endpoint, path string) int {
	t.Helper()
	req := mustDo[*http.Request](t)(http.NewRequestWithContext(ctx, http.MethodGet, "http://"+strings.TrimPrefix(endpoint, "http://")+path, nil))
	req.Close = true
	resp := mustDo[*http.Response](t)(http.DefaultClient.Do(req))
	defer resp.Body.Close()
	return resp.StatusCode
}
