package node

import (
	"context"
	"time"

	"go.uber.org/zap"

	"braid/cmd/internal/rpc/peercall"
	"braid/internal/raftid"
	"braid/internal/rpcid"
	"braid/region/pin"
)

var oldestPinCall = peercall.Method[peercall.None, []byte]{
	ID: rpcid.OldestPin, Request: peercall.Empty(), Response: peercall.Bytes(),
}

// newPins returns the store's pins, which its peers can poll.
func newPins(peers *peercall.Endpoint, ttl time.Duration, log *zap.Logger) *pin.Service {
	pins := pin.New(pin.Config{
		Self: peers.Self, TTL: ttl, Logger: log,
		Peers: func() []raftid.StoreID { return pin.Peers(peers.Table(), peers.Self) },
		Call: func(ctx context.Context, to raftid.StoreID) ([]byte, error) {
			return oldestPinCall.Call(ctx, peers, to, peercall.None{})
		},
	})
	oldestPinCall.Handle(peers, func(context.Context, peercall.None) ([]byte, error) { return pins.Respond() })
	return pins
}
