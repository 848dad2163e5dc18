package bench

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
)

// fault is what a faultyStore does wrong.
type fault string

const (
	faultNone        fault = "none"
	faultLoses       fault = "loses an event"
	faultRepeats     fault = "repeats an event"
	faultSwaps       fault = "swaps two events"
	faultStalls      fault = "stops delivering"
	faultMisroutes   fault = "ignores the ranges of watches"
	faultForgets     fault = "forgets a lease"
	faultKeepsKey    fault = "keeps the key of a lease"
	faultExpiresSoon fault = "expires leases early"
	faultMiscounts   fault = "miscounts the remaining keys"

	faultRevision = 5 // where the faults of events happen
	listedKeys    = 30
)

// faultyStore is just enough of a store for the workloads. Its leases are due at once, and expire with their first put.
type faultyStore struct {
	pb.UnimplementedKVServer
	pb.UnimplementedLeaseServer
	pb.UnimplementedWatchServer
	fault fault
	keys  Keys

	mu       sync.Mutex
	revision int64
	leased   map[int64][]byte
	watches  []faultyWatch
	withheld *mvccpb.Event
	prevKV   bool // a watch asked for it
}

type faultyWatch struct {
	*pb.WatchCreateRequest
	stream pb.Watch_WatchServer
}

func startFaultyStore(t *testing.T, f fault) (*faultyStore, Target) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	store := &faultyStore{fault: f, keys: Keys{Prefix: "/a/", Size: 8, Space: listedKeys}, leased: map[int64][]byte{}}
	s := grpc.NewServer()
	pb.RegisterKVServer(s, store)
	pb.RegisterLeaseServer(s, store)
	pb.RegisterWatchServer(s, store)
	var served sync.WaitGroup
	served.Go(func() { _ = s.Serve(l) }) // ends with Stop
	t.Cleanup(func() { s.Stop(); served.Wait() })
	return store, Target{Endpoints: []string{l.Addr().String()}}
}

func (s *faultyStore) Watch(stream pb.Watch_WatchServer) error {
	for {
		req, err := stream.Recv()
		if err != nil {
			return err
		}
		s.mu.Lock()
		create := req.GetCreateRequest()
		if create != nil {
			s.watches = append(s.watches, faultyWatch{create, stream})
			s.prevKV = s.prevKV || create.PrevKv
		}
		err = stream.Send(&pb.WatchResponse{Header: &pb.ResponseHeader{Revision: s.revision}, Created: create != nil})
		s.mu.Unlock()
		if err != nil {
			return err
		}
	}
}

// writeLocked takes the next revision, and publishes its event.
func (s *faultyStore) writeLocked(kind mvccpb.Event_EventType, key, value []byte) *pb.ResponseHeader {
	s.revision++
	e := &mvccpb.Event{Type: kind, Kv: &mvccpb.KeyValue{Key: key, Value: value, ModRevision: s.revision}}
	events := []*mvccpb.Event{e}
	switch at := s.revision - faultRevision; {
	case s.fault == faultLoses && at == 0, s.fault == faultStalls && at >= 0:
		events = nil
	case s.fault == faultRepeats && (at == 0 || at == 1):
		events = append(events, e)
	case s.fault == faultSwaps && at == 0:
		s.withheld, events = e, nil
	case s.fault == faultSwaps && at == 1:
		events = append(events, s.withheld)
	}
	for _, w := range s.watches {
		covers := string(w.Key) <= string(key) && string(key) < string(w.RangeEnd) || s.fault == faultMisroutes
		if covers && len(events) > 0 && (kind == mvccpb.DELETE || len(w.Filters) == 0) {
			_ = w.stream.Send(&pb.WatchResponse{WatchId: w.WatchId, Events: events}) // the checks notice a failure
		}
	}
	return &pb.ResponseHeader{Revision: s.revision}
}

func (s *faultyStore) Put(_ context.Context, r *pb.PutRequest) (*pb.PutResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.fault == faultForgets {
		return nil, rpctypes.ErrGRPCLeaseNotFound
	}
	header := s.writeLocked(mvccpb.PUT, r.Key, r.Value)
	if r.Lease != 0 && len(s.watches) > 0 {
		s.writeLocked(mvccpb.DELETE, r.Key, nil)
	}
	if r.Lease != 0 && s.fault == faultKeepsKey {
		s.leased[r.Lease] = r.Key
	}
	return &pb.PutResponse{Header: header}, nil
}

func (s *faultyStore) Txn(_ context.Context, r *pb.TxnRequest) (*pb.TxnResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	put := r.Success[0].GetRequestPut()
	return &pb.TxnResponse{Succeeded: true, Header: s.writeLocked(mvccpb.PUT, put.Key, put.Value)}, nil
}

func (s *faultyStore) Range(_ context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	resp := &pb.RangeResponse{Header: &pb.ResponseHeader{Revision: s.revision}}
	for _, key := range s.leased {
		resp.Kvs = append(resp.Kvs, &mvccpb.KeyValue{Key: key})
	}
	for n := int64(0); r.Limit > 0 && n < s.keys.Space; n++ {
		key := s.keys.Key(n)
		if key < string(r.Key) {
			continue
		}
		resp.Count++
		resp.More = resp.Count > r.Limit
		if !resp.More {
			resp.Kvs = append(resp.Kvs, &mvccpb.KeyValue{Key: []byte(key)})
		}
	}
	if s.fault == faultMiscounts {
		resp.Count = int64(len(resp.Kvs))
	}
	return resp, nil
}

func (s *faultyStore) LeaseGrant(context.Context, *pb.LeaseGrantRequest) (*pb.LeaseGrantResponse, error) {
	resp := &pb.LeaseGrantResponse{ID: 1}
	if s.fault == faultForgets || s.fault == faultExpiresSoon {
		resp.TTL = 3600
	}
	return resp, nil
}

func (s *faultyStore) LeaseRevoke(context.Context, *pb.LeaseRevokeRequest) (*pb.LeaseRevokeResponse, error) {
	return &pb.LeaseRevokeResponse{}, nil
}

// expectViolation wants no error if want is empty.
func expectViolation(t *testing.T, err error, want string) {
	t.Helper()
	if want == "" && err != nil || want != "" && (!errors.Is(err, ErrCheckFailed) || !strings.Contains(err.Error(), want)) {
		t.Errorf("got %v, want %q", err, want)
	}
}

// timeoutFor is short only where a check has to wait it out.
func timeoutFor(f fault) time.Duration {
	if f == faultStalls {
		return time.Second
	}
	return time.Minute
}

func TestWorkloadsNoticeFaults(t *testing.T) {
	for _, tc := range []struct {
		name     string
		workload Workload
		fault    fault
		want     string
	}{
		{"quiet", QuietWatches(4), faultNone, ""},
		{"quiet", QuietWatches(4), faultMisroutes, "no write explains"},
		{"narrow", NarrowWatches(7), faultNone, ""},
		{"narrow", NarrowWatches(7), faultMisroutes, "no write explains"},
		{"wide", WideWatches(3), faultNone, ""},
		{"wide", WideWatches(3), faultLoses, "lost the write at revision 5"},
		{"wide", WideWatches(3), faultRepeats, "revision 5 after it had reached 5"},
		{"wide", WideWatches(3), faultSwaps, "revision 5 after it had reached 6"},
		{"revoke", RevokedLeases(), faultNone, ""},
		{"revoke", RevokedLeases(), faultForgets, "was not found"},
		{"revoke", RevokedLeases(), faultKeepsKey, "outlived its lease"},
		{"expire", ExpiringLeases(), faultNone, ""},
		{"expire", ExpiringLeases(), faultExpiresSoon, "early"},
		{"expire", ExpiringLeases(), faultRepeats, "delivered twice"},
		{"expire", ExpiringLeases(), faultStalls, "was not deleted"},
		{"expire", ExpiringLeases(), faultKeepsKey, "outlived its lease"},
		{"list", PagedLists(), faultNone, ""},
		{"list", PagedLists(), faultMiscounts, "has 8 of 8 keys"},
	} {
		t.Run(tc.name+": "+string(tc.fault), func(t *testing.T) {
			t.Parallel()
			store, target := startFaultyStore(t, tc.fault)
			load := Load{Name: tc.name, Workload: tc.workload, Keys: store.keys, RangeKeys: 1, Page: 8}
			_, err := Run(t.Context(), target, load, Options{Clients: 4, Connections: 2, Count: 20, Timeout: timeoutFor(tc.fault), Seed: 1}, Observer{})
			expectViolation(t, err, tc.want)
		})
	}
}

func TestPutsWaitForStalledWatches(t *testing.T) {
	t.Parallel()
	store, target := startFaultyStore(t, faultStalls)
	load := Load{Name: "wide", Workload: WideWatches(1), Keys: store.keys, RangeKeys: 1}
	rep, err := Run(t.Context(), target, load, Options{Clients: 1, Connections: 1, Count: faultRevision + 2, Timeout: timeoutFor(faultStalls)}, Observer{})
	expectViolation(t, err, "stalled at revision 4")
	if n := rep.Kind("wide").Count; n != faultRevision+1 {
		t.Errorf("%d puts counted, want two more than the events", n)
	}
}

func TestKubernetesRunNoticesFaults(t *testing.T) {
	for f, want := range map[fault]string{faultNone: "", faultLoses: "lost the write", faultRepeats: "after it had reached"} {
		t.Run(string(f), func(t *testing.T) {
			t.Parallel()
			store, target := startFaultyStore(t, f)
			o := DefaultKubeOptions()
			o.Profile, o.Nodes, o.PodsPerNode, o.NoCompact, o.NoPrevKV, o.Timeout = LargePodsProfile, 4, 1, true, true, time.Minute
			plane, err := NewControlPlane(target, o)
			if err != nil {
				t.Fatal(err)
			}
			pastFault := func() (bool, error) {
				store.mu.Lock()
				defer store.mu.Unlock()
				return store.revision > faultRevision, nil
			}
			_, err = plane.Measure(t.Context(), KubeRun{Clients: 2, WarmUp: 50 * time.Millisecond, Duration: time.Millisecond}, Observer{Warm: pastFault})
			expectViolation(t, err, want)
			store.mu.Lock()
			defer store.mu.Unlock()
			if len(store.watches) != largePodWatchers || store.prevKV {
				t.Errorf("%d watches; with prev_kv: %t", len(store.watches), store.prevKV)
			}
		})
	}
}

func TestProgressMustNotPassAnEvent(t *testing.T) {
	l := &ledger{name: "watch", verdict: &verdict{}}
	l.receive(&pb.WatchResponse{Header: &pb.ResponseHeader{Revision: 9}})
	l.receive(&pb.WatchResponse{Events: []*mvccpb.Event{{Kv: &mvccpb.KeyValue{ModRevision: 9}}}})
	expectViolation(t, l.verdict.err(), "revision 9 after it had reached 9")
}
