package node

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"braid/mvcc"
	"braid/pd"
	"braid/pd/order"
	"braid/pd/pdpb"
	"braid/raftstore"
	"braid/raftstore/raftid"
	"braid/raftstore/transport"
	"braid/region/regionpb"
)

// multiOracle is the placement group of a multi-group store.
type multiOracle struct {
	node     *Node
	client   *order.Client
	attempts order.AttemptIDs
	abandons atomic.Int32 // questions of Abandon on their way
	host     *pd.Host
	ticks    int
}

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

// startMulti starts pd's member, if this node has one, its client, and the regions that are here.
func (n *Node) startMulti() error {
	calls := order.NewCalls(orderCaller{n.net}, 3*time.Second)
	n.onClose(func(context.Context) error { calls.Close(); return nil })
	client := order.NewClient(order.ClientConfig{
		ClientOptions: order.ClientOptions{Self: n.self, Session: n.identity.Starts << sessionBits},
		Net:           calls,
		OnDirectory:   func(*order.Directory) { n.directoryChanged() },
		OnMark:        n.markMoved,
	})
	n.onClose(func(context.Context) error { client.Close(); return nil })
	origin := time.Now()
	now := func() time.Duration { return time.Since(origin) }
	o := &multiOracle{node: n, client: client, attempts: order.AttemptIDs{Alloc: client.AllocIDs, Now: now}}
	n.oracle, n.regions.order, n.regions.abandon = o, client, o.Abandon
	n.net.Handle(transport.KindOrder, func(from raftid.StoreID, payload []byte) {
		if err := client.HandleFrameBytes(from, payload); err != nil {
			n.log.Warn("damaged order frame", zap.Stringer("from", from), zap.Error(err))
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
	if err := o.host.Reconcile(n.table()); err != nil {
		return err
	}
	n.regions.sharedFsync = o.host.SharedFsync
	return n.regions.startExisting()
}

func (n *Node) pdHostConfig(client *order.Client, calls order.Net, now func() time.Duration) pd.HostConfig {
	cfg := pd.HostConfig{
		Replica: pd.Config{
			Store: n.self, Life: n.identity.Starts, Bootstrap: n.bootstrap(), Sender: frameSender{n.net}, Net: calls,
			OrderWAL: n.wal.SharedFsync, Now: now, Metrics: n.metrics.pd(),
		},
		Group: raftstore.GroupConfig{
			ElectionTicks: n.cfg.ElectionTicks(), HeartbeatTicks: 1, Log: n.wal.Group(raftid.PDGroup), Logger: n.raftLogger(raftid.PDGroup),
		},
		Groups: n.store, Client: client, Initial: n.initialPD(), Tombstones: n.wal.Destroyed(raftid.PDGroup),
		OnStart: func(r *pd.Replica) {
			n.log.Info("starting PD replica", zap.Uint64("applied-index", r.Status().Applied))
			if n.order != nil {
				n.order.PDStarted(r.Status().Mark.Cut)
			}
		},
		OnDestroy: func() { n.log.Info("destroyed removed PD replica") },
	}
	if n.order != nil {
		cfg.Replica.OnApply = func(_, _ uint64, e *pd.Entry, res pd.Result) { recordEvents(n.order, e, res) }
	}
	return cfg
}

// pdReplica returns the initialized local replica of pd, or nil. Single-group mode has none.
func (n *Node) pdReplica() *pd.Replica {
	if o, ok := n.oracle.(*multiOracle); ok {
		return o.host.Replica()
	}
	return nil
}

func (o *multiOracle) Tick(now time.Duration) {
	if err := o.host.Reconcile(o.node.table()); err != nil {
		o.node.fail(err)
		return
	}
	o.client.Tick(now)
	r := o.host.Replica()
	if r == nil {
		return
	}
	r.Hasten()
	if o.ticks++; o.ticks%int(memberTick/clientTick) == 0 {
		r.Tick()
	}
}

func (o *multiOracle) ReadPoint(ctx context.Context) (pdpb.ReadPoint, error) {
	p, err := o.client.ReadPoint(ctx)
	return p, orderError(err)
}

func (o *multiOracle) WaitRevision(ctx context.Context, rev mvcc.Revision) error {
	return orderError(o.client.WaitRevision(ctx, rev))
}

func (o *multiOracle) Compact(ctx context.Context, rev int64, hash pdpb.CompactHash) (mvcc.Revision, error) {
	at, err := o.client.Compact(ctx, rev, hash)
	return at, orderError(err)
}

func (o *multiOracle) CompactHash(ctx context.Context, rev mvcc.Revision) (pdpb.CompactHash, error) {
	h, err := o.client.CompactHash(ctx, rev)
	return h, orderError(err)
}

func (o *multiOracle) ChangeSettings(ctx context.Context, fence pdpb.Fence, changes []pdpb.Setting) (mvcc.Revision, error) {
	rev, err := o.client.ChangeSettings(ctx, fence, changes)
	return rev, orderError(err)
}

func (o *multiOracle) Propose(ctx context.Context, e order.Event) (order.EventResult, error) {
	res, err := o.client.Propose(ctx, e)
	if res.Outcome != order.Done {
		return res, nil
	}
	return res, orderError(err)
}

// RegisterStore also waits until the node's mark includes all earlier writes, as etcd waits to apply its own
// registration. A new member would otherwise serve serializable reads and start watches at revision 1.
func (o *multiOracle) RegisterStore(ctx context.Context, s pdpb.Store) error {
	if err := o.client.RegisterStore(ctx, s); err != nil {
		return err
	}
	point, err := o.client.ReadPoint(ctx)
	if err != nil {
		return err
	}
	o.client.WantMark(point.Cut)
	return o.client.WaitRevision(ctx, point.Rev)
}

func (o *multiOracle) Mark() pdpb.Mark                  { return o.client.Mark() }
func (o *multiOracle) Regions() []pdpb.Descriptor       { return o.client.Regions() }
func (o *multiOracle) RegionsVersion() uint64           { return o.client.RegionsVersion() }
func (o *multiOracle) Directory() *order.Directory      { return o.client.Directory() }
func (o *multiOracle) Leader() (raftid.StoreID, uint64) { return o.client.Leader() }
func (o *multiOracle) Group() raftid.GroupID            { return raftid.PDGroup }

func (o *multiOracle) Held() int {
	if r := o.host.Replica(); r != nil {
		return r.Status().Held
	}
	return 0
}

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
