package integrity

import (
	"context"
	"errors"
	"time"

	"go.uber.org/zap"

	"braid/cmd/internal/rescue/integrity/integritypb"
	"braid/cmd/internal/task"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/raftstore/raftid"
	"braid/region/regionpb"
)

const (
	// waitMax bounds the wait for a read point, and for a replica to reach it.
	waitMax = 5 * time.Second
	// digestTimeout ends the wait for a replica whose disk hangs.
	digestTimeout = time.Hour
	// pauseMax bounds the rest after a chunk, which otherwise lasts as long as the chunk took.
	pauseMax = 50 * time.Millisecond
)

// collect asks all replicas at once, so that they pin their state before a compaction can pass the point.
func (c *Checker) collect(ctx context.Context, d *pdpb.Descriptor, point pdpb.ReadPoint) digests {
	var stores []raftid.StoreID
	for _, p := range d.Peers {
		stores = append(stores, p.Store)
	}
	got, failures := digestCall.CallAll(ctx, c.cfg.Peers, stores, &integritypb.DigestRequest{
		Region: uint64(d.ID), Epoch: d.Epoch, Cut: uint64(point.Cut), Revision: int64(point.Rev), CompactRevision: int64(point.Floor),
	})
	for store, err := range failures {
		c.logFor(d).Debug("replica did not provide a hash", zap.Stringer("member-id", store), zap.Error(err))
	}
	return got
}

// digest hashes the local replica, or fails if that cannot show the requested state (Q1).
func (c *Checker) digest(ctx context.Context, req *integritypb.DigestRequest) (resp *integritypb.DigestResponse, err error) {
	r := c.cfg.Host.Served(pdpb.RegionID(req.Region))
	if r == nil || c.releasing.Load() {
		return nil, regionpb.ErrorOf(regionpb.RegionNotFound)
	}
	waiting, cancel := context.WithTimeout(ctx, waitMax)
	defer cancel()
	if err := r.AwaitCut(waiting, pdpb.Cut(req.Cut)); err != nil {
		return nil, err
	}
	state, err := c.cfg.Engine.Snapshot()
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, state.Close()) }()
	stored, ok, err := state.Position(req.Region)
	if err != nil {
		return nil, err
	} else if !ok {
		return nil, regionpb.ErrorOf(regionpb.RegionNotFound)
	}
	pos, err := regionpb.DecodePosition(stored)
	floor, at := mvcc.Revision(req.CompactRevision), mvcc.Revision(req.Revision)
	switch {
	case err != nil:
		return nil, err
	case pos.Descriptor.Epoch != req.Epoch || !r.Owns(pos.Descriptor.Span): // X4
		return nil, regionpb.ErrorOf(regionpb.EpochMismatch)
	case at > 0 && pos.Floor > max(floor, 0): // C1
		return nil, regionpb.ErrorOf(regionpb.Compacted)
	}
	resp = &integritypb.DigestResponse{AppliedIndex: &pos.Index}
	if req.SkipScan {
		return resp, nil
	}
	atRest := len(pos.Prepared) == 0 && r.Stats().Window == 0 && r.Applied().Item == pos.Item

	select {
	case c.scanning <- struct{}{}:
		defer func() { <-c.scanning }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	began := time.Now()
	sum, err := state.Digest(pos.Descriptor.Span, floor, at, func() error {
		err := task.Sleep(ctx, min(time.Since(began), pauseMax))
		began = time.Now()
		return err
	})
	if err != nil {
		return nil, err
	}
	resp.Versions, resp.LastIndex = sum.Versions[:], c.cfg.Log(r.ID()).Last
	if atRest {
		resp.Records, resp.Item = sum.Records[:], pos.Item
	}
	return resp, nil
}
