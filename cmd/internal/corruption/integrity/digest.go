package integrity

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"

	"braid/cmd/internal/base/task"
	"braid/cmd/internal/corruption/integrity/integritypb"
	"braid/internal/background"
	"braid/internal/raftid"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region/regionpb"
)

const (
	// waitMax bounds the wait for a read point, and for a replica to reach it.
	waitMax = 5 * time.Second
	// digestTimeout ends the wait for a replica whose disk hangs.
	digestTimeout = time.Hour
	// A replica is far slower than the others once it has taken slowFactor times as long, plus slowPauses RetryPauses.
	slowFactor, slowPauses = 4, 3
)

var (
	errDown = errors.New("the member is down")
	errSlow = errors.New("the member is far slower than the others")
)

// collect asks all replicas at once, so that they pin their state before a compaction can pass the point. It names those
// that are far slower than the others, and gives up on x.leaver if that is one of them and its hash can change nothing.
func (c *Checker) collect(ctx context.Context, x *comparison) {
	d := &x.region
	req := &integritypb.DigestRequest{
		Region: uint64(d.ID), Epoch: d.Epoch, Cut: uint64(x.point.Cut), Revision: int64(x.point.Rev), CompactRevision: int64(x.point.Floor),
	}
	type response struct {
		store  raftid.StoreID
		digest *integritypb.DigestResponse
		err    error
	}
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	responses := make(chan response, len(d.Peers))
	var pending []raftid.StoreID
	for _, p := range d.Peers {
		pending = append(pending, p.Store)
		wg.Go(func() {
			digest, err := c.askWhileAlive(ctx, p.Store, req)
			responses <- response{p.Store, digest, err}
		})
	}
	x.got, x.failures = digests{}, map[raftid.StoreID]error{}
	var usual time.Duration // until the latest hash
	var overdue <-chan time.Time
	for began := time.Now(); len(pending) > 0; {
		select {
		case r := <-responses:
			pending = slices.DeleteFunc(pending, func(store raftid.StoreID) bool { return store == r.store })
			if r.err != nil {
				c.logFor(d).Debug("replica did not provide a hash", zap.Stringer("member-id", r.store), zap.Error(r.err))
				x.failures[r.store] = r.err
			} else {
				x.got[r.store], usual = r.digest, time.Since(began)
			}
			if len(x.got) >= len(pending) {
				patience := slowFactor*usual + slowPauses*c.cfg.RetryPause
				if x.got.heldBack() != "" { // a store with more clients is held back further
					patience *= slowFactor
				}
				overdue = time.After(patience - time.Since(began))
			}
		case <-overdue:
			names := joinNames(pending, c.nameOf)
			c.logFor(d).Warn("replica is far slower than the others to give a hash; check its disk", zap.String("members", names),
				zap.Duration("others-took", usual), zap.Duration("waited", time.Since(began)))
			if slices.Equal(pending, []raftid.StoreID{x.leaver}) && judge(d, x.got, 0).corroborated {
				x.failures[x.leaver] = errSlow
				return
			}
			if x.onSlow != nil {
				x.onSlow(names)
			}
		}
	}
}

// askWhileAlive gives up on a store that counts as down, as one with a stalled disk does, because a move may be waiting.
func (c *Checker) askWhileAlive(ctx context.Context, store raftid.StoreID, req *integritypb.DigestRequest) (*integritypb.DigestResponse, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	var watcher sync.WaitGroup
	defer watcher.Wait()
	defer cancel(nil)
	watcher.Go(func() {
		for task.Sleep(ctx, c.cfg.RetryPause) == nil {
			if !c.cfg.Peers.Alive(store) {
				cancel(errDown)
			}
		}
	})
	resp, err := digestCall.Call(ctx, c.cfg.Peers, store, req)
	if err != nil && (errors.Is(context.Cause(ctx), errDown) || !c.cfg.Peers.Alive(store)) {
		return nil, errDown
	}
	return resp, err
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
	stamp := c.cfg.Ledger.stamp() // before the pin, so that it predates any copy that the pin misses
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
	resp.Stamp, resp.Trust = stamp, c.cfg.Ledger.status(pos.Descriptor.Span).trust
	defer c.hashing.add(r.ID())()
	atRest := len(pos.Prepared) == 0 && r.Stats().Window == 0 && r.Applied().Item == pos.Item

	if req.Cut == 0 { // the repair of a corrupt store waits for this proof, and so for the scan before it
		c.proofs.Add(1)
		defer c.proofs.Add(-1)
	}
	select {
	case c.scanning <- struct{}{}:
		defer func() { <-c.scanning }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	job := c.cfg.Budget.BeginWith("comparison", func() background.Urgency {
		if c.proofs.Load() > 0 {
			return background.Repair
		}
		return background.Planned
	})
	sum, err := state.Digest(pos.Descriptor.Span, floor, at, func(bytes int) error { return job.Step(ctx, bytes) })
	if err != nil {
		return nil, err
	}
	resp.Versions, resp.LastIndex, resp.HeldBack = sum.Versions[:], c.cfg.Log(r.ID()).Last, string(job.HeldBack())
	if atRest {
		resp.Records, resp.Item = sum.Records[:], pos.Item
	}
	return resp, nil
}

// regionSet counts regions. The zero value is ready for concurrent use.
type regionSet struct {
	mu     sync.Mutex
	counts map[pdpb.RegionID]int
}

func (s *regionSet) add(id pdpb.RegionID) (remove func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.counts == nil {
		s.counts = map[pdpb.RegionID]int{}
	}
	s.counts[id]++
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.counts[id]--
		if s.counts[id] == 0 {
			delete(s.counts, id)
		}
	}
}

func (s *regionSet) has(id pdpb.RegionID) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.counts[id] > 0
}
