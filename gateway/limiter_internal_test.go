package gateway

import (
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/gateway/admission"
)

type fixedLimiter struct {
	Limiter
	prefix string
}

func (fixedLimiter) Active() bool { return true }

func (l fixedLimiter) Flow([]byte) ([]byte, int64) { return []byte(l.prefix), 4 }

func (fixedLimiter) Rate([]byte) (admission.Charge, bool) { return admission.Charge{}, false }

func TestALimitSetsFlowAndWeight(t *testing.T) {
	for prefix, want := range map[string]string{"/a/": "/a/b/", "/a/b/c/": "/a/b/c/"} {
		var s Server
		var place slot
		s.cfg.Limiter = fixedLimiter{prefix: prefix}
		if flow := s.applyLimits(&pb.PutRequest{Key: []byte("/a/b/c/d")}, &place); string(flow) != want || place.Weight != 4 {
			t.Errorf("a limit on %s gives the flow %s with weight %d", prefix, flow, place.Weight)
		}
	}
}
