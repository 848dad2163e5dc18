package host

import (
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"braid/mvcc"
	"braid/pd/pdpb"
	"braid/raftstore"
	"braid/region/regionpb"
	"braid/watchsvc"
	"braid/watchsvc/remote"
)

// promptTable runs the hub as soon as a feed wakes it, as another core can.
type promptTable struct {
	*remote.Service
	hub *watchsvc.Hub
}

func (p promptTable) Feed(id pdpb.RegionID, events []mvcc.Version, through mvcc.Revision) {
	p.Service.Feed(id, events, through)
	p.turnIfWoken()
}

func (p promptTable) turnIfWoken() {
	select {
	case <-p.hub.Wake():
		p.hub.Turn()
	default:
	}
}

// announcedOrder has announced each region's first item, with a watermark.
type announcedOrder struct {
	*testStore
	mark pdpb.Mark
}

func (o announcedOrder) State(pdpb.RegionID) (pdpb.Mark, uint64, bool) { return o.mark, 1, true }

// Until the hub finds a region resolved through the watermark, a wide watch lacks the other regions' later events.
func TestHubLearnsOfTheWatermarkAfterAnApply(t *testing.T) {
	mark := pdpb.Mark{Cut: 1, Rev: 300}
	table := promptTable{remote.New(remote.Config{}), watchsvc.New(watchsvc.Options{})}
	table.Bind(table.hub)
	s := newTestStore(t, Config{Observe: func(r *Replica) Observer { return WatchObserver(r, table) }})
	s.cfg.Replica.Order = announcedOrder{s, mark}
	s.fill()
	stream := table.hub.NewStream()
	defer stream.Close()
	s.must(stream.Watch(t.Context(), watchsvc.Request{}))
	if got := table.hub.Current(); got >= mark.Rev {
		t.Fatalf("the hub is at revision %d before the item is applied", got)
	}

	r := s.Get(parentID)
	pos := r.Applied()
	index := pos.Index + 1
	m := s.message(parentID, raftpb.MsgApp)
	m.Index, m.LogTerm, m.Commit = &pos.Index, &pos.Term, &index
	entry := regionpb.Entry{Term: pos.Term, Index: index, Commands: []regionpb.Command{{Effects: []regionpb.Effect{{Key: []byte("k"), Version: 1}}}}}
	m.Entries = []*raftpb.Entry{{Index: &index, Term: &pos.Term, Data: entry.Encode()}}
	r.Deliver([]pdpb.Item{{Region: parentID, Incarnation: 1, N: 1, Cut: mark.Cut, Upto: index, UptoTerm: pos.Term, Base: pos.Revision, Count: 1, Cum: 1}})
	s.turn(parentID, raftstore.Input{Messages: []*raftpb.Message{m}})
	s.disk.Flush(-1)
	table.turnIfWoken()
	if got := table.hub.Current(); got != mark.Rev {
		t.Errorf("the hub sleeps at revision %d, and the replica is resolved through %d", got, r.CompleteThrough())
	}
}
