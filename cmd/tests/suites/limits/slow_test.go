package limits

import (
	"bytes"
	"context"
	"encoding/base64"
	"errors"
	"flag"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"braid/cmd/tests/proc"
)

var (
	slowEnabled   = flag.Bool("slow", false, "run TestSlowClients, which takes minutes")
	slowBudgetMiB = flag.Int64("slow-budget-mib", 256, "memory budget of each node under slow clients")
	slowNodes     = flag.Int("slow-nodes", 1, "nodes under slow clients; with more than one, each region has one replica and most reads are remote")
	slowFor       = flag.Duration("slow-for", 10*time.Second, "how long each kind of slow client runs")
	slowDelayMax  = flag.Duration("slow-delay-max", 0, "fail if a bystander's request takes longer once the slow clients have run for 5 s; needs an idle machine")
)

const (
	slowValueBytes = 64 << 10
	slowPrefix     = "/data/large/"
	leaderKey      = "/election/leader"
)

func slowKinds() map[string]slowClients {
	// Each client's first key is in a flow of its own.
	list := func(mib int64, encode func(proto.Message) []byte) func(int) []byte {
		return func(i int) []byte {
			return encode(&pb.RangeRequest{Key: fmt.Appendf(nil, "/a/%d/", i), RangeEnd: []byte(clientv3.GetPrefixRangeEnd(slowPrefix)), Limit: mib << 20 / slowValueBytes})
		}
	}
	asJSON := func(m proto.Message) []byte { return []byte(protojson.Format(m)) }
	same := func(b []byte) func(int) []byte { return func(int) []byte { return b } }
	text := func(s string) func(int) []byte { return same([]byte(s)) }
	watch := func(rev int64) *pb.WatchRequest {
		return &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte("/"), RangeEnd: []byte("0"), StartRevision: rev, PrevKv: true}}}
	}
	value := make([]byte, 1<<20)
	put := grpcFrame(&pb.PutRequest{Key: []byte("upload"), Value: value})
	putJSON := `{"key":"dXBsb2Fk","value":"` + base64.StdEncoding.EncodeToString(value) + `"}`
	const ranges, streams, watches, puts = pb.KV_Range_FullMethodName, pb.KV_RangeStream_FullMethodName, pb.Watch_Watch_FullMethodName, pb.KV_Put_FullMethodName
	return map[string]slowClients{
		"large lists":         {conns: 12, speed: tenMbit, path: ranges, body: list(35, grpcFrame)},
		"many lists":          {conns: 100, speed: trickle, path: ranges, body: list(4, grpcFrame)},
		"lists of one client": {conns: 1, streams: 300, speed: tenMbit, path: ranges, body: list(4, grpcFrame)},
		"lists over TLS":      {conns: 24, speed: trickle, protocol: secureHTTP2, path: ranges, body: list(8, grpcFrame)},
		"lists as JSON":       {conns: 24, speed: trickle, protocol: plainHTTP1, path: "/v3/kv/range", body: list(8, asJSON)},
		"vanished listers":    {conns: 24, speed: vanished, path: ranges, body: list(16, grpcFrame)},
		"streamed lists":      {conns: 100, speed: trickle, path: streams, body: list(35, grpcFrame)},
		"unread streams": {conns: 8, streams: 400, speed: 8 * tenMbit, unread: true, path: streams,
			body: same(grpcFrame(&pb.RangeRequest{Key: []byte("/small/"), RangeEnd: []byte("/small0")}))},
		"watchers of history":  {conns: 48, speed: trickle, open: true, path: watches, body: same(grpcFrame(watch(2)))},
		"watchers as JSON":     {conns: 24, speed: trickle, protocol: plainHTTP1, path: "/v3/watch", body: same(asJSON(watch(2)))},
		"unread watchers":      {conns: 48, speed: tenMbit, open: true, unread: true, path: watches, body: same(grpcFrame(watch(0)))},
		"unread observers":     {conns: 8, speed: tenMbit, unread: true, path: v3electionpb.Election_Observe_FullMethodName, body: same(grpcFrame(&v3electionpb.LeaderRequest{Name: []byte("/election")}))},
		"unread keep-alives":   {conns: 8, speed: tenMbit, open: true, unread: true, path: pb.Lease_LeaseKeepAlive_FullMethodName, body: same(bytes.Repeat(grpcFrame(&pb.LeaseKeepAliveRequest{ID: 1}), 100_000))},
		"uploads":              {conns: 48, speed: trickle, path: puts, body: same(put)},
		"uploads as JSON":      {conns: 24, speed: trickle, protocol: plainHTTP1, path: "/v3/kv/put", body: text(putJSON)},
		"half-sent puts":       {conns: 48, streams: 4, speed: tenMbit, open: true, path: puts, body: same(put[:100<<10])},
		"half-sent small puts": {conns: 8, streams: 400, speed: tenMbit, open: true, path: puts, body: same(grpcFrame(&pb.PutRequest{Key: []byte("key")})[:7])},
		"snapshots":            {conns: 2, speed: tenMbit, path: pb.Maintenance_Snapshot_FullMethodName, body: same(grpcFrame(&pb.SnapshotRequest{}))},
		"silent connections":   {conns: 1000, speed: tenMbit, raw: true, body: text("")},
		"HTTP headers":         {conns: 1000, speed: tenMbit, raw: true, body: text("POST /v3/kv/put HTTP/1.1\r\nHost: ")},
		"HTTP/2 prefaces":      {conns: 1000, speed: tenMbit, raw: true, body: text("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")},
		"TLS handshakes":       {conns: 1000, speed: tenMbit, raw: true, protocol: secureHTTP2, body: text("\x16\x03\x01\x02\x00\x01")},
	}
}

// TestSlowClients runs each kind of slow client against a node, while a bystander uses every shared resource.
func TestSlowClients(t *testing.T) {
	if !*slowEnabled {
		t.Skip("run with -slow")
	}
	for name, kind := range slowKinds() {
		t.Run(name, func(t *testing.T) {
			node, secure := startForSlowClients(t)
			b := newBystander(t, node)
			requests := b.requests(name == "snapshots")
			if name == "large lists" {
				// The heap peaks when the largest lists are built while slow clients hold theirs. The first list makes the
				// bystander's connection known to keep up with the second.
				requests = append(requests, b.largeList(15), b.largeList(25))
			}
			alone := b.run(requests, 0)

			ctx, cancel := context.WithCancel(t.Context())
			slow := &slowRun{slowClients: kind, ctx: ctx, plain: node.Endpoint(), secure: secure}
			defer slow.wg.Wait()
			defer cancel()
			slow.start()
			const onset = 5 * time.Second
			b.run(requests, onset)
			for i, took := range b.run(requests, *slowFor-onset) {
				if *slowDelayMax > 0 && took-alone[i] > *slowDelayMax {
					t.Errorf("%s took %v, and %v alone", requests[i].name, took, alone[i])
				}
			}
			peak := peakRSS(t, node) >> 20
			t.Logf("slow clients made %d connections and got %d large responses; peak RSS %d MiB", slow.dialed.Load(), slow.fetched.Load(), peak)
			if peak > *slowBudgetMiB {
				t.Error("RSS exceeds the budget")
			}
			if slow.dialed.Load() < int64(kind.conns) {
				t.Error("not all slow clients connected")
			}
		})
	}
}

func startForSlowClients(t *testing.T) (node *proc.Node, secure string) {
	c := newCluster(t, *slowNodes, fmt.Sprint("--memory-budget-bytes=", *slowBudgetMiB<<20), "--unsafe-no-fsync")
	addrs, err := proc.FreeAddrs(1)
	if err != nil {
		t.Fatal(err)
	}
	for _, n := range c.Nodes {
		if *slowNodes > 1 {
			n.Args = append(n.Args[:len(n.Args):len(n.Args)], "--region-replicas=1", "--region-split-keys=/b,"+fillKey(slowPrefix, 20)+",/e,/other/list/")
		}
	}
	node, secure = c.Nodes[0], addrs[0]
	node.Args = append(node.Args[:len(node.Args):len(node.Args)], "--auto-tls", "--listen-client-urls="+node.ClientURL()+",https://"+secure)
	start(t, c)
	client := newClient(t, node.Endpoint())
	fill(t, client, slowPrefix, 35<<20/slowValueBytes, slowValueBytes)
	fill(t, client, "/small/", 2000, 100)
	fill(t, client, "/other/list/", 8<<20/slowValueBytes, slowValueBytes)
	return node, secure
}

// bystander is a client that keeps up.
type bystander struct {
	t      *testing.T
	node   *proc.Node
	client *clientv3.Client
	events clientv3.WatchChan
	lease  clientv3.LeaseID
}

func newBystander(t *testing.T, node *proc.Node) *bystander {
	b := &bystander{t: t, node: node, client: newClient(t, node.Endpoint())}
	lease, err := b.client.Grant(t.Context(), 600)
	if err != nil {
		t.Fatal(err)
	}
	b.lease, b.events = lease.ID, b.client.Watch(t.Context(), leaderKey, clientv3.WithRev(lease.Revision+1))
	return b
}

type request struct {
	name string
	do   func(context.Context) error
}

func (b *bystander) requests(snapshot bool) []request {
	if snapshot {
		return []request{{"snapshot", b.snapshot}}
	}
	var last int64
	put := func(bytes int) func(context.Context) error {
		value := fillValue(0, bytes)
		return func(ctx context.Context) error {
			resp, err := b.client.Put(ctx, leaderKey, value)
			if err != nil {
				return err
			}
			last = resp.Header.Revision
			return awaitEvent(ctx, b.events, last)
		}
	}
	return []request{
		{"small put and event", put(100)},
		{"1 MB put and event", put(1e6)},
		{"history", func(ctx context.Context) error {
			return awaitEvent(ctx, b.client.Watch(ctx, leaderKey, clientv3.WithRev(last)), last)
		}},
		{"get", func(ctx context.Context) error { return list(ctx, b.client, 1) }},
		{"1 MiB list", func(ctx context.Context) error { return list(ctx, b.client, 16) }},
		{"8 MiB list", func(ctx context.Context) error { return list(ctx, b.client, 128) }},
		{"new client's list", func(ctx context.Context) error {
			c := newClient(b.t, b.node.Endpoint())
			defer c.Close()
			return list(ctx, c, 16)
		}},
		{"renewal", func(ctx context.Context) error { _, err := b.client.KeepAliveOnce(ctx, b.lease); return err }},
		{"JSON get", b.getJSON},
	}
}

func (b *bystander) largeList(mib int) request {
	keys := mib << 20 / slowValueBytes
	return request{fmt.Sprint(mib, " MiB list"), func(ctx context.Context) error {
		resp, err := b.client.Get(ctx, slowPrefix, clientv3.WithPrefix(), clientv3.WithLimit(int64(keys)))
		if err == nil && len(resp.Kvs) != keys {
			return fmt.Errorf("got %d of %d keys", len(resp.Kvs), keys)
		}
		return err
	}}
}

// run repeats the requests for a time, at least once, and returns the longest that each took.
func (b *bystander) run(requests []request, duration time.Duration) []time.Duration {
	slowest := make([]time.Duration, len(requests))
	for end, more := time.Now().Add(duration), true; more; more = time.Now().Before(end) {
		for i, r := range requests {
			ctx, cancel := context.WithTimeout(b.t.Context(), waitMax)
			began := time.Now()
			if err := r.do(ctx); err != nil {
				b.t.Errorf("%s, after %v: %v", r.name, time.Since(began), err)
			}
			slowest[i] = max(slowest[i], time.Since(began))
			cancel()
		}
		time.Sleep(200 * time.Millisecond)
	}
	var report []string
	for i, d := range slowest {
		report = append(report, fmt.Sprint(requests[i].name, " ", d.Milliseconds()))
	}
	b.t.Logf("slowest in ms: %s", strings.Join(report, ", "))
	return slowest
}

func list(ctx context.Context, c *clientv3.Client, keys int) error {
	opts := []clientv3.OpOption{clientv3.WithRange(fillKey("/other/list/", keys))}
	resp, err := c.Get(ctx, fillKey("/other/list/", 0), opts[:min(keys-1, 1)]...)
	if err == nil && (len(resp.Kvs) != keys || string(resp.Kvs[keys-1].Value) != fillValue(keys-1, slowValueBytes)) {
		return fmt.Errorf("got %d of %d keys, or a wrong value", len(resp.Kvs), keys)
	}
	return err
}

func awaitEvent(ctx context.Context, events clientv3.WatchChan, rev int64) error {
	for {
		select {
		case resp, ok := <-events:
			if !ok || resp.Err() != nil {
				return fmt.Errorf("the watch ended: %v", resp.Err())
			}
			if n := len(resp.Events); n > 0 && resp.Events[n-1].Kv.ModRevision >= rev {
				return nil
			}
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (b *bystander) getJSON(ctx context.Context) error {
	body := protojson.Format(&pb.RangeRequest{Key: []byte(fillKey("/other/list/", 0))})
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, b.node.ClientURL()+"/v3/kv/range", strings.NewReader(body))
	if err != nil {
		return err
	}
	req.Close = true
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err == nil && len(text) < slowValueBytes {
		return errors.New(string(text))
	}
	return err
}

func (b *bystander) snapshot(ctx context.Context) error {
	r, err := b.client.Snapshot(ctx)
	if err != nil {
		return err
	}
	defer r.Close()
	_, err = io.Copy(io.Discard, r)
	return err
}
