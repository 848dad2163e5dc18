package region

import (
	"errors"
	"reflect"
	"testing"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"braid/internal/raftid"
	"braid/internal/testonly/mutant"
	"braid/mvcc"
	"braid/mvcc/mvccmem"
	"braid/pd/pdpb"
	"braid/raftstore"
	"braid/raftstore/reconfig"
	"braid/region/regionpb"
)

// peersHarness is a leader whose followers are always in the same condition as itself.
type peersHarness struct {
	*fakeLog
	h     *host
	order *fakeOrder
	facts []pdpb.Fact // that pd has ordered
}

func newPeersHarness() *peersHarness {
	h := newHost(1, testDesc, nil)
	h.cfg.Flush, h.cfg.Snapshots = func() {}, memSnapshots{h, new([]*mvccmem.SpanState)}
	h.start(testDesc.ID)
	h.lead(6)
	h.commit(h.log.LastIndex())
	p := &peersHarness{fakeLog: h.log, h: h, order: newFakeOrder(&testDesc)}
	p.work()
	return p
}

func (p *peersHarness) StoreOf(id raftid.ReplicaID) (raftid.StoreID, bool) {
	return testDesc.StoreOf(id)
}
func (p *peersHarness) PollPeers() raftstore.Poll { return raftstore.Poll{} }

func (p *peersHarness) PollResult(raftstore.Poll) (peers []raftstore.PeerProgress, final bool) {
	applied, flushed := p.h.r.ReplicaState()
	state := raftstore.StateUnflushed
	if flushed {
		state = raftstore.StateFlushed
	}
	for _, a := range p.h.r.Addresses() {
		peers = append(peers, raftstore.PeerProgress{Replica: a.Replica, State: state, Applied: applied, Replicating: true})
	}
	return peers, true
}

func (p *peersHarness) ProposeConfChange(c raftstore.ConfChange) (uint64, error) {
	data, err := proto.Marshal(&raftpb.ConfChangeV2{Context: append([]byte{1, 0}, c.Data...)}) // version 1, no addresses
	p.put(&raftpb.Entry{Type: raftpb.EntryConfChangeV2.Enum(), Term: new(p.Term()), Index: new(p.LastIndex() + 1), Data: data})
	return p.LastIndex(), err
}

func (p *peersHarness) work() {
	p.h.r.Work(p)
	p.h.work()
}

// cut commits, orders and applies the whole log.
func (p *peersHarness) cut() {
	p.h.commit(p.LastIndex())
	report, _ := p.h.r.BuildReport()
	d := pdpb.NewDec(report.Append(nil))
	report = d.Report()
	must(d.Done())
	p.facts = append(p.facts, report.Facts...)
	p.order.order(&report, 0)
	p.h.feed(p.order)
	p.work()
}

var errPending = errors.New("no response yet")

func (p *peersHarness) change(kind pdpb.ChangeKind, add, remove raftid.StoreID) *error {
	result := errPending
	c := pdpb.PeerChange{Group: testDesc.ID, Epoch: p.h.r.Descriptor().Epoch, Kind: kind, Add: add, Remove: remove}
	p.h.r.ChangePeers(c, func(err error) { result = err })
	p.work()
	return &result
}

func (p *peersHarness) split() *error {
	result := errPending
	p.h.r.Split(&Split{Key: []byte("m"), Child: 8, Reply: func(err error) { result = err }})
	p.work()
	return &result
}

// TestPeerChangeIsOrdered puts a change between two writes. It takes no revision, reaches pd, and takes
// effect even when a fence voids its neighbours (G1).
func TestPeerChangeIsOrdered(t *testing.T) {
	for fence, revision := range []mvcc.Revision{3, 1} {
		p := newPeersHarness()
		var writes []error
		p.h.r.Write(&Write{Txn: putTxn("b", "1"), Reply: reply(&writes)})
		result := p.change(pdpb.AddLearner, 0xd, 0)
		p.h.r.Write(&Write{Txn: putTxn("c", "1"), Reply: reply(&writes)})
		p.work()
		p.order.fence = pdpb.Fence(fence)
		p.cut()
		pos := p.h.r.Applied()
		if *result != nil || len(writes) != 2 || pos.Revision != revision || !pos.Descriptor.HasRole(0xd, pdpb.Learner) || pos.ConfIndex != 13 {
			t.Fatalf("fence %d: change %v, writes %v, position %+v", fence, *result, writes, pos)
		}
		if len(p.facts) != 1 || !reflect.DeepEqual(p.facts[0].Peers, &pos.Descriptor) {
			t.Errorf("fence %d: pd was told %v", fence, p.facts)
		}
	}
}

// The record of the committed order takes an item that it was not told of for a hole.
func TestObserverSeesItemWithOnlyAPeerChange(t *testing.T) {
	p := newPeersHarness()
	var index, item uint64
	p.h.r.cfg.Observer.Reconfigured = func(i uint64, it *pdpb.Item) { index, item = i, it.N }
	p.change(pdpb.AddLearner, 0xd, 0)
	p.cut()
	if pos := p.h.r.Applied(); index == 0 || index != pos.ConfIndex || item != pos.Item {
		t.Errorf("observed entry %d in item %d, at position %+v", index, item, pos)
	}
}

func TestJointConfigurationSurvivesRestart(t *testing.T) {
	p := newPeersHarness()
	p.change(pdpb.AddLearner, 0xd, 0)
	p.cut()
	p.change(pdpb.EnterJoint, 0xd, 0xc)
	p.cut()
	pending := p.change(pdpb.LeaveJoint, 0, 0)
	p.h.store.Flush()
	p.h.crash(testDesc.ID)
	if !errors.Is(*pending, reconfig.ErrUnknown) {
		t.Errorf("the pending change ended with %v", *pending)
	}
	src, err := p.h.r.Snapshot()
	must(err)
	want := &raftpb.ConfState{Voters: []uint64{1, 2, 4}, VotersOutgoing: []uint64{1, 2, 3}, LearnersNext: []uint64{3}}
	if err := want.Equivalent(src.Meta().ConfState); err != nil || p.h.r.Descriptor().NextReplica != 5 {
		t.Errorf("descriptor %+v: %v", p.h.r.Descriptor(), err)
	}
}

// TestSplitsAndPeerChanges checks each part of G1 and G2 with and without its rule.
func TestSplitsAndPeerChanges(t *testing.T) {
	refused := func(err *error) bool {
		var e *regionpb.Error
		return errors.As(*err, &e) && e.Code == regionpb.LockLost
	}
	for _, test := range []struct {
		name   string
		mutant string
		holds  func(*peersHarness) bool
	}{
		{"pd and the child agree on the learners", "unreportedpeers", func(p *peersHarness) bool {
			p.change(pdpb.AddLearner, 0xd, 0)
			p.cut()
			p.split()
			p.cut()
			data, _ := p.h.store.Position(8)
			child, err := regionpb.DecodePosition(data)
			must(err)
			return len(p.facts) == 2 && reflect.DeepEqual(p.facts[0].Peers.Peers, child.Descriptor.Peers)
		}},
		{"no split behind a change", "splitduringchange", func(p *peersHarness) bool {
			p.change(pdpb.AddLearner, 0xd, 0)
			return refused(p.split())
		}},
		{"no split while joint", "splitduringchange", func(p *peersHarness) bool {
			p.change(pdpb.EnterJoint, 0, 0xc)
			p.cut()
			return refused(p.split())
		}},
		{"no change behind a split", "splitduringchange", func(p *peersHarness) bool {
			p.split()
			return errors.Is(*p.change(pdpb.AddLearner, 0xd, 0), reconfig.ErrBusy)
		}},
		{"no change or snapshot until a split is flushed", "moveunflushed", func(p *peersHarness) bool {
			p.split()
			p.cut()
			early := *p.change(pdpb.AddLearner, 0xd, 0)
			_, err := p.h.r.Snapshot()
			p.h.store.Flush()
			data, _ := p.h.store.DurablePosition(uint64(testDesc.ID))
			must(p.h.r.DurableAt(data))
			late := p.change(pdpb.AddLearner, 0xd, 0)
			p.cut()
			return errors.Is(early, reconfig.ErrNoQuorum) && errors.Is(err, raft.ErrSnapshotTemporarilyUnavailable) && *late == nil
		}},
	} {
		t.Run(test.name, func(t *testing.T) {
			mutant.Compare(t, test.mutant, func(t *testing.T, mutated bool) {
				if holds := test.holds(newPeersHarness()); holds == mutated {
					t.Errorf("the rule holds: %t", holds)
				}
			})
		})
	}
}
