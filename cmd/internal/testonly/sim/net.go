package sim

import (
	"errors"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"braid/internal/raftid"
	"braid/internal/rpcid"
	"braid/pd/order"
	"braid/raftstore"
)

type packetKind int

const (
	raftPacket packetKind = iota
	controlPacket
	snapshotPacket
	framePacket
	callPacket
	replyPacket
	funcPacket
)

// packet is a message on its way.
type packet struct {
	kind     packetKind
	from, to int
	group    raftid.GroupID
	msg      *raftpb.Message
	control  raftstore.Control
	data     []byte
	method   order.Method
	id       uint64
	life     uint64 // of the store that waits for the answer
	due      int    // the step in which it arrives
	failed   bool
	sender   *group // of a snapshot
	run      func() // of a funcPacket
	lost     func() // if set, it is told of a loss, and the packet is never duplicated
}

// network is what is under way, and which links are cut.
type network struct {
	packets []*packet // in the order of sending
	arrived []*packet // room for deliverDue
	order   [storesMax][storesMax]int
	blocked [storesMax][storesMax]bool // from, to
	holes   [storesMax]int             // frames to a store that will be lost
	muted   muted
	hop     int           // steps that a packet takes in a calm cluster
	raft    int           // messages of raft so far
	polled  time.Duration // when a leader last polled its replicas
}

// netMax bounds what is under way; beyond it a random packet is lost.
const netMax = 600

// send puts a packet on its way. Links keep the order, but a packet that is late is overtaken.
func (w *World) send(p *packet) {
	if p.to < 0 {
		w.lose(p) // the sender does not know the address
		return
	}
	if w.overload != nil {
		w.overload.send(p)
		return
	}
	if w.health != nil {
		w.health.net.send(p)
		return
	}
	n := &w.net
	if p.kind == raftPacket {
		n.raft++
	}
	switch {
	case w.calm && p.from == p.to:
		p.due = w.stats.Steps
	case w.calm:
		p.due = w.stats.Steps + n.hop
	case w.isMuted(p), p.msg.GetType() == raftpb.MsgApp && w.stalled(w.stores[p.from].stalls.appends):
		w.lose(p)
		return
	case p.kind == framePacket && n.holes[p.to] > 0:
		n.holes[p.to]--
		w.lose(p)
		return
	case w.quiet:
		last := &n.order[p.from][p.to]
		*last = max(*last, w.stats.Steps+w.rng.IntN(4))
		p.due = *last
	case w.chance(w.aim.loss), p.kind == raftPacket && p.group != raftid.PDGroup && w.chance(w.aim.raftLoss):
		w.lose(p)
		return
	case w.chance(w.aim.late), p.kind == snapshotPacket && w.aim.members > 0 && w.chance(3):
		p.due = w.stats.Steps + w.rng.IntN(80)
	default:
		last := &n.order[p.from][p.to]
		*last = max(*last, w.stats.Steps+w.rng.IntN(4))
		p.due = *last
	}
	p.due += w.harsh.delay()
	if !w.calm && !w.quiet && p.kind != snapshotPacket && p.lost == nil && w.chance(40) {
		c := *p
		if p.msg != nil {
			c.msg = proto.Clone(p.msg).(*raftpb.Message)
		}
		c.due += w.rng.IntN(40) + w.harsh.duplicateDelay()
		w.stats.Duplicated++
		n.packets = append(n.packets, &c)
	}
	if len(n.packets) >= netMax && !w.calm {
		i := w.rng.IntN(len(n.packets))
		w.lose(n.packets[i])
		n.packets[i] = p
		return
	}
	n.packets = append(n.packets, p)
}

// lose drops a packet. The sender of a snapshot always learns what became of it, as it does from
// a broken stream.
func (w *World) lose(p *packet) {
	w.stats.Lost++
	if p.lost != nil {
		p.lost()
	}
	if p.kind == snapshotPacket {
		w.snapshotSent(p, false)
	}
}

func (w *World) snapshotSent(p *packet, ok bool) {
	g := p.sender
	g.in.Sent = append(g.in.Sent, raftstore.SnapshotSent{To: raftid.ReplicaID(p.msg.GetTo()), OK: ok})
	g.ready = true
}

// post runs f when a message from s reaches another store. Like any message it may be lost, late or duplicated.
func (s *store) post(to *store, f func()) {
	s.w.send(&packet{kind: funcPacket, from: s.i, to: to.i, run: f})
}

// callTimeout ends a call whose request or response was lost.
func (a *aim) callTimeout() time.Duration {
	if a.productTimers() {
		return operatorMax
	}
	return 100 * time.Millisecond
}

// timer is a function that a store runs at a time, unless it crashes first.
type timer struct {
	at  time.Duration
	run func()
}

// expect returns a function that passes the first response to done. If none comes within callTimeout, done gets
// false. It is called once, unless the store crashes.
func expect[T any](s *store, done func(response T, ok bool)) (respond func(T)) {
	life, ended := s.life, false
	end := func(response T, ok bool) {
		if !ended && s.up && s.life == life {
			ended = true
			done(response, ok)
		}
	}
	s.timers = append(s.timers, timer{s.w.now + s.w.aim.callTimeout(), func() {
		var none T
		end(none, false)
	}})
	return func(response T) { end(response, true) }
}

// call runs serve at another store, and passes its reply to done as expect does.
func call[T any](s, at *store, serve func(reply func(T)), done func(response T, ok bool)) {
	respond := expect(s, done)
	s.post(at, func() { serve(func(response T) { at.post(s, func() { respond(response) }) }) })
}

func (s *store) runTimers() {
	for len(s.timers) > 0 && s.timers[0].at <= s.w.now {
		run := s.timers[0].run
		s.timers = s.timers[1:]
		run()
	}
}

// deliverDue delivers what has arrived by now. What that makes the stores send waits for the next
// call.
func (w *World) deliverDue() {
	n := &w.net
	due, kept := n.arrived[:0], n.packets[:0]
	for _, p := range n.packets {
		if p.due <= w.stats.Steps && !w.stores[p.to].paused() {
			due = append(due, p)
		} else {
			kept = append(kept, p)
		}
	}
	clear(n.packets[len(kept):])
	n.packets, n.arrived = kept, due
	for _, p := range due {
		if !w.carries(p.from, p.to) || !w.stores[p.from].admits(w.stores[p.to]) {
			w.lose(p)
			continue
		}
		w.stats.Delivered++
		w.deliver(p)
	}
}

func (w *World) deliver(p *packet) {
	s := w.stores[p.to]
	if !s.up {
		w.lose(p)
		return
	}
	switch p.kind {
	case raftPacket, controlPacket, snapshotPacket:
		g := s.groups[p.group]
		if g == nil {
			w.lose(p)
			return
		}
		w.deliverToGroup(g, p)
	case framePacket:
		if err := s.client.HandleFrameBytes(storeID(p.from), p.data); err != nil {
			w.fail("store %d: frame: %v", p.to, err)
		}
	case callPacket:
		reply := func(b []byte, err error) {
			w.send(&packet{kind: replyPacket, from: p.to, to: p.from, id: p.id, life: p.life, data: b, failed: err != nil})
		}
		if p.method == rpcid.Meta {
			s.own.Serve(p.data, reply)
		} else {
			s.pd.Serve(p.method, storeID(p.from), p.data, reply)
		}
	case replyPacket:
		var err error
		if p.failed {
			err = errRemote
		}
		if s.life == p.life {
			s.endCall(p.id, p.data, err)
		}
	case funcPacket:
		p.run()
	}
}

func (s *store) endCall(id uint64, response []byte, err error) {
	if done := s.calls[id]; done != nil {
		delete(s.calls, id)
		done(response, err)
	}
}

var errRemote = errors.New("sim: the call failed")

func (w *World) deliverToGroup(g *group, p *packet) {
	if st := &g.s.stalls; g.mailboxFull() || st.group == g.id && w.stalled(st.deaf) {
		w.lose(p)
		return
	}
	switch from := storeID(p.from); p.kind {
	case raftPacket:
		g.in.AddMessage(from, p.msg)
	case controlPacket:
		g.in.AddControl(from, p.control)
	case snapshotPacket:
		g.in.Senders = append(g.in.Senders, raftstore.Address{Replica: raftid.ReplicaID(p.msg.GetFrom()), Store: from})
		w.stage(g, p)
		return
	}
	g.ready = true
}

// stage hands a whole snapshot to its group.
func (w *World) stage(g *group, p *packet) {
	md := p.msg.GetSnapshot().GetMetadata()
	w.check.snapshotArrived(p)
	if p.msg.GetTo() != uint64(g.self) {
		w.snapshotSent(p, false)
		return
	}
	if !g.g.Status().WantsSnapshot(md.GetIndex()) {
		g.in.Messages = append(g.in.Messages, raftstore.ProbeOf(p.msg))
		g.ready = true
		w.snapshotSent(p, false)
		return
	}
	if g.in.Staged != nil || g.install != nil {
		w.snapshotSent(p, false)
		return
	}
	meta := raftstore.SnapshotMeta{Index: md.GetIndex(), Term: md.GetTerm(), ConfState: md.GetConfState()}
	sink, err := g.machine.Receive(meta)
	if err == nil {
		if _, err = sink.Write(p.data); err != nil {
			g.s.must(sink.Close())
		}
	}
	if err != nil {
		// As at a real store, a snapshot that does not fit is refused, for example one that is
		// behind what was applied meanwhile.
		w.event("s%d g%d refuses a snapshot: %v", g.s.i, g.id, err)
		w.snapshotSent(p, false)
		return
	}
	g.in.Staged = &raftstore.Staged{Message: p.msg, Sink: sink}
	g.ready = true
	w.snapshotSent(p, true)
}

// simNet is a store's way to the others, as pd's client and member see it.
type simNet struct{ s *store }

// Call implements order.Net.
func (n simNet) Call(to raftid.StoreID, m order.Method, payload []byte, done func([]byte, error)) {
	if w := n.s.w; m == order.MethodDirectory && w.aim.directories > 0 && !w.calm && !w.chance(w.aim.directories) {
		return
	}
	n.s.lastID++
	n.s.calls[n.s.lastID] = done
	n.s.w.send(&packet{kind: callPacket, from: n.s.i, to: int(to) - 1, method: m, id: n.s.lastID, data: payload, life: n.s.life})
}

// SendFrame implements pd.Sender.
func (n simNet) SendFrame(to raftid.StoreID, frame []byte) bool {
	n.s.w.send(&packet{kind: framePacket, from: n.s.i, to: int(to) - 1, data: frame})
	return true
}
