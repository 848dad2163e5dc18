package host

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"strings"
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"braid/internal/raftid"
	"braid/mvcc"
	"braid/mvcc/mvccmem"
	"braid/pd/pdpb"
	"braid/raftstore"
	"braid/raftstore/raftmem"
	"braid/region"
	"braid/region/regionpb"
)

const (
	localStore        = 2
	parentID, childID = 5, 6
	leaderTerm        = 2
)

// testStore is a host whose replicas follow a scripted leader. The test runs every step, and may crash between any two.
type testStore struct {
	*Host
	t          *testing.T
	base       Config
	engine     *testEngine
	disk       *raftmem.Disk
	groups     map[raftid.GroupID]*raftstore.Group
	subscribed map[pdpb.RegionID]bool
	campaigns  int
}

func newTestStore(t *testing.T, cfg Config) *testStore {
	s := &testStore{t: t, base: cfg, engine: &testEngine{Store: mvccmem.New()}, disk: raftmem.NewDisk()}
	s.crash()
	return s
}

func (s *testStore) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

// crash restarts the store from what is durable.
func (s *testStore) crash() {
	s.Host, s.engine, s.disk = New(), &testEngine{Store: s.engine.Crash()}, s.disk.Crash()
	s.groups, s.subscribed = map[raftid.GroupID]*raftstore.Group{}, map[pdpb.RegionID]bool{}
	cfg := s.base
	cfg.Replica.Store, cfg.Replica.Order, cfg.Replica.Fatal = localStore, s, s.must
	cfg.Engine, cfg.Groups, cfg.Logs, cfg.Subscriber = s.engine, s, s, s
	s.must(s.Start(cfg))
}

func (s *testStore) reconcile(regions ...pdpb.Descriptor) { s.must(s.Reconcile(regions)) }

func (s *testStore) discard() {
	_, err := s.Discard()
	s.must(err)
}

// settle runs all steps until the replicas match a directory.
func (s *testStore) settle(regions ...pdpb.Descriptor) {
	s.t.Helper()
	for range 10 {
		s.reconcile(regions...)
		if !s.Busy() {
			return
		}
		_, err := s.StartChildren(0)
		s.must(err)
		s.discard()
		s.disk.Flush(-1)
	}
	s.t.Fatal("the host stays busy")
}

func (s *testStore) turn(id pdpb.RegionID, in raftstore.Input) {
	var out raftstore.Output
	in.Work = true
	s.groups[id].Process(&in, &out)
	if st := out.Install; st != nil {
		s.turn(id, raftstore.Input{Installed: &raftstore.Installed{Sink: st.Sink, Err: st.Sink.Install()}})
	} else if out.Detached != nil {
		out.Detached()
		s.turn(id, raftstore.Input{Detached: true})
	} else if out.Again {
		s.turn(id, raftstore.Input{})
	}
}

func (s *testStore) message(id pdpb.RegionID, kind raftpb.MessageType) *raftpb.Message {
	return &raftpb.Message{Type: &kind, From: new(uint64(1)), To: new(uint64(s.Get(id).Self())), Term: new(uint64(leaderTerm))}
}

// split makes the parent apply a split at "m".
func (s *testStore) split() (left, right pdpb.Descriptor) {
	s.t.Helper()
	r := s.Get(parentID)
	pos := r.Applied()
	e := regionpb.Entry{Term: leaderTerm, Index: pos.Index + 1, Split: &regionpb.Split{Key: []byte("m"), Child: childID}}
	m := s.message(parentID, raftpb.MsgApp)
	m.Index, m.LogTerm, m.Commit, m.Entries = &pos.Index, &pos.Term, &e.Index, []*raftpb.Entry{{Index: &e.Index, Term: &e.Term, Data: e.Encode()}}
	r.Deliver([]pdpb.Item{{Region: parentID, Incarnation: 1, N: pos.Item + 1, Cut: pos.Cut + 1, Upto: e.Index, UptoTerm: e.Term, Base: pos.Revision}})
	s.turn(parentID, raftstore.Input{Messages: []*raftpb.Message{m}})
	s.disk.Flush(-1)
	if r.AppliedIndex() != e.Index {
		s.t.Fatal("the split was not applied")
	}
	return pos.Descriptor.Split(e.Split.Key, childID, e.Index, e.Term)
}

// putKeys writes each letter as a key, at a revision of its own.
func (s *testStore) putKeys(to *mvccmem.Store, letters string) {
	b := to.NewBatch()
	for _, k := range []byte(letters) {
		s.must(b.Put(&mvcc.Version{Key: []byte{k}, Mod: mvcc.Revision(k), Create: mvcc.Revision(k), Version: 1}))
	}
	s.must(errors.Join(b.Commit(), b.Close()))
	to.Flush()
}

// stage receives a snapshot at revision 200 with a key for each letter.
func (s *testStore) stage(d pdpb.Descriptor, letters string) *raftstore.Staged {
	source := mvccmem.New()
	s.putKeys(source, letters)
	s.engine.incoming, _ = source.ExportSpan(0, d.Span)
	pos := region.InitialPosition(d, 200)
	pos.Index, pos.Term = s.Get(d.ID).AppliedIndex()+10, leaderTerm
	pos.Upto, pos.UptoTerm = pos.Index, pos.Term
	conf, err := region.ConfState(&pos)
	s.must(err)
	sink, err := s.Get(d.ID).Receive(raftstore.SnapshotMeta{Index: pos.Index, Term: pos.Term, ConfState: conf})
	s.must(err)
	header := pos.Append(nil)
	_, err = sink.Write(append(binary.BigEndian.AppendUint32([]byte{1}, uint32(len(header))), header...))
	s.must(err)
	m := s.message(d.ID, raftpb.MsgSnap)
	m.Snapshot = &raftpb.Snapshot{Metadata: &raftpb.SnapshotMetadata{Index: &pos.Index, Term: &pos.Term, ConfState: conf}}
	return &raftstore.Staged{Message: m, Sink: sink}
}

func (s *testStore) install(d pdpb.Descriptor, letters string) {
	s.t.Helper()
	st := s.stage(d, letters)
	s.turn(d.ID, raftstore.Input{Staged: st})
	if s.Get(d.ID).AppliedIndex() != st.Message.GetSnapshot().GetMetadata().GetIndex() {
		s.t.Fatal("the snapshot was not installed")
	}
	s.disk.Flush(-1)
}

// keys returns the keys in the engine.
func (s *testStore) keys() string {
	var b strings.Builder
	s.must(s.engine.Store.Scan(mvcc.Span{}, mvcc.Latest, mvcc.ScanOptions{}, func(v *mvcc.Version) bool {
		b.Write(v.Key)
		return true
	}))
	return b.String()
}

func (s *testStore) AddGroup(cfg raftstore.GroupConfig) (err error) {
	if s.groups[cfg.ID] != nil {
		return errors.New("the group is already running")
	}
	cfg.Durable = func(token uint64) {
		if s.groups[cfg.ID] != nil {
			s.turn(cfg.ID, raftstore.Input{Durable: token})
		}
	}
	s.groups[cfg.ID], err = raftstore.NewGroup(cfg)
	return err
}

func (s *testStore) Remove(id raftid.GroupID) error {
	if s.groups[id] == nil {
		return raftstore.ErrUnknownGroup
	}
	delete(s.groups, id)
	return nil
}

func (s *testStore) Waker(raftid.GroupID) func()              { return func() {} }
func (s *testStore) Campaign(raftid.GroupID) error            { s.campaigns++; return nil }
func (s *testStore) Log(id raftid.GroupID) raftstore.LogStore { return s.disk.Log(id) }
func (s *testStore) LoggedGroups() []raftid.GroupID           { return s.disk.Groups() }

func (s *testStore) Destroyed(id raftid.GroupID) []raftid.ReplicaID {
	return s.disk.Log(id).Destroyed()
}
func (s *testStore) Register(r *Replica)                                        { s.subscribed[r.ID()] = true }
func (s *testStore) Unregister(id pdpb.RegionID)                                { delete(s.subscribed, id) }
func (s *testStore) State(pdpb.RegionID) (pdpb.Mark, uint64, bool)              { return pdpb.Mark{}, 0, false }
func (s *testStore) Report(pdpb.RegionID)                                       {}
func (s *testStore) WaitMarkFunc(_ pdpb.RegionID, _ pdpb.Cut, done func(error)) { done(nil) }
func (s *testStore) WaitMark(context.Context, pdpb.RegionID, pdpb.Cut) error    { return nil }

// testEngine implements Engine.
type testEngine struct {
	*mvccmem.Store
	incoming *mvccmem.SpanState
	// meanwhile runs once, at the start of the next scan or collection.
	meanwhile func()
}

func (e *testEngine) interleave() {
	if f := e.meanwhile; f != nil {
		e.meanwhile = nil
		f()
	}
}

func (e *testEngine) Scan(span mvcc.Span, at mvcc.Revision, o mvcc.ScanOptions, fn func(*mvcc.Version) bool) error {
	e.interleave()
	return e.Store.Scan(span, at, o, fn)
}

func (e *testEngine) GCRanges(ctx context.Context, ranges []mvcc.GCRange, pace func() error) (mvcc.GCStats, error) {
	return e.Store.GCRanges(ctx, ranges, func() error {
		defer e.interleave()
		return pace()
	})
}

func (e *testEngine) Position(group uint64) ([]byte, bool, error) {
	p, ok := e.Store.Position(group)
	return p, ok, nil
}

func (e *testEngine) Positions() (map[uint64][]byte, error) { return e.Store.Positions(), nil }
func (e *testEngine) Flush() error                          { e.Store.Flush(); return nil }
func (e *testEngine) Pin() (region.PinnedState, error)      { return nil, errors.ErrUnsupported }

func (e *testEngine) Import(group uint64, _ mvcc.Span) (region.StateImport, error) {
	return testImport{io.Discard, e, group, e.incoming}, nil
}

type testImport struct {
	io.Writer
	engine *testEngine
	group  uint64
	data   *mvccmem.SpanState
}

func (i testImport) Install(position []byte) error {
	return i.engine.InstallSpan(i.group, i.data, position)
}
func (i testImport) Close() error { return nil }
