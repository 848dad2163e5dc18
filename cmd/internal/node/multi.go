package node

import (
	"context"
	"errors"
	"fmt"
	"time"

	"go.uber.org/zap"

	"braid/pd"
	"braid/pd/order"
	"braid/pd/pdpb"
	"braid/raftstore"
	"braid/raftstore/raftid"
	"braid/raftstore/transport"
	"braid/region/regionpb"
)

// orderCaller lets pd's client call other stores.
type orderCaller struct{ net *transport.Transport }

func (c orderCaller) Call(ctx context.Context, to raftid.StoreID, m order.Method, payload []byte) ([]byte, error) {
	return c.net.Call(ctx, to, transport.Method(m), payload)
}

// frameSender carries pd's frames to other stores.
type frameSender struct{ net *transport.Transport }

func (s frameSender) SendFrame(to raftid.StoreID, frame []byte) bool {
	return s.net.Send(to, transport.KindOrder, frame)
}

// sessionBits leaves a life of the store room for as many streams from pd before it would reach the
// numbers of the next.
const sessionBits = 32

// startGroups starts pd's member, if this node has one, its client, and the regions that are here.
// In single-group mode the first two are idle until a conversion.
func (n *Node) startGroups() error {
	// On a slow network, PD gets as much longer as Raft does.
	timeout := 2 * downAfter(n.cfg)
	calls := order.NewCalls(orderCaller{n.net}, timeout+time.Second)
	n.onClose(func(context.Context) error { calls.Close(); return nil })
	client := order.NewClient(order.ClientConfig{
		ClientOptions: order.ClientOptions{Self: n.self, Session: n.identity.Starts << sessionBits, CallTimeout: timeout, StandstillAfter: timeout},
		Net:           calls,
		OnDirectory:   func(*order.Directory) { n.directoryChanged() },
		OnMark:        n.markMoved,
	})
	n.onClose(func(context.Context) error { client.Close(); return nil })
	origin := time.Now()
	now := func() time.Duration { return time.Since(origin) }
	o := &oracle{node: n, changed: make(chan struct{}, 1), client: client}
	o.attempts.Alloc, o.attempts.Prefetch, o.attempts.Now = o.allocIDs, o.prefetchIDs, now
	n.oracle, n.regions.order, n.regions.abandon = o, client, o.Abandon
	n.net.Handle(transport.KindOrder, func(from raftid.StoreID, payload []byte) {
		if err := client.HandleFrameBytes(from, payload); err != nil {
			n.log.Warn("failed to decode a PD stream message", zap.Stringer("from", from), zap.Error(err))
		}
	})
	n.net.OnDown(client.HandleDown)
	n.wal.SetPriority(raftid.PDGroup) // suspended during shared fsync
	var err error
	if o.host, err = pd.NewHost(n.pdHostConfig(client, calls, now)); err != nil {
		return fmt.Errorf("failed to load the PD checkpoint: %w", err)
	}
	for _, m := range order.Methods {
		n.net.HandleCall(transport.Method(m), func(_ context.Context, from raftid.StoreID, payload []byte, reply func([]byte, error)) {
			o.host.Serve(m, from, payload, reply)
		})
	}
	cfg := pd.OracleConfig{Client: client, Host: o.host}
	if n.initialMode() == pdpb.SingleGroup {
		cfg.RegionLeader, cfg.Campaign = n.singleLeader, n.store.Campaign
		if cfg.Single, err = n.newSingleClient(); err != nil {
			return err
		}
	}
	o.Oracle = pd.NewOracle(cfg)
	if err := o.Reconcile(n.table()); err != nil {
		return err
	}
	n.regions.sharedFsync = o.host.SharedFsync
	if err := n.regions.startExisting(); err != nil {
		return err
	}
	return n.regions.reconcileSingle()
}

func (n *Node) pdHostConfig(client *order.Client, calls order.Net, now func() time.Duration) pd.HostConfig {
	cfg := pd.HostConfig{
		Replica: pd.Config{
			Store: n.self, Life: n.identity.Starts, Sender: frameSender{n.net}, Net: calls,
			OrderWAL: n.wal.SharedFsync, Now: now, Pacing: n.pdPacing(), Metrics: n.metrics.pd(),
		},
		Group: raftstore.GroupConfig{
			ElectionTicks: n.cfg.ElectionTicks(), HeartbeatTicks: 1, Log: n.wal.Group(raftid.PDGroup), Logger: n.raftLogger(raftid.PDGroup),
		},
		Groups: n.store, Client: client, Tombstones: n.wal.Destroyed(raftid.PDGroup),
		OnStart: func(r *pd.Replica) {
			n.log.Info("starting PD replica", zap.Uint64("applied-index", r.Status().Applied))
			if n.order != nil {
				n.order.PDStarted(r.Status().Mark.Cut)
			}
		},
		OnDestroy: func() { n.log.Info("destroyed removed PD replica") },
	}
	if n.initialMode() == pdpb.MultiGroup {
		cfg.Replica.Bootstrap, cfg.Initial = n.bootstrap(), n.initialPD()
	}
	if n.order != nil {
		cfg.Replica.OnApply = func(_, _ uint64, e *pd.Entry, res pd.Result) { recordEvents(n.order, e, res) }
	}
	return cfg
}

// pdReplica returns the initialized local replica of pd, or nil. Single-group mode has none.
func (n *Node) pdReplica() *pd.Replica { return n.oracle.host.Replica() }

// orderError turns the oracle's errors into those of a region, which the gateway knows.
func orderError(err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, order.ErrCompacted):
		return regionpb.ErrorOf(regionpb.Compacted)
	case errors.Is(err, order.ErrFutureRevision):
		return regionpb.ErrorOf(regionpb.FutureRevision)
	case errors.Is(err, order.ErrAborted):
		return regionpb.ErrorOf(regionpb.Aborted)
	case errors.Is(err, order.ErrOverloaded):
		return regionpb.ErrorOf(regionpb.TooManyRequests)
	case errors.Is(err, order.ErrUnknown):
		return regionpb.ErrorOf(regionpb.Unknown)
	case errors.Is(err, order.ErrClosed):
		return regionpb.ErrorOf(regionpb.Stopped)
	}
	return err
}
