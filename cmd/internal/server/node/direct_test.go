package node

import (
	"context"
	"errors"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"braid/internal/raftid"
	"braid/mvcc"
	"braid/region/regionpb"
	"braid/router"
	"braid/router/regionclient"
)

// directSpy counts direct calls, and can lose their responses.
type directSpy struct {
	*regionclient.Client
	calls int
	lose  bool
}

func (s *directSpy) PrepareDirect(ctx context.Context, store raftid.StoreID, req *regionpb.DirectRequest, reply func(mvcc.Revision, error)) {
	s.calls++
	s.Client.PrepareDirect(ctx, store, req, func(rev mvcc.Revision, err error) {
		if s.lose {
			rev, err = 0, errors.New("lost")
		}
		reply(rev, err)
	})
}

func TestDirectTransactions(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, splitAt("d", "m"))
	c.start(c.nodes...)
	n, ctx := c.nodes[0], within(t)
	n.put("a", "0")
	n.put("e", "0")
	last := n.put("z", "0")
	is := func(key, value string) *pb.Compare {
		return &pb.Compare{Key: []byte(key), Target: pb.Compare_VALUE, TargetUnion: &pb.Compare_Value{Value: []byte(value)}}
	}
	for _, tc := range []struct {
		name     string
		compares []*pb.Compare
		lose     bool
		calls    int
		value    string
		want     string // the values of a, e and z
	}{
		{"no compares", nil, false, 1, "1", "101"},
		{"compares hold", []*pb.Compare{is("a", "1"), is("e", "0")}, false, 1, "2", "202"},
		{"one compare fails", []*pb.Compare{is("a", "2"), is("z", "1")}, false, 1, "3", "232"},
		{"response lost", nil, true, 1, "4", "434"},
	} {
		spy := &directSpy{Client: n.n.store.Client, lose: tc.lose}
		r := router.New(n.n.oracle, spy, router.Options{RequestTimeout: time.Minute})
		resp, err := r.Txn(ctx, &pb.TxnRequest{Compare: tc.compares,
			Success: []*pb.RequestOp{opPut("z", tc.value), opPut("a", tc.value)}, Failure: []*pb.RequestOp{opPut("e", tc.value)}})
		if last++; err != nil || resp.Header.Revision != last {
			t.Fatalf("%s: %v, %v, want revision %d", tc.name, resp, err, last)
		}
		if got := n.get("a") + n.get("e") + n.get("z"); got != tc.want || spy.calls != tc.calls {
			t.Errorf("%s: %s after %d direct calls, want %s after %d", tc.name, got, spy.calls, tc.want, tc.calls)
		}
	}

	req := &pb.TxnRequest{Success: []*pb.RequestOp{opPut("a", "5"), opPut("z", "5")}}
	req.Success[1].GetRequestPut().Lease = 77
	if _, err := n.kv.Txn(ctx, req); !errors.Is(err, rpctypes.ErrGRPCLeaseNotFound) {
		t.Errorf("with an unknown lease: %v", err)
	}
	req.Success[1].GetRequestPut().Lease = 0
	if _, err := pb.NewMaintenanceClient(n.conn).Alarm(ctx, &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, Alarm: pb.AlarmType_NOSPACE, MemberID: uint64(n.n.self)}); err != nil {
		t.Fatal(err)
	}
	if _, err := n.kv.Txn(ctx, req); !errors.Is(err, rpctypes.ErrGRPCNoSpace) {
		t.Errorf("with a NOSPACE alarm: %v", err)
	}
	if got := n.get("a") + n.get("z"); got != "44" {
		t.Errorf("refused transactions left %s", got)
	}
}
