package host

import (
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"braid/raftstore"
	"braid/region"
	"braid/region/load"
	"braid/region/regionpb"
)

func TestSampleEndsWithEnoughForEachPart(t *testing.T) {
	for _, tc := range []struct {
		parts, perSecond int
		want             time.Duration
	}{
		{2, 10_000, 2 * time.Second}, // the least
		{2, 256, 4 * time.Second},
		{3, 256, 6 * time.Second},
		{8, 256, 8 * time.Second},   // the most
		{16, 1024, 4 * time.Second}, // half full
	} {
		p, r, now := &Reporter{Interval: time.Second}, &Replica{}, time.Duration(0)
		for ; now < time.Minute; now += time.Second {
			if _, done := p.sample(r, 1, tc.parts, now); done {
				break
			}
			for range tc.perSecond {
				if r.meter.Count(load.Write, 1) {
					r.meter.Record(load.Request{First: []byte("k")})
				}
			}
		}
		if now != tc.want {
			t.Errorf("%d parts at %d requests a second: sampled for %v, want %v", tc.parts, tc.perSecond, now, tc.want)
		}
	}
}

func TestRetriedWritesAreNotLoad(t *testing.T) {
	s := newTestStore(t, Config{})
	s.fill()
	follower, replies := s.Get(parentID), 0
	follower.meter.Count(load.Write, 3) // served while it led
	follower.Write(&region.Write{Txn: &pb.TxnRequest{}, Reply: func(*pb.TxnResponse, error) { replies++ }})
	follower.Lock(&region.Lock{Reply: func(regionpb.LockGrant, error) { replies++ }})
	s.turn(parentID, raftstore.Input{})
	if got := follower.meter.Take()[load.Write]; got != 3 || replies != 2 {
		t.Errorf("%d units after %d replies, want 3 after 2", got, replies)
	}
}
