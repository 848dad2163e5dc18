package transport

import (
	"encoding/binary"
	"sync/atomic"
	"time"
)

// A ping carries the sender's clock, and the response echoes it. Matching them by order would not work, because a
// stalled store skips responses.
const timestampBytes = 8

func encodePing(now time.Duration) []byte {
	return binary.BigEndian.AppendUint64([]byte{framesVersion, byte(kindPing), timestampBytes}, uint64(now))
}

func encodePong(pingPayload []byte) []byte { return append([]byte{framesVersion}, pingPayload...) }

// roundTrip returns false if the response has no valid timestamp.
func roundTrip(pong []byte, now time.Duration) (time.Duration, bool) {
	if len(pong) < 1+timestampBytes { // padding may follow
		return 0, false
	}
	sent := time.Duration(binary.BigEndian.Uint64(pong[1:]))
	return now - sent, 0 <= sent && sent <= now
}

// pingClock times the pings of one stream, and knows for how long the stream has delivered nothing.
type pingClock struct {
	origin time.Time
	// These are times since origin, or 0.
	waitingSince atomic.Int64 // for the response to a ping
	sendingSince atomic.Int64 // of the frames that are being sent
}

func (c *pingClock) now() time.Duration { return max(time.Since(c.origin), 1) }

// next returns a ping to send now. overdue is how long the peer has been silent already.
func (c *pingClock) next(overdue time.Duration) []byte {
	now := c.now()
	c.waitingSince.CompareAndSwap(0, int64(max(now-overdue, 1)))
	return encodePing(now)
}

// answered returns the result of roundTrip.
func (c *pingClock) answered(pong []byte) (time.Duration, bool) {
	c.waitingSince.Store(0)
	return roundTrip(pong, c.now())
}

// beginSend times a send, because one that blocks also keeps the next ping back.
func (c *pingClock) beginSend() { c.sendingSince.Store(int64(c.now())) }

func (c *pingClock) endSend() { c.sendingSince.Store(0) }

// silence returns how long a response or a send has been awaited. The pause between rare pings does not count.
func (c *pingClock) silence() (longest time.Duration) {
	for _, since := range [...]int64{c.waitingSince.Load(), c.sendingSince.Load()} {
		if since != 0 {
			longest = max(longest, c.now()-time.Duration(since))
		}
	}
	return longest
}
