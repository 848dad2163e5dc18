package node

import (
	"context"
	"time"

	"braid/cmd/internal/base/config"
	"braid/cmd/internal/server/member/members"
	"braid/internal/raftid"
	"braid/pd/order"
	"braid/pd/pdpb"
	"braid/pd/placement"
)

func (n *Node) openMembership() {
	n.membership = members.New(members.Config{
		Peers: n.peers, Oracle: n.oracle, Changed: n.replan, LedGroup: n.ledGroup, Logger: n.log,
		Strict: !n.cfg.DisableStrictReconfigCheck, LearnersMax: n.cfg.MaxLearners(),
		Connected: func(id raftid.StoreID) (time.Duration, bool) { return n.net.ConnectedFor(id), n.net.Alive(id) },
		Zone:      func(id raftid.StoreID) string { return n.zones.Zone(id) },
		ZoneRisk: func(ctx context.Context, d *order.Directory, removed []raftid.StoreID) string {
			return n.zones.RiskWithout(ctx, d, removed)
		},
		Transfer: n.store.Leaders.Transfer, Policy: n.schedulerPolicy(), Store: n.store.Load,
		Annotate:    func(r *pdpb.GroupReport) { n.repair.Checker().Annotate(r) },
		AdmitChange: func(ctx context.Context, c pdpb.PeerChange) error { return n.repair.Checker().AdmitChange(ctx, c) },
	})
	n.registry.MustRegister(n.membership.Metrics())
}

func (n *Node) ledGroup(id raftid.GroupID) members.Group {
	if id == raftid.PDGroup {
		if r := n.oracle.PDReplica(); r != nil && r.Status().Role.Leading {
			return r
		}
	} else if r := n.host.Served(id); r != nil && r.Leading() {
		return r
	}
	return nil
}

// awaitPromotion keeps a new voting member from serving clients until its replicas vote (N2).
func (n *Node) awaitPromotion(ctx context.Context) error {
	remind := time.NewTicker(10 * time.Second)
	defer remind.Stop()
	for {
		changed := n.peering.Changed()
		if m, _ := n.table().Member(n.self); m.State != pdpb.MemberPromoting {
			return nil
		}
		select {
		case <-changed:
		case <-n.membership.OwnShare():
			return nil
		case <-remind.C:
			n.log.Info(`waiting for this member's replicas to catch up and vote; "braid store list" on another member shows the progress`)
		case err := <-n.fatal:
			return err
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (n *Node) schedulerPolicy() *placement.Policy {
	p := n.tuning.scheduler
	p.SplitBytes, p.RepairAfter, p.Colocate = uint64(max(0, n.cfg.RegionSplitBytes)), max(0, n.cfg.StoreRepairAfter), n.cfg.RegionLeaders == config.LeadersTogether
	return &p
}
