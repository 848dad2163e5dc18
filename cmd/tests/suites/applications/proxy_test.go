package applications

import (
	"context"
	"fmt"
	"os/exec"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

const proxyNamespace = "ns/"

// startProxy runs etcd's gRPC proxy. The harness takes the result for a node that it can connect to.
func startProxy(t *testing.T, c cluster) *proc.Node {
	addr := tc.FreeAddr(t)
	cmd := exec.Command(tc.Etcd(t), "grpc-proxy", "start", "--endpoints="+strings.Join(tc.URLs(c.Nodes...), ","),
		"--listen-addr="+addr, "--advertise-client-url="+addr, "--namespace="+proxyNamespace, "--data-dir="+t.TempDir())
	cmd.Args = append(cmd.Args, c.CertFlags("--")...)
	program := c.startProgram("proxy", cmd)
	proxy := proc.New(proc.Config{Name: "the proxy", Client: addr})
	bounds.Eventually(t, "starting the proxy", func(ctx context.Context) error {
		tc.Must(t, program.Alive())
		return tc.ErrOf(c.Client(proxy).Get(ctx, "any"))
	})
	return proxy
}

// The proxy merges a watch into another of the same keys as soon as a response's header says that it has caught up.
func TestProxyResumesWatches(t *testing.T) {
	onStores(t, tlsAndPassword, prefixed(proxyNamespace, backlogBoundaries...), func(t *testing.T, c cluster) {
		proxy := startProxy(t, c)
		client := c.Client(proxy)
		span := prefixSpan(backlogPrefix)
		live := c.Watch(proxy, span, 0)
		var all []int64
		// Each backlog is larger than one of Braid's responses.
		for _, backlog := range []struct{ count, valueBytes int }{{20, 30_000}, {300, 4_000}} {
			name := fmt.Sprintf("%d values of %d bytes", backlog.count, backlog.valueBytes)
			want := putBacklog(t, client, backlog.count, backlog.valueBytes)
			live.Await(want[len(want)-1])

			resumed := c.Watch(proxy, span, want[0])
			resumed.Await(want[0])
			events, header := firstResponse(t, client, want[0])
			rest := c.Watch(proxy, span, header+1)

			last := putLast(t, client)
			want = append(want, last)
			all = append(all, want...)
			checkRevisions(t, name+": a resumed watch", resumed.Await(last), want)
			checkRevisions(t, name+": a client that resumes after the first header", append(events, rest.Await(last)...), want)
			resumed.Stop()
			rest.Stop()
		}
		checkRevisions(t, "the live watch", live.Await(all[len(all)-1]), all)
	})
}

// firstResponse watches the backlog for one response, and returns its events and the revision in its header.
func firstResponse(t *testing.T, client *clientv3.Client, from int64) (events []tc.Event, header int64) {
	ctx, cancel := context.WithCancel(bounds.Context(t))
	defer cancel()
	resp, ok := <-client.Watch(ctx, backlogPrefix, clientv3.WithPrefix(), clientv3.WithRev(from))
	if !ok || resp.Err() != nil {
		t.Fatalf("the watch ended without events: %v", resp.Err())
	}
	for _, e := range resp.Events {
		events = append(events, tc.Event{Rev: e.Kv.ModRevision})
	}
	return events, resp.Header.Revision
}

func TestProxyThroughNodeFailures(t *testing.T) {
	onStores(t, tlsAndPassword, prefixed(proxyNamespace, "b/", "c/"), func(t *testing.T, c cluster) {
		c.needLastingTokens()
		proxy := startProxy(t, c)
		client := c.Client(proxy)
		load := c.NewLoad()
		load.Base = c.awaitReads()
		// The proxy serves the first two watches from one of its own.
		for _, span := range []tc.Span{tc.AllKeys, tc.AllKeys, prefixSpan("b/")} {
			load.Watchers = append(load.Watchers, c.Watch(proxy, span, load.Base+1))
		}
		lease := tc.Value(client.Grant(bounds.Context(t), leaseSeconds))(t).ID
		load.KeepAlive(client, lease)
		for _, prefixes := range [][]string{{"a/", "c/"}, {"b/"}} {
			load.Start(&tc.Writer{Client: client, Prefixes: prefixes, Interval: 100 * time.Millisecond, Timeout: bounds.Attempt,
				Leases: load.Leases, LeaseEvery: 2})
		}
		c.killInTurn(func(when string) { load.AwaitWrites(when, stepWrites, load.Writers) })
		load.Stop()
		c.awaitReads()
		stored := tc.Value(client.Get(bounds.Context(t), "", clientv3.WithPrefix()))(t)
		load.Verify(client, stored.Kvs, nil)
	})
}
