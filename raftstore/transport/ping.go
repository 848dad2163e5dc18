package transport

import (
	"encoding/binary"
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
