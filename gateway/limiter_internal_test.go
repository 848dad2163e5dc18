package gateway

import (
	"context"
	"testing"
)

type fixedLimiter struct {
	Limiter
	prefix string
}

func (l fixedLimiter) Flow(context.Context, []byte, int64) ([]byte, int64, error) {
	return []byte(l.prefix), 4, nil
}

func TestALimitSetsFlowAndWeight(t *testing.T) {
	for prefix, want := range map[string]string{"/a/": "/a/b/", "/a/b/c/": "/a/b/c/"} {
		var s Server
		var place slot
		s.cfg.Limiter = fixedLimiter{prefix: prefix}
		if flow, err := s.limitedFlow(t.Context(), []byte("/a/b/c/d"), &place); string(flow) != want || place.Weight != 4 || err != nil {
			t.Errorf("a limit on %s gives the flow %s with weight %d: %v", prefix, flow, place.Weight, err)
		}
	}
}
