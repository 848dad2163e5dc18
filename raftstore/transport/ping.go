package transport

import (
	"encoding/binary"
	"sync/atomic"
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

// pingClock times the pings of one stream.
type pingClock struct {
	origin time.Time
	// waitingSince is when the first ping after the latest response was sent, since origin; 0 if none was.
	waitingSince atomic.Int64
}

// next returns a ping to send now.
func (c *pingClock) next() []byte {
	now := max(time.Since(c.origin), 1)
	c.waitingSince.CompareAndSwap(0, int64(now))
	return encodePing(now)
}

// answered returns the result of roundTrip.
func (c *pingClock) answered(pong []byte) (time.Duration, bool) {
	c.waitingSince.Store(0)
	return roundTrip(pong, time.Since(c.origin))
}

// silence returns how long a response has been awaited. The pause between rare pings does not count.
func (c *pingClock) silence() time.Duration {
	since := c.waitingSince.Load()
	if since == 0 {
		return 0
	}
	return time.Since(c.origin) - time.Duration(since)
}
