package transport

import (
	"encoding/binary"
	"sync"
	"time"
)

// A ping carries the sender's clock, and the response echoes it. Matching them by order would not work, because a
// stalled store skips responses. The first release ignores the timestamp and sends none.
const timestampBytes = 8

func encodePing(now time.Duration) []byte {
	return binary.BigEndian.AppendUint64([]byte{framesVersion, byte(kindPing), timestampBytes}, uint64(now))
}

func encodePong(pingPayload []byte) []byte {
	if len(pingPayload) != timestampBytes {
		return []byte{framesVersion}
	}
	return append([]byte{framesVersion}, pingPayload...)
}

// roundTrip returns false if the response has no valid timestamp.
func roundTrip(pong []byte, now time.Duration) (time.Duration, bool) {
	if len(pong) != 1+timestampBytes {
		return 0, false
	}
	sent := time.Duration(binary.BigEndian.Uint64(pong[1:]))
	return now - sent, 0 <= sent && sent <= now
}

// pingClock times the pings of one stream, and knows for how long the stream has delivered nothing.
type pingClock struct {
	origin time.Time

	mu       sync.Mutex
	lastSent time.Duration // since origin
	// waitingSince is when the first message after the latest response was sent; 0 if none was.
	waitingSince time.Duration
}

// sending records that a message is about to be sent. Frames count like pings, because a send that blocks also keeps
// the next ping back.
func (c *pingClock) sending() (now time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.lastSent = max(time.Since(c.origin), c.lastSent+1)
	if c.waitingSince == 0 {
		c.waitingSince = c.lastSent
	}
	return c.lastSent
}

// answered returns the result of roundTrip.
func (c *pingClock) answered(pong []byte) (took time.Duration, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := max(time.Since(c.origin), c.lastSent)
	took, ok = roundTrip(pong, now)
	c.waitingSince = now
	if ok && now-took == c.lastSent {
		c.waitingSince = 0
	}
	return took, ok
}

// silence returns how long a response has been awaited. The pause between the pings of an idle stream does not count.
func (c *pingClock) silence() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.waitingSince == 0 {
		return 0
	}
	return time.Since(c.origin) - c.waitingSince
}
