package survey

import (
	"testing"
	"time"

	"braid/gateway"
	"braid/internal/raftid"
)

func TestSamplesIgnoreMoments(t *testing.T) {
	s := samples{direct: map[raftid.StoreID]bool{}}
	for i, wait := range []time.Duration{time.Second, 0, 9 * time.Second, 0, 0} {
		// The link to 1 works once, and that to 2 never.
		s.add(gateway.Overload{Waiting: i + 1, Prefix: "\xff/", Wait: wait, Refused: uint64(50 + i)}, []raftid.StoreID{1, 2}, func(id raftid.StoreID) bool { return id == 1 && i == 1 })
	}
	if !s.direct[1] || s.direct[2] {
		t.Errorf("direct links: %v", s.direct)
	}
	if o := s.overload(); o.WaitSeconds != 1 || o.Waiting != 1 || o.Refused != uint64(len(s.queues)-1) || string(o.Prefix) != "\xff/" {
		t.Errorf("got %v", o)
	}
}
