//go:build !race

package node

import (
	"context"
	"crypto/rand"
	"fmt"
	"math"
	"net"
	"runtime"
	"runtime/debug"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
)

// TestAllocationBudgets counts the allocations of a request in a one-member cluster, beyond those of a gRPC server
// that does nothing. A lone put pays for a whole Raft round and a cut, which requests share under load.
//
// Each budget is the measured count plus two. To see where a request allocates, run this test with
// -memprofile FILE -memprofilerate 1. It must not be parallel, because it counts the whole process.
func TestAllocationBudgets(t *testing.T) {
	c := newCluster(t, 1, splitAt("m"))
	c.start(c.nodes...)
	node, empty := dialFixedWindows(t, c.nodes[0].cfg.ListenClientURLs[0].Host), dialFixedWindows(t, serveEmptyKV(t))
	// As with most clients, the deadline is later than the request timeout.
	ctx, key, value, keys := within(t), []byte("key"), make([]byte, 256), 0
	c.nodes[0].put(string(key), string(value))
	for _, r := range []struct {
		name   string
		budget float64
		send   func(pb.KVClient) error
	}{
		{"get", 41, func(kv pb.KVClient) error {
			_, err := kv.Range(ctx, &pb.RangeRequest{Key: key})
			return err
		}},
		{"put", 182, func(kv pb.KVClient) error {
			_, err := kv.Put(ctx, &pb.PutRequest{Key: key, Value: value})
			return err
		}},
		{"put of a new key", 184, func(kv pb.KVClient) error {
			keys++
			_, err := kv.Put(ctx, &pb.PutRequest{Key: fmt.Appendf(nil, "key%d", 1000+keys), Value: value})
			return err
		}},
	} {
		t.Run(r.name, func(t *testing.T) {
			got := leastAllocated(t, 200, node, r.send).objects - leastAllocated(t, 200, empty, r.send).objects
			t.Logf("%.1f allocations", got)
			if got > r.budget {
				t.Errorf("the budget is %v", r.budget)
			}
		})
	}
}

// TestAllocatedCopiesOfAValue counts how often three members allocate memory for a value.
func TestAllocatedCopiesOfAValue(t *testing.T) {
	c := newCluster(t, 3, splitAt("m"), slowElections)
	c.start(c.nodes...)
	c.nodes[0].put("key", "")
	leader, follower := c.awaitLeadersTogether(), c.replicaOf("key", false)
	ctx, value := within(t), make([]byte, 320<<10)
	if _, err := rand.Read(value); err != nil { // it must not compress
		t.Fatal(err)
	}
	allocatedBy := func(node *testNode, runs int, value []byte) float64 {
		return leastAllocated(t, runs, dialFixedWindows(t, node.cfg.ListenClientURLs[0].Host), func(kv pb.KVClient) error {
			_, err := kv.Put(ctx, &pb.PutRequest{Key: []byte("key"), Value: value})
			for _, n := range c.nodes {
				n.get("absent") // waits until the member has applied the put
			}
			return err
		}).bytes
	}
	defer debug.SetGCPercent(debug.SetGCPercent(-1)) // which would empty the pools
	// The gateway decodes the request, and each member's log has the entry. A leader decodes a forwarded request again.
	for node, copies := range map[*testNode]float64{leader: 4, follower: 5} {
		empty := allocatedBy(node, 100, nil)
		// Messages refer to a large entry. They have a copy of a small one, in buffers that grow.
		for _, v := range []struct {
			bytes, runs int
			limit       float64
		}{{len(value), 10, copies + 1}, {3000, 100, copies + 7}} {
			got := (allocatedBy(node, v.runs, value[:v.bytes]) - empty) / float64(v.bytes)
			t.Logf("%.1f copies of %d bytes", got, v.bytes)
			if got >= v.limit {
				t.Errorf("there must be fewer than %v", v.limit)
			}
		}
	}
}

type allocated struct{ objects, bytes float64 }

// leastAllocated returns what a request allocates in the best of many short runs. Timers, Go GC and pools that
// are still empty only add to a run, so the result does not depend on the machine's speed.
func leastAllocated(t *testing.T, runs int, kv pb.KVClient, send func(pb.KVClient) error) allocated {
	const requests = 5
	least := allocated{math.Inf(1), math.Inf(1)}
	var before, after runtime.MemStats
	for range runs {
		runtime.ReadMemStats(&before)
		for range requests {
			if err := send(kv); err != nil {
				t.Fatal(err)
			}
		}
		runtime.ReadMemStats(&after)
		least.objects = min(least.objects, float64(after.Mallocs-before.Mallocs)/requests)
		least.bytes = min(least.bytes, float64(after.TotalAlloc-before.TotalAlloc)/requests)
	}
	return least
}

// fixedWindow keeps gRPC from sizing its windows with pings, whose number depends on timing.
const fixedWindow = 1 << 20

func dialFixedWindows(t *testing.T, addr string) pb.KVClient {
	conn, err := grpc.NewClient(addr, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithStaticStreamWindowSize(fixedWindow), grpc.WithStaticConnWindowSize(fixedWindow))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := conn.Close(); err != nil {
			t.Error(err)
		}
	})
	return pb.NewKVClient(conn)
}

// emptyKV has ready responses, which cost the client as much to decode as real ones.
type emptyKV struct {
	pb.UnimplementedKVServer
	get *pb.RangeResponse
	put *pb.PutResponse
}

func (e emptyKV) Range(context.Context, *pb.RangeRequest) (*pb.RangeResponse, error) {
	return e.get, nil
}

func (e emptyKV) Put(context.Context, *pb.PutRequest) (*pb.PutResponse, error) { return e.put, nil }

func serveEmptyKV(t *testing.T) (addr string) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := grpc.NewServer(grpc.NumStreamWorkers(4), grpc.StaticStreamWindowSize(fixedWindow), grpc.StaticConnWindowSize(fixedWindow))
	header := &pb.ResponseHeader{Revision: 2}
	pb.RegisterKVServer(s, emptyKV{
		get: &pb.RangeResponse{Header: header, Count: 1, Kvs: []*mvccpb.KeyValue{{Key: []byte("key"), Value: make([]byte, 256)}}},
		put: &pb.PutResponse{Header: header},
	})
	served := make(chan error, 1)
	go func() { served <- s.Serve(l) }()
	t.Cleanup(func() {
		s.Stop()
		if err := <-served; err != nil {
			t.Error(err)
		}
	})
	return l.Addr().String()
}
