package remote

import (
	"testing"

	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/watchsvc"
)

// A replica with an item to apply reports less than the watermark that it shared while it was idle.
func TestIdleReplicaServesItsHistory(t *testing.T) {
	s := newCluster(Config{TrackIdle: func(pdpb.RegionID, uint64) bool { return true }}, 0).stores[0]
	mark := mvcc.Revision(1)
	s.service = New(s.service.cfg)
	s.hub = watchsvc.New(watchsvc.Options{History: s.service.History, TakeWoken: func() (mvcc.Revision, []uint64) { return mark, nil }})
	s.service.Bind(s.hub)
	s.service.Attach(&s.replicas[0].Position, s.replicas[0])
	defer s.watch(mvcc.Span{}, 2).stream.Close()
	for range 100 {
		s.hub.Turn()
	}
	mark = 50
	s.hub.Turn()
	if s.service.route(nil, mark).local == nil || s.service.route(nil, mark+1).local != nil {
		t.Errorf("the local replica must serve reads exactly through revision %d", mark)
	}
}
