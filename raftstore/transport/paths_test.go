package transport

import (
	"sync"
	"sync/atomic"
	"testing"

	"braid/raftstore/raftid"
)

func TestProbesCarryComplaintsAndProbation(t *testing.T) {
	nodes := cluster(t, 3, nil, nil)
	a, b, c := nodes[0], nodes[1], nodes[2]
	a.Complain([]raftid.StoreID{b.cfg.Self})
	eventually(t, "the complaint", func() bool { path := b.Paths()[a.cfg.Self]; return path.Heard && path.Complains && path.RoundTrip > 0 })
	if c.Paths()[a.cfg.Self].Complains {
		t.Error("another peer has the complaint too")
	}
	b.SetProbation(true)
	eventually(t, "all to find one store unfit", func() bool { return b.LocalUnfit() && a.Unfit(b.cfg.Self) && c.Unfit(b.cfg.Self) })
	if a.LocalUnfit() || b.Unfit(a.cfg.Self) {
		t.Error("a store without a probation is unfit")
	}
	c.SetProbation(true)
	eventually(t, "a majority on probation to be fit", func() bool { return !b.LocalUnfit() && !c.LocalUnfit() && !a.Unfit(b.cfg.Self) })
}

func TestPathIsBlockedWhileItsFramesAreStuck(t *testing.T) {
	var stuck atomic.Bool
	release := make(chan struct{})
	nodes := cluster(t, 2, nil, func(_ int, tr *Transport) {
		tr.Handle(KindOrder, func(raftid.StoreID, []byte) {
			if stuck.Load() {
				<-release
			}
		})
	})
	unblock := sync.OnceFunc(func() { close(release) })
	defer unblock()
	from, to := nodes[0], nodes[1].cfg.Self
	stuck.Store(true)
	eventually(t, "a blocked path to a live peer", func() bool {
		from.Send(to, KindOrder, []byte{1})
		return from.Blocked(to) && from.Paths()[to].Blocked
	})
	unblock()
	eventually(t, "an open path", func() bool { return !from.Blocked(to) })
}
