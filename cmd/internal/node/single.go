package node

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"braid/cmd/internal/task"
	"braid/mvcc"
	"braid/pd"
	"braid/pd/order"
	"braid/pd/pdpb"
	"braid/pd/placement"
	"braid/raftstore/raftid"
	"braid/raftstore/rpcid"
	"braid/region/regionpb"
)

// singleGroup is the one group of a single-group store: region and placement group in one.
const singleGroup = raftid.FirstRegion

// newSingleClient is for a cluster created in single-group mode. A converted one needs it too: the local replica
// may restart from before the conversion.
func (n *Node) newSingleClient() (*pd.SingleClient, error) {
	b := n.bootstrap()
	if b != nil && !b.Regions[0].HasRole(n.self, pdpb.Voter) {
		return nil, fmt.Errorf("--single-group: such a store has at most %d nodes, and --initial-cluster names %d; leave the flag out for more", placement.SingleGroupFoundersMax, len(b.Stores))
	}
	calls := order.NewCalls(singleCaller{n}, n.requestTimeout())
	n.onClose(func(context.Context) error { calls.Close(); return nil })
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
	c := pd.NewSingleClient(cfg)
	n.regions.orderer, n.regions.meta = c.Machine(), c.Machine()
	n.net.HandleCall(rpcid.Meta, func(_ context.Context, _ raftid.StoreID, payload []byte, reply func([]byte, error)) {
		c.Serve(payload, reply)
	})
	return c, nil
}

// singleCaller implements order.Caller.
type singleCaller struct{ n *Node }

func (c singleCaller) Call(ctx context.Context, to raftid.StoreID, _ order.Method, payload []byte) ([]byte, error) {
	return c.n.stores.call(ctx, to, rpcid.Meta, payload)
}

func (n *Node) singleLeader() (raftid.StoreID, uint64) {
	h := n.regions.Get(singleGroup)
	if h == nil {
		return 0, 0
	}
	st, _ := n.store.Status(singleGroup)
	leader, local := h.Leader()
	if local {
		leader = n.self
	}
	return leader, st.Term
}

// reconcileSingle follows the member table in single-group mode. The directory is in the replica's state, so a
// joiner cannot learn of its replica from there.
func (r *regions) reconcileSingle() error {
	if d := r.node.pdGroup(); d.ID == singleGroup {
		return r.reconcileReplicas([]pdpb.Descriptor{d})
	}
	return nil
}

func (o *oracle) singleWaitRevision(ctx context.Context, rev mvcc.Revision) error {
	h := o.node.regions.Get(singleGroup)
	if h == nil {
		return regionpb.ErrorOf(regionpb.RegionNotFound)
	}
	return h.WaitRevision(ctx, rev)
}

func (o *oracle) singleReadPoint(ctx context.Context) (pdpb.ReadPoint, error) {
	h := o.node.regions.Get(singleGroup)
	if h == nil {
		return pdpb.ReadPoint{}, regionpb.ErrorOf(regionpb.RegionNotFound)
	}
	return h.ReadPoint(ctx)
}

func (o *oracle) singlePropose(ctx context.Context, e order.Event) (order.EventResult, error) {
	type response struct {
		res order.EventResult
		err error
	}
	ch := make(chan response, 1)
	o.ProposeFunc(e, func(res order.EventResult, err error) { ch <- response{res, err} })
	select {
	case r := <-ch:
		if r.res.Outcome != order.Done {
			return r.res, nil
		}
		return r.res, orderError(r.err)
	case <-ctx.Done():
		return order.EventResult{}, ctx.Err()
	}
}

// awaitConversion starts pd as soon as the cluster is converted, without waiting for ticks.
func (o *oracle) awaitConversion() {
	n, announce := o.node, !o.MultiGroup()
	for !o.MultiGroup() {
		select {
		case <-o.changed:
		case <-n.tasks.Context().Done():
			return
		}
	}
	n.leases.SetOneByOne(n.cfg.CommittedOrder)
	if announce {
		n.log.Info("cluster was converted to multi-group mode; --single-group can be removed")
	}
	for pause := 2 * time.Millisecond; o.Converting() && pause < clientTick; pause = pause * 3 / 2 {
		if err := o.Reconcile(n.table()); err != nil {
			n.fail(err)
			return
		}
		if task.Sleep(n.tasks.Context(), pause) != nil {
			return
		}
	}
}

// Convert implements admin.Converter.
func (a *adminBackend) Convert(ctx context.Context) (bool, error) { return a.n.membership.Convert(ctx) }
