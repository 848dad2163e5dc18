package regionclient

import (
	"context"
	"errors"
	"slices"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/pd/pdpb"
	"braid/raftstore/raftid"
	"braid/raftstore/rpcid"
	"braid/region/regionpb"
)

const self, epoch = 9, 5

type (
	stores   = []raftid.StoreID
	refusals = map[raftid.StoreID]error
)

// fake is the local replica and the network. A store succeeds unless it has a refusal.
type fake struct {
	Local
	leader, down raftid.StoreID
	epoch        uint64
	refusals     refusals
	called       stores // self stands for a read that waits for the local replica
}

func (f *fake) Leader(pdpb.RegionID) (raftid.StoreID, bool) { return f.leader, false }
func (f *fake) Epoch(pdpb.RegionID) uint64                  { return f.epoch }
func (f *fake) Alive(store raftid.StoreID) bool             { return store != f.down }

func (f *fake) Read(_ context.Context, req *regionpb.ReadRequest) (*regionpb.ReadResponse, error) {
	f.called = append(f.called, self)
	return f.TryRead(req)
}

func (f *fake) TryRead(*regionpb.ReadRequest) (*regionpb.ReadResponse, error) {
	if f.epoch == 0 {
		return nil, notFound
	}
	return &regionpb.ReadResponse{}, f.refusals[self]
}

func (f *fake) Call(_ context.Context, _ <-chan struct{}, to raftid.StoreID, method uint8, _ []byte) ([]byte, error) {
	f.called = append(f.called, to)
	if method == rpcid.Read {
		return regionpb.AppendReadResponse(nil, &regionpb.ReadResponse{}, f.refusals[to]), nil
	}
	return regionpb.AppendWriteResponse(nil, &pb.TxnResponse{}, f.refusals[to])
}

// region has a learner on store 4, voters on 1 to 3, and a local peer if a role is given.
func region(local ...pdpb.Role) pdpb.Descriptor {
	d := pdpb.Descriptor{ID: 2, Epoch: epoch, Peers: []pdpb.Peer{{Store: 4, Role: pdpb.Learner}, {Store: 1}, {Store: 2}, {Store: 3}}}
	for _, role := range local {
		d.Peers = append(d.Peers, pdpb.Peer{Store: self, Role: role})
	}
	return d
}

var (
	notFound = regionpb.ErrorOf(regionpb.RegionNotFound)
	stopped  = regionpb.ErrorOf(regionpb.Stopped)
)

func redirect(to raftid.StoreID) error { return &regionpb.Error{Code: regionpb.NotLeader, Leader: to} }

func atEpoch(epoch uint64) error {
	return &regionpb.Error{Code: regionpb.EpochMismatch, Descriptor: &pdpb.Descriptor{ID: 2, Epoch: epoch}}
}

func TestWriteFindsLeader(t *testing.T) {
	for _, tc := range []struct {
		name   string
		region pdpb.Descriptor
		fake   fake
		want   stores // of three writes
	}{
		{"hint", region(), fake{refusals: refusals{1: redirect(3)}}, stores{1, 3, 3}},
		{"no hint", region(), fake{refusals: refusals{1: redirect(0)}}, stores{1, 2, 2}},
		{"hint at a removed store", region(), fake{refusals: refusals{1: redirect(7)}}, stores{1, 2, 2}},
		{"hint at a dead store", region(), fake{down: 2, refusals: refusals{1: redirect(2)}}, stores{1, 3, 3}},
		{"hint at a learner that was just promoted", region(), fake{refusals: refusals{1: redirect(4)}}, stores{1, 4, 4}},
		{"replicas are gone", region(), fake{refusals: refusals{1: notFound, 2: stopped}}, stores{1, 2, 3}},
		{"replica is behind", region(), fake{refusals: refusals{1: atEpoch(epoch - 1)}}, stores{1, 2, 2}},
		{"directory is behind", region(), fake{refusals: refusals{1: atEpoch(epoch + 1)}}, stores{1, 1, 1}},
		{"local voter awaits an election", region(pdpb.Voter), fake{epoch: epoch}, nil},
		{"local voter is behind", region(pdpb.Voter), fake{epoch: epoch - 1}, stores{1, 1, 1}},
		{"local voter knows a removed leader", region(pdpb.Voter), fake{epoch: epoch - 1, leader: 7}, stores{1, 1, 1}},
		{"local learner knows the leader", region(pdpb.Learner), fake{epoch: epoch, leader: 3}, stores{3, 3, 3}},
		{"local learner has no state", region(pdpb.Learner), fake{}, stores{1, 1, 1}},
		{"local replica was removed", region(), fake{epoch: epoch - 1, leader: 3}, stores{1, 1, 1}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			f := &tc.fake
			c := New(Config{Self: self, Local: f, Network: f})
			for i := range 3 {
				want := redirect(0)
				if tc.want != nil {
					want = f.refusals[tc.want[i]]
				}
				if _, err := c.Write(t.Context(), nil, tc.region, &regionpb.WriteRequest{Txn: &pb.TxnRequest{}}); !errors.Is(err, want) {
					t.Errorf("write %d: %v, want %v", i, err, want)
				}
			}
			if !slices.Equal(f.called, tc.want) {
				t.Errorf("wrote to %v, want %v", f.called, tc.want)
			}
		})
	}
}

func TestReadFindsReplica(t *testing.T) {
	behind, compacted := regionpb.ErrorOf(regionpb.NotComplete), regionpb.ErrorOf(regionpb.Compacted)
	damaged := errors.New("engine failure")
	for _, tc := range []struct {
		name   string
		region pdpb.Descriptor
		fake   fake
		want   stores
		err    error
	}{
		{"local voter", region(pdpb.Voter), fake{epoch: epoch}, stores{self}, nil},
		{"local voter is removed meanwhile", region(pdpb.Voter), fake{epoch: epoch, refusals: refusals{self: stopped}}, stores{self, 1}, nil},
		{"local voter has no state", region(pdpb.Voter), fake{}, stores{1}, nil},
		{"local learner is complete", region(pdpb.Learner), fake{epoch: epoch}, nil, nil},
		{"local learner is behind", region(pdpb.Learner), fake{epoch: epoch, refusals: refusals{self: behind}}, stores{1}, nil},
		{"remote learner comes last", region(), fake{down: 2, refusals: refusals{1: stopped, 3: notFound}}, stores{1, 3, 4}, nil},
		{"revision of another replica", region(), fake{refusals: refusals{1: regionpb.ErrorOf(regionpb.FutureRevision)}}, stores{1, 2}, nil},
		{"compacted is final", region(), fake{refusals: refusals{1: compacted}}, stores{1}, compacted},
		{"local failure is reported", region(pdpb.Voter), fake{epoch: epoch, refusals: refusals{self: damaged}}, stores{self}, damaged},
	} {
		t.Run(tc.name, func(t *testing.T) {
			f := &tc.fake
			_, err := New(Config{Self: self, Local: f, Network: f}).Read(t.Context(), tc.region, &regionpb.ReadRequest{})
			if !errors.Is(err, tc.err) || !slices.Equal(f.called, tc.want) {
				t.Errorf("read from %v: %v, want %v: %v", f.called, err, tc.want, tc.err)
			}
		})
	}
}
