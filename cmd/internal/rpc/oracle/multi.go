package oracle

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"go.uber.org/zap"

	"braid/internal/raftid"
	"braid/pd"
	"braid/pd/order"
	"braid/pd/pdpb"
	"braid/raftstore"
	"braid/raftstore/transport"
	"braid/region"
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

// New creates PD's client and host and registers their handlers. In single-group mode both are idle until a conversion.
func New(cfg Config) (o *Oracle, err error) {
	o = &Oracle{cfg: cfg, changed: make(chan struct{}, 1)}
	o.Settings = &Settings{oracle: o}
	// On a slow network, PD gets as much longer as Raft does.
	timeout := 2 * cfg.DownAfter
	calls := order.NewCalls(orderCaller{cfg.Network}, timeout+time.Second)
	o.Client = order.NewClient(order.ClientConfig{
		ClientOptions: order.ClientOptions{
			Self: cfg.Self, Session: cfg.Starts << sessionBits, CallTimeout: timeout, StandstillAfter: timeout,
			Avoid: cfg.Network.Avoid,
		},
		Net:         calls,
		OnDirectory: func(*order.Directory) { o.DirectoryChanged() },
		OnMark:      cfg.OnMark,
	})
	o.closers = []func(){calls.Close, o.Client.Close}
	origin := time.Now()
	now := func() time.Duration { return time.Since(origin) }
	o.attempts.Alloc, o.attempts.Prefetch, o.attempts.Now = o.allocIDs, o.prefetchIDs, now
	cfg.WAL.SetPriority(raftid.PDGroup) // suspended during shared fsync
	if o.host, err = pd.NewHost(o.hostConfig(calls, now)); err != nil {
		o.Close()
		return nil, fmt.Errorf("failed to load the PD checkpoint: %w", err)
	}
	core := pd.OracleConfig{Client: o.Client, Host: o.host}
	if cfg.InitialMode == pdpb.SingleGroup {
		if o.single, err = o.newSingleClient(); err != nil {
			o.Close()
			return nil, err
		}
		core.Single, core.RegionLeader, core.Campaign = o.single, o.singleLeader, cfg.Raft.Campaign
	}
	o.Oracle = pd.NewOracle(core)
	o.handlePeers()
	return o, nil
}

func (o *Oracle) handlePeers() {
	net := o.cfg.Network
	net.Handle(transport.KindOrder, func(from raftid.StoreID, payload []byte) {
		if err := o.Client.HandleFrameBytes(from, payload); err != nil {
			o.cfg.Logger.Warn("failed to decode a PD stream message", zap.Stringer("from", from), zap.Error(err))
		}
	})
	net.OnDown(o.Client.HandleDown)
	for _, m := range order.Methods {
		net.HandleCall(transport.Method(m), func(_ context.Context, from raftid.StoreID, payload []byte, reply func([]byte, error)) {
			o.host.Serve(m, from, payload, reply)
		})
	}
}

// Start starts the local PD replica, if there is one. It must precede the start of the regions.
func (o *Oracle) Start() error { return o.Reconcile(o.cfg.Table()) }

// Close fails the calls in flight and waits for them.
func (o *Oracle) Close() {
	for _, closer := range slices.Backward(o.closers) {
		closer()
	}
}

// ConfigureReplica connects the replicas of regions to the order.
func (o *Oracle) ConfigureReplica(c *region.Config) {
	c.Order, c.SharedFsync, c.Abort = o.Client, o.SharedFsync, o.Abandon
	c.Early = o.host
	if o.single != nil {
		c.Orderer, c.Meta = o.single.Machine(), o.single.Machine()
	}
}

func (o *Oracle) hostConfig(calls order.Net, now func() time.Duration) pd.HostConfig {
	c := &o.cfg
	cfg := pd.HostConfig{
		Replica: pd.Config{
			Store: c.Self, Life: c.Starts, Sender: frameSender{c.Network}, Net: calls, Fates: o.Client.Fates,
			OrderWAL: c.WAL.SharedFsync, Now: now, Pacing: c.Pacing, Metrics: c.Metrics,
		},
		Group: raftstore.GroupConfig{
			ElectionTicks: c.ElectionTicks, HeartbeatTicks: 1, Log: c.WAL.Group(raftid.PDGroup), Logger: raftstore.RaftLogger(c.Logger, raftid.PDGroup),
			MinTerm: c.MinTerm,
		},
		Groups: c.Raft, Client: o.Client, Tombstones: c.WAL.Destroyed(raftid.PDGroup),
		OnStart: func(r *pd.Replica) {
			c.Logger.Info("starting PD replica", zap.Uint64("applied-index", r.Status().Applied))
			if c.OnStart != nil {
				c.OnStart(r.Status().Mark.Cut)
			}
		},
		OnDestroy: func() { c.Logger.Info("destroyed removed PD replica") },
	}
	if c.InitialMode == pdpb.MultiGroup {
		cfg.Replica.Bootstrap, cfg.Initial = c.Bootstrap, c.InitialPD
	}
	if c.OnApply != nil {
		cfg.Replica.OnApply = func(_, _ uint64, e *pd.Entry, res pd.Result) { c.OnApply(e, res) }
	}
	return cfg
}

// RegionError turns the oracle's errors into those of a region, which the gateway knows.
func RegionError(err error) error {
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
