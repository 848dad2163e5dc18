package node

import (
	"context"

	"braid/cmd/internal/peercall"
	"braid/pd/pdpb"
	"braid/raftstore/raftid"
	"braid/raftstore/rpcid"
	"braid/raftstore/transport"
	"braid/region/host"
	"braid/router/regionclient"
)

// stores connects the region client and the region server to the transport.
type stores struct {
	*regionclient.Client
	server *host.Server
	node   *Node
}

func newStores(n *Node) *stores {
	s := &stores{node: n}
	s.server = &host.Server{Host: n.regions.Host, Pool: host.NewPool(), Memory: n.readMemory(), Pin: func() (host.HashState, error) { return n.engine.Snapshot() }}
	s.Client = regionclient.New(regionclient.Config{
		Self: n.self, Local: s.server, Network: regionNetwork{n.net}, LockTime: lockTime(n.requestTimeout()), Logger: n.log, Level: n.formatLevel,
		ElectionTimeout: downAfter(n.cfg),
		Go:              n.tasks.Go,
		Regions:         func() []pdpb.Descriptor { return n.oracle.Regions() },
	})
	n.onClose(func(context.Context) error { s.server.Pool.Close(); return nil })
	return s
}

// register routes other stores' requests to the local replicas.
func (s *stores) register() {
	n := s.node
	for method, handler := range s.server.Handlers() {
		n.net.HandleCall(transport.Method(method), handler)
	}
	n.net.OnDown(s.server.StoreDown)
	n.net.HandleCall(rpcid.Leases, n.serveLeases)
	n.net.HandleCall(rpcid.LeaseTimers, n.serveLeaseTimers)
	n.registerWatches()
}

// regionNetwork implements regionclient.Network.
type regionNetwork struct{ *transport.Transport }

func (t regionNetwork) Call(ctx context.Context, expired <-chan struct{}, to raftid.StoreID, method uint8, payload []byte) ([]byte, error) {
	data, err := t.CallUntil(ctx, expired, to, transport.Method(method), payload)
	return data, peercall.RouterError(err)
}

// call calls another store and reports errors as router.Stores does.
func (s *stores) call(ctx context.Context, to raftid.StoreID, m transport.Method, payload []byte) ([]byte, error) {
	data, err := s.node.net.Call(ctx, to, m, payload)
	return data, peercall.RouterError(err)
}

// serve runs the handler of another store's request; see host.Pool.Heavy.
func (s *stores) serve(h host.BlockingHandler) { s.server.Pool.Heavy(s.node.tasks.Context(), h) }

// split splits the region that holds key; see regionclient.Client.Split.
func (n *Node) split(ctx context.Context, key []byte) (pdpb.Descriptor, pdpb.RegionID, error) {
	if !n.oracle.MultiGroup() {
		return pdpb.Descriptor{}, 0, errOneRegion
	}
	d, child, err := n.stores.Split(ctx, n.regions.order, key, false)
	return d, child, orderError(err)
}
