package compare

import (
	"context"
	"io"
	"math"
	"slices"
	"strings"
	"testing"

	"braid/cmd/internal/tools/bench"
)

func TestLowDiskStopsTheWork(t *testing.T) {
	s := &servers{dir: t.TempDir()}
	err := s.guardDisk(t.Context(), math.MaxInt64, func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() })
	if err == nil || !strings.Contains(err.Error(), "stopped before the disk fills") {
		t.Errorf("got %v", err)
	}
	if err := s.guardDisk(t.Context(), 0, context.Context.Err); err != nil {
		t.Error(err)
	}
}

func TestResumeMeasuresOnlyMissingRounds(t *testing.T) {
	table := &Table{}
	table.add(1, "gets", Multi, value{name: "rate", value: 7})
	sys := System{Name: Multi}
	o := Options{Rounds: 2, Resume: true, Driver: Driver{Bar: bench.NewBar(io.Discard)}}
	st := stage{name: "gets", measure: func(context.Context, *side) ([]value, error) { return []value{{name: "rate", value: 9}}, nil }}
	if !o.lacks(table, 1, st, sys) {
		t.Error("one round passes for two")
	}
	err := o.runStage(t.Context(), st, []*side{{servers: &servers{system: sys}, params: params{nodes: 1}}}, table)
	if got := table.Rows[0].Values[Multi]; err != nil || !slices.Equal(got, []float64{7, 9}) || o.lacks(table, 1, st, sys) {
		t.Errorf("%v, %v", got, err)
	}
}
