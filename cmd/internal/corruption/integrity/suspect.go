package integrity

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"go.uber.org/zap"

	"braid/cmd/internal/base/task"
	"braid/cmd/internal/corruption/integrity/integritypb"
	"braid/internal/raftid"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region/host"
)

// notify tells the outliers to check themselves (Q2).
func (c *Checker) notify(ctx context.Context, x *comparison) {
	for _, store := range x.outliers {
		_, err := suspectCall.Call(ctx, c.cfg.Peers, store, &integritypb.SuspectRequest{Region: uint64(x.region.ID), Keep: uint64(x.keep)})
		if err != nil {
			c.logFor(&x.region).Warn("failed to notify a diverged replica", zap.Stringer("member-id", store), zap.Error(err))
		}
	}
}

func (c *Checker) suspect(req *integritypb.SuspectRequest) error {
	select {
	case c.suspects <- req:
		return nil
	default:
		return fmt.Errorf("%d replicas already wait for a check", suspectsMax)
	}
}

// runSuspects checks the local replicas that a comparison has found wrong, until ctx ends.
func (c *Checker) runSuspects(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case req := <-c.suspects:
			c.awaitTurn(ctx) // first, because a replica is dropped only on a fresh comparison
			c.checkSuspects(ctx, c.drainSuspects(req))
		}
	}
}

// drainSuspects returns the member to keep for each requested region, so that one restart repairs them all.
func (c *Checker) drainSuspects(first *integritypb.SuspectRequest) map[pdpb.RegionID]raftid.StoreID {
	keep := map[pdpb.RegionID]raftid.StoreID{pdpb.RegionID(first.Region): raftid.StoreID(first.Keep)}
	for range len(c.suspects) {
		req := <-c.suspects
		if id := pdpb.RegionID(req.Region); req.Keep != 0 || keep[id] == 0 {
			keep[id] = raftid.StoreID(req.Keep)
		}
	}
	return keep
}

func (c *Checker) checkSuspects(ctx context.Context, keep map[pdpb.RegionID]raftid.StoreID) {
	var replicas []*host.Replica
	for _, id := range slices.Sorted(maps.Keys(keep)) {
		if r := c.cfg.Host.Served(id); r != nil {
			replicas = append(replicas, r)
		}
	}
	settled, diverged := c.checkLocal(ctx, replicas, keep)
	if len(diverged) > 0 {
		c.repair(ctx, diverged, true)
	} else if len(settled) < len(replicas) && ctx.Err() == nil {
		c.cfg.Logger.Warn("failed to compare a replica that a peer suspects; the next comparison asks again")
	}
}

// checkLocal compares local replicas with their peers. It returns those that are wrong, and the ranges that need no
// further comparison: their hash is the majority's, or the ledger has their difference.
func (c *Checker) checkLocal(ctx context.Context, replicas []*host.Replica, keep map[pdpb.RegionID]raftid.StoreID) (settled []mvcc.Span, diverged []pdpb.Descriptor) {
	self, report := c.cfg.Peers.Self, c.progress(len(replicas))
	for i, r := range replicas {
		x, err := c.compareCaughtUp(ctx, r, keep[r.ID()])
		if err != nil {
			c.logInterrupted(ctx, err)
			break
		}
		leader, _ := r.Leader()
		switch {
		case x.keep != 0 && !x.rebuildsRight(leader):
			c.logFor(&x.region).Warn("not rebuilding a replica, because the member to keep no longer leads", zap.Stringer("keep", x.keep))
		case slices.Contains(x.outliers, self):
			diverged = append(diverged, x.region)
		case x.got[self] != nil && (x.majority || x.differs):
			settled = append(settled, x.region.Span)
		}
		report(i + 1)
	}
	return settled, diverged
}

// rebuildsRight reports whether a leader, which is the source of every new copy, has the data to keep.
func (x *comparison) rebuildsRight(leader raftid.StoreID) bool {
	return x.got[leader] != nil && !slices.Contains(x.outliers, leader)
}

// repair gives up the local replicas of regions, unless inTurn is set and it is not this store's turn.
func (c *Checker) repair(ctx context.Context, regions []pdpb.Descriptor, inTurn bool) bool {
	if inTurn {
		err := c.takeTurn(ctx)
		if err != nil {
			c.logFor(&regions[0]).Warn("postponed the repair of a diverged replica", zap.Error(err))
			return false
		}
	}
	c.cfg.Diverged(regions)
	return true
}

// awaitTurn returns when this store may restart, or has waited for so long that its request is outdated.
func (c *Checker) awaitTurn(ctx context.Context) {
	for began := time.Now(); time.Since(began) < turnMax; {
		err := c.takeTurn(ctx)
		if err == nil || task.Sleep(ctx, c.cfg.RetryPause) != nil {
			return
		}
	}
}

// takeTurn fails if another store is being repaired, or if a group needs this one because another voter is down.
func (c *Checker) takeTurn(ctx context.Context) error {
	groups := append([]pdpb.Descriptor{c.cfg.Peers.Table().PD}, c.cfg.Order.Regions()...)
	if id, needed := neededBy(groups, c.cfg.Peers.Self, c.cfg.Peers.Alive); needed {
		return fmt.Errorf("a restart would cost group %d its quorum", id)
	}
	return c.turns.take(ctx)
}

// neededBy returns a group that would lose its quorum with store, and would not if its other voters were up.
func neededBy(groups []pdpb.Descriptor, store raftid.StoreID, runs func(raftid.StoreID) bool) (raftid.GroupID, bool) {
	for i := range groups {
		if slices.Contains(groups[i].Indispensable(runs), store) {
			return groups[i].ID, true
		}
	}
	return 0, false
}

func (c *Checker) countUp(stores []raftid.StoreID) (up int) {
	for _, store := range stores {
		if c.cfg.Peers.Alive(store) {
			up++
		}
	}
	return up
}
