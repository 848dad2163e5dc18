package gateway

import (
	"testing"
	"time"
)

func TestEndsWithin(t *testing.T) {
	const size, age = 35e6, 3 * time.Second
	for bitsPerSecond, want := range map[int64]bool{0: false, 10e6: false, 50e6: true} {
		if got := endsWithin(3500*time.Millisecond, size, bitsPerSecond/8*3, age); got != want {
			t.Errorf("%d bit/s: got %v, want %v", bitsPerSecond, got, want)
		}
	}
}
