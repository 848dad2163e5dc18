package gateway

import (
	"context"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

type fixedLimiter struct {
	Limiter
	prefix string
}

func (fixedLimiter) Active() bool { return true }

func (l fixedLimiter) Flow(context.Context, []byte, int64) ([]byte, int64, error) {
	return []byte(l.prefix), 4, nil
}

func TestALimitSetsFlowAndWeight(t *testing.T) {
	for prefix, want := range map[string]string{"/a/": "/a/b/", "/a/b/c/": "/a/b/c/"} {
		var s Server
		var place slot
		s.cfg.Limiter = fixedLimiter{prefix: prefix}
		if flow, err := s.applyLimits(t.Context(), &pb.PutRequest{Key: []byte("/a/b/c/d")}, &place); string(flow) != want || place.Weight != 4 || err != nil {
			t.Errorf("a limit on %s gives the flow %s with weight %d: %v", prefix, flow, place.Weight, err)
		}
	}
}
