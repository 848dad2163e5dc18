package node

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"braid/mvcc"
	"braid/pd"
	"braid/pd/order"
	"braid/pd/pdpb"
	"braid/pd/placement"
	"braid/raftstore/raftid"
	"braid/raftstore/rpcid"
	"braid/region/host"
	"braid/region/regionpb"
	"braid/router"
)

// singleGroup is the one group of a single-group store: region and placement group in one.
const singleGroup = raftid.FirstRegion

// singleOracle adapts pd.SingleClient and the one region's replica to oracle.
type singleOracle struct {
	*pd.SingleClient
	node *Node
}

// startSingle starts the one group.
func (n *Node) startSingle() error {
	o := &singleOracle{node: n}
	calls := order.NewCalls(o, n.requestTimeout())
	n.onClose(func(context.Context) error { calls.Close(); return nil })
	b := n.bootstrap()
	cfg := pd.SingleClientConfig{
		SingleConfig: pd.SingleConfig{Bootstrap: b, Origin: rand.Uint64()},
		Store:        n.self, Cluster: n.table, Net: calls, OnDirectory: n.directoryChanged,
		Replica: func() pd.SingleReplica {
			if h := n.regions.Served(singleGroup); h != nil {
				return h
			}
			return nil
		},
	}
	if r := n.order; r != nil {
		cfg.OnCut = func(_, _ uint64, p *order.CutProposal, res *order.CutResult) {
			if len(p.Events) > 0 {
				recordEvents(r, &pd.Entry{Cut: p}, pd.Result{Cut: res})
			}
		}
	}
	o.SingleClient = pd.NewSingleClient(cfg)
	n.oracle = o
	n.regions.orderer, n.regions.meta = o.Machine(), o.Machine()
	n.net.HandleCall(rpcid.Meta, func(_ context.Context, _ raftid.StoreID, payload []byte, reply func([]byte, error)) {
		o.Serve(payload, reply)
	})
	if err := n.regions.startExisting(); err != nil {
		return err
	}
	if b != nil && !b.Regions[0].HasRole(n.self, pdpb.Voter) {
		return fmt.Errorf("--single-group: such a store has at most %d nodes, and --initial-cluster names %d; leave the flag out for more", placement.SingleGroupFoundersMax, len(b.Stores))
	}
	return n.regions.reconcileReplicas([]pdpb.Descriptor{n.pdGroup()})
}

// Call implements order.Caller.
func (o *singleOracle) Call(ctx context.Context, to raftid.StoreID, _ order.Method, payload []byte) ([]byte, error) {
	return o.node.stores.call(ctx, to, rpcid.Meta, payload)
}

// replica is the one replica; nil while starting.
func (o *singleOracle) replica() *host.Replica { return o.node.regions.Get(singleGroup) }

// Regions implements router.Oracle.
func (o *singleOracle) Regions() []pdpb.Descriptor {
	if d := o.Directory(); d != nil {
		return d.Regions
	}
	return nil
}

// RegionsVersion implements router.Oracle.
func (o *singleOracle) RegionsVersion() uint64 {
	if d := o.Directory(); d != nil {
		return d.Version
	}
	return 0
}

// WaitRevision implements router.Oracle.
func (o *singleOracle) WaitRevision(ctx context.Context, rev mvcc.Revision) error {
	h := o.replica()
	if h == nil {
		return regionpb.ErrorOf(regionpb.RegionNotFound)
	}
	return h.WaitRevision(ctx, rev)
}

// ReadPoint implements router.Oracle.
func (o *singleOracle) ReadPoint(ctx context.Context) (pdpb.ReadPoint, error) {
	h := o.replica()
	if h == nil {
		return pdpb.ReadPoint{}, regionpb.ErrorOf(regionpb.RegionNotFound)
	}
	return h.ReadPoint(ctx)
}

// Leader implements oracle.
func (o *singleOracle) Leader() (raftid.StoreID, uint64) {
	h := o.replica()
	if h == nil {
		return 0, 0
	}
	st, _ := o.node.store.Status(singleGroup)
	leader, here := h.Leader()
	if here {
		leader = o.node.self
	}
	return leader, st.Term
}

// Group implements oracle.
func (o *singleOracle) Group() raftid.GroupID { return singleGroup }

// Held implements oracle: this group needs no seals.
func (o *singleOracle) Held() int { return 0 }

// Tick implements oracle.
func (o *singleOracle) Tick(time.Duration) {}

// Compact implements router.Oracle.
func (o *singleOracle) Compact(ctx context.Context, rev int64, hash pdpb.CompactHash) (mvcc.Revision, error) {
	res, err := o.Propose(ctx, order.Event{Kind: order.EventCompact, Rev: mvcc.Revision(rev), Hash: hash})
	if err == nil {
		err = orderError(res.Err())
	}
	return res.Mark.Rev, err
}

// CompactHash implements router.Oracle.
func (o *singleOracle) CompactHash(ctx context.Context, rev mvcc.Revision) (pdpb.CompactHash, error) {
	res, err := o.Propose(ctx, order.Event{Kind: order.EventCompactHash, Rev: rev})
	return res.Hash, err
}

// ChangeSettings implements oracle.
func (o *singleOracle) ChangeSettings(ctx context.Context, fence pdpb.Fence, changes []pdpb.Setting) (mvcc.Revision, error) {
	res, err := o.Propose(ctx, order.Event{Kind: order.EventRaiseFence, Fence: fence, Settings: changes})
	if err == nil {
		err = orderError(res.Err())
	}
	return res.Mark.Rev, err
}

// RegisterStore implements oracle. Repeating it is harmless, so it is tried until ctx ends.
func (o *singleOracle) RegisterStore(ctx context.Context, s pdpb.Store) error {
	for {
		res, err := o.Propose(ctx, order.Event{Kind: order.EventRegisterStore, Store: s})
		if err == nil {
			return res.Err()
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("%w: %w", err, ctx.Err())
		case <-time.After(50 * time.Millisecond):
		}
	}
}

// Propose implements oracle. Like pd's client in multi-group mode, it waits for a leader.
func (o *singleOracle) Propose(ctx context.Context, e order.Event) (order.EventResult, error) {
	type response struct {
		res order.EventResult
		err error
	}
	ch := make(chan response, 1)
	for {
		o.ProposeFunc(e, func(res order.EventResult, err error) { ch <- response{res, err} })
		select {
		case r := <-ch:
			if r.err == nil || r.res.Outcome != order.Done {
				return r.res, nil
			}
			if !errors.Is(r.err, regionpb.ErrorOf(regionpb.NotLeader)) && !errors.Is(r.err, router.ErrNotSent) {
				return r.res, r.err
			}
			if err := pauseFor(ctx, 50*time.Millisecond); err != nil {
				return r.res, fmt.Errorf("%w: %w", order.ErrNoLeader, err)
			}
		case <-ctx.Done():
			return order.EventResult{}, ctx.Err()
		}
	}
}
