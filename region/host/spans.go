package host

import "braid/mvcc"

// Spans returns the spans of those of some replicas that have state.
func Spans(replicas []*Replica) []mvcc.Span {
	spans := make([]mvcc.Span, 0, len(replicas))
	for _, r := range replicas {
		if r.Initialized() {
			spans = append(spans, r.Descriptor().Span)
		}
	}
	return spans
}
