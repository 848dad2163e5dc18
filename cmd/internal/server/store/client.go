package store

import (
	"context"
	"errors"

	"braid/cmd/internal/rpc/oracle"
	"braid/cmd/internal/rpc/peercall"
	"braid/internal/raftid"
	"braid/pd/pdpb"
	"braid/raftstore/transport"
	"braid/region/host"
	"braid/router/regionclient"
)

// connect creates the region client and routes other stores' requests to the local replicas.
func (s *Store) connect() {
	c := s.cfg
	s.server = &host.Server{
		Host: c.Host, Pool: host.NewPool(), Pin: func() (host.HashState, error) { return c.Engine.Snapshot() },
		// Pages stay well below a peer's reply queue, which also carries the replies to writes.
		Memory: &host.ReadMemory{PeerBytes: c.Memory.Queue / 4, AfterSent: transport.AfterSent},
	}
	s.Client = regionclient.New(regionclient.Config{
		Self: c.Peers.Self, Local: s.server, Network: regionNetwork{c.Network}, LockTime: lockTime(c.RequestTimeout), Logger: c.Logger,
		ElectionTimeout: c.DownAfter, Go: c.Peers.Tasks.Go, Regions: c.Oracle.Regions, Avoid: c.Network.Avoid, CaughtUp: c.CaughtUp,
	})
	for method, handler := range s.server.Handlers() {
		c.Network.HandleCall(transport.Method(method), func(ctx context.Context, from raftid.StoreID, payload []byte, reply func([]byte, error)) {
			s.forwarded.Add(1)
			handler(ctx, from, payload, reply)
		})
	}
	c.Network.OnDown(s.server.StoreDown)
}

// regionNetwork implements regionclient.Network.
type regionNetwork struct{ *transport.Transport }

func (t regionNetwork) Call(ctx context.Context, expired <-chan struct{}, to raftid.StoreID, method uint8, payload []byte) ([]byte, error) {
	data, err := t.CallUntil(ctx, expired, to, transport.Method(method), payload)
	return data, peercall.RouterError(err)
}

// Serve runs the handler of another store's request in the pool for region reads; see host.Pool.Heavy.
func (s *Store) Serve(h host.BlockingHandler) { s.server.Pool.Heavy(s.cfg.Peers.Tasks.Context(), h) }

// ErrOneRegion refuses what needs several regions.
var ErrOneRegion = errors.New(`node: a single-group store has one region; "braid pd convert multi-group" converts it`)

// Split splits the region that holds key; see regionclient.Client.Split.
func (s *Store) Split(ctx context.Context, key []byte) (pdpb.Descriptor, pdpb.RegionID, error) {
	if !s.cfg.Oracle.MultiGroup() {
		return pdpb.Descriptor{}, 0, ErrOneRegion
	}
	d, child, err := s.Client.Split(ctx, s.cfg.Oracle.Client, key, false)
	return d, child, oracle.RegionError(err)
}
