package recovery

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"braid/internal/export"
	"braid/mvcc"
	"braid/pd/pdpb"
)

// replicaError is a failure to use a span of a survivor's state.
type replicaError struct {
	survivor *survivor
	span     mvcc.Span
	cause    error
}

func (e *replicaError) Error() string { return e.cause.Error() }
func (e *replicaError) Unwrap() error { return e.cause }

func (s *survivor) replayFailed(d *pdpb.Descriptor, cause error) error {
	return &replicaError{s, d.Span, fmt.Errorf("failed to replay region %d of %s: %w", d.ID, s.stateDir, cause)}
}

// damageList holds the spans that failed a checksum.
type damageList []replicaError

func (l *damageList) add(s *survivor, span mvcc.Span, cause error) {
	if !slices.ContainsFunc(*l, func(e replicaError) bool { return e.survivor == s && e.span.Covers(span) }) {
		*l = append(*l, replicaError{s, span, cause})
	}
}

func (l *damageList) overlaps(s *survivor, span mvcc.Span) bool {
	return slices.ContainsFunc(*l, func(e replicaError) bool { return e.survivor == s && !e.span.Intersect(span).Empty() })
}

func (l *damageList) describe() (lines []string) {
	for _, e := range *l {
		cause, _, _ := strings.Cut(e.cause.Error(), "\n")
		lines = append(lines, fmt.Sprintf("%v in %s: %s", e.span, e.survivor.stateDir, cause))
	}
	return lines
}

// planAroundDamage plans again whenever it meets a damaged replica, without that one (U3). It starts from the stored
// state, because the choice of logs and of the revision may have depended on the replica.
func (r *Recovery) planAroundDamage(ctx context.Context) error {
	for {
		if err := r.load(ctx); err != nil {
			return err
		}
		known := len(r.damage)
		err := r.plan(ctx)
		if failed := (*replicaError)(nil); errors.As(err, &failed) && errors.Is(err, mvcc.ErrCorrupt) {
			r.damage.add(failed.survivor, failed.span, failed.cause)
		}
		switch {
		case len(r.damage) > known:
		case err != nil && known > 0:
			lines := r.damage.describe()
			return fmt.Errorf("%w\n%d damaged copies were left out:\n  %s", err, known, strings.Join(lines[:min(known, rangesShown)], "\n  "))
		default:
			return err
		}
	}
}

// findDamage reads every part of the cover, so that one more plan avoids all that are damaged.
func (r *Recovery) findDamage(ctx context.Context) error {
	for i, p := range r.cover.parts {
		r.o.Progress("looking for damaged replicas", int64(i), int64(len(r.cover.parts)))
		part := cover{revision: r.cover.revision, parts: []replica{p}}
		_, err := part.export(ctx, export.Discard{})
		if errors.Is(err, mvcc.ErrCorrupt) {
			owner := slices.IndexFunc(r.survivors, func(s *survivor) bool { return p.state == spanReader(s.state) })
			r.damage.add(r.survivors[owner], p.span, err)
		} else if err != nil {
			return err
		}
	}
	return nil
}
