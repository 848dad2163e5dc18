package compare

import (
	"context"
	"math"
	"strings"
	"testing"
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
