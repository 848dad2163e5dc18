//go:build linux

package shapes

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	tc "braid/cmd/tests/testcluster"
)

// method is a call's name in gRPC, and its path in the JSON API.
type method struct{ grpc, path string }

var (
	rangeMethod  = method{pb.KV_Range_FullMethodName, "kv/range"}
	putMethod    = method{pb.KV_Put_FullMethodName, "kv/put"}
	grantMethod  = method{pb.Lease_LeaseGrant_FullMethodName, "lease/grant"}
	revokeMethod = method{pb.Lease_LeaseRevoke_FullMethodName, "lease/revoke"}
	lockMethod   = method{v3lockpb.Lock_Lock_FullMethodName, "lock/lock"}
	unlockMethod = method{v3lockpb.Lock_Unlock_FullMethodName, "lock/unlock"}
)

// api is one of a node's two interfaces.
type api interface {
	call(ctx context.Context, m method, req, resp proto.Message) error
	watch(ctx context.Context, req *pb.WatchRequest) (next func() (*pb.WatchResponse, error), err error)
}

type grpcAPI struct{ conn *grpc.ClientConn }

func (a grpcAPI) call(ctx context.Context, m method, req, resp proto.Message) error {
	return a.conn.Invoke(ctx, m.grpc, req, resp)
}

func (a grpcAPI) watch(ctx context.Context, req *pb.WatchRequest) (func() (*pb.WatchResponse, error), error) {
	stream, err := pb.NewWatchClient(a.conn).Watch(ctx)
	if err != nil {
		return nil, err
	}
	return stream.Recv, stream.Send(req)
}

type jsonAPI struct {
	client *http.Client
	url    string
}

func (a jsonAPI) post(ctx context.Context, path string, message proto.Message) (io.ReadCloser, error) {
	body, err := protojson.Marshal(message)
	if err != nil {
		return nil, err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, a.url+"/v3/"+path, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	resp, err := a.client.Do(req)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode != http.StatusOK {
		defer resp.Body.Close()
		return nil, fmt.Errorf("%s: %s", path, resp.Status)
	}
	return resp.Body, nil
}

func (a jsonAPI) call(ctx context.Context, m method, req, resp proto.Message) error {
	body, err := a.post(ctx, m.path, req)
	if err != nil {
		return err
	}
	defer body.Close()
	text, err := io.ReadAll(body)
	if err != nil {
		return err
	}
	return protojson.Unmarshal(text, resp)
}

// watch leaves it to the end of ctx to close the response.
func (a jsonAPI) watch(ctx context.Context, req *pb.WatchRequest) (func() (*pb.WatchResponse, error), error) {
	body, err := a.post(ctx, "watch", req)
	if err != nil {
		return nil, err
	}
	lines := json.NewDecoder(body)
	return func() (*pb.WatchResponse, error) {
		var line struct{ Result json.RawMessage }
		if err := lines.Decode(&line); err != nil {
			return nil, err
		}
		resp := &pb.WatchResponse{}
		return resp, protojson.Unmarshal(line.Result, resp)
	}, nil
}

// itemsPerList keys of each size lie under each worker's prefix.
const itemsPerList = 40

// use is so many operations of one worker, on keys under a prefix that have the given value.
type use struct {
	name               string
	smallOps, largeOps int
	run                func(ctx context.Context, a api, prefix string, value []byte, ops int) error
}

var uses = []use{
	{"get", 400, 60, useGets},
	{"list of 40 keys", 120, 5, useLists},
	{"put and its event", 120, 25, useWatch},
	{"grant, put and revoke", 60, 20, useLeases},
	{"lock and unlock", 60, 0, useLocks},
}

func item(prefix string, i int) string { return fmt.Sprintf("%sitem/%02d", prefix, i%itemsPerList) }

func read(ctx context.Context, a api, req *pb.RangeRequest, keys, valueBytes int) error {
	var resp pb.RangeResponse
	if err := a.call(ctx, rangeMethod, req, &resp); err != nil {
		return err
	}
	if err := expect("keys", len(resp.Kvs), keys); err != nil {
		return err
	}
	return expect("bytes", len(resp.Kvs[keys-1].Value), valueBytes)
}

func useGets(ctx context.Context, a api, prefix string, value []byte, ops int) error {
	for i := range ops {
		if err := read(ctx, a, &pb.RangeRequest{Key: []byte(item(prefix, i))}, 1, len(value)); err != nil {
			return err
		}
	}
	return nil
}

func useLists(ctx context.Context, a api, prefix string, value []byte, ops int) error {
	req := &pb.RangeRequest{Key: []byte(prefix + "item/"), RangeEnd: []byte(clientv3.GetPrefixRangeEnd(prefix + "item/"))}
	for range ops {
		if err := read(ctx, a, req, itemsPerList, len(value)); err != nil {
			return err
		}
	}
	return nil
}

func useWatch(ctx context.Context, a api, prefix string, value []byte, ops int) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	key := []byte(prefix + "watched")
	next, err := a.watch(ctx, &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: key}}})
	if err != nil {
		return err
	}
	if _, err := next(); err != nil { // the watch is created
		return err
	}
	for range ops {
		if err := a.call(ctx, putMethod, &pb.PutRequest{Key: key, Value: value}, &pb.PutResponse{}); err != nil {
			return err
		}
		resp, err := next()
		if err != nil {
			return err
		}
		if err := expect("events", len(resp.Events), 1); err != nil {
			return err
		}
	}
	return nil
}

func duringLease(ctx context.Context, a api, do func(lease int64) error) error {
	var lease pb.LeaseGrantResponse
	if err := a.call(ctx, grantMethod, &pb.LeaseGrantRequest{TTL: leaseTTL}, &lease); err != nil {
		return err
	}
	if err := do(lease.ID); err != nil {
		return err
	}
	return a.call(ctx, revokeMethod, &pb.LeaseRevokeRequest{ID: lease.ID}, &pb.LeaseRevokeResponse{})
}

func useLeases(ctx context.Context, a api, prefix string, value []byte, ops int) error {
	put := func(lease int64) error {
		return a.call(ctx, putMethod, &pb.PutRequest{Key: []byte(prefix + "leased"), Value: value, Lease: lease}, &pb.PutResponse{})
	}
	for range ops {
		if err := duringLease(ctx, a, put); err != nil {
			return err
		}
	}
	return nil
}

func useLocks(ctx context.Context, a api, prefix string, _ []byte, ops int) error {
	return duringLease(ctx, a, func(lease int64) error {
		for range ops {
			var held v3lockpb.LockResponse
			if err := a.call(ctx, lockMethod, &v3lockpb.LockRequest{Name: []byte(prefix + "lock"), Lease: lease}, &held); err != nil {
				return err
			}
			if err := a.call(ctx, unlockMethod, &v3lockpb.UnlockRequest{Key: held.Key}, &v3lockpb.UnlockResponse{}); err != nil {
				return err
			}
		}
		return nil
	})
}

// TestInterfaces measures the same calls through gRPC and JSON, with small and large values.
func TestInterfaces(t *testing.T) {
	const smallBytes, largeBytes = 70, 47_000
	selected, all := tc.Value(regexp.Compile(*only))(t), systems(t, usualRegions)
	var stores []*store
	for _, sys := range all {
		c := tc.New(t, bounds, sys.bin, 3, append(sys.args, "--enable-pprof")...).StartAll()
		s := &store{c, c.Nodes}
		for _, size := range []int{smallBytes, largeBytes} {
			s.load(workers*itemsPerList, func(ctx context.Context, c *clientv3.Client, i int) error {
				return tc.ErrOf(c.Put(ctx, item(sizedPrefix(i/itemsPerList, size), i), value(i, size)))
			})
		}
		stores = append(stores, s)
	}
	printRounds("µs per operation", all, func(i int) (figures []figure) {
		for _, through := range []string{"gRPC", "JSON"} {
			apis := stores[i].apis(through)
			for _, u := range uses {
				for _, size := range []struct{ bytes, ops int }{{smallBytes, u.smallOps}, {largeBytes, u.largeOps}} {
					name := fmt.Sprintf("%s, %s, %d B", through, u.name, size.bytes)
					if size.ops > 0 && selected.MatchString(name) {
						figures = append(figures, stores[i].timeUse(name, u, apis, size.bytes, scaled(size.ops))...)
					}
				}
			}
		}
		return figures
	})
}

func sizedPrefix(worker, valueBytes int) string {
	return fmt.Sprint(spread(worker, workers), valueBytes, "/")
}

// apis returns one interface of each node.
func (s *store) apis(through string) (apis []api) {
	transport := &http.Transport{MaxIdleConnsPerHost: workers}
	s.T.Cleanup(transport.CloseIdleConnections)
	for _, n := range s.entries {
		if through == "JSON" {
			apis = append(apis, jsonAPI{&http.Client{Transport: transport}, n.ClientURL()})
		} else {
			apis = append(apis, grpcAPI{s.Client(n).ActiveConnection()})
		}
	}
	return apis
}

// timeUse returns the CPU time of all nodes per operation, and the time that a worker waits for one.
func (s *store) timeUse(name string, u use, apis []api, valueBytes, ops int) []figure {
	group, ctx := errgroup.WithContext(bounds.Context(s.T))
	cpu, began := s.CPU(), time.Now()
	for w := range workers {
		group.Go(func() error {
			return u.run(ctx, apis[w%len(apis)], sizedPrefix(w, valueBytes), []byte(value(w, valueBytes)), ops)
		})
	}
	if err := group.Wait(); err != nil {
		s.T.Fatalf("%s on %s: %v", name, s.Bin, err)
	}
	took := time.Since(began)
	return []figure{
		{name + ", CPU", float64((s.CPU() - cpu).Microseconds()) / float64(ops*workers)},
		{name + ", latency", float64(took.Microseconds()) / float64(ops)},
	}
}
