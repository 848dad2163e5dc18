package node

import (
	"context"
	"runtime"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"braid/cmd/internal/config"
	"braid/pd/pdpb"
	"braid/pd/placement"
)

const (
	// sampleEvery is the interval of runPolicy, and growthEvery that of checking region sizes.
	sampleEvery = time.Second
	growthEvery = 10 * time.Second
	// gatherTimeout bounds one sample's requests to remote leaders.
	gatherTimeout = sampleEvery / 2
	splitTimeout  = 2 * time.Second
)

// policy is the state of this store's leadership and split policy. It belongs to policyLoop, except
// for colocated.
type policy struct {
	leaders   placement.Leaders
	stall     placement.Stall
	sampled   time.Time
	cpu       time.Duration // used by the process until then
	sized     time.Time     // when region sizes were last checked
	colocated atomic.Bool   // this node leads pd and all its regions
}

// storeView returns a view without regions.
func (n *Node) storeView() *placement.LocalView {
	v := &placement.LocalView{Self: n.self, Cluster: n.table(), Alive: n.storeAlive}
	if n.oracle.MultiGroup() {
		v.PDLeader, v.PDTerm = n.oracle.Leader()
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
		v.Regions = append(v.Regions, placement.LocalRegion{Descriptor: h.Descriptor(), Leader: leader, Writes: h.Stats().Writes})
	}
	v.HoldsAll = len(v.Regions) >= len(r.order.Regions())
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

// runPolicy carries out what package placement advises.
func (r *regions) runPolicy() {
	if !r.node.oracle.MultiGroup() {
		return
	}
	n, p, v := r.node, &r.policy, r.localView()
	if since, stalled := r.order.StandsStillSince(); stalled {
		for _, t := range p.stall.Transfers(v, since) {
			n.log.Warn(t.Reason+"; transferring region leadership", transferFields(t)...)
			n.logTransferError(t, n.store.Transfer(t.Group, t.To.Replica))
		}
	}
	if cpu, ok := p.sampleCPU(); ok && r.colocates() {
		r.followAdvice(p.leaders.Sample(v, cpu))
	}
	if limit := n.cfg.RegionSplitBytes; limit >= 0 && time.Since(p.sized) >= n.tuning.growthEvery {
		p.sized = time.Now()
		if s, err := v.SplitBySize(n.engine, uint64(limit)); err != nil {
			n.log.Warn("failed to estimate region size", zap.Error(err))
		} else if s != nil {
			r.autoSplit(s.Region, s.Key, zap.String("reason", "size"), zap.Uint64("bytes", s.Bytes))
		}
	}
}

// sampleCPU returns the share of its processors that the process used since the last sample.
func (p *policy) sampleCPU() (share float64, ok bool) {
	now, cpu := time.Now(), cpuUsed()
	passed := now.Sub(p.sampled)
	if passed < sampleEvery/2 { // the previous sample was late
		return 0, false
	}
	share, ok = float64(cpu-p.cpu)/(float64(passed)*float64(runtime.GOMAXPROCS(0))), !p.sampled.IsZero()
	p.sampled, p.cpu = now, cpu
	return share, ok
}

func (r *regions) followAdvice(a placement.LeaderAdvice) {
	n := r.node
	r.policy.colocated.Store(a.Colocated)
	ctx, cancel := context.WithTimeout(n.ctx, gatherTimeout)
	defer cancel()
	for _, t := range a.Gather {
		if err := n.transfer(ctx, t.From, t.Group, t.To.Replica, true); err != nil {
			n.log.Debug("failed to request region leadership", append(transferFields(t), zap.Error(err))...)
		}
	}
	for _, t := range a.Shed {
		n.log.Info(t.Reason+"; transferring region leadership", transferFields(t)...)
		n.logTransferError(t, n.store.Offer(t.Group, t.To.Replica))
	}
	if h := r.Served(a.Hot); h != nil {
		if key := placement.HotSplitKey(r.node.sources.RecentKeys(nil, h.ID(), placement.HotSample)); key != nil {
			r.autoSplit(a.Hot, key, zap.String("reason", "write load"))
		}
	}
}

func transferFields(t placement.Transfer) []zap.Field {
	return []zap.Field{zap.Uint64("region", uint64(t.Group)), zap.Stringer("to", t.To.Store)}
}

func (n *Node) logTransferError(t placement.Transfer, err error) {
	if err != nil {
		n.log.Warn("leadership transfer failed", append(transferFields(t), zap.Error(err))...)
	}
}

func (r *regions) autoSplit(id pdpb.RegionID, key []byte, why ...zap.Field) {
	ctx, cancel := context.WithTimeout(r.node.ctx, splitTimeout)
	defer cancel()
	log := r.node.log.With(zap.Uint64("region", uint64(id)), zap.Binary("at", key)).With(why...)
	if _, _, err := r.node.split(ctx, key); err != nil {
		log.Info("failed to split a region; will retry", zap.Error(err))
		return
	}
	log.Info("split a region")
}
