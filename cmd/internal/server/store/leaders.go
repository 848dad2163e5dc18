package store

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"braid/cmd/internal/rpc/peercall"
	"braid/internal/raftid"
	"braid/pd/pdpb"
	"braid/pd/placement"
	"braid/raftstore/standing"
	"braid/region/host"
)

// Leaders makes the leadership decisions that cannot wait for the scheduler, and carries out transfers.
type Leaders struct {
	Standing *Standing

	cfg       *Config
	stall     placement.Stall // owned by run
	yield     placement.Yield // likewise
	undoing   bool            // likewise; it has offered another the leadership that MoveLeader gave it
	colocated atomic.Bool     // this node leads pd and all its regions
}

func newLeaders(cfg *Config) *Leaders {
	l := &Leaders{Standing: newStanding(cfg), cfg: cfg}
	transferCall.HandleInline(cfg.Peers, func(_ raftid.StoreID, t transfer, reply func(peercall.None, error)) {
		reply(peercall.None{}, l.transferLocal(t))
	})
	return l
}

// storeView returns a view without regions.
func (l *Leaders) storeView() *placement.LocalView {
	v := &placement.LocalView{Self: l.cfg.Peers.Self, Cluster: l.cfg.Peers.Table(), Alive: l.cfg.Peers.Alive, IsLastChoice: l.cfg.Network.IsLastChoice, Standing: l.cfg.Network.Standing}
	if l.cfg.Oracle.MultiGroup() {
		v.PDLeader, _ = l.cfg.Oracle.Leader()
	}
	return v
}

func (l *Leaders) localView() *placement.LocalView {
	v := l.storeView()
	for _, h := range l.cfg.Host.All() {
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

func (l *Leaders) preferred(d pdpb.Descriptor) bool {
	return l.storeView().PreferredLeader(&d, l.cfg.Colocate) == l.cfg.Peers.Self
}

// Nodes returns how many nodes' share of the load this node carries.
func (l *Leaders) Nodes() int {
	if l.colocated.Load() {
		if list := l.cfg.Oracle.Client.Regions(); len(list) > 0 {
			return len(list[0].Voters())
		}
	}
	return 1
}

// runPolicy gives up region leadership if the stream from pd has stalled.
func (l *Leaders) runPolicy() {
	if !l.cfg.Oracle.MultiGroup() {
		return
	}
	leader, _ := l.cfg.Oracle.Leader()
	l.colocated.Store(leader == l.cfg.Peers.Self && l.cfg.Colocate && !slices.ContainsFunc(l.cfg.Host.All(), func(h *host.Replica) bool { return !h.Leading() }))
	since, stalled := l.cfg.Oracle.Client.StandsStillSince()
	if !stalled {
		return
	}
	for _, t := range l.stall.Transfers(l.localView(), since) {
		log := l.cfg.Logger.With(zap.Uint64("region", uint64(t.Group)), zap.Stringer("to", t.To.Store))
		log.Warn(t.Reason + "; transferring region leadership")
		if err := l.cfg.Raft.Transfer(t.Group, t.To.Replica); err != nil {
			log.Warn("leadership transfer failed", zap.Error(err))
		}
	}
}

// yieldIfLastChoice transfers all leadership to normal members, PD's included (K10). A single group keeps its leader as
// in etcd, unless the operator has asked for more.
func (l *Leaders) yieldIfLastChoice(now time.Duration) {
	if !l.cfg.Oracle.MultiGroup() && !l.cfg.LastChoice {
		return
	}
	order, _ := l.cfg.Raft.Status(l.cfg.Oracle.Group())
	if l.undoing && !order.Leading {
		l.undoing = false
		l.Standing.noteUndone()
	}
	for _, t := range l.yield.Transfers(l.storeView(), l.led, l.colocated.Load(), now, 2*l.cfg.DownAfter) {
		log := l.cfg.Logger.With(zap.Uint64("group", uint64(t.Group)), zap.Stringer("to", t.To.Store))
		log.Warn("transferring leadership, because "+t.Reason, causeField(l.Standing.verdict()))
		if t.Group == order.ID {
			l.undoing = order.Transferred
		}
		if err := l.transferLocal(transfer{group: t.Group, to: t.To.Replica, offer: t.Optional}); err != nil {
			log.Warn("leadership transfer failed", zap.Error(err))
		}
	}
}

// led returns the locally led groups.
func (l *Leaders) led() (groups []pdpb.Descriptor) {
	for _, st := range l.cfg.Raft.Statuses() {
		if st.Leading {
			groups = append(groups, *l.descriptorOf(st.ID))
		}
	}
	return groups
}

func (l *Leaders) run(ctx context.Context) {
	sample := time.NewTicker(standing.SampleInterval)
	defer sample.Stop()
	began, pause := time.Now(), electFirstAfter
	first := time.NewTimer(pause)
	defer first.Stop()
	var terms placement.LeaderlessTerms
	for {
		select {
		case <-ctx.Done():
			return
		case <-sample.C:
			l.runPolicy()
			l.Standing.sample()
			l.yieldIfLastChoice(time.Since(began))
		case <-first.C:
			var campaigns int
			terms, campaigns = l.electFirst(terms)
			if pause = min(4*pause, time.Second); time.Since(began) < electFirstFor {
				first.Reset(pause + time.Duration(campaigns)*time.Millisecond) // repeating an election aborts it
			}
		}
	}
}

// Leaderless regions are looked for electFirstAfter the start, and again after pauses that grow to a second,
// for electFirstFor.
const (
	electFirstAfter = 50 * time.Millisecond
	electFirstFor   = time.Minute
)

// electFirst campaigns where a region that is meant to be led here has no leader: at the first start
// the other replicas may not have been there yet. PreVote keeps this from disturbing anybody.
func (l *Leaders) electFirst(previous placement.LeaderlessTerms) (terms placement.LeaderlessTerms, campaigns int) {
	terms = placement.LeaderlessTerms{}
	for _, h := range l.cfg.Host.All() {
		if leader, here := h.Leader(); leader != 0 || here {
			continue
		}
		st, ok := l.cfg.Raft.Status(h.ID())
		if !ok || st.Leader != 0 {
			continue
		}
		terms[h.ID()] = st.Term
		if !previous.MayCampaign(h.ID(), st.Term) || !l.preferred(h.Descriptor()) {
			continue
		}
		campaigns++
		if err := l.cfg.Raft.Campaign(h.ID()); err != nil {
			l.cfg.Logger.Warn("failed to campaign", zap.Uint64("region", uint64(h.ID())), zap.Error(err))
		}
	}
	return terms, campaigns
}

// Leaderless counts the local replicas that know no leader.
func (l *Leaders) Leaderless() (regions int) {
	for _, h := range l.cfg.Host.All() {
		if leader, local := h.Leader(); leader == 0 && !local {
			regions++
		}
	}
	return regions
}
