package integrity

import (
	"context"
	"math/rand/v2"
	"slices"

	"go.uber.org/zap"

	"braid/cmd/internal/base/task"
	"braid/cmd/internal/corruption/integrity/integritypb"
	"braid/internal/raftid"
	"braid/pd/pdpb"
)

// LogBounds are the index before the first entry of a log, and that of its last.
type LogBounds struct{ Start, Last uint64 }

// proves reports whether another voter's response shows a copy that can replace the local one (Q4): the local log
// continues its state, and its own log is as long.
func proves(local LogBounds, r *integritypb.DigestResponse) bool {
	return r.AppliedIndex != nil && *r.AppliedIndex >= local.Start && r.LastIndex >= local.Last
}

// Prove returns another voter that has just read a recent copy of the whole region, or 0.
func (c *Checker) Prove(ctx context.Context, d *pdpb.Descriptor) raftid.StoreID {
	log := c.cfg.Log(d.ID)
	if c.cfg.Host.Served(d.ID) == nil {
		log.Last = 0 // a replica without state cannot lead, so dropping data costs no election
	}
	if c.ask(ctx, d, d.Voters(), true, LogBounds{Start: log.Start}) == 0 {
		return 0 // without making a stale replica read its data
	}
	return c.ask(ctx, d, d.Voters(), false, log)
}

// ask returns the first of the stores whose response is a proof, or 0.
func (c *Checker) ask(ctx context.Context, d *pdpb.Descriptor, stores []raftid.StoreID, skipScan bool, local LogBounds) raftid.StoreID {
	ctx, cancel := context.WithTimeout(ctx, digestTimeout)
	defer cancel()
	for _, store := range stores {
		if store == c.cfg.Peers.Self {
			continue
		}
		resp, err := digestCall.Call(ctx, c.cfg.Peers, store, &integritypb.DigestRequest{Region: uint64(d.ID), Epoch: d.Epoch, SkipScan: skipScan})
		if err != nil {
			c.logFor(d).Debug("replica did not prove its copy", zap.Stringer("member-id", store), zap.Error(err))
		} else if proves(local, resp) {
			return store
		}
	}
	return 0
}

// Release stops vouching for the local replicas, checks that the provers of regions still vouch for theirs, and then
// calls drop. Of two stores that rely on each other, at least one therefore sees the other's refusal (Q5). It returns
// the regions whose proofs no longer hold. Unless drop succeeds, the store vouches again.
func (c *Checker) Release(ctx context.Context, regions []pdpb.Descriptor, provers map[pdpb.RegionID]raftid.StoreID, drop func() error) (void []pdpb.RegionID, err error) {
	if err := task.Sleep(ctx, rand.N(c.cfg.RetryPause/4+1)); err != nil { // or both would refuse each other again
		return nil, err
	}
	c.releasing.Store(true)
	for i := range regions {
		d := &regions[i]
		voters := slices.DeleteFunc(d.Voters(), func(s raftid.StoreID) bool { return s != provers[d.ID] })
		if c.ask(ctx, d, voters, true, LogBounds{Start: c.cfg.Log(d.ID).Start}) == 0 {
			void = append(void, d.ID)
		}
	}
	if len(void) == 0 {
		err = drop()
	}
	c.releasing.Store(len(void) == 0 && err == nil)
	return void, err
}
