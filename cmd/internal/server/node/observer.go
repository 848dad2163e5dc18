package node

import (
	"context"

	"braid/cmd/internal/base/config"
	"braid/cmd/internal/rpc/oracle"
	"braid/cmd/internal/server/store"
	"braid/internal/raftid"
	"braid/mvcc/engine"
	"braid/pd/pdpb"
	"braid/region/host"
)

// orderObserver lets a checker follow what a node applies. An observed node ends each lease at a revision of its
// own, as etcd does, so that the checker can use etcd's model.
type orderObserver interface {
	ObservePD(*oracle.Config)
	ObserveReplica(*host.Replica, *host.Observer)
	Run(context.Context, *oracle.Oracle, *store.Store)
	Close() error
}

// observedParts are what an orderObserver uses of a node.
type observedParts struct {
	Config *config.Config
	Self   raftid.StoreID
	Mode   pdpb.Mode
	Engine *engine.Engine
	Host   *host.Host
	Fail   func(error)
}

// defaultObserver is nil unless a test build sets it.
var defaultObserver func(observedParts) (orderObserver, error)
