package limits

import (
	"context"
	"flag"
	"fmt"
	"io"
	"math"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"braid/cmd/tests/proc"
	tc "braid/cmd/tests/testcluster"
)

var (
	memoryCapMiB   = flag.Int("memory-cap-mib", 512, "memory of each node; JSON lists need at least 320")
	memoryCgroup   = flag.Bool("memory-cgroup", false, "cap nodes with new child cgroups instead of --memory-budget-bytes")
	memoryDataMiB  = flag.Int("memory-data-mib", 144, "size of the data; over a quarter of the cap")
	memoryLists    = flag.Int("memory-lists", 30, "parallel lists of 8 MiB, and parallel oversized requests")
	memoryWatchers = flag.Int("memory-watchers", 4, "stalled watchers, each on its own connection")
	memoryNodes    = flag.Int("memory-nodes", 1, "cluster size; above 3, some reads are remote")
)

const (
	memoryPrefix     = "/data/"
	memoryValueBytes = 8 << 10
	memoryListKeys   = 1024
)

// TestMemory overloads nodes in several ways. They must stay within their cap and keep serving small requests.
func TestMemory(t *testing.T) {
	limit := int64(*memoryCapMiB) << 20
	args := []string{"--region-replicas=3"}
	wraps := make([][]string, *memoryNodes)
	if *memoryCgroup {
		for i := range wraps {
			wraps[i] = bounds.MemoryCgroup(t, limit)
		}
	} else {
		args = append(args, fmt.Sprint("--memory-budget-bytes=", limit))
	}
	c := newCluster(t, *memoryNodes, args...)
	for i, n := range c.Nodes {
		n.Wrap = wraps[i]
	}
	start(t, c)
	o := &overload{t: t, nodes: c.Nodes, client: newClient(t, c.Endpoints()...), keys: *memoryDataMiB << 20 / memoryValueBytes}
	phase := func(name string, run func()) {
		began := time.Now()
		run()
		peak := peakRSS(t, c.Nodes...)
		t.Logf("%s: %v, %d refusals, peak RSS %d MiB", name, time.Since(began).Round(time.Millisecond), o.refusals.Swap(0), peak>>20)
		if peak > limit {
			t.Fatalf("RSS exceeds the cap of %d MiB", limit>>20)
		}
	}
	phase("fill under stalled watchers", func() {
		o.stallWatchers(0)
		fill(t, o.client, memoryPrefix, o.keys, memoryValueBytes)
	})
	defer o.smallRequests()()
	phase("stalled watchers of the history", func() { o.stallWatchers(1); o.watchHistory() })
	phase("lists", func() { o.parallel(*memoryLists, o.list) })
	phase("JSON lists", func() { o.parallel(*memoryLists/10, o.listJSON) })
	phase("unpaged ranges", func() { o.parallel(*memoryLists/10, o.listAll) })
	phase("oversized requests", func() { o.parallel(*memoryLists, o.oversized) })
	phase("streaming everything", o.streamAll)
}

type overload struct {
	t        *testing.T
	nodes    []*proc.Node
	client   *clientv3.Client
	keys     int
	refusals atomic.Int64
}

// parallel repeats each request while the node is too busy for it.
func (o *overload) parallel(n int, request func(ctx context.Context, i int) error) {
	var wg sync.WaitGroup
	for i := range n {
		wg.Go(func() {
			var last error
			_ = bounds.Retry(o.t.Context(), func(ctx context.Context) error {
				if last = request(ctx, i); mentions(last, "too many") || mentions(last, "request timed out") {
					o.refusals.Add(1)
					return last
				}
				return nil
			})
			if last != nil {
				o.t.Errorf("request %d: %v", i, last)
			}
		})
	}
	wg.Wait()
}

func mentions(err error, text string) bool { return err != nil && strings.Contains(err.Error(), text) }

// smallRequests renews a lease, writes and lists until it is stopped. None of that may fail.
func (o *overload) smallRequests() (stop func()) {
	c := newClient(o.t, o.nodes[0].Endpoint())
	ctx, cancel := context.WithCancel(o.t.Context())
	var wg sync.WaitGroup
	wg.Go(func() {
		var slowest time.Duration
		rounds := 0
		lease, err := c.Grant(ctx, 60)
		for ; err == nil && proc.Wait(ctx, 20*time.Millisecond) == nil; rounds++ {
			began := time.Now()
			if _, err = c.KeepAliveOnce(ctx, lease.ID); err == nil {
				_, err = c.Put(ctx, "/small/key", "value", clientv3.WithLease(lease.ID))
			}
			if err == nil {
				_, err = c.Get(ctx, "/small/", clientv3.WithPrefix())
			}
			slowest = max(slowest, time.Since(began))
		}
		if ctx.Err() == nil {
			o.t.Errorf("a small request failed: %v", err)
		}
		o.t.Logf("slowest of %d rounds of keepalive, put and small list: %v", rounds, slowest.Round(time.Millisecond))
	})
	return func() { cancel(); wg.Wait() }
}

// stallWatchers opens watches that are never read. Their ranges differ, so they share few events.
func (o *overload) stallWatchers(revision int64) {
	for i := range *memoryWatchers / 2 {
		conn := tc.Conn(o.t, o.nodes[0].Endpoint(), grpc.WithStaticStreamWindowSize(64<<10))
		stream, err := pb.NewWatchClient(conn).Watch(o.t.Context())
		if err == nil {
			err = stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{
				Key: []byte(fillKey(memoryPrefix, 2*i*o.keys / *memoryWatchers)), RangeEnd: []byte{0}, StartRevision: revision, PrevKv: true,
			}}})
		}
		tc.Must(o.t, err)
	}
}

// watchHistory checks that a watcher which does read gets its events.
func (o *overload) watchHistory() {
	ctx, cancel := context.WithTimeout(o.t.Context(), waitMax)
	defer cancel()
	seen := map[string]bool{}
	c := newClient(o.t, o.nodes[0].Endpoint())
	for resp := range c.Watch(ctx, memoryPrefix, clientv3.WithRange(fillKey(memoryPrefix, memoryListKeys)), clientv3.WithRev(1)) {
		for _, e := range resp.Events {
			seen[string(e.Kv.Key)] = true
		}
		if len(seen) == memoryListKeys {
			return
		}
	}
	o.t.Errorf("a reading watcher got %d of %d keys", len(seen), memoryListKeys)
}

func (o *overload) list(ctx context.Context, i int) error {
	first := i * (o.keys - memoryListKeys) / *memoryLists
	resp, err := o.client.Get(ctx, fillKey(memoryPrefix, first), clientv3.WithRange(fillKey(memoryPrefix, first+memoryListKeys)))
	if err != nil {
		return err
	}
	for k := range memoryListKeys {
		if len(resp.Kvs) != memoryListKeys || string(resp.Kvs[k].Value) != fillValue(first+k, memoryValueBytes) {
			return fmt.Errorf("key %d of %d is wrong", k, len(resp.Kvs))
		}
	}
	return nil
}

// post returns the size of a JSON response.
func (o *overload) post(ctx context.Context, path string, body io.Reader) (int64, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, o.nodes[0].ClientURL()+path, body)
	if err != nil {
		return 0, err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return 0, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		text, err := io.ReadAll(resp.Body)
		return 0, fmt.Errorf("%s: %s (%v)", resp.Status, text, err)
	}
	return io.Copy(io.Discard, resp.Body)
}

func (o *overload) listJSON(ctx context.Context, _ int) error {
	size, err := o.post(ctx, "/v3/kv/range", strings.NewReader(fmt.Sprintf(`{"key":"AA==","range_end":"AA==","limit":%d}`, memoryListKeys)))
	if err == nil && size < memoryListKeys*memoryValueBytes {
		return fmt.Errorf("the response has only %d bytes", size)
	}
	return err
}

func (o *overload) listAll(ctx context.Context, i int) error {
	op := clientv3.OpGet(memoryPrefix, clientv3.WithPrefix())
	var err error
	if i%2 == 0 {
		_, err = o.client.Do(ctx, op)
	} else {
		_, err = o.client.Txn(ctx).Then(op).Commit()
	}
	if !mentions(err, "exceeds the memory budget") {
		return fmt.Errorf("unpaged range: got %v", err)
	}
	return nil
}

var oversizedValue = sync.OnceValue(func() string { return strings.Repeat("A", 3<<20) })

func (o *overload) oversized(ctx context.Context, i int) (err error) {
	want := "larger than max"
	switch i % 3 {
	case 0:
		_, err = o.client.Put(ctx, "k", oversizedValue())
	case 1: // gRPC receives all of it
		want = "request is too large"
		_, err = o.client.Put(ctx, "k", oversizedValue()[:1900<<10])
	default: // 300 MiB without a declared length
		parts := []io.Reader{strings.NewReader(`{"key":"aw==","value":"`)}
		for range 100 {
			parts = append(parts, strings.NewReader(oversizedValue()))
		}
		_, err = o.post(ctx, "/v3/kv/put", io.MultiReader(parts...))
	}
	if !mentions(err, want) {
		return fmt.Errorf("oversized put: got %v, want %q", err, want)
	}
	return nil
}

func (o *overload) streamAll() {
	stream, err := pb.NewKVClient(o.client.ActiveConnection()).RangeStream(o.t.Context(),
		&pb.RangeRequest{Key: []byte(memoryPrefix), RangeEnd: []byte(clientv3.GetPrefixRangeEnd(memoryPrefix))}, grpc.MaxCallRecvMsgSize(math.MaxInt32))
	next := 0
	for err == nil {
		var resp *pb.RangeStreamResponse
		resp, err = stream.Recv()
		for _, kv := range resp.GetRangeResponse().GetKvs() {
			if string(kv.Value) != fillValue(next, memoryValueBytes) {
				o.t.Fatalf("key %d has a wrong value", next)
			}
			next++
		}
	}
	if err != io.EOF || next != o.keys {
		o.t.Errorf("streamed %d of %d keys: %v", next, o.keys, err)
	}
}
