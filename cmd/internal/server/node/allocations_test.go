//go:build !race

package node

import (
	"context"
	"fmt"
	"math"
	"net"
	"runtime"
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
			got := leastAllocations(t, node, r.send) - leastAllocations(t, empty, r.send)
			t.Logf("%.1f allocations", got)
			if got > r.budget {
				t.Errorf("the budget is %v", r.budget)
			}
		})
	}
}

// leastAllocations returns the allocations per request in the best of many short runs. Timers, Go GC and pools that
// are still empty only add to a run, so the result does not depend on the machine's speed.
func leastAllocations(t *testing.T, kv pb.KVClient, send func(pb.KVClient) error) float64 {
	const runs, requests = 200, 5
	least := math.Inf(1)
	var before, after runtime.MemStats
	for range runs {
		runtime.ReadMemStats(&before)
		for range requests {
			if err := send(kv); err != nil {
				t.Fatal(err)
			}
		}
		runtime.ReadMemStats(&after)
		least = min(least, float64(after.Mallocs-before.Mallocs)/requests)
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
