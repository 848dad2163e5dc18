package bench

import (
	"context"
	"testing"
)

func TestRoundsDrawNewKeys(t *testing.T) {
	const clients, rounds = 4, 3
	uses := map[uint64]int{} // by client seed
	measure := func(_ context.Context, _ Target, _ Load, o Options, _ Observer) (*Report, error) {
		for i := range uint64(o.Clients) {
			uses[o.Seed+i]++
		}
		return &Report{}, nil
	}
	if _, err := Against(t.Context(), [2]string{}, [2]Target{}, Load{}, Options{Clients: clients}, rounds, measure, func(int, int) Observer { return Observer{} }); err != nil {
		t.Fatal(err)
	}
	for seed, n := range uses {
		if n != 2 {
			t.Errorf("seed %d was used %d times, want once for each store", seed, n)
		}
	}
	if len(uses) != clients*rounds {
		t.Errorf("%d seeds, want %d", len(uses), clients*rounds)
	}
}
