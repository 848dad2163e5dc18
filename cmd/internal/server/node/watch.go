package node

import (
	"context"
	"time"

	"braid/cmd/internal/rpc/oracle"
	"braid/internal/raftid"
	"braid/internal/rpcid"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/raftstore/transport"
	"braid/router"
	"braid/watchsvc"
	"braid/watchsvc/remote"
)

// openWatches starts the hub that all replicas of this node feed, and what is heard of others.
func (n *Node) openWatches() {
	n.sources = remote.New(remote.Config{
		Self: n.self, Order: watchOrder{n.oracle, n.current}, Network: watchNetwork{n.net}, Avoid: n.net.Avoid, Engine: n.engine, Logger: n.log,
		ElectionTimeout: downAfter(n.cfg), Stream: n.oracle.Client, TrackIdle: n.oracle.Client.TrackIdle,
	})
	n.watches = watchsvc.NewHub(watchsvc.Options{
		History:   n.sources.History,
		Current:   n.current,
		Confirm:   n.oracle.ConfirmRevision,
		TakeWoken: n.oracle.Client.TakeWoken,

		WindowBytes: int(n.memory.WatchWindow), TotalQueueBytes: int(n.memory.WatchQueues), WatchersMax: n.tuning.watchersMax,
	})
	n.sources.Bind(n.watches)
	n.pins.BindWatchers(n.watches.Oldest)
	n.registerWatches()
}

// current is the newest revision this node has heard of, be it only in an answer that it passed on: who
// got it and begins to watch here has no use for what came before, as in etcd, where a member answers
// after applying.
func (n *Node) current() mvcc.Revision {
	return max(n.oracle.Mark().Rev, n.router.Told())
}

// registerWatches serves the watches of stores that lack a replica.
func (n *Node) registerWatches() {
	n.net.HandleCall(rpcid.WatchPoll, func(ctx context.Context, _ raftid.StoreID, payload []byte, reply func([]byte, error)) {
		n.sources.Server.ServePoll(ctx, payload, reply)
	})
	for _, method := range remote.ReadMethods() {
		n.net.HandleCall(transport.Method(method), func(ctx context.Context, _ raftid.StoreID, payload []byte, reply func([]byte, error)) {
			n.store.Serve(func(refused error) {
				if refused != nil {
					reply(nil, refused)
					return
				}
				reply(n.sources.Server.ServeRead(ctx, method, payload))
			})
		})
	}
}

// watchOrder implements remote.Order.
type watchOrder struct {
	*oracle.Oracle
	current func() mvcc.Revision
}

func (o watchOrder) Current() mvcc.Revision { return o.current() }

// watchNetwork implements remote.Network.
type watchNetwork struct{ *transport.Transport }

func (w watchNetwork) Call(ctx context.Context, to raftid.StoreID, method uint8, payload []byte, timeout, grace time.Duration) ([]byte, error) {
	return w.CallWithin(ctx, timeout, grace, to, transport.Method(method), payload)
}

// watchedOracle tells the hub of compactions that this node acknowledges: pd's stream may bring
// the floor a moment later, and a watch that the client starts now must obey it.
type watchedOracle struct {
	router.Oracle
	hub *watchsvc.Hub
}

// Compact implements router.Oracle.
func (o watchedOracle) Compact(ctx context.Context, rev int64, hash pdpb.CompactHash) (mvcc.Revision, error) {
	at, err := o.Oracle.Compact(ctx, rev, hash)
	if err == nil {
		o.hub.Compacted(mvcc.Revision(rev))
	}
	return at, err
}
