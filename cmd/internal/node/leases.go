package node

import (
	"context"
	"time"

	"go.uber.org/zap"

	"braid/leasesvc"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/raftstore/raftid"
	"braid/raftstore/rpcid"
	"braid/region"
	"braid/region/host"
	"braid/region/regionpb"
	"braid/router"
)

// leaseCluster is the node as the lease service sees it.
type leaseCluster struct{ n *Node }

// Leader implements leasesvc.Cluster.
func (c leaseCluster) Leader(d *pdpb.Descriptor) (raftid.StoreID, bool) {
	return c.n.store.Client.Leader(d)
}

// Learn implements leasesvc.Cluster.
func (c leaseCluster) Learn(region pdpb.RegionID, leader raftid.StoreID) {
	c.n.store.Client.Learn(region, leader)
}

// Call implements leasesvc.Cluster.
func (c leaseCluster) Call(ctx context.Context, to raftid.StoreID, batch []byte) ([]byte, error) {
	return c.n.net.Call(ctx, to, rpcid.Leases, batch)
}

// Confirm implements leasesvc.Cluster.
func (c leaseCluster) Confirm(ctx context.Context, id pdpb.RegionID) (uint64, error) {
	h := c.n.host.Get(id)
	if h == nil {
		return 0, nil
	}
	type answer struct {
		term uint64
		err  error
	}
	answered := make(chan answer, 1)
	h.ConfirmLeader(func(term uint64, err error) { answered <- answer{term, err} })
	select {
	case a := <-answered:
		return a.term, a.err
	case <-ctx.Done():
		return 0, ctx.Err()
	}
}

// Nodes implements leasesvc.Cluster.
func (c leaseCluster) Nodes() int { return c.n.store.Leaders.Nodes() }

var _ leasesvc.LoadCounter = leaseCluster{}

func (c leaseCluster) CountRequest(region pdpb.RegionID, lease int64) {
	if r := c.n.host.Get(region); r != nil && r.Leading() {
		r.CountRenewal(lease)
	}
}

// KeepAwake implements leasesvc.Cluster.
func (c leaseCluster) KeepAwake(id pdpb.RegionID, on bool) {
	if h := c.n.host.Get(id); h != nil {
		h.KeepAwake(on)
		if on {
			h.Wake()
		}
	}
}

// openLeases starts the lease service. It comes before the first replica, which tells it of terms.
func (n *Node) openLeases() {
	election := n.cfg.ElectionTimeout()
	n.leases = leasesvc.NewService(leasesvc.Config{
		Store: leaseStore{n}, Cluster: leaseCluster{n},
		// The record of the committed order is in etcd's terms, where each lease ends at a revision of its own.
		OneByOne: n.initialMode() == pdpb.SingleGroup || n.cfg.CommittedOrder,
		Options:  leasesvc.Options{Extend: election},
		// etcd's: one and a half election timeouts, in whole seconds.
		MinTTL: int64((3*election/2 + time.Second - 1) / time.Second),
		Timers: &leasesvc.TimerSource{
			Fetch: func(ctx context.Context, from raftid.StoreID, request []byte) ([]byte, error) {
				return n.net.Call(ctx, from, rpcid.LeaseTimers, request)
			},
			Failed: func(id pdpb.RegionID, err error) {
				n.log.Debug("failed to fetch lease timers from the previous leader; leases restart", zap.Uint64("region", uint64(id)), zap.Error(err))
			},
		},
	})
	n.net.HandleCall(rpcid.Leases, n.serveLeases)
	n.net.HandleCall(rpcid.LeaseTimers, n.serveLeaseTimers)
}

// serveLeases answers another node; it never waits.
func (n *Node) serveLeases(_ context.Context, _ raftid.StoreID, payload []byte, reply func([]byte, error)) {
	reply(n.leases.Serve(payload))
}

// serveLeaseTimers responds to the next leader of a region.
func (n *Node) serveLeaseTimers(_ context.Context, _ raftid.StoreID, payload []byte, reply func([]byte, error)) {
	n.leases.ServeTimers(payload, reply)
}

// leaseStore is the router, which is made after the replicas.
type leaseStore struct{ n *Node }

func (s leaseStore) router() (*router.Router, error) {
	if r := s.n.router.Load(); r != nil {
		return r, nil
	}
	return nil, regionpb.ErrorOf(regionpb.NotLeader)
}

// LeaseGrant implements leasesvc.Store.
func (s leaseStore) LeaseGrant(ctx context.Context, id, ttl int64) (mvcc.Revision, error) {
	r, err := s.router()
	if err != nil {
		return 0, err
	}
	return r.LeaseGrant(ctx, id, ttl)
}

// LeaseRevoke implements leasesvc.Store.
func (s leaseStore) LeaseRevoke(ctx context.Context, id int64) (mvcc.Revision, error) {
	r, err := s.router()
	if err != nil {
		return 0, err
	}
	return r.LeaseRevoke(ctx, id)
}

// LeaseExpire implements leasesvc.Store.
func (s leaseStore) LeaseExpire(ctx context.Context, list []regionpb.LeaseLeft, term uint64, spans []mvcc.Span) error {
	r, err := s.router()
	if err != nil {
		return err
	}
	return r.LeaseExpire(ctx, list, term, spans)
}

// LeaseCheckpoint implements leasesvc.Store.
func (s leaseStore) LeaseCheckpoint(ctx context.Context, left []regionpb.LeaseLeft, term uint64) error {
	r, err := s.router()
	if err != nil {
		return err
	}
	return r.LeaseCheckpoint(ctx, left, term)
}

// LeaseLook implements leasesvc.Store.
func (s leaseStore) LeaseLook(ctx context.Context, id int64, keys bool) (*regionpb.LeaseRecord, [][]byte, mvcc.Revision, error) {
	r, err := s.router()
	if err != nil {
		return nil, nil, 0, err
	}
	return r.LeaseLook(ctx, id, keys)
}

// Leases implements leasesvc.Store.
func (s leaseStore) Leases(ctx context.Context) ([]regionpb.Lease, mvcc.Revision, error) {
	r, err := s.router()
	if err != nil {
		return nil, 0, err
	}
	return r.Leases(ctx)
}

// LeaseHome implements leasesvc.Store.
func (s leaseStore) LeaseHome(id int64) (pdpb.Descriptor, bool) {
	r, err := s.router()
	if err != nil {
		return pdpb.Descriptor{}, false
	}
	return r.LeaseHome(id)
}

// leased makes a replica tell the lease service what it applies and when it leads.
func (n *Node) leased(h *host.Replica, o *host.Observer) {
	o.Leases = func(changes []region.LeaseChange) {
		for i := range changes {
			n.leases.Changed(h.ID(), changes[i].ID, changes[i].Record)
		}
	}
	o.Elected = func(term uint64, span mvcc.Span, from []regionpb.Predecessor) {
		n.leases.Elected(h.ID(), term, span, from)
	}
	o.Resigned = func(planned bool) { n.leases.Resigned(h.ID(), planned) }
	o.LeasesSplit = func(span mvcc.Span) { n.leases.Split(h.ID(), span) }
	o.LeaseTerm = func(term uint64) {
		if term == 0 {
			n.leases.End(h.ID())
			return
		}
		span := h.Descriptor().Span
		n.leases.Lead(h.ID(), term, func(ctx context.Context, fn func(id int64, rec *regionpb.LeaseRecord)) error {
			return n.readLeases(ctx, span, fn)
		})
	}
}

// readLeases reads the records of leases in a span as they are applied.
func (n *Node) readLeases(ctx context.Context, span mvcc.Span, fn func(id int64, rec *regionpb.LeaseRecord)) error {
	var bad error
	err := n.engine.Records(mvcc.RecordLease, span, func(k mvcc.RecordKey, value []byte) bool {
		rec, err := regionpb.DecodeLeaseRecord(append([]byte(nil), value...))
		if err == nil {
			err = ctx.Err()
		}
		if bad = err; bad != nil {
			return false
		}
		fn(k.ID, rec)
		return true
	})
	if err == nil {
		err = bad
	}
	if err != nil && ctx.Err() == nil {
		n.fail(err)
	}
	return err
}
