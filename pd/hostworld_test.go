package pd

import (
	"errors"
	"testing"
	"time"

	"braid/internal/raftid"
	"braid/pd/order"
	"braid/pd/pdpb"
	"braid/pd/placement"
	"braid/raftstore"
	"braid/raftstore/raftcheck"
	"braid/raftstore/raftmem"
	"braid/raftstore/raftmem/memcheck"
)

const worldTick = 100 * time.Millisecond

// world runs Hosts over real Raft groups in one goroutine. Stores 1 to n are its founders.
type world struct {
	t       *testing.T
	boot    *Bootstrap
	initial pdpb.Descriptor
	limits  Limits
	raft    raftcheck.Group
	stores  []*worldStore
	queue   []func()
	now     time.Duration
}

type worldStore struct {
	w     *world
	id    raftid.StoreID
	log   *raftmem.Log
	table *pdpb.Cluster // as cached on disk
	life  uint64
	down  bool

	host       *Host
	client     *order.Client
	group      *raftstore.Group
	check      *raftcheck.Replica
	in         raftstore.Input
	diskPaused bool
	walOrdered bool
}

// newWorld returns a cluster at level 2 in which the first voters stores run pd.
func newWorld(t *testing.T, voters, stores int, limits Limits) *world {
	w := &world{t: t, boot: &Bootstrap{ClusterID: 1}, limits: limits}
	for i := range stores {
		s := &worldStore{w: w, id: raftid.StoreID(i + 1), log: raftmem.NewLog()}
		w.stores = append(w.stores, s)
		w.boot.Stores = append(w.boot.Stores, pdpb.Store{ID: s.id, PeerURLs: []string{"http://peer" + s.id.String()}, ClientURLs: []string{"http://client"}})
	}
	w.boot.Regions = placement.InitialRegions(w.boot.Stores, nil, 3)
	w.initial = placement.InitialPD(w.boot.Stores[:voters])
	for _, s := range w.stores {
		s.restart()
	}
	w.until("bootstrap", func() bool { return w.leader() != nil && w.leader().Status().Bootstrapped })
	w.check(w.stores[0].propose(tableCommand(pdpb.Command{Kind: pdpb.RaiseLevel, Level: pdpb.LevelMembership, Replicas: 3, PD: w.initial})))
	return w
}

func tableCommand(c pdpb.Command) order.Event {
	return order.Event{Kind: order.EventCluster, Command: &c}
}

func (w *world) check(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

func (w *world) leader() *Replica {
	for _, s := range w.stores {
		if r := s.host.Replica(); !s.down && r != nil && r.Status().Opened {
			return r
		}
	}
	return nil
}

func (w *world) table() *pdpb.Cluster {
	w.until("an election", func() bool { return w.leader() != nil })
	return w.leader().Directory().Cluster
}

// change repeats a step until it shows, as the planner does.
func (w *world) change(kind pdpb.ChangeKind, add, remove raftid.StoreID) {
	w.t.Helper()
	c := pdpb.PeerChange{Group: raftid.PDGroup, Epoch: w.table().PD.Epoch, Kind: kind, Add: add, Remove: remove}
	w.until(c.String(), func() bool {
		if w.table().PD.Epoch > c.Epoch {
			return true
		}
		w.leader().ChangePeers(c, func(error) {})
		return false
	})
}

// move replaces a voter, and calls between after each step.
func (w *world) move(from, to raftid.StoreID, between func()) {
	w.t.Helper()
	for _, kind := range []pdpb.ChangeKind{pdpb.AddLearner, pdpb.EnterJoint, pdpb.LeaveJoint, pdpb.RemoveLearner} {
		w.change(kind, to, from)
		between()
	}
}

func (w *world) until(what string, ok func() bool) {
	w.t.Helper()
	for end := w.now + time.Minute; !ok(); w.tick() {
		if w.now > end {
			w.t.Fatalf("timed out waiting for %s", what)
		}
	}
}

func (w *world) tick() {
	w.now += worldTick
	for _, s := range w.stores {
		if s.down {
			continue
		}
		w.check(s.host.Reconcile(s.table))
		s.client.Tick(w.now)
		s.in.Ticks = 1
		if r := s.host.Replica(); r != nil {
			r.Tick()
		}
	}
	for range 10 {
		queue := w.queue
		w.queue = nil
		for _, f := range queue {
			f()
		}
		for _, s := range w.stores {
			s.turn()
		}
	}
}

func (s *worldStore) restart() {
	s.log, s.group, s.down, s.walOrdered, s.diskPaused = s.log.Crash(), nil, false, false, false
	s.life++
	s.client = order.NewClient(order.ClientConfig{ClientOptions: order.ClientOptions{Self: s.id, Session: s.life << 20}, Net: s})
	var err error
	s.host, err = NewHost(HostConfig{
		Replica: Config{
			Store: s.id, Life: s.life, Bootstrap: s.w.boot, Sender: s, Net: s, Limits: s.w.limits,
			OrderWAL: func(on bool) { s.walOrdered = on },
		},
		Group:  raftstore.GroupConfig{Log: s.log, QuiesceTicks: -1},
		Groups: s, Client: s.client, Initial: s.w.initial, Tombstones: s.log.Destroyed(),
	})
	s.w.check(err)
	s.w.check(s.host.Reconcile(s.table))
}

// propose orders an event and waits until the store's stream has its cut.
func (s *worldStore) propose(e order.Event) (err error) {
	s.w.t.Helper()
	var res *order.EventResult
	s.client.ProposeFunc(e, func(r order.EventResult, e error) { res, err = &r, e })
	s.w.until(e.String()+" on store "+s.id.String(), func() bool { return res != nil && s.client.Mark().Cut >= res.Mark.Cut })
	return err
}

func (s *worldStore) AddGroup(cfg raftstore.GroupConfig) (err error) {
	var g *raftstore.Group
	cfg.Durable = func(token uint64) {
		if s.group == g {
			s.in.Durable = token
		}
	}
	g, err = raftstore.NewGroup(cfg)
	s.group, s.in = g, raftstore.Input{}
	s.check = s.w.raft.Start(uint64(cfg.Replica))
	return err
}

func (s *worldStore) Remove(raftid.GroupID) error {
	s.group = nil
	return nil
}

func (s *worldStore) Waker(raftid.GroupID) func() { return func() { s.in.Work = true } }

func (s *worldStore) send(to raftid.StoreID, f func(*worldStore)) {
	s.w.queue = append(s.w.queue, func() {
		if dst := s.w.stores[to-1]; !dst.down {
			f(dst)
		}
	})
}

func (s *worldStore) SendFrame(to raftid.StoreID, frame []byte) bool {
	s.send(to, func(dst *worldStore) { s.w.check(dst.client.HandleFrameBytes(s.id, frame)) })
	return true
}

func (s *worldStore) Call(to raftid.StoreID, m order.Method, payload []byte, done func([]byte, error)) {
	s.send(to, func(dst *worldStore) { dst.host.Serve(m, s.id, payload, done) })
}

func (s *worldStore) sendRaft(to raftid.ReplicaID, f func(*worldStore)) {
	from := raftstore.Address{Replica: s.host.id, Store: s.id}
	if store, ok := s.group.StoreOf(to); ok {
		s.send(store, func(dst *worldStore) {
			if dst.host.id == to {
				dst.in.Senders = append(dst.in.Senders, from)
				f(dst)
			}
		})
	}
}

func (s *worldStore) turn() {
	if !s.down && !s.diskPaused {
		s.log.Flush(-1)
	}
	if s.down || s.group == nil {
		return
	}
	var out raftstore.Output
	in := s.in
	s.in = raftstore.Input{}
	s.group.Process(&in, &out)
	s.w.check(memcheck.Turn(s.check, s.log, s.group, &out))
	for _, m := range out.Messages {
		s.sendRaft(raftid.ReplicaID(m.GetTo()), func(dst *worldStore) { dst.in.Messages = append(dst.in.Messages, m) })
	}
	for _, c := range out.Controls {
		s.sendRaft(c.To, func(dst *worldStore) { dst.in.Controls = append(dst.in.Controls, c) })
	}
	for _, o := range out.Snapshots {
		to := raftid.ReplicaID(o.Message.GetTo())
		s.in.Sent = append(s.in.Sent, raftstore.SnapshotSent{To: to, OK: true})
		s.sendRaft(to, func(dst *worldStore) {
			sink, err := dst.host.replica.Load().Receive(o.Source.Meta())
			s.w.check(errors.Join(err, o.Source.WriteTo(s.w.t.Context(), sink), o.Source.Close()))
			dst.in.Staged = &raftstore.Staged{Message: o.Message, Sink: sink}
		})
	}
	if st := out.Install; st != nil {
		s.in.Installed = &raftstore.Installed{Sink: st.Sink, Err: st.Sink.Install()}
	}
}
