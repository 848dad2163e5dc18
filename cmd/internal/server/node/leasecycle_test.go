package node

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/internal/raftid"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region/regionpb"
	"braid/router"
	"braid/router/regionclient"
)

// callCounter counts a router's calls to regions by kind.
type callCounter struct {
	*regionclient.Client
	// oldRecord and oldKeys make the leader of that region respond as one of 0.6 does.
	oldRecord, oldKeys bool

	mu    sync.Mutex
	calls map[string]int
}

func (s *callCounter) count(kind string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.calls[kind]++
}

// take returns the calls since the last time.
func (s *callCounter) take() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	text := strings.TrimPrefix(fmt.Sprint(s.calls), "map")
	clear(s.calls)
	return text
}

func (s *callCounter) Write(ctx context.Context, d pdpb.Descriptor, req *regionpb.WriteRequest) (*pb.TxnResponse, error) {
	s.count("write")
	resp, err := s.Client.Write(ctx, d, req)
	if re, ok := errors.AsType[*regionpb.Error](err); ok && s.oldRecord {
		re.Record = nil
	}
	return resp, err
}

func (s *callCounter) Read(ctx context.Context, d pdpb.Descriptor, req *regionpb.ReadRequest) (*regionpb.ReadResponse, error) {
	s.count("read")
	return s.Client.Read(ctx, d, req)
}

func (s *callCounter) Lock(ctx context.Context, d pdpb.Descriptor, req *regionpb.LockRequest) (regionpb.LockGrant, error) {
	s.count("lock")
	return s.Client.Lock(ctx, d, req)
}

func (s *callCounter) PrepareDirect(ctx context.Context, store raftid.StoreID, req *regionpb.DirectRequest, reply func(mvcc.Revision, error)) {
	s.count("direct")
	if s.oldKeys {
		reply(0, regionpb.ErrCorrupt)
		return
	}
	s.Client.PrepareDirect(ctx, store, req, reply)
}

func TestCallsOfAShortLivedLease(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, splitAt("d", "h", "m"))
	c.start(c.nodes...)
	n, ctx := c.nodes[0], within(t)
	for _, key := range []string{"a", "e", "i", "z"} {
		n.put(key, "") // so that every region has a leader
	}
	var id int64
	for _, tc := range []struct {
		name               string
		keys               []string // the record is in the region of z
		oldRecord, oldKeys bool
		revoke             string
	}{
		{name: "beside the record", keys: []string{"z1"}, revoke: "[write:1]"},
		{name: "in one other region", keys: []string{"e2", "e1"}, revoke: "[direct:1 write:1]"},
		{name: "in two other regions", keys: []string{"i1", "e1"}, revoke: "[lock:3 write:1]"},
		{name: "in both regions", keys: []string{"z1", "e1"}, revoke: "[direct:1 lock:2 write:1]"},
		{name: "record on 0.6", keys: []string{"e1"}, oldRecord: true, revoke: "[lock:2 read:1 write:1]"},
		{name: "keys on 0.6", keys: []string{"e1"}, oldKeys: true, revoke: "[direct:1 lock:2 write:1]"},
	} {
		for id++; regionpb.LeasePlace(id)[0] < 'm'; {
			id++
		}
		calls := &callCounter{Client: n.n.store.Client, oldRecord: tc.oldRecord, oldKeys: tc.oldKeys, calls: map[string]int{}}
		r := router.New(n.n.oracle, calls, router.Options{RequestTimeout: patience})
		mustDo[mvcc.Revision](t)(r.LeaseGrant(ctx, id, 600))
		var last int64
		for _, key := range tc.keys {
			put := &pb.TxnRequest{Success: []*pb.RequestOp{opPutLeased(key, id)}}
			last = mustDo[*pb.TxnResponse](t)(r.Txn(ctx, put)).Header.Revision
		}
		calls.take()
		rev := mustDo[mvcc.Revision](t)(r.LeaseRevoke(ctx, id))
		// A refused direct attempt may still hold a lock, which costs a further round of them.
		got := calls.take()
		if fallback := strings.HasPrefix(tc.revoke, "[direct:1 lock"); got != tc.revoke && !(fallback && got == "[direct:1 lock:4 write:1]") {
			t.Errorf("%s: revoked by %s, want %s", tc.name, got, tc.revoke)
		}
		if int64(rev) != last+1 {
			t.Errorf("%s: revoked at revision %d after a put at %d", tc.name, rev, last)
		}
		for _, key := range tc.keys {
			if kvs := mustDo[*pb.RangeResponse](t)(n.kv.Range(ctx, &pb.RangeRequest{Key: []byte(key)})).Kvs; len(kvs) > 0 {
				t.Errorf("%s: %s outlives its lease", tc.name, key)
			}
			_, err := r.Txn(ctx, &pb.TxnRequest{Success: []*pb.RequestOp{opPutLeased(key, id)}})
			if !errors.Is(err, regionpb.ErrorOf(regionpb.LeaseNotFound)) {
				t.Errorf("%s: a put of %s with the revoked lease: %v", tc.name, key, err)
			}
		}
	}
}
