package regionclient

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"

	"braid/internal/raftid"
	"braid/internal/rpcid"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region/regionpb"
)

// With this self, reads of ranges prefer stores 1, 2 and 3 in that order.
const self, epoch = 8, 5

type (
	stores   = []raftid.StoreID
	refusals = map[raftid.StoreID]error
)

// fake is the local replica and the network. A store succeeds unless it has a refusal.
type fake struct {
	Local
	leader, down, hung raftid.StoreID
	epoch              uint64
	refusals           refusals
	delay              time.Duration
	called             stores // self stands for a read that waits for the local replica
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

func (f *fake) Call(_ context.Context, expired <-chan struct{}, to raftid.StoreID, method uint8, payload []byte) ([]byte, error) {
	f.called = append(f.called, to)
	time.Sleep(f.delay)
	if to == f.hung {
		<-expired
		return nil, context.DeadlineExceeded
	}
	if method == rpcid.ReadBatch {
		return f.readTwo(to, payload)
	}
	if method == rpcid.Read {
		return regionpb.AppendReadResponse(nil, &regionpb.ReadResponse{}, f.refusals[to]), nil
	}
	return regionpb.AppendWriteResponse(nil, &pb.TxnResponse{}, f.refusals[to])
}

// readTwo answers the first two reads of a batch, with their limits as counts.
func (f *fake) readTwo(store raftid.StoreID, payload []byte) ([]byte, error) {
	items, err := regionpb.DecodeBatch(payload)
	if err = errors.Join(err, f.refusals[store]); err != nil {
		return nil, err
	}
	items = items[:min(len(items), 2)]
	for i := range items {
		req, err := regionpb.DecodeReadRequest(items[i])
		items[i] = regionpb.AppendReadResponse(nil, &regionpb.ReadResponse{Count: req.Limit}, err)
	}
	return regionpb.EncodeBatch(items)
}

func (f *fake) client() *Client {
	return New(Config{Self: self, Local: f, Network: f, Logger: zap.NewNop(), Regions: func() []pdpb.Descriptor { return []pdpb.Descriptor{region()} }})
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
			c := f.client()
			for i := range 3 {
				want := redirect(0)
				if tc.want != nil {
					want = f.refusals[tc.want[i]]
				}
				if _, err := c.Write(t.Context(), tc.region, &regionpb.WriteRequest{Txn: &pb.TxnRequest{}}); !errors.Is(err, want) {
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
		{"local voter", region(pdpb.Voter), fake{epoch: epoch}, nil, nil},
		{"local voter is removed meanwhile", region(pdpb.Voter), fake{epoch: epoch, refusals: refusals{self: stopped}}, stores{1}, nil},
		{"local voter has no state", region(pdpb.Voter), fake{}, stores{1}, nil},
		{"local learner is complete", region(pdpb.Learner), fake{epoch: epoch}, nil, nil},
		{"local learner is behind", region(pdpb.Learner), fake{epoch: epoch, refusals: refusals{self: behind}}, stores{1}, nil},
		{"remote learner comes last", region(), fake{down: 2, refusals: refusals{1: stopped, 3: notFound}}, stores{1, 3, 4}, nil},
		{"revision of another replica", region(), fake{refusals: refusals{1: regionpb.ErrorOf(regionpb.FutureRevision)}}, stores{1, 3}, nil},
		{"compacted is final", region(), fake{refusals: refusals{1: compacted}}, stores{1}, compacted},
		{"local failure is reported", region(pdpb.Voter), fake{epoch: epoch, refusals: refusals{self: damaged}}, nil, damaged},
	} {
		t.Run(tc.name, func(t *testing.T) {
			f := &tc.fake
			_, err := f.client().Read(t.Context(), tc.region, &regionpb.ReadRequest{Span: mvcc.Key([]byte("k"))})
			if !errors.Is(err, tc.err) || !slices.Equal(f.called, tc.want) {
				t.Errorf("read from %v: %v, want %v: %v", f.called, err, tc.want, tc.err)
			}
		})
	}
}

func TestSlowRedirectGoesToTheRouter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fake{refusals: refusals{1: redirect(3)}, delay: 3 * time.Second}
		_, err := f.client().Write(t.Context(), region(), &regionpb.WriteRequest{Txn: &pb.TxnRequest{}})
		if re, ok := errors.AsType[*regionpb.Error](err); !ok || re.Code != regionpb.NotLeader || len(f.called) != 1 {
			t.Errorf("got %v after calls to %v", err, f.called)
		}
	})
}

func TestWriteFollowsOneRedirect(t *testing.T) {
	f := &fake{refusals: refusals{1: redirect(3), 3: redirect(2)}}
	c := f.client()
	for _, want := range []error{redirect(2), nil} {
		if _, err := c.Write(t.Context(), region(), &regionpb.WriteRequest{Txn: &pb.TxnRequest{}}); !errors.Is(err, want) {
			t.Errorf("got %v, want %v", err, want)
		}
	}
	if !slices.Equal(f.called, stores{1, 3, 2}) {
		t.Errorf("wrote to %v", f.called)
	}
}

func TestHintsOfVanishedRegionsAreDeleted(t *testing.T) {
	c, d := new(fake).client(), region()
	for id := range pdpb.RegionID(100) {
		c.Learn(id, 3)
	}
	hints := 0
	for range c.hints.Range {
		hints++
	}
	if leader, _ := c.Leader(&d); hints > 3 || leader != 3 {
		t.Errorf("%d hints, leader %v", hints, leader)
	}
}

func TestReadsAreSpreadAndAvoidSlowStores(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fake{hung: 2}
		c := f.client()
		read := func() (calls [5]int) {
			f.called = nil
			for range 240 * readsPerSeed {
				if _, err := c.Read(t.Context(), region(), &regionpb.ReadRequest{Span: mvcc.Key([]byte("hot"))}); err != nil {
					t.Fatal(err)
				}
			}
			for _, store := range f.called {
				calls[store]++
			}
			return calls
		}
		if calls := read(); calls[2] != 1 || min(calls[1], calls[3]) < 90*readsPerSeed {
			t.Errorf("calls by store while store 2 hangs: %v", calls)
		}
		f.hung = 0
		time.Sleep(2 * avoidSlowFor)
		if calls := read(); slices.Min(calls[1:4]) < 60*readsPerSeed || calls[4] > 0 {
			t.Errorf("calls by store: %v", calls)
		}
	})
}

func TestReadRemote(t *testing.T) {
	for _, refusal := range []error{nil, errors.New("unknown method")} {
		f := &fake{epoch: epoch, refusals: refusals{1: refusal}}
		var asked int64
		var got []int64
		for _, resp := range f.client().ReadRemote(t.Context(), []pdpb.Descriptor{region(), region(pdpb.Voter), region(), region()}, func(int) *regionpb.ReadRequest {
			asked++
			return &regionpb.ReadRequest{Limit: asked}
		}) {
			if got = append(got, -1); resp != nil {
				got[len(got)-1] = resp.Count
			}
		}
		want, calls := []int64{1, -1, 2, 3}, 2
		if refusal != nil {
			want, calls = []int64{-1, -1, -1, -1}, 1
		}
		if !slices.Equal(got, want) || len(f.called) != calls {
			t.Errorf("counts %v in %d calls, want %v in %d", got, len(f.called), want, calls)
		}
	}
}
