package node

import (
	"context"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"braid/cmd/internal/rpc/oracle"
	"braid/cmd/internal/server/standby"
	"braid/cmd/internal/server/store"
	"braid/gateway/auth"
	"braid/internal/raftid"
	"braid/internal/rpcid"
	"braid/leasesvc"
	"braid/mvcc"
	"braid/mvcc/engine"
	"braid/pd/pdpb"
	"braid/raftstore/transport"
	"braid/region"
	"braid/region/host"
	"braid/region/regionpb"
	"braid/router"
)

// leaseCluster implements leasesvc.Cluster.
type leaseCluster struct {
	store *store.Store
	host  *host.Host
	net   *transport.Transport
	order *oracle.Oracle
}

// Leader implements leasesvc.Cluster.
func (c leaseCluster) Leader(d *pdpb.Descriptor) (raftid.StoreID, bool) {
	return c.store.Client.Leader(d)
}

// Learn implements leasesvc.Cluster.
func (c leaseCluster) Learn(region pdpb.RegionID, leader raftid.StoreID) {
	c.store.Client.Learn(region, leader)
}

// Call implements leasesvc.Cluster.
func (c leaseCluster) Call(ctx context.Context, to raftid.StoreID, batch []byte) ([]byte, error) {
	return c.net.Call(ctx, to, rpcid.Leases, batch)
}

// Confirm implements leasesvc.Cluster.
func (c leaseCluster) Confirm(ctx context.Context, id pdpb.RegionID) (uint64, error) {
	h := c.host.Get(id)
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

// ConfirmRegion implements leasesvc.Cluster.
func (c leaseCluster) ConfirmRegion(ctx context.Context, id pdpb.RegionID) bool {
	if !c.order.MultiGroup() {
		return true // the one region is never replaced
	}
	exists := make(chan bool, 1)
	c.order.Client.ConfirmRegion(id, func(ok bool) { exists <- ok })
	select {
	case ok := <-exists:
		return ok
	case <-ctx.Done():
		return false
	}
}

// Probe implements leasesvc.Prober.
func (c leaseCluster) Probe(ctx context.Context) (uint64, error) {
	if !c.order.MultiGroup() {
		return 0, nil // pd's outage is the region's, and its next leader restarts the leases
	}
	_, err := c.order.Client.ReadPoint(ctx)
	_, term := c.order.Client.Leader()
	return term, err
}

func leaseOptions(election time.Duration) leasesvc.Options {
	return leasesvc.Options{Extend: election, RegionWindow: leasesvc.RegionWindow(election)}
}

// Nodes implements leasesvc.Cluster.
func (c leaseCluster) Nodes() int { return c.store.Leaders.Nodes() }

// CountRequest implements leasesvc.Cluster.
func (c leaseCluster) CountRequest(region pdpb.RegionID, lease int64) {
	if r := c.host.Get(region); r != nil && r.Leading() {
		r.CountRenewal(lease)
	}
}

// KeepAwake implements leasesvc.Cluster.
func (c leaseCluster) KeepAwake(id pdpb.RegionID, on bool) {
	if h := c.host.Get(id); h != nil {
		h.KeepAwake(on)
		if on {
			h.Wake()
		}
	}
}

// openLeases starts the lease service. It comes before the first replica, which tells it of terms.
func (n *Node) openLeases() {
	election := n.cfg.ElectionTimeout()
	cluster := leaseCluster{n.store, n.host, n.net, n.oracle}
	n.leases = leasesvc.NewService(leasesvc.Config{
		Store: leaseStore{router.Expirer{Router: n.router}, n.users, &n.serving}, Cluster: cluster, Prober: cluster,
		OneByOne: n.initialMode() == pdpb.SingleGroup || n.observer != nil,
		Options:  leaseOptions(election),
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
	n.net.HandleCall(rpcid.Leases, func(_ context.Context, _ raftid.StoreID, payload []byte, reply func([]byte, error)) {
		n.leases.Serve(payload, reply)
	})
	n.net.HandleCall(rpcid.LeaseTimers, func(_ context.Context, _ raftid.StoreID, payload []byte, reply func([]byte, error)) {
		n.leases.ServeTimers(payload, reply)
	})
}

// leaseStore lets no lease expire before the node serves: its holder could not have renewed it here, and the replica
// may still fail its initial corruption check. As in etcd, none expires during a CORRUPT alarm.
type leaseStore struct {
	router.Expirer
	users   *auth.Store
	serving *atomic.Bool
}

// LeaseExpire implements leasesvc.Store.
func (s leaseStore) LeaseExpire(ctx context.Context, list []regionpb.LeaseLeft, term uint64, spans []mvcc.Span) error {
	if !s.serving.Load() {
		return regionpb.ErrorOf(regionpb.NotLeader)
	}
	return s.Expirer.LeaseExpire(router.WithPermit(ctx, s.users.CheckSound), list, term, spans)
}

// leaseFeed connects replicas to the lease service.
type leaseFeed struct {
	leases  *leasesvc.Service
	engine  *engine.Engine
	standby *standby.Service
	fail    func(error)
}

// observe makes a replica tell the lease service what it applies and when it leads.
func (f leaseFeed) observe(h *host.Replica, o *host.Observer) {
	o.Leases = func(changes []region.LeaseChange) {
		for i := range changes {
			f.leases.Changed(h.ID(), changes[i].ID, changes[i].Record)
		}
	}
	o.Elected = func(term uint64, span mvcc.Span, from []regionpb.Predecessor) {
		f.leases.Elected(h.ID(), term, span, from)
	}
	o.Resigned = func(planned bool) { f.leases.Resigned(h.ID(), planned) }
	o.LeasesSplit = func(span mvcc.Span) { f.leases.Split(h.ID(), span) }
	o.LeasesInDoubt = func(ids []int64) { f.leases.SetInDoubt(h.ID(), ids) }
	o.LeaseTerm = func(term uint64) {
		if term == 0 {
			f.standby.WhenWritable(h.ID(), nil)
			f.leases.End(h.ID())
			return
		}
		span := h.Descriptor().Span
		f.standby.WhenWritable(h.ID(), func() {
			f.leases.Lead(h.ID(), term, func(ctx context.Context, fn func(id int64, rec *regionpb.LeaseRecord)) error {
				return f.readLeases(ctx, span, fn)
			})
		})
	}
}

// readLeases reads the records of leases in a span as they are applied.
func (f leaseFeed) readLeases(ctx context.Context, span mvcc.Span, fn func(id int64, rec *regionpb.LeaseRecord)) error {
	var bad error
	err := f.engine.Records(mvcc.RecordLease, span, func(k mvcc.RecordKey, value []byte) bool {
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
		f.fail(err)
	}
	return err
}
