package raftstore

import (
	"context"
	"errors"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"braid/internal/cursor"
	"braid/internal/raftid"
	"braid/raftstore/raftwire"
	"braid/raftstore/standing"
	"braid/raftstore/wal"
)

// convoyNode is a store whose batches reach their receivers at once. It never ticks, so it sends only what a test causes.
type convoyNode struct {
	id       raftid.StoreID
	peers    map[raftid.StoreID]*convoyNode
	receive  func(raftid.StoreID, cursor.Pieces)
	convoys  atomic.Int32 // received batches with messages of two regions and pd
	deferred atomic.Int32 // records of regions that started no write
	ordinary atomic.Int64 // bytes that it has sent without pd's priority
	log      *wal.Log
	store    *Store
	machines map[raftid.GroupID]*scripted
}

func (n *convoyNode) SendRaft(to raftid.StoreID, urgent bool, pieces ...[]byte) bool {
	b := cursor.NewPieces(pieces...)
	if !urgent {
		n.ordinary.Add(int64(b.Len()))
	}
	if batch, err := raftwire.NewBatch(b); err == nil && len(convoyOf(batch)) == 2 {
		n.peers[to].convoys.Add(1)
	}
	n.peers[to].receive(n.id, b)
	return true
}

func (n *convoyNode) SendHeartbeats(to raftid.StoreID, b ...[]byte) bool {
	return n.SendRaft(to, true, b...)
}

func (n *convoyNode) OnUp(func(raftid.StoreID))                        {}
func (n *convoyNode) Alive(raftid.StoreID) bool                        { return true }
func (n *convoyNode) Blocked(raftid.StoreID) bool                      { return false }
func (n *convoyNode) DropBacklogs()                                    {}
func (n *convoyNode) Standing(raftid.StoreID) standing.Standing        { return standing.Normal }
func (n *convoyNode) LocalIsLastChoice() bool                          { return false }
func (n *convoyNode) HandleRaft(f func(raftid.StoreID, cursor.Pieces)) { n.receive = f }
func (n *convoyNode) OnDown(func(raftid.StoreID))                      {}
func (n *convoyNode) HandleSnapshot(func(context.Context, raftid.StoreID, raftid.GroupID, []byte, io.Reader) error) {
}

func (n *convoyNode) SendSnapshot(context.Context, raftid.StoreID, raftid.GroupID, []byte, func(io.Writer) error) error {
	return errors.ErrUnsupported
}

// countingLog counts deferred records. The number of syncs alone would not tell: a writer that wakes late takes all
// records at once anyway.
type countingLog struct {
	*wal.GroupLog
	deferred *atomic.Int32
}

func (l countingLog) Append(rec *wal.Record) {
	if rec.Deferred {
		l.deferred.Add(1)
	}
	l.GroupLog.Append(rec)
}

// scripted is a machine that runs one step in each call of Work, until the step returns true.
type scripted struct {
	StateMachine
	mu    sync.Mutex
	steps []func(Handle) bool
}

func (m *scripted) Update(Handle, Update) {}
func (m *scripted) Addresses() []Address  { return nil }
func (m *scripted) NeedsCommit() bool     { return false }
func (m *scripted) Idle() bool            { return false }

func (m *scripted) Work(h Handle) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.steps) > 0 && m.steps[0](h) {
		m.steps = m.steps[1:]
	}
	return false
}

func (m *scripted) run(steps ...func(Handle) bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.steps = steps
}

// convoyCluster has pd's group and regions 2 and 3 on three stores. The first leads all.
func convoyCluster(t *testing.T) (leader *convoyNode, awaitCommit func(index uint64, groups ...raftid.GroupID)) {
	nodes, groups := map[raftid.StoreID]*convoyNode{}, []raftid.GroupID{raftid.PDGroup, 2, 3}
	for id := raftid.StoreID(1); id <= 3; id++ {
		log, err := wal.Open(t.TempDir(), wal.Options{SegmentBytes: 1 << 20})
		if err != nil {
			t.Fatal(err)
		}
		n := &convoyNode{id: id, peers: nodes, log: log, machines: map[raftid.GroupID]*scripted{}}
		n.store, nodes[id] = NewStore(StoreConfig{Transport: n, TickInterval: time.Hour}), n
		t.Cleanup(func() {
			n.store.Close()
			if err := log.Close(); err != nil {
				t.Error(err)
			}
		})
		for _, g := range groups {
			n.machines[g] = &scripted{}
			if err := n.store.AddGroup(GroupConfig{
				ID: g, Replica: raftid.ReplicaID(id), ConfState: &raftpb.ConfState{Voters: []uint64{1, 2, 3}}, Log: countingLog{log.Group(g), &n.deferred}, Machine: n.machines[g],
				Peers: func(r raftid.ReplicaID) (raftid.StoreID, bool) { return raftid.StoreID(r), true },
			}); err != nil {
				t.Fatal(err)
			}
		}
	}
	awaitCommit = func(index uint64, groups ...raftid.GroupID) {
		t.Helper()
		eventually(t, "all stores to commit, sync and rest", func() bool {
			for _, n := range nodes {
				for _, g := range groups {
					r := n.store.replica(g)
					r.mail.Lock()
					busy := r.mail.scheduled
					r.mail.Unlock()
					if busy || r.status().Committed != index || n.log.Group(g).DurableIndex() != index {
						return false
					}
				}
			}
			return true
		})
	}
	for _, g := range groups {
		if err := nodes[1].store.Campaign(g); err != nil {
			t.Fatal(err)
		}
	}
	awaitCommit(1, groups...)
	return nodes[1], awaitCommit
}

func proposeCoupled(h Handle) bool {
	h.Couple()
	_, _, err := h.Propose([]byte("entry"))
	return err == nil
}

func summonRegions(h Handle) bool {
	h.Summon([]raftid.GroupID{2, 3})
	return true
}

func proposeAssembled(h Handle) bool {
	if h.Assembling() {
		return false
	}
	_, _, err := h.Propose([]byte("cut"))
	return err == nil
}

// Y8. A late response can give a group a turn of its own, so most rounds must be exact, not all.
func TestConvoySharesSyncAndBatch(t *testing.T) {
	const rounds = 20
	leader, awaitCommit := convoyCluster(t)
	exact := 0
	for round := range uint64(rounds) {
		var syncs uint64
		var convoys, deferred int32
		for _, n := range leader.peers {
			syncs, convoys = syncs-n.log.Stats().Syncs, convoys-n.convoys.Load()
			n.deferred.Store(0)
		}
		leader.machines[raftid.PDGroup].run(func(h Handle) bool {
			leader.machines[2].run(proposeCoupled)
			leader.machines[3].run(proposeCoupled)
			return summonRegions(h)
		}, proposeAssembled)
		leader.store.Wake(raftid.PDGroup)
		awaitCommit(round+2, raftid.PDGroup, 2, 3)
		for _, n := range leader.peers {
			syncs, convoys = syncs+n.log.Stats().Syncs, convoys+n.convoys.Load()
			deferred += n.deferred.Load()
		}
		if syncs == 3 && convoys == 2 && deferred == 6 {
			exact++
		}
	}
	if exact <= rounds/2 {
		t.Errorf("%d of %d rounds took one sync on each store and one batch to each follower", exact, rounds)
	}
}

func TestLargeConvoyKeepsPDsPriority(t *testing.T) {
	const rounds, entryBytes = 10, batchBytes + 1
	leader, awaitCommit := convoyCluster(t)
	proposeLarge := func(h Handle) bool {
		h.Couple()
		_, _, err := h.Propose(make([]byte, entryBytes))
		return err == nil
	}
	for round := range uint64(rounds) {
		leader.machines[raftid.PDGroup].run(func(h Handle) bool {
			leader.machines[2].run(proposeLarge)
			leader.machines[3].run(proposeLarge)
			return summonRegions(h)
		}, proposeAssembled)
		leader.store.Wake(raftid.PDGroup)
		awaitCommit(round+2, raftid.PDGroup, 2, 3)
	}
	// A region that gets a turn of its own may miss the convoy.
	if sent, overtaken := int64(rounds*4), leader.ordinary.Load()/entryBytes; overtaken >= sent/2 {
		t.Errorf("%d of %d entries were sent without the priority of their cut", overtaken, sent)
	}
}

// laneRecorder notes which batches had pd's priority.
type laneRecorder struct {
	Transport
	urgent []bool
}

func (l *laneRecorder) SendRaft(_ raftid.StoreID, urgent bool, _ ...[]byte) bool {
	l.urgent = append(l.urgent, urgent)
	return true
}

func TestConvoyLeavesABacklogWithoutPriority(t *testing.T) {
	const lastBeforeTurn = 10
	lanes := &laneRecorder{}
	box := newOutbox(&Store{cfg: StoreConfig{Transport: lanes}})
	box.mixed = true
	group := &Group{addresses: []Address{{Replica: 2, Store: 2}}}
	send := func(r *replica, after uint64, bytes int) {
		box.add(r, &Output{Messages: []*raftpb.Message{{
			Type: raftpb.MsgApp.Enum(), To: new(uint64(2)), Index: &after, Entries: []*raftpb.Entry{{Data: make([]byte, bytes)}},
		}}})
	}
	send(&replica{id: 2, group: group, lastBeforeTurn: lastBeforeTurn}, lastBeforeTurn-1, batchBytes)
	send(&replica{id: 3, group: group, lastBeforeTurn: lastBeforeTurn}, lastBeforeTurn, batchBytes)
	send(&replica{id: raftid.PDGroup, group: group, urgent: true}, 0, 1)
	if want := []bool{false, true, true}; !slices.Equal(lanes.urgent, want) {
		t.Errorf("the priorities of an old entry, a new one and the cut are %v, want %v", lanes.urgent, want)
	}
}

// Nothing ticks here, so a record or message that a convoy kept back would stay there.
func TestConvoyAlwaysDeparts(t *testing.T) {
	leader, awaitCommit := convoyCluster(t)
	remove := func(g raftid.GroupID) {
		if err := leader.store.Remove(g); err != nil {
			t.Fatal(err)
		}
	}

	// pd proposes nothing.
	leader.machines[2].run(proposeCoupled)
	leader.store.Wake(2)
	awaitCommit(2, 2)

	// A summoned region is gone.
	remove(3)
	leader.machines[raftid.PDGroup].run(summonRegions, proposeAssembled)
	leader.store.Wake(raftid.PDGroup)
	awaitCommit(2, raftid.PDGroup)

	// pd's replica is gone.
	remove(raftid.PDGroup)
	leader.machines[2].run(proposeCoupled)
	leader.store.Wake(2)
	awaitCommit(3, 2)
}

// removeDuringTurn calls during while a group is in a turn, and then removes the group before that turn ends.
func (n *convoyNode) removeDuringTurn(t *testing.T, g raftid.GroupID, during func()) {
	r, entered := n.store.replica(g), make(chan struct{})
	n.machines[g].run(func(Handle) bool {
		close(entered)
		<-r.ctx.Done()
		return true
	})
	n.store.Wake(g)
	<-entered
	during()
	if err := n.store.Remove(g); err != nil {
		t.Fatal(err)
	}
}

// A replica that is removed during a turn gets no other, although the convoy has asked for one.
func TestConvoyOutlivesBusyReplicas(t *testing.T) {
	t.Run("region", func(t *testing.T) {
		leader, awaitCommit := convoyCluster(t)
		leader.removeDuringTurn(t, 3, func() { leader.store.summon([]raftid.GroupID{3}, nil) })
		leader.machines[raftid.PDGroup].run(proposeAssembled)
		leader.store.Wake(raftid.PDGroup)
		awaitCommit(2, raftid.PDGroup)
	})
	t.Run("pd", func(t *testing.T) {
		leader, awaitCommit := convoyCluster(t)
		pd := leader.store.replica(raftid.PDGroup)
		leader.removeDuringTurn(t, raftid.PDGroup, func() {
			leader.machines[2].run(proposeCoupled)
			leader.store.Wake(2)
			eventually(t, "the region to ask for pd's turn", func() bool {
				pd.mail.Lock()
				defer pd.mail.Unlock()
				return pd.mail.in.Work
			})
		})
		awaitCommit(2, 2)
	})
}
