package recovery

import (
	"errors"
	"path/filepath"
	"strings"
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"braid/cmd/internal/base/disk/datadir"
	"braid/internal/raftid"
	"braid/mvcc/engine"
	"braid/pd"
	"braid/pd/order"
	"braid/pd/pdpb"
	"braid/raftstore/wal"
	"braid/region"
)

// replace continues the story: an online recovery replaces regions by successors on a store, and returns the last.
func (s *story) replace(t *testing.T, store raftid.StoreID, source pdpb.Source, ids ...pdpb.RegionID) (successor pdpb.Descriptor) {
	s.append(raftid.PDGroup, (&pd.Entry{Cut: &order.CutProposal{Events: []order.Event{{Kind: order.EventAllocIDs, N: 10}}}}).Append(nil)) // those of the story
	m := pd.NewMachine()
	for _, e := range s.logs[raftid.PDGroup] {
		_, err := m.Apply(e.Data)
		must(t, err)
	}
	command := func(c *pdpb.Command) *order.CutResult {
		data := (&pd.Entry{Cut: &order.CutProposal{Events: []order.Event{{Kind: order.EventCluster, Command: c}}}}).Append(nil)
		s.append(raftid.PDGroup, data)
		res, err := m.Apply(data)
		if must(t, err); res.Cut.Events[0].Refusal != 0 {
			t.Fatalf("%v: %v", c, res.Cut.Events[0].Refusal)
		}
		return res.Cut
	}
	for level := pdpb.LevelMembership; level <= pdpb.LevelRecovery; level++ {
		command(&pdpb.Command{Kind: pdpb.RaiseLevel, Level: level, Replicas: 3, PD: pdpb.Descriptor{ID: raftid.PDGroup, Peers: s.regions[0].Peers}})
	}
	var r pdpb.Recovery
	for _, id := range ids {
		d, _ := m.Region(id)
		at, _ := m.Core().Position(id)
		r.Regions = append(r.Regions, pdpb.RegionRecovery{Region: id, Epoch: d.Epoch, Newest: at.Newest, Store: store, Source: source})
	}
	return command(&pdpb.Command{Kind: pdpb.RecoverRegions, Recovery: r}).Replaced[len(ids)-1].Into
}

func TestRecoverBeforeASuccessorIsBuilt(t *testing.T) {
	type lacks = map[raftid.GroupID]int
	for _, c := range []struct {
		name     string
		store    raftid.StoreID
		source   pdpb.Source
		replaced []pdpb.RegionID
		disk     disk
		want     string
	}{
		{"complete", 1, pdpb.SourceComplete, []pdpb.RegionID{4}, disk{}, "revision 5 of 5: a@2 b@3 c@5 x@3 z@4,"},
		{"behind", 1, pdpb.SourceBehind, []pdpb.RegionID{4}, disk{missing: lacks{4: 1}}, "revision 7 of 7: a@2 b@3 c@7 x@3,"},
		{"parent without its split", 1, pdpb.SourceBehind, []pdpb.RegionID{3, 4}, disk{missing: lacks{3: 1}}, "revision 7 of 7: a@2 b@3 c@7 x@3,"},
		{"no source", 2, pdpb.SourceNone, []pdpb.RegionID{4}, disk{}, "revision 7 of 7: a@2 b@3 c@7,"},
		{"another store was chosen", 2, pdpb.SourceBehind, []pdpb.RegionID{4}, disk{missing: lacks{4: 1}}, "revision 3 of 7: a@2 b@3 x@3,"},
		{"outdated copy", 1, pdpb.SourceComplete, []pdpb.RegionID{4}, disk{missing: lacks{4: 1}}, "revision 3 of 5: a@2 b@3 x@3,"},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := newStory()
			s.replace(t, c.store, c.source, c.replaced...)
			s.order(2, put("c", 0))
			if got := recovered(t, Options{Dir: s.write(t, c.disk)}); !strings.Contains(got, c.want) {
				t.Errorf("%s\nwant %s", got, c.want)
			}
		})
	}
}

// The successor of region 2 was built without revisions 2 and 3. Another directory still has them in the old region.
func TestRecoverAfterASuccessorIsBuilt(t *testing.T) {
	s := newStory()
	d := s.replace(t, 1, pdpb.SourceBehind, 2)
	s.order(4, put("y", 0))
	old, dir := s.write(t, disk{}), s.write(t, disk{stateless: 2, destroyed: 2})
	state, err := engine.Open(engine.Options{Dir: filepath.Join(dir, datadir.StateDir)})
	must(t, err)
	batch, p := state.NewBatch(), region.Recover(d, new(region.InitialPosition(s.regions[0], order.FirstRevision)))
	must(t, errors.Join(batch.SetPosition(uint64(d.ID), p.Append(nil)), batch.Commit(), batch.Close(), state.Close()))

	s.term = d.StartTerm + 1
	s.order(d.ID, put("c", 0))
	log, err := wal.Open(filepath.Join(dir, datadir.WALDir), wal.Options{SegmentBytes: 64 << 10, FS: wal.NoSync(wal.CachedOS)})
	must(t, err)
	cuts := s.logs[raftid.PDGroup]
	log.Group(raftid.PDGroup).Append(&wal.Record{Entries: []*raftpb.Entry{cuts[len(cuts)-1]}})
	log.Group(d.ID).Append(&wal.Record{Reset: &wal.Position{Index: d.StartIndex, Term: d.StartTerm}, Entries: s.logs[d.ID]})
	must(t, log.Close())

	if got, want := recovered(t, Options{Dir: dir, From: []string{old}}), "revision 8 of 8: c@8 x@3 y@7 z@4,"; !strings.Contains(got, want) {
		t.Errorf("%s\nwant %s", got, want)
	}
}
