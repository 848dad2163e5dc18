package remote

import (
	"context"
	"errors"

	"braid/mvcc"
	"braid/watchsvc"
)

// gaveUp reports whether a brief read failed where another would have been retried.
func gaveUp(ctx context.Context, err error) bool {
	return errors.Is(err, errUnavailable) && watchsvc.IsBrief(ctx)
}

// unreachableEvents returns an error whose probe reads up to the first event.
func (h *History) unreachableEvents(err error, from, to mvcc.Revision, spans []mvcc.Span) error {
	return &watchsvc.UnreachableError{Err: err, Probe: func(ctx context.Context) error {
		if err := h.Events(ctx, from, to, spans, func(*mvcc.Version) error { return errPageFull }); !errors.Is(err, errPageFull) {
			return err
		}
		return nil
	}}
}

// unreachableLookups returns an error whose probe repeats the first lookups. It keeps only a few, because their
// values are not charged to the stream.
func (h *History) unreachableLookups(err error, pending []*watchsvc.Lookup) error {
	const probeLookups = 32
	lookups := make([]watchsvc.Lookup, min(len(pending), probeLookups))
	for i := range lookups {
		lookups[i] = watchsvc.Lookup{Key: pending[i].Key, At: pending[i].At}
	}
	return &watchsvc.UnreachableError{Err: err, Probe: func(ctx context.Context) error { return h.GetAll(ctx, lookups) }}
}
