package limits

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

var (
	burstPuts      = flag.Int("burst-puts", 400, "simultaneous puts of 1 MB")
	burstClients   = flag.Int("burst-clients", 4, "connections that share those puts")
	pageBudgetMiB  = flag.Int("page-budget-mib", 256, "memory budget in TestLargestResponse")
	pageValueBytes = flag.Int("page-value-bytes", 50e3, "size of a value in TestLargestResponse")
)

const burstBudget = 256 << 20

// mountDisks gives each node a tmpfs of its own.
func mountDisks(c *tc.Cluster, bytes int64, nodes ...*proc.Node) []*proc.Volume {
	volumes, err := c.Mount(bytes, nodes...)
	if errors.Is(err, os.ErrPermission) {
		c.T.Skip(err)
	}
	tc.Must(c.T, err)
	return volumes
}

func checkRSS(t *testing.T, n *proc.Node, budget int64) {
	t.Helper()
	peak := peakRSS(t, n)
	if t.Logf("peak RSS %d MiB", peak>>20); peak > budget {
		t.Errorf("RSS exceeds the budget of %d MiB", budget>>20)
	}
}

// burst sends all puts at once. Each must get a response from the node.
func burst(t *testing.T, n *proc.Node) (stored, refused int64) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	value := fillValue(0, 1e6)
	var ok, tooMany, timedOut, unanswered atomic.Int64
	var wg sync.WaitGroup
	for range *burstClients {
		cli := newClient(t, n.Endpoint())
		for i := range *burstPuts / *burstClients {
			wg.Go(func() {
				switch _, err := cli.Put(ctx, fillKey("k/", i), value); {
				case err == nil:
					ok.Add(1)
				case errors.Is(err, rpctypes.ErrTooManyRequests):
					tooMany.Add(1)
				case mentions(err, "request timed out"):
					timedOut.Add(1)
				case ctx.Err() != nil:
					unanswered.Add(1)
				default:
					t.Error(err)
				}
			})
		}
	}
	wg.Wait()
	if t.Logf("%d stored, %d refused, %d timed out", ok.Load(), tooMany.Load(), timedOut.Load()); unanswered.Load() > 0 {
		t.Errorf("%d puts got no response", unanswered.Load())
	}
	return ok.Load(), tooMany.Load()
}

func TestBurst(t *testing.T) {
	n := newCluster(t, 1, fmt.Sprint("--memory-budget-bytes=", burstBudget)).StartAll().Nodes[0]
	if stored, _ := burst(t, n); stored == 0 {
		t.Error("no put succeeded")
	}
	checkRSS(t, n, burstBudget)
}

// On a small disk, writes also wait for their share of it.
func TestBurstWithoutQuorum(t *testing.T) {
	c := newCluster(t, 2, fmt.Sprint("--memory-budget-bytes=", burstBudget))
	mountDisks(c, 1<<30, c.Nodes...)
	start(t, c)
	tc.Must(t, c.Nodes[1].Kill())
	if stored, refused := burst(t, c.Nodes[0]); stored > 0 || refused == 0 {
		t.Error("the puts should have been refused")
	}
	checkRSS(t, c.Nodes[0], burstBudget)
}

// A response exists twice while it is encoded, so the largest is a little below a quarter of the budget.
func TestLargestResponse(t *testing.T) {
	budget := int64(*pageBudgetMiB) << 20
	n := newCluster(t, 1, fmt.Sprint("--memory-budget-bytes=", budget)).StartAll().Nodes[0]
	cli := newClient(t, n.Endpoint())
	keys := int(budget / 4 * 98 / 100 / int64(*pageValueBytes+100))
	fill(t, cli, "k/", keys+keys/8, *pageValueBytes)
	o := &overload{t: t, nodes: []*proc.Node{n}, client: cli}
	o.parallel(6, func(ctx context.Context, i int) error {
		op := clientv3.OpGet("k/", clientv3.WithPrefix(), clientv3.WithLimit(int64(keys)))
		if i%2 == 1 {
			op = clientv3.OpTxn(nil, []clientv3.Op{op}, nil)
		}
		resp, err := cli.Do(ctx, op)
		if err != nil {
			return err
		}
		page := resp.Get()
		if page == nil {
			page = (*clientv3.GetResponse)(resp.Txn().Responses[0].GetResponseRange())
		}
		for k := range keys {
			if len(page.Kvs) != keys || !page.More || string(page.Kvs[k].Value) != fillValue(k, *pageValueBytes) {
				return fmt.Errorf("key %d of %d is wrong", k, len(page.Kvs))
			}
		}
		return nil
	})
	if _, err := cli.Get(t.Context(), "k/", clientv3.WithPrefix()); !mentions(err, "--memory-budget-bytes") {
		t.Errorf("a larger response: got %v", err)
	}
	checkRSS(t, n, budget)
	o.parallel(3, func(ctx context.Context, _ int) error {
		_, err := o.post(ctx, "/v3/kv/range", strings.NewReader(fmt.Sprintf(`{"key":"AA==","range_end":"AA==","limit":%d}`, keys/3)))
		return err
	})
	checkRSS(t, n, budget)
}
