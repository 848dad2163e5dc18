package sim

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"braid/internal/raftid"
	"braid/raftstore"
)

// Rates in bytes per second, and sizes in bytes. They are those of the availability suite.
const (
	narrowRate  = 50_000_000 / 8
	thinRate    = 16 << 10
	farDelay    = 40 * time.Millisecond
	packetBytes = 100
	objectBytes = 16 << 10
	// queueDelay is what a link's buffers add while a copy or other bulk traffic fills them.
	queueDelay = 100 * time.Millisecond
	// stuckMax is when the kernel ends a connection whose data is not acknowledged.
	stuckMax = 3 * time.Second
)

// linkFault is what is wrong with all links of a store.
type linkFault struct {
	far, thin bool
	filtered  bool // a packet with an object stops its connection
}

// connection is a queue of packets from one store to another. Heartbeats and votes have one of their own, which is
// never full.
type connection struct {
	from, to int
	copy     bool
	queue    []queued
	lastDue  int
}

type queued struct {
	*packet
	left   int // bytes
	since  time.Duration
	object bool
}

// age returns for how long the first packet has waited.
func (c *connection) age(now time.Duration) time.Duration {
	if len(c.queue) == 0 {
		return 0
	}
	return now - c.queue[0].since
}

// traffic counts the bytes between two stores, by the store that counts and its peer, as transport.Path does.
type traffic struct{ sent, received [storesMax][storesMax]int }

// healthNet carries the packets of a health scenario. The connections from a store share its narrow uplink equally.
type healthNet struct {
	h             *healthRun
	frames, calls [storesMax][storesMax]connection
	copies        []*connection // one for each snapshot
	regionBytes   int
	faults        [storesMax]linkFault
	// bulk stores fill their links with traffic that is not simulated, such as feeds of watches.
	bulk [storesMax]bool
	// callDelay is for how long saturated stores leave a call unread.
	callDelay time.Duration
	traffic   traffic
}

func newHealthNet(h *healthRun) healthNet {
	n := healthNet{h: h, regionBytes: (8 + h.rng.IntN(24)) << 20}
	for from := range storesMax {
		for to := range storesMax {
			n.frames[from][to], n.calls[from][to] = connection{from: from, to: to}, connection{from: from, to: to}
		}
	}
	return n
}

// send replaces World.send.
func (n *healthNet) send(p *packet) {
	w := n.h.w
	q := queued{packet: p, left: packetBytes, since: w.now}
	switch {
	case p.from == p.to:
		n.arrive(p, w.stats.Steps)
	case overtakesData(p):
		n.arrive(p, w.stats.Steps+inSteps(n.distance(p.from, p.to)))
	case p.kind == snapshotPacket:
		if p.group != raftid.PDGroup {
			q.left = n.regionBytes
		}
		n.copies = append(n.copies, &connection{from: p.from, to: p.to, copy: true, queue: []queued{q}})
	case p.kind == callPacket || p.kind == replyPacket || p.kind == funcPacket:
		c := &n.calls[p.from][p.to]
		c.queue = append(c.queue, q)
	default:
		for _, e := range p.msg.GetEntries() {
			if p.group != raftid.PDGroup && len(e.GetData()) > 0 {
				q.left += objectBytes
				q.object = true
			}
		}
		c := &n.frames[p.from][p.to]
		c.queue = append(c.queue, q)
	}
}

func overtakesData(p *packet) bool {
	if p.kind == controlPacket {
		return p.control.Kind == raftstore.ControlQuiesce || p.control.Kind == raftstore.ControlResigned
	}
	return p.kind == raftPacket && slices.Contains([]raftpb.MessageType{
		raftpb.MsgHeartbeat, raftpb.MsgHeartbeatResp, raftpb.MsgPreVote, raftpb.MsgPreVoteResp, raftpb.MsgVote, raftpb.MsgVoteResp, raftpb.MsgTimeoutNow,
	}, p.msg.GetType())
}

func inSteps(d time.Duration) int { return int(d / healthStep) }

func (n *healthNet) arrive(p *packet, due int) {
	p.due = due
	n.h.w.net.packets = append(n.h.w.net.packets, p)
}

func (n *healthNet) distance(a, b int) time.Duration {
	if n.faults[a].far || n.faults[b].far {
		return farDelay
	}
	return 0
}

// delay returns the time that data takes once it is sent.
func (n *healthNet) delay(a, b int) time.Duration {
	full := func(store int) bool {
		return n.bulk[store] || slices.ContainsFunc(n.copies, func(c *connection) bool { return c.from == store || c.to == store })
	}
	if full(a) || full(b) {
		return n.distance(a, b) + queueDelay/2
	}
	return n.distance(a, b)
}

// roundTrip is what a ping among the frames measures.
func (n *healthNet) roundTrip(from, to int) time.Duration {
	return time.Millisecond + 2*n.delay(from, to) + n.frames[from][to].age(n.h.w.now)
}

// from returns a store's connections that have something to send.
func (n *healthNet) from(store int) (busy []*connection) {
	for to := range n.h.w.stores {
		for _, c := range [...]*connection{&n.frames[store][to], &n.calls[store][to]} {
			if len(c.queue) > 0 {
				busy = append(busy, c)
			}
		}
	}
	for _, c := range n.copies {
		if c.from == store {
			busy = append(busy, c)
		}
	}
	return busy
}

func (n *healthNet) step() {
	w := n.h.w
	for _, s := range w.stores {
		busy := n.from(s.i)
		for _, c := range busy {
			rate := narrowRate / len(busy)
			if n.faults[c.from].thin || n.faults[c.to].thin {
				rate = thinRate
			}
			n.transmit(c, rate/inSteps(time.Second))
		}
		for to := range w.stores {
			if n.bulk[s.i] && to != s.i {
				n.traffic.sent[s.i][to] += narrowRate / len(w.stores) / inSteps(time.Second)
			}
		}
	}
	n.copies = slices.DeleteFunc(n.copies, func(c *connection) bool { return len(c.queue) == 0 })
}

// transmit sends so many bytes of a connection.
func (n *healthNet) transmit(c *connection, budget int) {
	w := n.h.w
	if !w.stores[c.from].up || !w.stores[c.to].up {
		n.reset(c)
		return
	}
	for len(c.queue) > 0 && budget > 0 {
		q := &c.queue[0]
		if (q.object || c.copy) && (n.faults[c.from].filtered || n.faults[c.to].filtered) {
			if c.age(w.now) >= stuckMax {
				n.reset(c)
			}
			return
		}
		sent := min(budget, q.left)
		budget -= sent
		q.left -= sent
		n.count(c, q.kind, sent)
		if q.left > 0 {
			return
		}
		c.lastDue = max(c.lastDue, w.stats.Steps+inSteps(n.delay(c.from, c.to)))
		if q.kind == funcPacket {
			n.arrive(q.packet, c.lastDue+inSteps(n.callDelay))
		} else {
			n.arrive(q.packet, c.lastDue)
		}
		c.queue = c.queue[1:]
	}
}

func (n *healthNet) count(c *connection, kind packetKind, bytes int) {
	if c.copy && n.h.w.mut.uncountedCopies {
		return
	}
	if kind != callPacket {
		n.traffic.sent[c.from][c.to] += bytes
	}
	if c != &n.frames[c.from][c.to] {
		n.traffic.received[c.to][c.from] += bytes
	}
}

// reset loses what waits on a connection.
func (n *healthNet) reset(c *connection) {
	queue := c.queue
	c.queue = nil
	for _, q := range queue {
		n.h.w.lose(q.packet)
	}
}

// dropBacklogs is transport.Transport.DropBacklogs.
func (n *healthNet) dropBacklogs(store int) {
	for to := range n.h.w.stores {
		if c := &n.frames[store][to]; c.age(n.h.w.now) > electionTimeout {
			n.reset(c)
		}
	}
}

// flush hands what is still queued to the world's own network.
func (n *healthNet) flush() {
	for _, s := range n.h.w.stores {
		for _, c := range n.from(s.i) {
			for _, q := range c.queue {
				n.arrive(q.packet, n.h.w.stats.Steps)
			}
		}
	}
}

// describe lists the connections on which data has waited for long.
func (n *healthNet) describe() string {
	var out strings.Builder
	for _, s := range n.h.w.stores {
		for _, c := range n.from(s.i) {
			if age := c.age(n.h.w.now); age > electionTimeout {
				fmt.Fprintf(&out, "s%d to s%d: %d packets wait for up to %v; snapshot: %v\n", c.from, c.to, len(c.queue), age, c.copy)
			}
		}
	}
	return out.String()
}
