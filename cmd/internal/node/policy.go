package node

import (
	"slices"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"braid/cmd/internal/config"
	"braid/pd/pdpb"
	"braid/pd/placement"
	"braid/region/host"
)

// sampleEvery is the interval of runPolicy.
const sampleEvery = time.Second

// policy is the state of the decisions that this store makes without the scheduler.
type policy struct {
	stall     placement.Stall // owned by policyLoop
	colocated atomic.Bool     // this node leads pd and all its regions
}

// storeView returns a view without regions.
func (n *Node) storeView() *placement.LocalView {
	v := &placement.LocalView{Self: n.self, Cluster: n.table(), Alive: n.storeAlive}
	if n.oracle.MultiGroup() {
		v.PDLeader, _ = n.oracle.Leader()
	}
	return v
}

func (r *regions) localView() *placement.LocalView {
	v := r.node.storeView()
	for _, h := range r.All() {
		if !h.Initialized() {
			continue
		}
		leader, local := h.Leader()
		if local {
			leader = v.Self
		}
		v.Regions = append(v.Regions, placement.LocalRegion{Descriptor: h.Descriptor(), Leader: leader})
	}
	return v
}

func (r *regions) colocates() bool { return r.node.cfg.RegionLeaders == config.LeadersTogether }

func (r *regions) preferredLeader(d pdpb.Descriptor) bool {
	return r.node.storeView().PreferredLeader(&d, r.colocates()) == r.node.self
}

// nodes returns how many nodes' share of the load this node carries.
func (r *regions) nodes() int {
	if r.policy.colocated.Load() {
		if list := r.order.Regions(); len(list) > 0 {
			return len(list[0].Voters())
		}
	}
	return 1
}

// runPolicy gives up region leadership if the stream from pd has stalled.
func (r *regions) runPolicy() {
	n := r.node
	if !n.oracle.MultiGroup() {
		return
	}
	leader, _ := n.oracle.Leader()
	r.policy.colocated.Store(leader == n.self && r.colocates() && !slices.ContainsFunc(r.All(), func(h *host.Replica) bool { return !h.Leading() }))
	since, stalled := r.order.StandsStillSince()
	if !stalled {
		return
	}
	for _, t := range r.policy.stall.Transfers(r.localView(), since) {
		log := n.log.With(zap.Uint64("region", uint64(t.Group)), zap.Stringer("to", t.To.Store))
		log.Warn(t.Reason + "; transferring region leadership")
		if err := n.store.Transfer(t.Group, t.To.Replica); err != nil {
			log.Warn("leadership transfer failed", zap.Error(err))
		}
	}
}
