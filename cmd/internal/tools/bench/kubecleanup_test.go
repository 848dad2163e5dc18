package bench

import (
	"context"
	"net"
	"slices"
	"sync"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
)

// refusingStore fails all reads and its first delete.
type refusingStore struct {
	pb.UnimplementedKVServer
	readErr error
	mu      sync.Mutex
	deletes []string
}

// start serves the store until the test ends, and returns its endpoint.
func (s *refusingStore) start(t *testing.T) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := grpc.NewServer()
	pb.RegisterKVServer(server, s)
	go func() { _ = server.Serve(l) }() // ends with Stop
	t.Cleanup(server.Stop)
	return l.Addr().String()
}

func (s *refusingStore) Range(context.Context, *pb.RangeRequest) (*pb.RangeResponse, error) {
	return nil, s.readErr
}

func (s *refusingStore) DeleteRange(_ context.Context, r *pb.DeleteRangeRequest) (*pb.DeleteRangeResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.deletes = append(s.deletes, string(r.Key)); len(s.deletes) == 1 {
		return nil, rpctypes.ErrGRPCTimeout
	}
	return &pb.DeleteRangeResponse{}, nil
}

// The first node has failed, the second is overloaded, and the user has access only to the prefix.
func TestDeleteFailsOverAndRetries(t *testing.T) {
	plane := &ControlPlane{opts: KubeOptions{Prefix: "/"}, owned: true}
	second := &refusingStore{readErr: rpctypes.ErrGRPCPermissionDenied}
	for _, store := range []*refusingStore{{readErr: rpctypes.ErrGRPCStopped}, second} {
		plane.target.Endpoints = append(plane.target.Endpoints, store.start(t))
	}
	err := plane.Delete(t.Context())
	second.mu.Lock()
	defer second.mu.Unlock()
	want := []string{"/events/", "/events/", "/leases/kube-node-lease/", "/minions/", "/pods/"}
	if err != nil || !slices.Equal(second.deletes, want) {
		t.Errorf("deleted %q, %v; want %q", second.deletes, err, want)
	}
}

// keySet is a store that only deletes ranges.
type keySet struct {
	clientv3.KV
	keys []string
}

func (s *keySet) Delete(_ context.Context, from string, opts ...clientv3.OpOption) (*clientv3.DeleteResponse, error) {
	to := string(clientv3.OpDelete(from, opts...).RangeBytes())
	s.keys = slices.DeleteFunc(s.keys, func(key string) bool { return key >= from && key < to })
	return &clientv3.DeleteResponse{}, nil
}

func TestASmallerTrialDeletesTheSurplusObjects(t *testing.T) {
	plane, store := &ControlPlane{opts: KubeOptions{Prefix: "/"}}, &keySet{}
	for i := range 2500 {
		plane.objects[kubePods] = append(plane.objects[kubePods], &object{generation: i % 3})
		store.keys = append(store.keys, plane.opts.key(kubePods, i, i%3))
	}
	want := slices.Clone(store.keys[:100])
	if err := plane.shrink(t.Context(), store, kubePods, 100); err != nil || !slices.Equal(store.keys, want) || len(plane.objects[kubePods]) != 100 {
		t.Errorf("%d keys and %d objects are left: %v", len(store.keys), len(plane.objects[kubePods]), err)
	}
}

// etcd's gRPC proxy returns a denial as clientv3 converted it, which has no gRPC code.
func TestDialAcceptsDenialThroughProxy(t *testing.T) {
	proxy := &refusingStore{readErr: rpctypes.ErrPermissionDenied}
	target := Target{Endpoints: []string{proxy.start(t)}}
	conns, err := target.Dial(t.Context(), 1)
	if err != nil {
		t.Fatal(err)
	}
	CloseAll(conns)
}
