package pd

import (
	"slices"
	"strings"
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"braid/internal/raftid"
	"braid/pd/order"
	"braid/pd/pdpb"
	"braid/pd/placement"
	"braid/raftstore"
)

// earlyLeader is a leader of pd whose log commits when the test says so. It has regions 2 and 3.
type earlyLeader struct {
	raftstore.Handle
	t         *testing.T
	r         *Replica
	host      *Host
	term      uint64
	log       []*raftpb.Entry
	committed uint64
	lagging   bool
	fate      pdpb.Fate
	notices   []raftstore.Notice
	summoned  []raftid.GroupID
	seen      int // entries that expect has checked
}

func (l *earlyLeader) Term() uint64                   { return l.term }
func (l *earlyLeader) Leading() (uint64, bool)        { return 0, false } // only reconfiguration asks
func (l *earlyLeader) Committed() uint64              { return l.committed }
func (l *earlyLeader) VotersKeepUp() bool             { return !l.lagging }
func (l *earlyLeader) Couple()                        {}
func (l *earlyLeader) Assembling() bool               { return false }
func (l *earlyLeader) Summon(ids []raftid.GroupID)    { l.summoned = append(l.summoned, ids...) }
func (l *earlyLeader) Notify(notice raftstore.Notice) { l.notices = append(l.notices, notice) }

func (l *earlyLeader) StoreOf(id raftid.ReplicaID) (raftid.StoreID, bool) {
	return raftid.StoreID(id), true
}

func (l *earlyLeader) Entries(lo, hi, _ uint64) ([]*raftpb.Entry, error) {
	return l.log[lo-1 : hi-1], nil
}

func (l *earlyLeader) Propose(data []byte) (index, term uint64, err error) {
	index = uint64(len(l.log)) + 1
	l.log = append(l.log, &raftpb.Entry{Index: new(index), Term: new(l.term), Data: data})
	return index, l.term, nil
}

func newEarlyLeader(t *testing.T) *earlyLeader {
	stores := []pdpb.Store{{ID: 1}, {ID: 2}, {ID: 3}}
	for i := range stores {
		stores[i].PeerURLs = []string{"http://" + stores[i].ID.String()}
	}
	l := &earlyLeader{t: t, host: &Host{}}
	var err error
	l.r, err = NewReplica(Config{
		Store: 1, Wake: func() {}, Limits: Limits{EarlyPauseTicks: 2},
		Bootstrap: &Bootstrap{ClusterID: 7, Stores: stores, Regions: placement.InitialRegions(stores, [][]byte{[]byte("m")}, 3)},
		Fates:     func(entries []pdpb.EntryID) []pdpb.Fate { return slices.Repeat([]pdpb.Fate{l.fate}, len(entries)) },
	}, nil)
	if err != nil {
		t.Fatal(err)
	}
	l.host.replica.Store(l.r)
	l.elect()
	l.commit()
	for next := pdpb.LevelMembership; next <= pdpb.LevelMax; next++ {
		raise := pdpb.Command{Kind: pdpb.RaiseLevel, Level: next, Replicas: 3, PD: placement.InitialPD(stores)}
		if table := l.r.machine.Cluster(); table != nil {
			raise = pdpb.Command{Kind: pdpb.RaiseLevel, Level: next, IfVersion: table.Version}
		}
		l.r.Propose(order.Event{Kind: order.EventCluster, Command: &raise}, func(_ order.EventResult, err error) {
			if err != nil {
				t.Fatal(err)
			}
		})
		l.r.Work(l)
		l.commit()
	}
	l.seen = len(l.log)
	return l
}

// elect begins a term and commits its opening entry.
func (l *earlyLeader) elect() {
	l.term++
	l.log = append(l.log, &raftpb.Entry{Index: new(uint64(len(l.log)) + 1), Term: new(l.term)})
	l.r.Update(l, raftstore.Update{Role: &raftstore.Role{Term: l.term, Leading: true, Open: uint64(len(l.log))}})
	l.commit()
}

func (l *earlyLeader) commit() {
	l.committed = uint64(len(l.log))
	l.r.Work(l)
}

// writes reports a region's first n entries, each of which takes a revision.
func (l *earlyLeader) writes(id pdpb.RegionID, n uint64) pdpb.Report {
	d := l.r.machine.regions[id]
	upto := d.StartIndex + n
	return pdpb.Report{Region: id, Incarnation: d.Incarnation, From: d.StartIndex, Upto: upto, UptoTerm: d.StartTerm + 1, Cum: n, Runs: []pdpb.Run{{Index: upto, Cum: n}}}
}

func (l *earlyLeader) offer(id pdpb.RegionID, n uint64) {
	l.host.OfferEarly(l.writes(id, n))
	l.r.Work(l)
}

func (l *earlyLeader) report(id pdpb.RegionID, n uint64) {
	l.r.Report([]pdpb.Report{l.writes(id, n)})
	l.r.Work(l)
}

// after lets time pass in the given way.
func (l *earlyLeader) after(n int, pass func()) {
	for range n {
		pass()
		l.r.Work(l)
	}
}

// expect checks the kinds of the entries that were proposed since its last call, and the applied revision.
func (l *earlyLeader) expect(proposed string, revision int64) {
	l.t.Helper()
	var kinds []string
	for _, e := range l.log[l.seen:] {
		kinds = append(kinds, map[byte]string{0: "opening", entryCut: "cut", entryEarlyCut: "early", entryDrop: "drop"}[entryKind(e)])
	}
	l.seen = len(l.log)
	if got, rev := strings.Join(kinds, " "), l.r.Status().Mark.Rev; got != proposed || int64(rev) != revision {
		l.t.Fatalf("proposed %q at revision %d, want %q at %d", got, rev, proposed, revision)
	}
}

func TestEarlyCutIsKept(t *testing.T) {
	l := newEarlyLeader(t)
	l.offer(2, 1)
	l.commit()
	l.expect("early", 1)
	if l.r.NeedsCommit() || !l.host.AwaitCut(3) {
		t.Error("followers must wait for the notice, and regions for the cut")
	}
	l.report(2, 1)
	l.expect("", 2)
	if want := (raftstore.Notice{Index: l.committed, Term: l.term}); !slices.Equal(l.notices, []raftstore.Notice{want}) || !slices.Equal(l.summoned, []raftid.GroupID{3}) {
		t.Errorf("notices %v and summoned regions %v", l.notices, l.summoned)
	}

	// A follower that lost the notice needs a successor (Y4).
	if l.r.Idle() {
		t.Error("idle without a successor")
	}
	l.after(1, l.r.Tick)
	l.commit()
	l.expect("cut", 2)
	if l.after(1, l.r.Tick); !l.r.Idle() || !l.r.NeedsCommit() {
		t.Error("not at rest behind the successor")
	}
}

func TestNewLeaderProposesSuccessor(t *testing.T) {
	l := newEarlyLeader(t)
	l.offer(2, 1)
	l.commit()
	l.report(2, 1)
	l.elect()
	l.expect("early opening cut", 2)
}

func TestLateEntryDropsItsCut(t *testing.T) {
	l := newEarlyLeader(t)
	l.host.OfferEarly(l.writes(2, 1))
	l.report(3, 2)
	l.after(5, l.r.Hasten)
	l.expect("early", 1) // the wait begins at the commit
	l.commit()
	l.after(2, l.r.Hasten)
	l.report(2, 1)
	l.expect("drop", 1) // too late
	l.commit()
	l.commit()
	l.expect("cut", 4) // neither region had to repeat its report

	l.offer(2, 2)
	l.expect("", 4)
	l.after(2, l.r.Tick)
	l.offer(2, 2)
	l.expect("early", 4)
}

func TestInheritedEarlyCut(t *testing.T) {
	for fate, want := range map[pdpb.Fate]struct {
		record   string
		revision int64
	}{pdpb.FateCommitted: {"cut", 2}, pdpb.FateLost: {"drop", 1}} {
		l := newEarlyLeader(t)
		l.offer(2, 1)
		l.elect()
		l.after(100, l.r.Hasten)
		l.expect("early opening", 1)
		if s := l.r.Status(); s.Opened || !s.Undecided || s.Awaited != 2 {
			t.Errorf("before the outcome: %+v", s)
		}
		l.fate = fate
		l.after(3, l.r.Hasten)
		l.commit()
		l.expect(want.record, want.revision)
	}
}

// Y1.
func TestCutsThatAreNotEarly(t *testing.T) {
	l := newEarlyLeader(t)
	l.lagging = true
	l.offer(2, 1)
	l.expect("", 1)

	l.lagging = false
	l.r.Propose(order.Event{Kind: order.EventAllocIDs, N: 1}, func(order.EventResult, error) {})
	l.offer(2, 1)
	l.commit()
	l.expect("cut", 1)

	split := l.writes(3, 1)
	split.Facts = []pdpb.Fact{{Index: split.Upto, Child: 9, Key: []byte("t")}}
	l.r.Report([]pdpb.Report{split})
	l.offer(2, 1)
	l.expect("cut", 1)
}

// reconfigurable is an earlyLeader whose replicas are all fit for a configuration change.
type reconfigurable struct {
	*earlyLeader
	changes int
}

func (*reconfigurable) Leading() (uint64, bool)   { return 1, true }
func (*reconfigurable) Leader() raftid.ReplicaID  { return 1 }
func (*reconfigurable) PollPeers() raftstore.Poll { return raftstore.Poll{} }

func (l *reconfigurable) StoreOf(id raftid.ReplicaID) (raftid.StoreID, bool) {
	return l.r.descriptor().StoreOf(id)
}

func (l *reconfigurable) PollResult(raftstore.Poll) (peers []raftstore.PeerProgress, final bool) {
	for _, p := range l.r.descriptor().Peers {
		peers = append(peers, raftstore.PeerProgress{Replica: p.Replica, State: raftstore.StateFlushed, Replicating: true})
	}
	return peers, true
}

func (l *reconfigurable) ProposeConfChange(raftstore.ConfChange) (uint64, error) {
	l.changes++
	return uint64(len(l.log)) + 1, nil
}

// Y4.
func TestConfigurationChangeWaitsForSuccessor(t *testing.T) {
	l := &reconfigurable{earlyLeader: newEarlyLeader(t)}
	work := func(changes int) {
		t.Helper()
		l.committed = uint64(len(l.log))
		if l.r.Work(l); l.changes != changes {
			t.Fatalf("%d configuration changes were proposed, want %d", l.changes, changes)
		}
	}
	l.host.OfferEarly(l.writes(2, 1))
	work(0)
	l.r.ChangePeers(pdpb.PeerChange{Group: raftid.PDGroup, Epoch: l.r.descriptor().Epoch, Kind: pdpb.AddLearner, Add: 4}, func(err error) {
		t.Errorf("the change ended with %v", err)
	})
	work(0)
	l.expect("early", 1)

	// More early cuts must not starve the change.
	l.r.Report([]pdpb.Report{l.writes(2, 1)})
	l.host.OfferEarly(l.writes(3, 1))
	work(0)
	l.expect("cut", 2)
	work(1)
}

// prepares reports a region's first entry, which prepares a transaction of both regions.
func (l *earlyLeader) prepares(id pdpb.RegionID) pdpb.Report {
	r := l.writes(id, 1)
	r.Cum, r.Runs = 0, []pdpb.Run{{Index: r.Upto}}
	r.Facts = []pdpb.Fact{{Index: r.Upto, Attempt: 9, Participants: []pdpb.RegionID{2, 3}, Writes: true}}
	return r
}

func TestEarlyCutDecidesATransaction(t *testing.T) {
	l := newEarlyLeader(t)
	l.host.OfferEarly(l.prepares(2))
	l.r.Work(l)
	l.expect("", 1) // a cut for one prepare would be in the way of the other
	l.host.OfferEarly(l.prepares(3))
	l.r.Work(l)
	l.commit()
	l.r.Report([]pdpb.Report{l.prepares(2)})
	l.r.Work(l)
	l.expect("early", 1)
	l.r.Report([]pdpb.Report{l.prepares(3)})
	l.r.Work(l)
	l.expect("", 2)
}
