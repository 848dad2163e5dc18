// Package integrity compares the replicas of regions by their hashes at one read point.
//
// A region's leader asks all replicas. It tells a replica that differs from the majority, which then repeats the
// comparison and acts only on its own result. A comparison writes no log entry and wakes no region.
package integrity

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	"braid/cmd/internal/peercall"
	"braid/cmd/internal/rescue/integrity/integritypb"
	"braid/cmd/internal/task"
	"braid/mvcc"
	"braid/mvcc/engine"
	"braid/pd/pdpb"
	"braid/raftstore/raftid"
	"braid/raftstore/rpcid"
	"braid/region/host"
)

const (
	// conflictRounds is how often voters must differ without a majority. The deciding replica may have missed a round.
	conflictRounds = 3
	// suspectsMax bounds the queue of requested comparisons. The leader's next pass repeats a refused request.
	suspectsMax = 256
	// progressEvery keeps the checks of small stores out of the log.
	progressEvery = 10 * time.Second
)

var (
	digestCall = peercall.Method[*integritypb.DigestRequest, *integritypb.DigestResponse]{
		ID: rpcid.Digest, Level: pdpb.LevelMembership, Timeout: digestTimeout,
		Request: peercall.Proto[integritypb.DigestRequest](), Response: peercall.Proto[integritypb.DigestResponse](),
	}
	suspectCall = peercall.Method[*integritypb.SuspectRequest, peercall.None]{
		ID: rpcid.Suspect, Level: pdpb.LevelMembership, Request: peercall.Proto[integritypb.SuspectRequest](), Response: peercall.Empty(),
	}
)

// Order is the store's view of PD.
type Order interface {
	ReadPoint(context.Context) (pdpb.ReadPoint, error)
	Mark() pdpb.Mark
}

// Config connects a Checker to its store.
type Config struct {
	Peers  *peercall.Endpoint
	Host   *host.Host
	Engine *engine.Engine
	Order  Order
	// Log returns the bounds of a region's local log.
	Log func(pdpb.RegionID) LogBounds
	// Interval is the pause between passes. CompactInterval is how often to look for a new compaction, which also
	// starts a pass. Zero disables either.
	Interval, CompactInterval time.Duration
	// RetryPause separates the rounds of a comparison without a majority.
	RetryPause time.Duration
	// Diverged is called if local replicas differ from the majority.
	Diverged func([]pdpb.Descriptor)
	// Conflict is called if a region's voters differ and there is no majority.
	Conflict func(d pdpb.Descriptor, evidence string)
	Registry prometheus.Registerer
	Logger   *zap.Logger
}

// Checker runs and serves comparisons. It is safe for concurrent use.
type Checker struct {
	cfg       Config
	scanning  chan struct{} // admits one scan at a time
	suspects  chan pdpb.RegionID
	releasing atomic.Bool // the local replicas may be dropped, so they prove nothing

	matched, partial, mismatched, skipped prometheus.Counter
}

// New returns a Checker that can serve requests. Run starts its own checks.
func New(cfg Config) *Checker {
	checks := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "braid_corruption_checks_total", Help: "Comparisons of a region's replicas that this node ran.",
	}, []string{"result"})
	cfg.Registry.MustRegister(checks)
	c := &Checker{
		cfg: cfg, scanning: make(chan struct{}, 1), suspects: make(chan pdpb.RegionID, suspectsMax),
		matched: checks.WithLabelValues("match"), partial: checks.WithLabelValues("partial"),
		mismatched: checks.WithLabelValues("mismatch"), skipped: checks.WithLabelValues("skipped"),
	}
	digestCall.Handle(cfg.Peers, c.digest)
	suspectCall.HandleInline(cfg.Peers, func(_ raftid.StoreID, req *integritypb.SuspectRequest, reply func(peercall.None, error)) {
		reply(peercall.None{}, c.suspect(pdpb.RegionID(req.Region)))
	})
	return c
}

// Run checks the regions that this store leads, until ctx ends.
func (c *Checker) Run(ctx context.Context) {
	periodic, compaction := after(c.cfg.Interval), after(c.cfg.CompactInterval)
	var checked mvcc.Revision
	for {
		select {
		case <-ctx.Done():
			return
		case <-periodic:
			c.pass(ctx)
			periodic = after(c.cfg.Interval)
		case <-compaction:
			if floor := c.cfg.Order.Mark().Floor; floor > checked {
				checked = floor
				if c.pass(ctx) {
					c.cfg.Logger.Info("finished compaction hash check", zap.Int64("compact-revision", int64(floor)))
				}
			}
			compaction = after(c.cfg.CompactInterval)
		}
	}
}

func after(d time.Duration) <-chan time.Time {
	if d <= 0 {
		return nil
	}
	return time.After(d)
}

// pass reports whether it compared every replica of the regions that this store leads.
func (c *Checker) pass(ctx context.Context) bool {
	replicas := c.cfg.Host.All()
	report := c.progress(len(replicas))
	var incomplete []uint64
	for i, r := range replicas {
		if !r.Leading() {
			continue
		}
		d := r.Descriptor()
		v, err := c.compare(ctx, &d)
		if err != nil {
			c.logInterrupted(ctx, err)
			return false
		}
		c.notify(ctx, &d, v.outliers)
		if !v.complete {
			incomplete = append(incomplete, uint64(d.ID))
		}
		report(i + 1)
	}
	if len(incomplete) > 0 {
		c.cfg.Logger.Warn("corruption check did not compare every replica of some regions",
			zap.Int("count", len(incomplete)), zap.Uint64s("regions", incomplete[:min(len(incomplete), namedMax)]))
	}
	return len(incomplete) == 0
}

// progress returns a function that logs how many replicas are done, at most once in progressEvery.
func (c *Checker) progress(replicas int) func(done int) {
	logged := time.Now()
	return func(done int) {
		if time.Since(logged) > progressEvery {
			logged = time.Now()
			c.cfg.Logger.Info("corruption check in progress", zap.Int("done", done), zap.Int("replicas", replicas))
		}
	}
}

// notify tells replicas to check themselves (Q2).
func (c *Checker) notify(ctx context.Context, d *pdpb.Descriptor, stores []raftid.StoreID) {
	for _, store := range stores {
		if _, err := suspectCall.Call(ctx, c.cfg.Peers, store, &integritypb.SuspectRequest{Region: uint64(d.ID)}); err != nil {
			c.logFor(d).Warn("failed to notify a diverged replica", zap.Stringer("member-id", store), zap.Error(err))
		}
	}
}

func (c *Checker) suspect(id pdpb.RegionID) error {
	select {
	case c.suspects <- id:
		return nil
	default:
		return fmt.Errorf("%d replicas already wait for a check", suspectsMax)
	}
}

// RunSuspects checks the local replicas that their leaders suspect, until ctx ends.
func (c *Checker) RunSuspects(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case id := <-c.suspects:
			if r := c.cfg.Host.Served(id); r != nil {
				c.checkSuspect(ctx, r)
			}
		}
	}
}

func (c *Checker) checkSuspect(ctx context.Context, r *host.Replica) {
	settled, diverged := c.checkLocal(ctx, []*host.Replica{r})
	if len(settled) == 0 && !diverged && ctx.Err() == nil {
		d := r.Descriptor()
		c.logFor(&d).Warn("failed to compare a replica that its leader suspects; the leader's next pass asks again")
	}
}

// checkLocal compares local replicas with their peers, and passes those that differ from the majority to Diverged.
// It returns the ranges that need no further comparison: their hash is the majority's, or they have raised the alarm.
func (c *Checker) checkLocal(ctx context.Context, replicas []*host.Replica) (settled []mvcc.Span, anyDiverged bool) {
	var diverged []pdpb.Descriptor
	report := c.progress(len(replicas))
	for i, r := range replicas {
		d, v, err := c.compareCaughtUp(ctx, r)
		if err != nil {
			c.logInterrupted(ctx, err)
			break
		}
		switch {
		case slices.Contains(v.outliers, c.cfg.Peers.Self):
			diverged = append(diverged, d)
		case v.local && (v.majority || v.conflict):
			settled = append(settled, d.Span)
		}
		report(i + 1)
	}
	if len(diverged) > 0 {
		c.cfg.Diverged(diverged)
	}
	return settled, len(diverged) > 0
}

// compareCaughtUp first waits for a lagging replica, for as long as it applies its backlog. It skips one that has stalled.
func (c *Checker) compareCaughtUp(ctx context.Context, r *host.Replica) (pdpb.Descriptor, verdict, error) {
	point, err := c.readPoint(ctx)
	if err != nil {
		c.skipped.Inc()
		return pdpb.Descriptor{}, verdict{}, err
	}
	for {
		before := r.Applied().Item
		waiting, cancel := context.WithTimeout(ctx, waitMax)
		err := r.AwaitCut(waiting, point.Cut)
		cancel()
		d := r.Descriptor()
		if err == nil {
			v, err := c.compare(ctx, &d)
			return d, v, err
		}
		if ctx.Err() != nil || r.Applied().Item == before {
			c.skipped.Inc()
			c.logFor(&d).Debug("replica has not caught up for a comparison", zap.Error(err))
			return d, verdict{}, ctx.Err()
		}
		c.logFor(&d).Info("corruption check waits for a replica to catch up")
	}
}

// compare judges a region and reports a lasting conflict. An error means that no region can be compared now.
func (c *Checker) compare(ctx context.Context, d *pdpb.Descriptor) (verdict, error) {
	if d.Joint() || !digestCall.Supported(c.cfg.Peers) {
		c.skipped.Inc()
		return verdict{}, nil
	}
	for round := 1; ; round++ {
		point, err := c.readPoint(ctx)
		if err != nil {
			c.skipped.Inc()
			return verdict{}, err
		}
		got := c.collect(ctx, d, point)
		if err := ctx.Err(); err != nil {
			return verdict{}, err
		}
		v := judge(d, got)
		v.complete = len(got) == len(d.Peers)
		v.local = got[c.cfg.Peers.Self] != nil
		switch {
		case v.mismatch():
			c.mismatched.Inc()
			c.logFor(d).Error("replica hashes differ", zap.Int64("revision", int64(point.Rev)),
				zap.Int64("compact-revision", int64(point.Floor)), zap.String("hashes", got.describe(d)), zap.Bool("majority", v.majority))
		case v.complete:
			c.matched.Inc()
		case v.majority && v.local:
			c.partial.Inc()
		default:
			c.skipped.Inc()
		}
		if !v.conflict {
			return v, nil
		}
		if round == conflictRounds {
			c.cfg.Conflict(*d, fmt.Sprintf("no majority for a hash at revision %d (%s)", point.Rev, got.describe(d)))
			return v, nil
		}
		if err := task.Sleep(ctx, c.cfg.RetryPause); err != nil {
			return verdict{}, err
		}
	}
}

func (c *Checker) readPoint(ctx context.Context) (pdpb.ReadPoint, error) {
	ctx, cancel := context.WithTimeout(ctx, waitMax)
	defer cancel()
	point, err := c.cfg.Order.ReadPoint(ctx)
	if err != nil {
		return point, fmt.Errorf("failed to get a read point: %w", err)
	}
	return point, nil
}

func (c *Checker) logInterrupted(ctx context.Context, err error) {
	if ctx.Err() == nil {
		c.cfg.Logger.Warn("corruption check was interrupted", zap.Error(err))
	}
}

func (c *Checker) logFor(d *pdpb.Descriptor) *zap.Logger {
	return c.cfg.Logger.With(zap.Uint64("region", uint64(d.ID)), zap.Stringer("range", d.Span))
}
