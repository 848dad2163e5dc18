package sim

import (
	"encoding/binary"
	"slices"
	"time"

	"braid/internal/raftid"
	"braid/region"
)

// What work costs in an overload scenario. The stores are slow, so that a few hundred writes a second saturate them.
const (
	turnCost     = 800 * time.Microsecond
	receiveCost  = 20 * time.Microsecond  // of a client's write at the gateway, even if it is refused
	forwardCost  = 200 * time.Microsecond // of a router's request at a replica's store
	evaluateCost = 800 * time.Microsecond
	applyCost    = 1600 * time.Microsecond
	// A region's snapshot costs the sender, and then the receiver.
	snapshotCost        = 300 * time.Millisecond
	snapshotVersionCost = 50 * time.Microsecond
)

// slowLimits are the product's limits, except that a turn or an entry has fewer of the slow writes.
func (w *World) slowLimits() region.Limits {
	l := region.DefaultLimits
	l.EntryCommandsMax, l.PipelineCommandsMin, l.ProposalsMax, l.TurnBytesMax, l.ApplyBytesMax = 32, 32, 1, 256, 256
	l.SplitWaitTicks = 1 // less than these small entries stay in flight
	if w.mut.splitGivesUp {
		l.LockWaitTicksMax = l.SplitWaitTicks
	}
	return l
}

// task is a goroutine. It does a piece of work at once, and then owes its CPU time. Until that is paid, it sends
// nothing and does no more.
type task struct {
	owes time.Duration
	sent []*packet
	then func() // may be nil
}

// cpu is a store's processor. As in Go's scheduler, the tasks that have work get equal shares.
type cpu struct {
	busy    []*task
	workers map[*group]*task
	// server receives the clients' writes and those that gateways forward, in order.
	server   task
	requests []cpuRequest

	used, usedThen, then time.Duration // so far, and at the last report
}

type cpuRequest struct {
	cost time.Duration
	run  func()
}

// start runs work, which returns its cost, as a task's next piece.
func (o *overload) start(s *store, t *task, work func() time.Duration) {
	o.running = t
	t.owes = work()
	o.running = nil
	o.cpus[s.i].busy = append(o.cpus[s.i].busy, t)
}

// serve queues a request at a store.
func (o *overload) serve(s *store, cost time.Duration, run func()) {
	o.cpus[s.i].requests = append(o.cpus[s.i].requests, cpuRequest{cost, run})
}

// receive runs the handler of a router's request. In an overload scenario, it first waits for the processor.
func (s *store) receive(handle func()) {
	if o := s.w.overload; o != nil {
		o.serve(s, forwardCost, handle)
	} else {
		handle()
	}
}

// compute spends a store's CPU time of one step.
func (o *overload) compute(s *store) {
	c := &o.cpus[s.i]
	for left := overloadStep; left > 0 && o.w.err == nil; {
		if o.schedule(s); len(c.busy) == 0 {
			return
		}
		// Until the first task has paid, or the step ends.
		n := time.Duration(len(c.busy))
		paid := max(left/n, 1)
		for _, t := range c.busy {
			paid = min(paid, t.owes)
		}
		left, c.used = left-paid*n, c.used+paid*n
		c.busy = slices.DeleteFunc(c.busy, func(t *task) bool {
			if t.owes -= paid; t.owes > 0 {
				return false
			}
			for _, p := range t.sent {
				o.send(p)
			}
			if t.sent = t.sent[:0]; t.then != nil {
				t.then()
			}
			return true
		})
	}
}

// schedule gives work to the tasks that owe nothing.
func (o *overload) schedule(s *store) {
	c := &o.cpus[s.i]
	if c.server.owes == 0 && len(c.requests) > 0 {
		o.start(s, &c.server, func() (cost time.Duration) {
			for ; len(c.requests) > 0 && cost < overloadStep; c.requests = c.requests[1:] {
				c.requests[0].run()
				cost += c.requests[0].cost
			}
			return cost
		})
	}
	for _, id := range s.ids {
		g := s.groups[id]
		if g.install != nil {
			g.finishInstall()
		}
		if work := g.detached; work != nil {
			g.detached = nil
			o.start(s, &task{then: func() { g.in.Detached, g.ready = true, true }}, func() time.Duration { return g.costOf(work) })
		}
		if g.installed != nil {
			g.in.Installed, g.installed, g.ready = g.installed, nil, true
		}
		if !g.ready {
			continue
		}
		if c.workers[g] == nil {
			c.workers[g] = &task{}
		}
		if t := c.workers[g]; t.owes == 0 {
			o.start(s, t, func() time.Duration { return o.turn(g) })
		}
	}
}

// turn returns what a group's turn costs.
func (o *overload) turn(g *group) time.Duration {
	o.noteTransfer(g)
	defer o.checkTerm(g)
	return g.costOf(func() {
		g.turn()
		g.s.runLater()
	})
}

// costOf does some of a group's work.
func (g *group) costOf(work func()) time.Duration {
	total := func() time.Duration {
		if g.replica == nil {
			return 0
		}
		st := g.replica.Stats()
		return time.Duration(st.Evaluated)*evaluateCost + time.Duration(st.Applied)*applyCost
	}
	before := total()
	work()
	return turnCost + total() - before
}

// send replaces World.send. Nothing is lost or overtaken, and a packet takes one step.
func (o *overload) send(p *packet) {
	w := o.w
	if t := o.running; t != nil {
		t.sent = append(t.sent, p)
		return
	}
	arrive := func() {
		p.due = w.stats.Steps
		w.net.packets = append(w.net.packets, p)
	}
	if p.kind != snapshotPacket || p.group == raftid.PDGroup {
		arrive()
		return
	}
	cost := snapshotCost + time.Duration(w.exports[binary.BigEndian.Uint64(p.data[len(p.data)-8:])].Len())*snapshotVersionCost
	background := func(store int, then func()) {
		o.copies = append(o.copies, func() { o.cpus[store].busy = append(o.cpus[store].busy, &task{owes: cost, then: then}) })
	}
	background(p.from, func() { background(p.to, arrive) })
}

// usage returns the share of its CPU that a store has used since the last call.
func (o *overload) usage(s *store) float64 {
	c := &o.cpus[s.i]
	share := float64(c.used-c.usedThen) / float64(max(o.w.now-c.then, 1))
	c.usedThen, c.then = c.used, o.w.now
	return share
}
