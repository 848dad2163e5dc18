package integrity

import (
	"context"
	"slices"
	"time"

	"go.uber.org/zap"

	"braid/internal/backoff"
	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/region/host"
)

const (
	// initialPauseMax bounds the pause between two rounds. It is the default of --compact-hash-check-time.
	initialPauseMax = time.Minute
	// namedMax keeps a list of ranges or regions to one readable log line.
	namedMax = 8
)

// InitialCheck compares every key that a store held at its start (Q6). It tracks ranges and not regions, because a
// replica may split or merge while it catches up. One goroutine uses it at a time.
type InitialCheck struct {
	checker   *Checker
	directory func() []pdpb.Descriptor
	pending   []mvcc.Span
	reported  int // how many ranges the last warning counted
}

// NewInitialCheck prepares the comparison of replicas. directory returns the cluster's regions.
func NewInitialCheck(c *Checker, replicas []*host.Replica, directory func() []pdpb.Descriptor) *InitialCheck {
	check := &InitialCheck{checker: c, directory: directory}
	for _, r := range replicas {
		check.pending = append(check.pending, r.Descriptor().Span)
	}
	return check
}

// Round compares what it can, logs what is left, and reports whether the check is over.
// A store that is not serving yet repairs at once, because it would otherwise serve what it knows to be wrong.
func (ic *InitialCheck) Round(ctx context.Context, serving bool) (over bool) {
	cfg := &ic.checker.cfg
	replicas := slices.DeleteFunc(cfg.Host.All(), func(r *host.Replica) bool {
		return !r.Initialized() || !overlapsAny(ic.pending, r.Descriptor().Span)
	})
	settled, diverged := ic.checker.checkLocal(ctx, replicas, nil)
	if len(diverged) > 0 {
		repairing := ic.checker.repair(ctx, diverged, serving)
		if repairing {
			return true
		}
	}
	if ctx.Err() != nil {
		return true // the next start checks again
	}
	for _, span := range settled {
		ic.pending = subtract(ic.pending, span)
	}
	held := ic.held()
	ic.pending = slices.DeleteFunc(ic.pending, func(s mvcc.Span) bool { return !overlapsAny(held, s) })
	if len(ic.pending) == 0 {
		cfg.Logger.Info("finished initial corruption check")
		return true
	}
	if len(ic.pending) != ic.reported {
		ic.reported = len(ic.pending)
		cfg.Logger.Warn("initial corruption check is incomplete; serving these ranges unchecked until they can be compared",
			zap.Int("count", len(ic.pending)), zap.Stringers("ranges", ic.pending[:min(len(ic.pending), namedMax)]))
	}
	return false
}

// Finish repeats Round until the check is over or ctx ends.
func (ic *InitialCheck) Finish(ctx context.Context) {
	pauses := backoff.New(ic.checker.cfg.RetryPause, initialPauseMax)
	for pauses.Wait(ctx) == nil {
		over := ic.Round(ctx, true)
		if over {
			return
		}
	}
}

// held returns the ranges that have not left the store. The directory covers a split whose new replica is not yet running.
func (ic *InitialCheck) held() (spans []mvcc.Span) {
	cfg := &ic.checker.cfg
	for _, d := range ic.directory() {
		if _, ok := d.PeerOn(cfg.Peers.Self); ok {
			spans = append(spans, d.Span)
		}
	}
	for _, r := range cfg.Host.All() {
		if r.Initialized() {
			spans = append(spans, r.Descriptor().Span)
		}
	}
	return spans
}

func overlapsAny(spans []mvcc.Span, other mvcc.Span) bool {
	return slices.ContainsFunc(spans, func(s mvcc.Span) bool { return !s.Intersect(other).Empty() })
}

// subtract returns the parts of spans that lie outside hole.
func subtract(spans []mvcc.Span, hole mvcc.Span) (rest []mvcc.Span) {
	for _, s := range spans {
		if len(hole.Start) > 0 {
			rest = append(rest, s.Intersect(mvcc.Span{End: hole.Start}))
		}
		if hole.End != nil {
			rest = append(rest, s.Intersect(mvcc.Span{Start: hole.End}))
		}
	}
	return slices.DeleteFunc(rest, mvcc.Span.Empty)
}
