package sim

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"time"

	"braid/internal/raftid"
	"braid/internal/rpcid"
	"braid/region/regionpb"
	"braid/router"
)

var errLost = errors.New("sim: the connection to the store broke")

// batchWait is how long a batch of reads waits for lagging replicas.
const batchWait = 12 * time.Millisecond

// Alive is the failure detector's opinion, or the truth in scenarios that have none.
func (f *frontend) Alive(id raftid.StoreID) bool {
	s := f.s
	switch {
	case id == 0:
		return false
	case s.w.aim.control:
		return s.alive(id)
	}
	return s.w.store(id).up && s.w.connected(s.i, int(id)-1)
}

// remoteCall is a region client's call to one run of another store. Like a connection, the network may lose or delay
// its messages, but does not repeat them.
type remoteCall struct {
	*errand
	peer *frontend
	done func([]byte, error)
	// hangs is set after a loss that went unnoticed. It ends with the faults: a long read would wait for ever, because
	// its probes get through, which they could not on the same connection.
	hangs bool
	// serve, unless nil, tries to respond to a read that has arrived.
	serve func() (response []byte, ok bool)
}

func (f *frontend) Call(ctx context.Context, expired <-chan struct{}, to raftid.StoreID, method uint8, payload []byte) ([]byte, error) {
	payload = bytes.Clone(payload) // it may arrive after the call has ended
	e := &errand{key: fmt.Sprintf("call %d at %d: %s", method, to, payload), expired: expired}
	return await(ctx, f, e, func(done func([]byte, error)) {
		if !f.Alive(to) {
			done(nil, router.ErrNotSent)
			return
		}
		c := &remoteCall{errand: e, peer: f.s.w.store(to).front, done: done}
		e.poll = c.step
		c.send(f, c.peer, func() { c.peer.s.receive(func() { c.arrive(method, payload) }) })
	})
}

// send carries a request or a response. The caller usually notices a loss, and otherwise waits for its timeout.
func (c *remoteCall) send(from, to *frontend, arrive func()) {
	w := from.s.w
	w.send(&packet{kind: funcPacket, from: from.s.i, to: to.s.i, run: arrive, lost: func() {
		if w.calm || w.quiet || !w.chance(8) {
			c.done(nil, errLost)
		} else {
			c.hangs = true
		}
	}})
}

func (c *remoteCall) reply(response []byte, err error) {
	c.peer.s.must(err)
	c.send(c.peer, c.front, func() { c.done(response, nil) })
}

func (c *remoteCall) step() {
	if c.peer.closed || c.hangs && c.peer.s.w.calm {
		c.done(nil, errLost)
	} else if c.serve != nil {
		if response, ok := c.serve(); ok {
			c.serve = nil
			c.reply(response, nil)
		}
	}
}

// arrive runs the product's handler. Those of reads block, so reads are polled instead.
func (c *remoteCall) arrive(method uint8, payload []byte) {
	w := c.peer.s.w
	switch {
	case c.peer.closed:
	case w.quiet && c.orphaned(): // its locks would outlast the faults
	case method == rpcid.Read:
		c.serve = func() ([]byte, bool) { return c.read(payload) }
	case method == rpcid.ReadBatch:
		requests, err := regionpb.DecodeBatch(payload)
		c.peer.s.must(err)
		until := w.now + batchWait
		c.serve = func() ([]byte, bool) { return c.readBatch(requests, w.now < until) }
	default:
		ctx, cancel := context.WithCancel(context.Background())
		c.abandon = func() {
			if !c.peer.closed {
				cancel()
			}
		}
		c.peer.handlers[method](ctx, c.front.s.id, payload, c.reply)
	}
}

func (c *remoteCall) read(payload []byte) (response []byte, complete bool) {
	req, err := regionpb.DecodeReadRequest(payload)
	if err != nil {
		c.peer.s.must(err)
		return nil, false
	}
	resp, err := c.peer.tryRead(req, true)
	return regionpb.AppendReadResponse(nil, resp, err), !incomplete(err)
}

func (c *remoteCall) readBatch(requests [][]byte, wait bool) (response []byte, ok bool) {
	responses := make([][]byte, len(requests))
	for i := range requests {
		if responses[i], ok = c.read(requests[i]); !ok && wait {
			return nil, false
		}
	}
	c.peer.s.w.stats.ReadBatches++
	response, err := regionpb.EncodeBatch(responses)
	c.peer.s.must(err)
	return response, true
}
