package host

import (
	"errors"
	"testing"

	"braid/region/regionpb"
)

type trackedPin struct {
	HashState
	closed bool
}

func (p *trackedPin) Close() error { p.closed = true; return nil }

// A hash fails if keys were discarded just before it pinned the engine (X4).
func TestHashRechecksOwnership(t *testing.T) {
	left, right := halves()
	for name, tc := range map[string]struct {
		beforePin func(*testStore)
		want      error
	}{
		"unchanged":    {func(*testStore) {}, nil},
		"removed":      {func(s *testStore) { s.settle(departed(whole)) }, errNoReplica},
		"added again":  {func(s *testStore) { s.settle(returned(whole)) }, errNoReplica},
		"half removed": {func(s *testStore) { s.split(); s.settle(left, departed(right)) }, regionpb.ErrorOf(regionpb.EpochMismatch)},
	} {
		s, pin := newTestStore(t, Config{}), &trackedPin{}
		s.fill()
		server := &Server{Host: s.Host, Pin: func() (HashState, error) {
			tc.beforePin(s)
			return pin, nil
		}}
		_, err := server.PinHash(t.Context(), &regionpb.HashRequest{Regions: []regionpb.RegionEpoch{{ID: whole.ID, Epoch: whole.Epoch}}})
		if !errors.Is(err, tc.want) || pin.closed != (tc.want != nil) {
			t.Errorf("%s: got %v, want %v; pin closed: %t", name, err, tc.want, pin.closed)
		}
	}
}
