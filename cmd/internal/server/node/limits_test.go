package node

import (
	"context"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"braid/cmd/internal/server/limit"
	"braid/gateway"
)

// The suite in cmd/tests/suites/quotas covers several nodes and their failures.
func TestPrefixQuota(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, splitAt("/a/b/k"))
	c.start(c.nodes...)
	n := c.nodes[0]
	refused := func(key string) bool {
		_, err := n.kv.Put(within(t), &pb.PutRequest{Key: []byte(key)})
		if err != nil && !strings.Contains(err.Error(), limit.QuotaExceeded) {
			t.Fatal(err)
		}
		return err != nil
	}
	n.put("/a/b/large", strings.Repeat("v", 2000))
	n.put(gateway.LimitsPrefix+"/a/", `{"size":1000}`)
	n.put(gateway.LimitsPrefix+"/a/*/", `{"size":1000}`)
	n.put(gateway.LimitsPrefix+"/rated/", `{"rate":1}`)
	c.eventually("a rate refuses a request", func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := n.kv.Put(ctx, &pb.PutRequest{Key: []byte("/rated/k"), Value: make([]byte, 64<<10)})
		return rpctypes.Error(err) == rpctypes.ErrTooManyRequests
	})
	c.awaitSeries(c.alertGroups(func(name string) bool { return name == "braid-limits" }), true)
	c.eventually("the child is full", func() bool { return n.scrapeValue(`braid_limit_full_prefixes{limit="/a/*/"}`) == 1 })
	if !refused("/a/b/new") || refused("/a/b/large") || refused("/a/c/new") || refused("/a/new") {
		t.Error("only a new key of the full child must be refused")
	}
	c.eventually("the refusal ends, since the key has shrunk", func() bool { return !refused("/a/b/new") })
}
