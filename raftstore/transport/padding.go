package transport

import (
	"sync/atomic"
	"time"
)

// A path with a wrong MTU delivers small packets and loses large ones. Probes and pings would pass while every
// connection with data is stuck, so a store that can commit nothing would stay a leader. A stuck connection is replaced
// within seconds. Each new connection to a peer therefore makes the next probe, ping and response large, in both
// directions. Where those are lost, they block the messages behind them, and the path fails like any other (B16).

const (
	// kindPadding carries a byte that is 1 if the receiver should pad its own messages, and then zeros.
	kindPadding Kind = 253
	// paddingBytes fill a jumbo frame.
	paddingBytes = 9 << 10
)

// paddingCauses counts the reasons to test the path to a peer with large packets.
type paddingCauses struct {
	dialed    atomic.Uint64 // connections that this store has tried to open
	requested atomic.Uint64 // by the peer
}

func (c *paddingCauses) receive(padding []byte) {
	if len(padding) > 0 && padding[0] == 1 {
		c.requested.Add(1)
	}
}

// padder tells one sender of probes, pings or responses when to pad them. A new one pads its first.
type padder struct {
	peer              *peer
	dialed, requested uint64 // the causes that it has acted on
	last              time.Time
}

// take returns the padding that the next message needs, if any.
func (d *padder) take() (padding frame, due bool) {
	dialed, requested := d.peer.padding.dialed.Load(), d.peer.padding.requested.Load()
	// A peer's missing responses count only after its first one, so that one must pass.
	if dialed == d.dialed && requested == d.requested || !d.peer.hasResponded() {
		return frame{}, false
	}
	// On a narrow link, padding delays the probes, which causes more connections and more padding. The pause delays
	// no finding, because a stuck connection lasts as long.
	if time.Since(d.last) < d.peer.t.cfg.stuckTimeout() {
		return frame{}, false
	}
	payload := make([]byte, paddingBytes)
	if dialed != d.dialed {
		payload[0] = 1
	}
	d.dialed, d.requested, d.last = dialed, requested, time.Now()
	return newFrame(kindPadding, payload), true
}

// queue adds any padding ahead of the probe that follows.
func (d *padder) queue(q *sendQueue) {
	if padding, due := d.take(); due {
		q.push(padding)
	}
}

// extend appends any padding to a ping or its response.
func (d *padder) extend(message []byte) []byte {
	padding, due := d.take()
	if !due {
		return message
	}
	return append(padding.appendHeader(message), padding.payload[0]...)
}
