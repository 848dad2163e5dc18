package pd

import (
	"errors"
	"slices"
	"testing"

	"braid/internal/raftid"
	"braid/pd/order"
	"braid/pd/pdpb"
	"braid/pd/placement"
	"braid/region/regionpb"
)

// singleGroup connects SingleClients; its leader applies commands at once.
type singleGroup struct {
	clients map[raftid.StoreID]*SingleClient
	leader  raftid.StoreID
	called  []raftid.StoreID
}

func (g *singleGroup) Call(to raftid.StoreID, _ order.Method, payload []byte, done func([]byte, error)) {
	g.called = append(g.called, to)
	g.clients[to].Serve(payload, done)
}

type singleMember struct {
	*singleGroup
	id raftid.StoreID
}

func (singleMember) Applied() regionpb.Position { return regionpb.Position{} }

func (m singleMember) ProposeMeta(payload []byte, done func(error)) {
	if m.id != m.leader {
		done(&regionpb.Error{Code: regionpb.NotLeader, Leader: m.leader})
		return
	}
	m.clients[m.id].Machine().ApplyMeta(1, 1, payload)
	done(nil)
}

func TestSingleClientWithoutReplica(t *testing.T) {
	const joiner = 3
	b := &Bootstrap{Mode: pdpb.SingleGroup, Stores: []pdpb.Store{{ID: 1}, {ID: 2}}}
	b.Regions = placement.InitialRegions(b.Stores, nil, 2)
	g := &singleGroup{clients: map[raftid.StoreID]*SingleClient{}, leader: 1}
	for id := raftid.StoreID(1); id <= joiner; id++ {
		cfg := SingleClientConfig{
			Store: id, Net: g, OnDirectory: func() {}, Replica: func() SingleReplica { return nil },
			Cluster: func() *pdpb.Cluster { return &pdpb.Cluster{PD: b.Regions[0]} },
		}
		if id != joiner {
			cfg.Bootstrap, cfg.Replica = b, func() SingleReplica { return singleMember{g, id} }
		}
		g.clients[id] = NewSingleClient(cfg)
		if err := g.clients[id].Machine().LoadState(nil, nil); err != nil {
			t.Fatal(err)
		}
	}
	if d := g.clients[joiner].Directory(); d != nil {
		t.Errorf("a joiner invented a directory: %v", d)
	}
	propose := func(e order.Event) error {
		err := errors.New("no response")
		g.clients[joiner].ProposeFunc(e, func(_ order.EventResult, e error) { err = e })
		return err
	}
	if err := propose(order.Event{Kind: order.EventRaiseFence}); err != nil || !slices.Equal(g.called, []raftid.StoreID{2, 1}) {
		t.Errorf("through a follower: %v, called %v", err, g.called)
	}
	if err := propose(order.Event{Kind: order.EventCompact, Rev: 9}); !errors.Is(err, order.ErrFutureRevision) {
		t.Errorf("a refused event: %v", err)
	}
	g.leader = 0
	if err := propose(allocID); !errors.Is(err, regionpb.ErrorOf(regionpb.NotLeader)) {
		t.Errorf("without a leader: %v", err)
	}
	if c := g.clients[1]; c.Machine().LoadState(nil, nil) != nil || c.Directory().Fence != 1 {
		t.Errorf("a replica that started without state took the directory back to %v", c.Directory())
	}
}
