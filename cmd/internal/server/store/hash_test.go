package store

import (
	"context"
	"fmt"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/mvcc"
	"braid/mvcc/engine"
	"braid/pd/pdpb"
	"braid/region/host"
	"braid/region/regionpb"
)

// countedHashState counts the versions that a hash reads.
type countedHashState struct {
	*engine.Snapshot
	reads *int
}

func (s countedHashState) count(fn func(*mvcc.HashRecord) error) func(*mvcc.HashRecord) error {
	return func(r *mvcc.HashRecord) error {
		*s.reads++
		return fn(r)
	}
}

func (s countedHashState) HashSelected(ctx context.Context, selected func([]byte) bool, from mvcc.EventID, at, floor mvcc.Revision, fn func(*mvcc.HashRecord) error) error {
	return s.Snapshot.HashSelected(ctx, selected, from, at, floor, s.count(fn))
}

func TestHashPageReadsOnlyItsOwnVersions(t *testing.T) {
	f := start(t, pdpb.MultiGroup)
	f.put("a") // waits for a leader
	left, _, err := f.Split(f.ctx, []byte("80"))
	f.check(err)
	txn := &pb.TxnRequest{}
	for i := range 100 {
		txn.Success = append(txn.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: fmt.Appendf(nil, "%02d", i)}}})
	}
	resp, err := f.router.Txn(f.ctx, txn)
	f.check(err)
	point, err := f.cfg.Oracle.ReadPoint(f.ctx)
	f.check(err)

	reads, rev := 0, mvcc.Revision(resp.Header.Revision)
	server := host.Server{Host: f.cfg.Host, Pin: func() (host.HashState, error) {
		s, err := f.cfg.Engine.Snapshot()
		return countedHashState{s, &reads}, err
	}}
	epoch := f.cfg.Host.Served(left.ID).Descriptor().Epoch
	view, err := server.PinHash(f.ctx, &regionpb.HashRequest{Regions: []regionpb.RegionEpoch{{ID: left.ID, Epoch: epoch}},
		Cut: point.Cut, At: rev, AfterRev: rev, AfterSub: 74})
	f.check(err)
	var subs []int64
	f.check(view.Walk(f.ctx, true, func(r regionpb.HashRecord) bool {
		subs = append(subs, r.Sub)
		return true
	}))
	f.check(view.Close())
	if fmt.Sprint(subs) != "[75 76 77 78 79]" || reads > len(subs)+1 {
		t.Errorf("read %d versions for the positions %v", reads, subs)
	}
}
