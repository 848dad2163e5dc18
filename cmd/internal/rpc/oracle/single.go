package oracle

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"braid/cmd/internal/base/task"
	"braid/cmd/internal/rpc/peercall"
	"braid/internal/raftid"
	"braid/internal/rpcid"
	"braid/mvcc"
	"braid/pd"
	"braid/pd/order"
	"braid/pd/pdpb"
	"braid/pd/placement"
	"braid/raftstore/transport"
	"braid/region/regionpb"
)

// newSingleClient is for a cluster created in single-group mode. A converted one needs it too: the local replica
// may restart from before the conversion.
func (o *Oracle) newSingleClient() (*pd.SingleClient, error) {
	b := o.cfg.Bootstrap
	if b != nil && !b.Regions[0].HasRole(o.cfg.Self, pdpb.Voter) {
		return nil, fmt.Errorf("--single-group: such a store has at most %d nodes, and --initial-cluster names %d; leave the flag out for more", placement.SingleGroupFoundersMax, len(b.Stores))
	}
	calls := order.NewCalls(singleCaller{o.cfg.Network}, o.cfg.RequestTimeout)
	o.closers = append(o.closers, calls.Close)
	cfg := pd.SingleClientConfig{
		SingleConfig: pd.SingleConfig{Bootstrap: b, Origin: rand.Uint64()},
		Store:        o.cfg.Self, Cluster: o.cfg.Table, Net: calls, OnDirectory: o.DirectoryChanged,
		Replica: func() pd.SingleReplica {
			if h := o.cfg.Host.Served(raftid.FirstRegion); h != nil {
				return h
			}
			return nil
		},
	}
	if o.cfg.OnApply != nil {
		cfg.OnCut = func(_, _ uint64, p *order.CutProposal, res *order.CutResult) {
			if len(p.Events) > 0 {
				o.cfg.OnApply(&pd.Entry{Cut: p}, pd.Result{Cut: res})
			}
		}
	}
	c := pd.NewSingleClient(cfg)
	o.cfg.Network.HandleCall(rpcid.Meta, func(_ context.Context, _ raftid.StoreID, payload []byte, reply func([]byte, error)) {
		c.Serve(payload, reply)
	})
	return c, nil
}

// singleCaller implements order.Caller.
type singleCaller struct{ net *transport.Transport }

func (c singleCaller) Call(ctx context.Context, to raftid.StoreID, _ order.Method, payload []byte) ([]byte, error) {
	data, err := c.net.Call(ctx, to, rpcid.Meta, payload)
	return data, peercall.RouterError(err)
}

func (o *Oracle) singleLeader() (raftid.StoreID, uint64) {
	h := o.cfg.Host.Get(raftid.FirstRegion)
	if h == nil {
		return 0, 0
	}
	st, _ := o.cfg.Raft.Status(raftid.FirstRegion)
	leader, local := h.Leader()
	if local {
		leader = o.cfg.Self
	}
	return leader, st.Term
}

func (o *Oracle) singleWaitRevision(ctx context.Context, rev mvcc.Revision) error {
	h := o.cfg.Host.Get(raftid.FirstRegion)
	if h == nil {
		return regionpb.ErrorOf(regionpb.RegionNotFound)
	}
	return h.WaitRevision(ctx, rev)
}

func (o *Oracle) singleReadPoint(ctx context.Context) (pdpb.ReadPoint, error) {
	h := o.cfg.Host.Get(raftid.FirstRegion)
	if h == nil {
		return pdpb.ReadPoint{}, regionpb.ErrorOf(regionpb.RegionNotFound)
	}
	return h.ReadPoint(ctx)
}

func (o *Oracle) singlePropose(ctx context.Context, e order.Event) (order.EventResult, error) {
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
		return r.res, RegionError(r.err)
	case <-ctx.Done():
		return order.EventResult{}, ctx.Err()
	}
}

// Run waits for a conversion and then starts PD without waiting for ticks. It returns when that is done or ctx ends.
func (o *Oracle) Run(ctx context.Context) {
	announce := !o.MultiGroup()
	for !o.MultiGroup() {
		select {
		case <-o.changed:
		case <-ctx.Done():
			return
		}
	}
	o.cfg.OnMultiGroup()
	if announce {
		o.cfg.Logger.Info("cluster was converted to multi-group mode; --single-group can be removed")
	}
	for pause := 2 * time.Millisecond; o.Converting() && pause < TickInterval; pause = pause * 3 / 2 {
		if err := o.Reconcile(o.cfg.Table()); err != nil {
			o.cfg.Fail(err)
			return
		}
		if task.Sleep(ctx, pause) != nil {
			return
		}
	}
}
