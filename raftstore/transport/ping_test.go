package transport

import (
	"testing"
	"time"

	"braid/internal/cursor"
)

func TestPingRoundTrip(t *testing.T) {
	for name, c := range map[string]struct {
		ping []byte
		want time.Duration // zero: no sample
	}{
		"timestamp":    {encodePing(3 * time.Second), 2 * time.Second},
		"no timestamp": {[]byte{framesVersion, byte(kindPing), 0}, 0},
		"future":       {encodePing(time.Minute), 0},
		"negative":     {encodePing(-1), 0},
	} {
		var pong []byte
		if err := eachFrame(cursor.NewPieces(c.ping), func(_ Kind, payload cursor.Pieces) { pong = encodePong(payload.View()) }); err != nil {
			t.Fatal(err)
		}
		if got, ok := roundTrip(pong, 5*time.Second); ok != (c.want != 0) || ok && got != c.want {
			t.Errorf("%s: got %v, %t; want %v", name, got, ok, c.want)
		}
	}
}
