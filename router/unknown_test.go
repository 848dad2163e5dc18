package router

import (
	"context"
	"errors"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/internal/raftid"
	"braid/pd/pdpb"
	"braid/region/regionpb"
)

// silentLeader is a region that has yet to register for any lease. The first write of one kind gets an error that leaves
// its outcome open.
type silentLeader struct {
	Oracle
	Stores
	kind regionpb.LeaseOp // 0 for a transaction
	err  error
	sent int // writes of that kind
}

func (s *silentLeader) Regions() []pdpb.Descriptor { return []pdpb.Descriptor{{ID: 1}} }

func (s *silentLeader) Attempt(context.Context, bool) (pdpb.AttemptID, error) { return 1, nil }

func (s *silentLeader) LeaderStore(*pdpb.Descriptor) raftid.StoreID { return 1 }

func (s *silentLeader) Write(_ context.Context, _ pdpb.Descriptor, req *regionpb.WriteRequest) (*pb.TxnResponse, error) {
	var kind regionpb.LeaseOp
	if req.Lease != nil {
		kind = req.Lease.Op
	}
	if (req.Txn != nil || kind == regionpb.LeaseAttach) && len(req.Tokens) == 0 {
		return nil, &regionpb.Error{Code: regionpb.LeaseNotRegistered, Token: regionpb.LeaseToken{Lease: 7}}
	}
	if kind == s.kind {
		s.sent++
		if s.sent == 1 {
			return nil, s.err
		}
	}
	return &pb.TxnResponse{Header: &pb.ResponseHeader{Revision: 2}}, nil
}

func TestOnlyRegistrationsAreRepeatedAfterUnknownOutcome(t *testing.T) {
	put := &regionpb.WriteRequest{Txn: &pb.TxnRequest{Success: []*pb.RequestOp{
		{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte("k"), Lease: 7}}},
	}}}
	command := func(op regionpb.LeaseOp) *regionpb.WriteRequest {
		return &regionpb.WriteRequest{Lease: &regionpb.LeaseCommand{Op: op, ID: 7}}
	}
	for name, c := range map[string]struct {
		write    *regionpb.WriteRequest
		lost     regionpb.LeaseOp
		repeated bool
	}{
		"a put's registration":         {put, regionpb.LeaseRegister, true},
		"a transaction's registration": {command(regionpb.LeaseAttach), regionpb.LeaseAttach, true},
		"the put itself":               {put, 0, false},
		"a grant":                      {command(regionpb.LeaseGrant), regionpb.LeaseGrant, false},
		"a revocation":                 {command(regionpb.LeaseRevoke), regionpb.LeaseRevoke, false},
	} {
		for _, cause := range []error{errors.New("connection lost"), regionpb.ErrorOf(regionpb.Unknown)} {
			s := &silentLeader{kind: c.lost, err: cause}
			r := New(s, s, Options{RetryMin: time.Microsecond})
			_, err := r.propose(t.Context(), new(*c.write))
			if c.repeated && (err != nil || s.sent != 2) || !c.repeated && (!errors.Is(err, cause) || s.sent != 1) {
				t.Errorf("%s, %v: sent %d times, with the result %v", name, cause, s.sent, err)
			}
		}
	}
}
