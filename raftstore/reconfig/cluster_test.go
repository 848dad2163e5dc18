package reconfig

import (
	"bytes"
	"context"
	"errors"
	"io"
	"slices"
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"braid/internal/raftid"
	"braid/pd/pdpb"
	"braid/raftstore"
	"braid/raftstore/raftcheck"
	"braid/raftstore/raftmem"
	"braid/raftstore/raftmem/memcheck"
	"braid/raftstore/wal"
)

const testGroup = 7

// cluster runs the replicas of one group in one goroutine. Store i is nodes[i-1].
type cluster struct {
	t       *testing.T
	options options
	first   pdpb.Descriptor
	newest  pdpb.Descriptor   // applied anywhere: the directory
	terms   map[uint64]uint64 // of applied entries, by index
	raft    raftcheck.Group
	nodes   []*node
	net     []packet
	drop    func(packet) bool

	transfers     []transfer
	holdTransfers bool
	installed     int
	holdInstalls  bool // they never end
}

type options struct {
	keepBytes uint64
	eager     bool // no LazyCommit
}

type packet struct {
	from    raftstore.Address
	to      raftid.StoreID
	message *raftpb.Message
	control raftstore.Control
}

type transfer struct {
	from  *node
	group *raftstore.Group
	to    raftid.StoreID
	raftstore.OutgoingSnapshot
}

// node is a store with its state machine. Like pd, it keeps its state, the descriptor, in checkpoints.
type node struct {
	c       *cluster
	store   raftid.StoreID
	replica raftid.ReplicaID
	log     *raftmem.Log
	group   *raftstore.Group // nil when down
	check   *raftcheck.Replica
	in      raftstore.Input
	driver  *Driver
	desc    pdpb.Descriptor
	applied wal.Position

	paused bool // applies nothing
	budget *int // of entries to apply; nil is no limit
	work   func(raftstore.Handle)
}

// newCluster returns five stores, of which the first few vote and store 1 leads.
func newCluster(t *testing.T, voters int, o options) *cluster {
	c := &cluster{t: t, options: o, first: pdpb.Descriptor{ID: testGroup, Epoch: 1}, terms: map[uint64]uint64{}}
	for i := 1; i <= 5; i++ {
		c.nodes = append(c.nodes, &node{c: c, store: raftid.StoreID(i)})
		if i <= voters {
			c.first.Peers = append(c.first.Peers, pdpb.Peer{Replica: raftid.ReplicaID(10 + i), Store: raftid.StoreID(i)})
		}
	}
	c.newest = c.first
	c.reconcile()
	c.node(1).in.Campaign = true
	c.run(2)
	return c
}

func (c *cluster) must(err error) {
	if err != nil {
		c.t.Helper()
		c.t.Fatal(err)
	}
}

func (c *cluster) node(store raftid.StoreID) *node { return c.nodes[store-1] }

// reconcile creates and destroys replicas as the directory says.
func (c *cluster) reconcile() {
	for _, n := range c.nodes {
		if p, listed := c.newest.PeerOn(n.store); p.Replica != n.replica {
			n.replica, n.group, n.log = p.Replica, nil, raftmem.NewLog()
			if listed {
				n.restart()
			}
		}
	}
}

func (n *node) stop() { n.group = nil }

// restart starts the replica from what is durable.
func (n *node) restart() {
	c := n.c
	n.log, n.in, n.work = n.log.Crash(), raftstore.Input{}, nil
	n.desc, n.applied = pdpb.Descriptor{}, wal.Position{}
	n.driver = NewDriver(func() { n.in.Work = true })
	cfg := raftstore.GroupConfig{
		ID: testGroup, Replica: n.replica, Log: n.log, Machine: n, LazyCommit: !c.options.eager,
		KeepEntries: -1, KeepForFollowers: -1, KeepForSnapshotBytes: c.options.keepBytes,
		Durable: func(token uint64) { n.in.Durable = token },
	}
	var err error
	if cp := n.log.Checkpoint(); cp != nil {
		d := pdpb.NewDec(cp.Data)
		n.desc = d.Descriptor()
		c.must(errors.Join(d.Done(), ConfState(&n.desc).Equivalent(cp.ConfState)))
		n.applied, cfg.Applied, cfg.AppliedTerm = cp.Position, cp.Index, cp.Term
	} else if _, original := c.first.StoreOf(n.replica); original {
		n.desc, cfg.ConfState = c.first, ConfState(&c.first)
	} else {
		cfg.Uninitialized = true
	}
	n.group, err = raftstore.NewGroup(cfg)
	c.must(err)
	n.check = c.raft.Start(uint64(n.replica))
}

func (n *node) turn() {
	if n.group == nil {
		return
	}
	in, out := n.in, raftstore.Output{}
	n.in = raftstore.Input{}
	n.group.Process(&in, &out)
	n.c.must(memcheck.Turn(n.check, n.log, n.group, &out))
	n.in.Work = n.in.Work || out.Again
	send := func(to raftid.ReplicaID, p packet) {
		if store, ok := n.group.StoreOf(to); ok {
			p.from, p.to = n.address(), store
			n.c.net = append(n.c.net, p)
		}
	}
	for _, m := range out.Messages {
		send(raftid.ReplicaID(m.GetTo()), packet{message: m})
	}
	for _, c := range out.Controls {
		send(c.To, packet{control: c})
	}
	for _, s := range out.Snapshots {
		to, _ := n.group.StoreOf(raftid.ReplicaID(s.Message.GetTo()))
		n.c.transfers = append(n.c.transfers, transfer{n, n.group, to, s})
	}
	if s := out.Install; s != nil && !n.c.holdInstalls {
		n.in.Installed = &raftstore.Installed{Sink: s.Sink, Err: s.Sink.Install()}
	}
}

func (n *node) address() raftstore.Address {
	return raftstore.Address{Replica: n.replica, Store: n.store}
}

func (c *cluster) deliver(p packet) {
	if c.drop != nil && c.drop(p) {
		return
	}
	in := &c.node(p.to).in
	if p.message != nil {
		in.AddMessage(p.from.Store, p.message)
	} else {
		in.AddControl(p.from.Store, p.control)
	}
}

func (c *cluster) finishTransfers() {
	for _, x := range c.transfers {
		if x.from.group != x.group {
			continue
		}
		to, meta := c.node(x.to), x.Source.Meta()
		meta.ConfState = x.Message.GetSnapshot().GetMetadata().GetConfState()
		sink := &sink{n: to, meta: meta}
		ok := to.group != nil && to.in.Staged == nil && x.Source.WriteTo(context.Background(), sink) == nil
		if ok {
			to.in.Senders = append(to.in.Senders, x.from.address())
			to.in.Staged = &raftstore.Staged{Message: x.Message, Sink: sink}
		}
		x.from.in.Sent = append(x.from.in.Sent, raftstore.SnapshotSent{To: raftid.ReplicaID(x.Message.GetTo()), OK: ok})
	}
	c.transfers = nil
}

// settle delivers and flushes until nothing moves. No time passes.
func (c *cluster) settle() {
	for quiet := 0; quiet < 3; quiet++ {
		for _, p := range c.net {
			c.deliver(p)
			quiet = 0
		}
		c.net = nil
		if !c.holdTransfers {
			c.finishTransfers()
		}
		for _, n := range c.nodes {
			if n.group != nil {
				n.log.Flush(-1)
				n.turn()
			}
		}
	}
}

func (c *cluster) run(ticks int) {
	for range ticks {
		c.reconcile()
		for _, n := range c.nodes {
			n.in.Ticks = 1
		}
		c.settle()
	}
}

// leader returns the store that leads, zero if none does.
func (c *cluster) leader() raftid.StoreID {
	return raftid.StoreID(1 + slices.IndexFunc(c.nodes, func(n *node) bool { return n.group != nil && n.group.Status().Leading }))
}

var errNoResponse = errors.New("no response")

// change asks the leader for a change, and lets time pass only while there is no response.
func (c *cluster) change(kind pdpb.ChangeKind, add, remove raftid.StoreID) error {
	return c.submit(c.leader(), pdpb.PeerChange{Group: testGroup, Epoch: c.newest.Epoch, Kind: kind, Add: add, Remove: remove})
}

func (c *cluster) submit(store raftid.StoreID, change pdpb.PeerChange) error {
	result := errNoResponse
	c.node(store).driver.Change(change, func(err error) { result = err })
	c.settle()
	for i := 0; i < 30 && result == errNoResponse; i++ {
		c.run(1)
	}
	return result
}

// addLearner adds a learner and gives it time to catch up.
func (c *cluster) addLearner(store raftid.StoreID) {
	c.must(c.change(pdpb.AddLearner, store, 0))
	c.run(4)
}

// report returns the leader's report and how many ticks it took.
func (c *cluster) report() (r pdpb.GroupReport, ticks int) {
	c.node(c.leader()).driver.Report(func(got pdpb.GroupReport, _ bool) { r = got })
	for c.settle(); r.Group == 0 && ticks < 30; ticks++ {
		c.run(1)
	}
	return r, ticks
}

func (n *node) do(f func(raftstore.Handle)) {
	n.work, n.in.Work = f, true
	n.turn()
}

func (n *node) propose() (index uint64) {
	n.do(func(h raftstore.Handle) { index, _, _ = h.Propose(make([]byte, 100)) })
	return index
}

func (n *node) checkpoint() {
	n.do(func(h raftstore.Handle) {
		if n.applied.Index > 0 {
			h.Checkpoint(n.applied.Index, n.applied.Term, n.desc.Append(nil))
		}
	})
}

// write says whether an entry can be committed without any time passing.
func (c *cluster) write() bool {
	if c.leader() == 0 {
		return false
	}
	n := c.node(c.leader())
	index := n.propose()
	c.settle()
	return index > 0 && n.applied.Index >= index
}

func (n *node) Update(raftstore.Handle, raftstore.Update) {}
func (n *node) Idle() bool                                { return n.driver.Idle() }
func (n *node) NeedsCommit() bool                         { return false }
func (n *node) Addresses() []raftstore.Address            { return Addresses(&n.desc) }
func (n *node) ReplicaState() (uint64, bool)              { return n.applied.Index, true }

func (n *node) Work(h raftstore.Handle) bool {
	for n.applied.Index < h.Committed() && !n.paused && (n.budget == nil || *n.budget > 0) {
		if n.budget != nil {
			*n.budget--
		}
		entries, err := h.Entries(n.applied.Index+1, n.applied.Index+2, 1)
		n.c.must(err)
		e := entries[0]
		if term, ok := n.c.terms[e.GetIndex()]; ok && term != e.GetTerm() {
			n.c.t.Fatalf("entry %d was applied with terms %d and %d", e.GetIndex(), term, e.GetTerm())
		}
		n.c.terms[e.GetIndex()] = e.GetTerm()
		n.applied = wal.Position{Index: e.GetIndex(), Term: e.GetTerm()}
		if e.GetType() != raftpb.EntryNormal {
			n.desc, err = Decode(e)
			n.c.must(err)
			if n.desc.Epoch > n.c.newest.Epoch {
				n.c.newest = n.desc
			}
		}
	}
	n.driver.Work(h, State{Descriptor: &n.desc, Applied: n.applied.Index})
	if f := n.work; f != nil {
		n.work = nil
		f(h)
	}
	return false
}

func (n *node) Snapshot() (raftstore.SnapshotSource, error) {
	return source{n.applied, n.desc.Append(nil)}, nil
}

func (n *node) Receive(meta raftstore.SnapshotMeta) (raftstore.SnapshotSink, error) {
	return &sink{n: n, meta: meta}, nil
}

type source struct {
	at   wal.Position
	data []byte
}

func (s source) Close() error { return nil }
func (s source) Meta() raftstore.SnapshotMeta {
	return raftstore.SnapshotMeta{Index: s.at.Index, Term: s.at.Term}
}

func (s source) WriteTo(_ context.Context, w io.Writer) error {
	_, err := w.Write(s.data)
	return err
}

type sink struct {
	bytes.Buffer
	n    *node
	meta raftstore.SnapshotMeta
}

func (s *sink) Close() error       { return nil }
func (s *sink) Checkpoint() []byte { return s.Bytes() }

func (s *sink) Install() error {
	s.n.c.installed++
	s.n.applied = wal.Position{Index: s.meta.Index, Term: s.meta.Term}
	d := pdpb.NewDec(s.Bytes())
	s.n.desc = d.Descriptor()
	return errors.Join(d.Done(), ConfState(&s.n.desc).Equivalent(s.meta.ConfState))
}
