package recovery

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"braid/cmd/internal/base/disk/datadir"
	"braid/internal/raftid"
	"braid/mvcc"
	"braid/mvcc/engine"
	"braid/pd"
	"braid/pd/order"
	"braid/pd/pdpb"
	"braid/raftstore/wal"
	"braid/region"
	"braid/region/regionpb"
)

// story is the logs of a cluster, of which each survivor has a part.
type story struct {
	regions []pdpb.Descriptor
	logs    map[raftid.GroupID][]*raftpb.Entry
	cum     map[raftid.GroupID]uint64
	term    uint64 // of new entries
}

// newStory has regions 2 and 3, which meet at "m":
//
//	cut 1  region 2 puts a                       revision 2
//	cut 2  region 2 prepares b
//	cut 3  region 3 prepares x, which commits    revision 3
//	cut 4  region 3 splits off region 4 at "t"
//	cut 5  region 4 puts z                       revision 4
func newStory() *story {
	s := &story{logs: map[raftid.GroupID][]*raftpb.Entry{}, cum: map[raftid.GroupID]uint64{}, term: 2}
	for i, sp := range []mvcc.Span{span("", "m"), span("m", "")} {
		s.regions = append(s.regions, pdpb.Descriptor{ID: pdpb.RegionID(i + 2), Span: sp, Epoch: 1, Incarnation: 1,
			Peers: []pdpb.Peer{{Replica: 1, Store: 1}, {Replica: 2, Store: 2}}, StartIndex: 10, StartTerm: 1})
	}
	started := []pdpb.Store{{ID: 1, ClientURLs: []string{"a"}}, {ID: 2, ClientURLs: []string{"b"}}}
	s.append(raftid.PDGroup, (&pd.Entry{Bootstrap: &pd.Bootstrap{ClusterID: 7, Stores: started, Regions: s.regions}}).Append(nil))
	prepare := func(key string, sub int64) regionpb.Entry {
		return regionpb.Entry{Prepares: []regionpb.Prepared{{Attempt: 9, Participants: []pdpb.RegionID{2, 3}, Effects: put(key, 0).Commands[0].Effects, Subs: []int64{sub}}}}
	}
	s.order(2, put("a", 0))
	s.order(2, prepare("b", 0))
	s.order(3, prepare("x", 1))
	s.order(3, regionpb.Entry{Split: &regionpb.Split{Key: []byte("t"), Child: 4}})
	s.order(4, put("z", 0))
	return s
}

func put(key string, lease int64) regionpb.Entry {
	return regionpb.Entry{Commands: []regionpb.Command{{Effects: []regionpb.Effect{{Key: []byte(key), Lease: lease, Version: 1, CreateKind: regionpb.CreateNew}}}}}
}

func (s *story) next(id raftid.GroupID) uint64 {
	if id == raftid.PDGroup {
		return uint64(len(s.logs[id])) + 1
	}
	return uint64(len(s.logs[id])) + 11
}

func (s *story) append(id raftid.GroupID, data []byte) {
	s.logs[id] = append(s.logs[id], &raftpb.Entry{Index: new(s.next(id)), Term: new(s.term), Data: data})
}

// order appends an entry to a region's log, and its cut to pd's.
func (s *story) order(id pdpb.RegionID, e regionpb.Entry) {
	e.Index, e.Term = s.next(id), s.term
	s.append(id, e.Encode())
	summary, err := regionpb.Peek(e.Encode())
	if err != nil {
		panic(err)
	}
	for i := range summary.Facts {
		summary.Facts[i].Index = e.Index
	}
	s.cum[id] += summary.Count
	s.append(raftid.PDGroup, (&pd.Entry{Cut: &order.CutProposal{Parts: []pdpb.Report{{
		Region: id, Incarnation: 1, From: e.Index - 1, Upto: e.Index, UptoTerm: s.term, Cum: s.cum[id],
		Runs: []pdpb.Run{{Index: e.Index, Cum: s.cum[id]}}, Facts: summary.Facts,
	}}}}).Append(nil))
}

// orderEarly is order with an early cut.
func (s *story) orderEarly(id pdpb.RegionID, e regionpb.Entry) {
	s.order(id, e)
	last := s.logs[raftid.PDGroup][len(s.logs[raftid.PDGroup])-1]
	cut, err := pd.DecodeEntry(last.Data)
	if err != nil {
		panic(err)
	}
	cut.Early = &pd.EarlyParts{Regions: []pdpb.RegionID{id}}
	last.Data = cut.Append(nil)
}

// decideEarly appends the prepares of a transaction over regions 2 and 3, and one early cut that orders and commits them.
func (s *story) decideEarly() {
	cut := &pd.Entry{Cut: &order.CutProposal{}, Early: &pd.EarlyParts{Regions: []pdpb.RegionID{2, 3}}}
	for sub, key := range []string{"c", "n"} {
		prepared := regionpb.Prepared{Attempt: 10, Participants: cut.Early.Regions, Effects: put(key, 0).Commands[0].Effects, Subs: []int64{int64(sub)}}
		s.order(cut.Early.Regions[sub], regionpb.Entry{Prepares: []regionpb.Prepared{prepared}})
		log := s.logs[raftid.PDGroup]
		own, err := pd.DecodeEntry(log[len(log)-1].Data)
		if err != nil {
			panic(err)
		}
		s.logs[raftid.PDGroup], cut.Cut.Parts = log[:len(log)-1], append(cut.Cut.Parts, own.Cut.Parts...)
	}
	s.append(raftid.PDGroup, cut.Append(nil))
}

// disk says what a survivor lacks. Its engine was never flushed after bootstrap.
type disk struct {
	missing              map[raftid.GroupID]int // entries at the end of each log
	uncommitted          int                    // entries at the end of pd's log
	stateless, destroyed pdpb.RegionID
}

func (s *story) write(t *testing.T, d disk) string {
	dir := t.TempDir()
	must(t, datadir.WriteIdentity(dir, datadir.Identity{Format: 1, ClusterID: 7, StoreID: 1, Mode: pdpb.MultiGroup.String()}))
	log, err := wal.Open(filepath.Join(dir, datadir.WALDir), wal.Options{SegmentBytes: 64 << 10, FS: wal.NoSync(wal.CachedOS)})
	must(t, err)
	for id, entries := range s.logs {
		rec := &wal.Record{Entries: entries[:len(entries)-d.missing[id]], Reset: &wal.Position{Index: 10, Term: 1}}
		switch id {
		case d.destroyed:
			rec = &wal.Record{Destroy: 1}
		case raftid.PDGroup:
			rec.Reset, rec.Hard = nil, &wal.HardState{Term: 2, Commit: uint64(len(rec.Entries) - d.uncommitted)}
		case 4, 5:
			rec.Reset.Term = 2
		}
		log.Group(id).Append(rec)
	}
	must(t, log.Close())
	state, err := engine.Open(engine.Options{Dir: filepath.Join(dir, datadir.StateDir)})
	must(t, err)
	batch := state.NewBatch()
	for _, r := range s.regions {
		if p := region.InitialPosition(r, order.FirstRevision); r.ID != d.stateless {
			must(t, batch.SetPosition(uint64(r.ID), p.Append(nil)))
		}
	}
	must(t, errors.Join(batch.Commit(), batch.Close(), state.Close()))
	return dir
}

// recovered runs a recovery and describes the state that it leaves, or its error.
func recovered(t *testing.T, o Options) string {
	r, err := Prepare(t.Context(), o)
	if err != nil {
		return err.Error()
	}
	_, err = r.Commit(t.Context())
	must(t, errors.Join(err, r.Close()))
	state, err := engine.Open(engine.Options{Dir: filepath.Join(o.Dir, datadir.StateDir)})
	must(t, err)
	got := fmt.Sprintf("revision %d of %d:", r.Plan.Revision, r.Plan.Newest)
	must(t, state.Scan(mvcc.Span{}, mvcc.Latest, mvcc.ScanOptions{}, func(v *mvcc.Version) bool {
		got += fmt.Sprintf(" %s@%d", v.Key, v.Mod)
		return true
	}))
	must(t, state.Close())
	return fmt.Sprintf("%s, %d orphans", got, r.Plan.Orphans)
}

func TestRecover(t *testing.T) {
	type lacks = map[raftid.GroupID]int
	const everything = "revision 4 of 4: a@2 b@3 x@3 z@4,"
	for _, tc := range []struct {
		name   string
		more   func(*story)
		disks  []disk
		accept []pdpb.RegionID
		want   string
	}{
		{name: "commit index lags", disks: []disk{{uncommitted: 4}}, want: everything},
		{name: "half a transaction", disks: []disk{{missing: lacks{3: 2}}}, want: "revision 2 of 4: a@2,"},
		{name: "undecided transaction", disks: []disk{{missing: lacks{1: 3}}}, want: "revision 2 of 2: a@2,"},
		{name: "split missing", disks: []disk{{missing: lacks{3: 1}}}, want: "revision 3 of 4: a@2 b@3 x@3,"},
		{name: "each has a half", disks: []disk{{missing: lacks{3: 2, 1: 6}}, {missing: lacks{2: 2}}}, want: everything},
		{name: "state and log apart", disks: []disk{{missing: lacks{3: 2}}, {stateless: 3}}, want: everything},
		{name: "no state", disks: []disk{{stateless: 2}}, want: `region 2 ["","m"): no replica`},
		{name: "loss accepted", disks: []disk{{stateless: 2}}, accept: []pdpb.RegionID{2}, want: "revision 4 of 4: x@3 z@4,"},
		{name: "child has a tombstone", disks: []disk{{destroyed: 4}}, want: `region 4 ["t",+inf): no replica`},
		{name: "no pd", disks: []disk{{destroyed: 1}}, want: ErrNoMetadata.Error()},
		{name: "lease is gone", more: func(s *story) { s.order(2, put("c", 77)) }, disks: []disk{{}}, want: "revision 5 of 5: a@2 b@3 x@3 z@4, 1 orphans"},
		{name: "undecided early cut", more: func(s *story) { s.orderEarly(2, put("c", 0)) }, disks: []disk{{}}, want: "revision 5 of 5: a@2 b@3 c@5 x@3 z@4,"},
		{name: "early cut without its entry", more: func(s *story) { s.orderEarly(2, put("c", 0)) }, disks: []disk{{missing: lacks{2: 1}}}, want: "revision 4 of 5: a@2 b@3 x@3 z@4,"},
		{name: "transaction in an undecided early cut", more: (*story).decideEarly, disks: []disk{{}}, want: "revision 5 of 5: a@2 b@3 c@5 n@5 x@3 z@4,"},
		{name: "early cut without one prepare", more: (*story).decideEarly, disks: []disk{{missing: lacks{3: 1}}}, want: "revision 4 of 5: a@2 b@3 x@3 z@4,"},
		{name: "early cut with prepares on two disks", more: (*story).decideEarly, disks: []disk{{missing: lacks{3: 1}}, {missing: lacks{2: 1, 1: 1}}},
			want: "revision 5 of 5: a@2 b@3 c@5 n@5 x@3 z@4,"},
		{name: "early cut whose prepare was replaced", more: func(s *story) {
			s.decideEarly()
			s.logs[3], s.term = s.logs[3][:len(s.logs[3])-1], 3
			s.append(3, nil)
		}, disks: []disk{{}}, want: ": a@2 b@3 x@3 z@4,"},
		{name: "dropped early cut with a transaction", more: func(s *story) {
			s.decideEarly()
			s.append(raftid.PDGroup, (&pd.Entry{Drop: true}).Append(nil))
		}, disks: []disk{{}}, want: "revision 4 of 4: a@2 b@3 x@3 z@4,"},
		{name: "dropped early cut", more: func(s *story) {
			s.orderEarly(2, put("c", 0))
			s.append(raftid.PDGroup, (&pd.Entry{Drop: true}).Append(nil))
			s.order(4, put("y", 0))
		}, disks: []disk{{uncommitted: 2}}, want: "revision 5 of 5: a@2 b@3 x@3 y@5 z@4,"},
		{name: "uncommitted cut was replaced", more: func(s *story) {
			// Another leader of pd gave revision 4 to c, not z.
			c := put("c", 0)
			c.Index, c.Term = 13, 2
			s.append(2, c.Encode())
			s.append(2, (&regionpb.Entry{Index: 14, Term: 2, Seals: []pdpb.Item{
				{Region: 2, Incarnation: 1, N: 4, Cut: 5, Upto: 13, UptoTerm: 2, Cum: 2, Count: 1, Base: 3}}}).Encode())
		}, disks: []disk{{uncommitted: 1}}, want: "revision 3 of 4: a@2 b@3 x@3,"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			s := newStory()
			if tc.more != nil {
				tc.more(s)
			}
			o := Options{Dir: s.write(t, tc.disks[0]), AcceptLoss: tc.accept}
			for _, d := range tc.disks[1:] {
				o.From = append(o.From, s.write(t, d))
			}
			if got := recovered(t, o); !strings.Contains(got, tc.want) {
				t.Errorf("%s\nwant %s", got, tc.want)
			}
		})
	}
}

func TestReplicaAwaitingItsDecisionIsIncomplete(t *testing.T) {
	s := newStory()
	log, err := wal.OpenReader(filepath.Join(s.write(t, disk{}), datadir.WALDir), wal.Options{})
	must(t, err)
	h, err := readHistory(t.Context(), log.Group(raftid.PDGroup), 6)
	must(t, errors.Join(err, log.Close()))
	if got := h.completeThrough(&region.Position{Descriptor: s.regions[0], Item: 2, Revision: 2}); got != 2 {
		t.Errorf("complete through %d without its half of revision 3", got)
	}
}

func checksums(t *testing.T, dir string) map[string]uint32 {
	sums, files := map[string]uint32{}, os.DirFS(dir)
	must(t, fs.WalkDir(files, ".", func(path string, e fs.DirEntry, err error) error {
		var data []byte
		if err == nil && !e.IsDir() {
			data, err = fs.ReadFile(files, path)
		}
		sums[path] = crc32.ChecksumIEEE(data)
		return err
	}))
	return sums
}

func TestOldFilesStayIntact(t *testing.T) {
	s := newStory()
	dir, other, foreign := s.write(t, disk{}), s.write(t, disk{}), t.TempDir()
	must(t, datadir.WriteIdentity(foreign, datadir.Identity{Format: 1, ClusterID: 8, StoreID: 1}))
	before, otherBefore := checksums(t, dir), checksums(t, other)
	intact := func(what, dir string) {
		t.Helper()
		if !maps.Equal(checksums(t, dir), before) || !maps.Equal(checksums(t, other), otherBefore) {
			t.Fatalf("%s changed the old files", what)
		}
	}
	refused := func(from, want string) {
		t.Helper()
		if got := recovered(t, Options{Dir: dir, From: []string{from}}); !strings.Contains(got, want) {
			t.Errorf("%s, want %s", got, want)
		}
	}
	lock, err := datadir.Lock(other)
	must(t, err)
	refused(other, "in use")
	must(t, lock.Close())
	refused(dir+"/.", "named twice")
	refused(foreign, "belongs to cluster 8")
	refused(t.TempDir(), "not the data directory")
	refused(dir+"/typo", "no such file")
	namesake := newStory()
	s.order(2, put("c", 0))
	namesake.order(3, put("n", 0))
	namesake.order(2, put("c", 0))
	if got := recovered(t, Options{Dir: dir, From: []string{s.write(t, disk{}), namesake.write(t, disk{})}}); !strings.Contains(got, "contradicts") {
		t.Errorf("two clusters with one id: %s", got)
	}
	intact("a refusal", dir)

	var backup string
	for _, cancelAt := range []string{"opening", "replaying", "counting", "copying", "never"} {
		ctx, cancel := context.WithCancel(t.Context())
		r, err := Prepare(ctx, Options{Dir: dir, From: []string{other}, Progress: func(stage string, _, _ int64) {
			if strings.HasPrefix(stage, cancelAt) {
				cancel()
			}
		}})
		if err == nil {
			backup, err = r.Commit(ctx)
			must(t, r.Close())
		}
		cancel()
		if cancelAt == "never" {
			must(t, err)
			break
		}
		if !errors.Is(err, context.Canceled) {
			t.Fatalf("cancelled while %s: %v", cancelAt, err)
		}
		intact("cancelling while "+cancelAt, dir)
	}
	intact("the recovery", backup)
	refused(other, "different generations")
	if _, err := Prepare(t.Context(), Options{Dir: dir}); !errors.Is(err, ErrSoleMember) {
		t.Errorf("a second recovery: %v", err)
	}
}
